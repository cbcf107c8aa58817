//! Which values are stored without being read back first.
//!
//! A user's type may write what it cannot read, so its values are always read back. The types of a higher layer hold users' values
//! only as bytes. That layer's tests lower [`UNREAD_BYTES_MAX`], and then each value is [audited](Trust::audit).

use netkernel::host::Limit;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    None,
    Tested,
}

impl Trust {
    /// Whether a value of this size is stored as it was encoded.
    pub(crate) fn covers(self, bytes: usize) -> bool {
        self == Self::Tested && bytes <= UNREAD_BYTES_MAX.get()
    }

    /// Follows a read-back. In a debug build it asserts that skipping it would have given the same result.
    pub(crate) fn audit(self, bytes: usize, is_same: impl FnOnce() -> bool) {
        if self == Self::Tested && bytes <= SMALL_BYTES {
            debug_assert!(is_same(), "a trusted type does not read back");
        }
    }
}

/// Larger values may need another form, and their field names matter to the limit of a turn.
const SMALL_BYTES: usize = 4 << 10;
const UNREAD_BYTES_MAX: Limit = Limit::new("bytes of a value that is not read back", SMALL_BYTES, 1);
