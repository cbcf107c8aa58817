//! Checks of the JSON that is exchanged with people and other languages. serde_json accepts more than a type keeps.
//!
//! A [`Reading`] compares a text with what its type writes. Only if that lacks something, [`exact`], `spellings` and [`unknown_field()`] search for the cause.

mod canonical;
pub mod exact;
mod finite;
#[cfg(test)]
mod laws;
mod quoted;
mod reading;
pub(crate) mod spellings;
mod tape;
mod tokens;
mod tree;
mod unknown_field;

pub use self::canonical::canonical;
pub use self::finite::{check_finite, shown, to_string};
pub use self::quoted::quoted_integers;
pub use self::reading::Reading;
pub use self::tape::{Part, Tape};
pub use self::tokens::{Token, TokenKind, tokens};
pub use self::tree::Tree;
#[cfg(feature = "stored")]
pub(crate) use self::tree::has_long_integer;
pub use self::unknown_field::unknown_field;
