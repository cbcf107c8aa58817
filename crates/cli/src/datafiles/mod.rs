//! The files of `durable export` and `durable import`: JSON Lines and CSV. Nothing here talks to a node.
//!
//! | module | job |
//! |---|---|
//! | [`columns`] | a stored value as the columns of a row |
//! | [`records`], [`csv`] | the rows of a file, whichever way it was saved |
//! | [`convert`], [`numbers`], [`times`] | the cells of a row as the value of a type |
//! | [`canonical`] | one form for all spellings of a row |
//! | [`spill`] | sorts any number of rows in bounded memory |

pub(crate) mod canonical;
pub(crate) mod columns;
pub(crate) mod convert;
pub(crate) mod csv;
mod numbers;
pub(crate) mod records;
pub(crate) mod spill;
#[cfg(test)]
mod tests;
pub(crate) mod times;

/// The column with the key of a server.
pub(crate) const KEY: &str = "key";
/// The column with the key or the number of a collection's row.
pub(crate) const ENTRY: &str = "entry";
/// The column with a value that has no fields.
pub(crate) const VALUE: &str = "value";
/// The column with the version of a state's type. Python stores it under the same name.
pub(crate) const VERSION: &str = "$version";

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

/// Whether two names differ only in case, spaces and punctuation, as `Last Period` and `last_period` do.
pub(crate) fn is_same_name(one: &str, other: &str) -> bool {
    letters(one).eq(letters(other))
}

fn letters(name: &str) -> impl Iterator<Item = char> {
    let is_letter = |letter: &char| !letter.is_whitespace() && !matches!(letter, '_' | '-');
    name.chars().filter(is_letter).flat_map(char::to_lowercase)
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
