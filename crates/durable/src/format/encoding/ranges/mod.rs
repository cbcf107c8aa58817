//! Reads a range of a map or an index in the order of its values, which may not be that of its [keys](values::keys).

mod scan;
mod selection;
#[cfg(test)]
mod tests;

pub(crate) use self::scan::{Scan, Step};
pub(crate) use self::selection::Selection;
