//! Replies with their signature, by which a caller with another type reads them.
//!
//! Only a caller that has sent signatures gets one. It is a part of the reply's bytes, so a transaction passes it on unseen. A leader of
//! 0.1.4 sends a bare reply to every caller, so a mark tells the two apart. Only the bare reply counts towards a limit.

use genserver::signature::Signatures;
pub(crate) use values::signature::reply::{bare, frame, unframe};

/// Whether a call comes from a sender that reads signed replies.
pub(crate) fn is_signed(signatures: &Signatures) -> bool {
    size(signatures) > 0
}

pub(crate) fn size(signatures: &Signatures) -> usize {
    signatures.message.as_bytes().len() + signatures.reply.as_bytes().len()
}

/// The version of the store that has signatures in states, registers, messages and backups.
pub(crate) const SIGNED_VERSION: u32 = 4;
