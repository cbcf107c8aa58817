//! Checks of the JSON that is exchanged with people and other languages. serde_json accepts more than a type keeps.

mod canonical;
pub mod exact;
mod finite;
mod quoted;
mod unknown_field;

pub use self::canonical::canonical;
pub use self::finite::{check_finite, to_string};
pub use self::quoted::quoted_integers;
pub use self::unknown_field::{unknown_argument, unknown_field};
