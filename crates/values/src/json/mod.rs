//! Checks of the JSON that people and other languages send. serde_json accepts more than a type keeps.

mod canonical;
pub mod exact;
mod unknown_field;

pub use self::canonical::canonical;
pub use self::unknown_field::{unknown_argument, unknown_field};
