//! Input that people write by hand: environment variables and periods. Every layer reads them through this module, and
//! shortens the errors that quote them.
//!
//! It is not a public interface.

pub mod quote;
pub mod time;
pub mod variable;

/// Editors on Windows begin a file with it, and a variable may be filled from a file.
pub const BYTE_ORDER_MARK: char = '\u{feff}';
