//! The concurrent values of one key, and how those of two replicas are merged.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use vclock::{ActorCodec, CausalContext, Dot, Input, Malformed, VClock};

use super::signed;

/// The id in the events that a replica writes. It is random, and is lost with the replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CopyId(pub(super) u64);

/// How many events of each replica are known, without gaps.
pub(super) type Clock = VClock<CopyId>;
/// Exactly which events are known.
pub(super) type Seen = CausalContext<CopyId>;

/// One value, under the event that wrote it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Sibling {
    pub(super) dot: Dot<CopyId>,
    pub(super) value: Value,
}

/// A stored value, with its expiry time and fencing order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Value {
    pub(super) bytes: Bytes,
    /// Empty if its type needs none, or if a release up to 0.1.4 has passed it on.
    pub(super) signature: Bytes,
    /// When it expires, in milliseconds by the clock of the node that has it. 0 if it never does.
    pub(super) expires_ms: u64,
    /// Set for the value of a guarded key.
    pub(super) order: Option<Order>,
}

/// Orders the values of a guarded key: by token, and then by the lock holder's write count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) token: u64,
    pub(super) count: u64,
    /// The key was removed. Its fence stays.
    pub(super) is_removed: bool,
}

/// A replica's state of one key: its concurrent values, and their causal context.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Siblings {
    /// The events that were merged for this key. Covers those of the values.
    pub(super) context: Clock,
    /// The highest known token of a guarded key; 0 for other keys.
    pub(super) fence: u64,
    /// Sorted by event, without duplicates.
    pub(super) values: Vec<Sibling>,
}

impl Siblings {
    /// Merges another replica's state. A value stays if both have it, or if the side that lacks it has not seen it.
    ///
    /// Of guarded values only the greatest stays. So merging is associative, commutative and idempotent.
    pub(super) fn merge(&mut self, theirs: Self) {
        let Self { context, fence, values } = theirs;
        self.values.retain(|mine| !context.contains(&mine.dot) || position(&values, &mine.dot).is_ok());
        for sibling in values {
            if let (false, Err(at)) =
                (self.context.contains(&sibling.dot), position(&self.values, &sibling.dot))
            {
                self.values.insert(at, sibling);
            }
        }
        self.context.merge(&context);
        self.fence = self.fence.max(fence);
        self.keep_greatest();
    }

    /// Removes the values of these events.
    pub(super) fn replace(&mut self, context: &Clock) {
        self.values.retain(|sibling| !context.contains(&sibling.dot));
        self.context.merge(context);
    }

    /// Adds the value of a new event.
    pub(super) fn insert(&mut self, dot: Dot<CopyId>, value: Value) {
        self.context.witness(dot);
        if let Err(at) = position(&self.values, &dot) {
            self.values.insert(at, Sibling { dot, value });
        }
        self.keep_greatest();
    }

    fn keep_greatest(&mut self) {
        let order = |sibling: &Sibling| sibling.value.order.map(|order| (order, sibling.dot));
        if let Some(greatest) = self.values.iter().filter_map(order).max() {
            self.values.retain(|sibling| order(sibling) == Some(greatest));
        }
    }

    /// The order of a guarded key's value.
    pub(super) fn order(&self) -> Option<Order> {
        self.values.first().and_then(|sibling| sibling.value.order)
    }

    /// Converts times from another node's clock to this node's: `theirs_ms` there was `mine_ms` here.
    pub(super) fn arrive(&mut self, theirs_ms: u64, mine_ms: u64) {
        for sibling in self.values.iter_mut().filter(|sibling| sibling.value.expires_ms > 0) {
            let left_ms = sibling.value.expires_ms.saturating_sub(theirs_ms);
            sibling.value.expires_ms = mine_ms.saturating_add(left_ms).max(1);
        }
    }

    /// Forgets the values that have expired.
    pub(super) fn expire(&mut self, now_ms: u64) {
        self.values.retain(|sibling| sibling.value.is_live(now_ms));
    }

    /// Whether only its causal context is left.
    pub(super) fn is_bare(&self) -> bool {
        self.values.is_empty() && self.fence == 0
    }

