//! Pure state and encodings. Nothing here waits, reads a clock or draws a random number.

mod chunks;
mod refusal;
pub(crate) mod stream;
