//! The files of `durable export` and `durable import`: JSON Lines and CSV. Nothing here talks to a node.
//!
//! | module | job |
//! |---|---|
//! | [`shape`] | the columns of a type |
//! | [`columns`] | a stored value as a column |
//! | [`records`], [`table`], [`csv`] | the rows of a file, whichever way it was saved |
//! | [`formulas`] | the texts that a spreadsheet would compute |
//! | [`convert`], [`numbers`], [`times`] | the cells of a row as the value of a type |
//! | [`draft`] | asks the type about the cells that its description does not cover |
//! | [`canonical`] | one form for all spellings of a row |
//! | [`spill`] | sorts any number of rows in bounded memory |

pub(crate) mod canonical;
pub(crate) mod columns;
pub(crate) mod convert;
pub(crate) mod csv;
pub(crate) mod draft;
pub(crate) mod formulas;
mod numbers;
pub(crate) mod records;
pub(crate) mod shape;
pub(crate) mod spill;
pub(crate) mod table;
#[cfg(test)]
mod tests;
pub(crate) mod times;

use std::borrow::Cow;

/// The column with the key of a server.
pub(crate) const KEY: &str = "key";
/// The column with the key or the number of a collection's row.
pub(crate) const ENTRY: &str = "entry";
/// The column with a value that has no fields.
pub(crate) const VALUE: &str = "value";
/// The column with the version of a state's type.
pub(crate) const VERSION: &str = "$version";
/// The column with the fields of a flattened struct that have no column of their own, as a JSON object.
pub(crate) const OTHER: &str = "$other";

/// What is wrong with a row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fault {
    /// Where the row begins, from 1.
    pub(crate) line: u64,
    pub(crate) column: Option<String>,
    pub(crate) reason: String,
}

impl Fault {
    pub(crate) fn new(line: u64, reason: impl Into<String>) -> Self {
        Self { line, column: None, reason: reason.into() }
    }

    pub(crate) fn in_column(self, column: &str) -> Self {
        Self { column: Some(column.to_owned()), ..self }
    }
}

/// Why a cell is no value of a type.
#[derive(Debug, PartialEq, Eq)]
struct Misfit {
    reason: Cow<'static, str>,
    /// It would be one, with the option that the reason names.
    needs_option: bool,
}

impl Misfit {
    const fn without_option(reason: &'static str) -> Self {
        Self { reason: Cow::Borrowed(reason), needs_option: true }
    }

    /// Puts the cell's text before the reason.
    fn of_cell(self, text: &str) -> Self {
        Self { reason: format!("`{text}` {}", self.reason).into(), ..self }
    }
}

impl From<&'static str> for Misfit {
    fn from(reason: &'static str) -> Self {
        Self { reason: reason.into(), needs_option: false }
    }
}

impl From<String> for Misfit {
    fn from(reason: String) -> Self {
        Self { reason: reason.into(), needs_option: false }
    }
}

impl From<Misfit> for String {
    fn from(misfit: Misfit) -> Self {
        misfit.reason.into_owned()
    }
}

/// Whether two names differ only in case and in what joins their words, as `Last Period` and `last_period` do.
pub(crate) fn is_same_name(one: &str, other: &str) -> bool {
    let initial = |name: &str| name.trim_start().chars().flat_map(char::to_lowercase).next();
    initial(one) == initial(other) && letters(one) == letters(other)
}

/// A sign at an end, or between digits, joins no words: `B-` is not `B`, and `1-2` is not `12`.
fn letters(name: &str) -> String {
    let (mut letters, mut joint) = (String::new(), String::new());
    for letter in name.trim().chars() {
        if letter.is_whitespace() || matches!(letter, '_' | '-') {
            joint.push(letter);
            continue;
        }
        if letters.chars().next_back().is_none_or(|before| before.is_numeric() && letter.is_numeric()) {
            letters += &joint;
        }
        joint.clear();
        letters.extend(letter.to_lowercase());
    }
    letters + &joint
}

/// Whether a field with this name gets a leading underscore in a file. `is_of_rows`: the file is that of a collection.
pub(crate) fn is_reserved(name: &str, is_of_rows: bool) -> bool {
    let bare = name.trim_start_matches('_');
    matches!(bare, KEY | VERSION | OTHER) || (is_of_rows && bare == ENTRY)
}

/// The position of the item with exactly this name, or else of the only one with the [same name](is_same_name).
pub(crate) fn position_of<T>(
    items: &[T],
    name: &str,
    has: impl Fn(&T, &dyn Fn(&str) -> bool) -> bool,
) -> Option<usize> {
    items.iter().position(|item| has(item, &|own| own == name)).or_else(|| {
        let mut alike = (0..items.len()).filter(|at| has(&items[*at], &|own| is_same_name(own, name)));
        alike.next().filter(|_| alike.next().is_none())
    })
}

/// The text of one row. A state of the largest size fits, even as a list of bytes.
pub(crate) const ROW_BYTES_MAX: usize = 8 << 20;
/// As a table of PostgreSQL.
pub(crate) const COLUMNS_MAX: usize = 1_600;
const NOT_TEXT: &str = "it is not UTF-8 or UTF-16 text: save the file as UTF-8";