    /// The part of its context that neither a replica's clock nor its values imply: replaced events that have not arrived there.
    pub(super) fn beyond(&self, clock: &Clock) -> Clock {
        let wrote = |id: &CopyId, count: u64| {
            self.values.iter().any(|sibling| sibling.dot.actor == *id && sibling.dot.counter() == count)
        };
        let beyond = self.context.iter().filter(|(id, count)| clock.get(*id) < *count && !wrote(id, *count));
        beyond.map(|(id, count)| (*id, count)).collect()
    }

    /// Whether its fence is higher than the token of its value.
    pub(super) fn is_fenced(&self) -> bool {
        self.fence > self.order().map_or(0, |order| order.token)
    }
}

impl Value {
    /// A value as a request has it.
    pub(super) fn of_signed(mut bytes: Bytes, expires_ms: u64, order: Option<Order>) -> Self {
        let signature = signed::take_signature(&mut bytes);
        Self { bytes, signature, expires_ms, order }
    }

    /// The value as an answer has it.
    pub(super) fn into_signed(self) -> Bytes {
        signed::join(self.bytes, &self.signature)
    }

    /// Whether a reader sees it: it has not expired, and does not mark a removal.
    pub(super) fn is_present(&self, now_ms: u64) -> bool {
        self.is_live(now_ms) && self.order.is_none_or(|order| !order.is_removed)
    }

    fn is_live(&self, now_ms: u64) -> bool {
        self.expires_ms == 0 || now_ms < self.expires_ms
    }
}

fn position(values: &[Sibling], dot: &Dot<CopyId>) -> Result<usize, usize> {
    values.binary_search_by(|sibling| sibling.dot.cmp(dot))
}

impl ActorCodec for CopyId {
    const BYTES_MIN: usize = u64::BYTES_MIN;

    fn encode(&self, previous: Option<&Self>, out: &mut Vec<u8>) {
        self.0.encode(previous.map(|id| &id.0), out);
    }

    fn decode(previous: Option<&Self>, input: &mut Input<'_>) -> Result<Self, Malformed> {
        u64::decode(previous.map(|id| &id.0), input).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::super::record::Record;
    use super::*;

    /// Generates the states of a key that is guarded since the events of replica `guarded`. An event has the same value
    /// everywhere. A guarded value is replaced only by a greater one.
    fn siblings(guarded: u64) -> impl Strategy<Value = Siblings> {
        let known = btree_map(0_u64..4, (1_u64..6, any::<bool>()), 0..4);
        (known, 0_u64..4).prop_map(move |(known, fence)| {
            let mut siblings = Siblings { fence, ..Siblings::default() };
            for (id, (count, is_live)) in known {
                let dot = Dot::new(CopyId(id), count).expect("counted from 1");
                let order = (id >= guarded).then_some(Order { token: count, count: id, is_removed: false });
                siblings.context.witness(dot);
                if is_live || order.is_some() {
                    let bytes = format!("{id}/{count}").into();
                    let signature = if count % 2 == 0 { id.to_string().into() } else { Bytes::new() };
                    siblings.insert(dot, Value { bytes, signature, expires_ms: 0, order });
                }
            }
            siblings
        })
    }

    fn three() -> impl Strategy<Value = (Siblings, Siblings, Siblings)> {
        (0_u64..5).prop_flat_map(|guarded| (siblings(guarded), siblings(guarded), siblings(guarded)))
    }

    fn merged(one: &Siblings, other: &Siblings) -> Siblings {
        let mut merged = one.clone();
        merged.merge(other.clone());
        merged
    }

    proptest! {
        #[test]
        fn merging_is_commutative_and_idempotent((a, b, _) in three()) {
            prop_assert_eq!(merged(&a, &b), merged(&b, &a));
            prop_assert_eq!(merged(&a, &a), a.clone());
            prop_assert_eq!(merged(&merged(&a, &b), &b), merged(&a, &b));
        }

        #[test]
        fn merging_is_associative((a, b, c) in three()) {
            prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        }

        #[test]
        fn a_record_says_what_the_clock_does_not((a, ..) in three(), counts in btree_map(0_u64..4, 1_u64..6, 0..4)) {
            let clock: Clock = counts.into_iter().map(|(id, count)| (CopyId(id), count)).collect();
            let mut known = a.clone();
            known.context.merge(&clock);
            prop_assert_eq!(Record::new(&a, &clock).siblings(&clock), Ok(known));
        }
    }
}
