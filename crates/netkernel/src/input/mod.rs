//! Input that people write by hand. It adds text files to [`netcore::input`], so that the small crates do not build their decoder.
//!
//! It is not a public interface.

pub mod text;

pub use netcore::input::*;
