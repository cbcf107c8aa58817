//! A stream within a node: both of its ends, and nothing between them.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::time::Instant;

use super::{ByteStream, Carrier, Entry, StreamId, StreamKey};
use crate::proto::stream::Stream;

struct Pair(Mutex<[Entry; 2]>);

/// The ends of a stream: the callee's, then the caller's.
pub(super) fn pair() -> (ByteStream, ByteStream) {
    let ends = [Stream::of_callee(), Stream::of_caller()].map(Entry::new);
    let carrier: Arc<dyn Carrier> = Arc::new(Pair(Mutex::new(ends)));
    let key = |is_ours| StreamKey { session: 0, id: StreamId { is_ours, call: 0 } };
    (ByteStream::new(Arc::clone(&carrier), key(false)), ByteStream::new(carrier, key(true)))
}

impl Carrier for Pair {
    fn change(&self, key: StreamKey, change: &mut dyn FnMut(&mut Entry)) {
        let mut woken = Vec::new();
        {
            let mut ends = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            change(&mut ends[usize::from(key.id.is_ours)]);
            let [callee, caller] = &mut *ends;
            while carry(caller, callee) | carry(callee, caller) {}
            callee.wake(&mut woken);
            caller.wake(&mut woken);
        }
        woken.into_iter().for_each(std::task::Waker::wake);
    }
}

/// Hands what one end has to send to the other. False if that was nothing.
fn carry(from: &mut Entry, to: &mut Entry) -> bool {
    let mut has_moved = false;
    while let Some(signal) = from.stream.signal(&mut 0) {
        to.stream.told(signal);
        has_moved = true;
    }
    while let Some(part) = from.stream.part(usize::MAX) {
        to.stream.came(part.body, part.is_last);
        has_moved = true;
    }
    if has_moved {
        let now = Instant::now();
        (from.moved_at, to.moved_at) = (now, now);
    }
    has_moved
}
