//! Saves a state, and rolls a failed save back. A store may fail after it has written, as when a commit's answer is lost.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{Store, StoreError};
use crate::proto::Image;

/// A failed save.
#[derive(Debug)]
pub(crate) struct Unsaved {
    pub(crate) error: StoreError,
    /// The rollback failed too, and the store has the rejected state or cannot be read.
    pub(crate) may_remain: bool,
}

/// Saves `state`. If that fails it saves `rollback`, so that a restart does not find a change that was reported as failed.
pub(crate) fn save_or_roll_back(
    store: &dyn Store,
    state: &Image,
    rollback: Option<&Image>,
) -> Result<(), Unsaved> {
    let state = state.encode();
    let Err(error) = catch_panic(|| store.save(&state)) else { return Ok(()) };
    let Some(rollback) = rollback else { return Err(Unsaved { error, may_remain: false }) };
    if catch_panic(|| store.save(&rollback.encode())).is_ok() {
        return Err(Unsaved { error, may_remain: false });
    }
    let is_absent = catch_panic(|| store.load()).is_ok_and(|stored| stored != Some(state));
    Err(Unsaved { error, may_remain: !is_absent })
}

fn catch_panic<T>(call: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    catch_unwind(AssertUnwindSafe(call)).unwrap_or(Err(StoreError::Panicked))
}
