//! What an import sends, and what it gets back. [`ToolsCaller`](super::tools::ToolsCaller) has the requests.

pub use crate::format::import::{
    Action, Batch, CollectionTarget, Comparison, Existing, ImportRow, Outcome, Rejection, Subject, Target,
    Written,
};
