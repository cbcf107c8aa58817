//! The rendering of answers.

pub(crate) mod json;
pub(crate) mod ring;
pub(crate) mod table;
pub(crate) mod text;
