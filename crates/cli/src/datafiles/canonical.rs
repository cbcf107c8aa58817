//! One form for all spellings of a row. An idempotency key is its hash, so it survives a file that is saved again.

use ::values::signature::Structure;
use ::values::stored::Tree;

use super::records::Column;

/// Sorts fields and the entries of maps, gives a field the first of its names, and writes equal decimals alike.
pub(crate) fn value(tree: Tree, of: &Structure) -> Tree {
    match (tree, of) {
        (tree, Structure::Option(inner)) => value(tree, inner),
        (Tree::Text(number), Structure::Decimal) => Tree::Text(decimal(&number)),
        (Tree::List(items), _) => {
            let item = |(at, item): (usize, Tree)| match of {
                Structure::List(of) => value(item, of),
                Structure::Tuple(parts) => value(item, parts.get(at).unwrap_or(&Structure::Any)),
                _ => value(item, &Structure::Any),
            };
            Tree::List(items.into_iter().enumerate().map(item).collect())
        }
        (Tree::Map(entries), _) => {
            let mut entries = Vec::from_iter(entries.into_iter().map(|(key, tree)| entry(key, tree, of)));
            entries.sort_by_cached_key(|(key, _)| key.name());
            Tree::Map(entries)
        }
        (tree, _) => tree,
    }
}

/// Columns without a field have no type, so their cells count as texts.
pub(crate) fn texts(columns: &[Column]) -> Vec<(String, &str)> {
    let filled = columns.iter().filter(|column| !column.cell.text().trim().is_empty());
    let mut texts = Vec::from_iter(filled.map(|column| (letters(&column.name), column.cell.text().trim())));
    texts.sort_unstable();
    texts
}

fn letters(name: &str) -> String {
    let is_letter = |letter: &char| !letter.is_whitespace() && !matches!(letter, '_' | '-');
    name.chars().filter(is_letter).flat_map(char::to_lowercase).collect()
}

fn entry(key: Tree, tree: Tree, of: &Structure) -> (Tree, Tree) {
    match of {
        Structure::Map(keys, values) => (value(key, keys), value(tree, values)),
        Structure::Struct(members) | Structure::Enum(members) => {
            let name = key.name();
            match members.iter().find(|member| member.names.contains(&name)) {
                Some(member) => (Tree::Text(member.names[0].clone()), value(tree, &member.of)),
                None => (key, value(tree, &Structure::Any)),
            }
        }
        _ => (key, value(tree, &Structure::Any)),
    }
}

/// `10.50` and `010.5` are both `105e-1`.
fn decimal(number: &str) -> String {
    let (sign, magnitude) = number.strip_prefix('-').map_or(("", number), |magnitude| ("-", magnitude));
    let (digits, exponent) = magnitude.split_once(['e', 'E']).unwrap_or((magnitude, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let digits = [whole, fraction].concat();
    let significant = digits.trim_end_matches('0');
    let shift = whole.len() as i128 - significant.len() as i128;
    match (significant.trim_start_matches('0'), exponent.parse::<i32>()) {
        ("", _) => "0".to_owned(),
        (significant, Ok(exponent)) => format!("{sign}{significant}e{}", i128::from(exponent) + shift),
        (_, Err(_)) => number.to_owned(),
    }
}
