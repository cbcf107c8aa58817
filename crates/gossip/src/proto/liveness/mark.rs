//! The facts that a node publishes for the removal policies of the other members.

use bytes::Bytes;

use crate::proto::roster::OwnRecord;

/// The first byte of an own record's extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    /// This incarnation has stopped gracefully. Unlike a goodbye, the record reaches members that start later.
    Stopped = 1,
    /// Stopped members have restarted on this side, and the unreachable members may be a majority without them.
    Veto = 2,
}

impl Mark {
    pub(crate) fn is_on(self, own: &OwnRecord) -> bool {
        own.extension.first() == Some(&(self as u8))
    }

    /// The extension that consists of this mark and `rest`.
    pub(crate) fn before(self, rest: &[u8]) -> Bytes {
        [&[self as u8], rest].concat().into()
    }
}
