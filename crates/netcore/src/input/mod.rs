//! Input that people write by hand: text files, environment variables and times. Every layer reads them through this module, and
//! shortens the errors that quote them.
//!
//! It is not a public interface.

pub mod quote;
pub mod text;
pub mod time;
pub mod variable;

/// Editors on Windows begin a file with it, and a variable may be filled from a file.
pub const BYTE_ORDER_MARK: char = '\u{feff}';
