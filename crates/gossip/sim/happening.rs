//! What happens in the simulated world, and how a violation lists it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use netcore::Address;
use sim::cores::Link;

use crate::message::Frame;
use crate::proto::{DialId, Protocols};

use super::network::Ix;

/// Something that happens at a time.
#[derive(Debug)]
pub(super) enum Happening {
    Deliver { from: Ix, to: Ix, session: Link, bytes: Bytes },
    Wake { node: Ix },
    Resume { node: Ix },
    Connect { from: Ix, to: Ix, attempt: u32 },
    Break { a: Ix, b: Ix, session: Link },
    Close { a: Ix, b: Ix, session: Link },
    Stored { node: Ix, boot: u64, at: u64 },
    Dialed { node: Ix, boot: u64, dial: DialId, address: Address },
}

/// A frame shows only the name of its message.
impl fmt::Display for Happening {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Deliver { from, to, bytes, .. } = self else { return write!(formatter, "{self:?}") };
        let spoken = Protocols { oldest: 0, newest: u8::MAX };
        let message = Frame::decode_within(spoken, bytes).map(|(frame, _)| frame.message);
        let message = message.map_or_else(|error| error.to_string(), |message| format!("{message:?}"));
        write!(formatter, "{from} -> {to}: {}", message.split([' ', '(']).next().unwrap_or_default())
    }
}

/// The most frequent of these, a line each.
pub(super) fn listed<'a>(happenings: impl Iterator<Item = &'a Happening>) -> String {
    let mut counts = BTreeMap::<String, usize>::new();
    happenings.for_each(|happening| *counts.entry(happening.to_string()).or_default() += 1);
    let mut counts: Vec<_> = counts.into_iter().map(|(what, count)| (Reverse(count), what)).collect();
    counts.sort_unstable();
    let listed = counts.into_iter().take(LISTED_MAX);
    listed.map(|(Reverse(count), what)| format!("\n  {count:>6} times {what}")).collect()
}

/// Lines a violation lists: the loop is among the first.
const LISTED_MAX: usize = 8;
