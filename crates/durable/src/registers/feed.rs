//! Answers the watchers of registers.

use std::sync::Arc;
use std::time::Duration;

use netkernel::Responder;

use crate::books::registers::Feed;
use crate::error::Error;
use crate::format::rows::turns;
use crate::format::wire::{Cursor, Reply};
use crate::leader::Leader;

/// Answers when there are changes after the cursor, or after a while.
pub(crate) fn changes(leader: &Arc<Leader>, prefix: &str, cursor: Option<Cursor>, responder: Responder) {
    let prefix = turns::state(prefix);
    let mut state = leader.state();
    let feed = state.feed.get_or_insert_with(Feed::new);
    let (found, watcher) = (feed.since(&prefix, cursor), feed.watcher());
    if found.has_gap {
        // Through the gate: a deposed leader's cursor would hide the changes of the new one.
        return leader.reply(&mut state, responder, Reply::done(&found));
    }
    drop(state);
    if Arc::strong_count(&watcher) > WATCHERS_MAX {
        return Reply::Failed(Error::Overloaded).send(responder);
    }
    let waiting = Arc::clone(leader);
    leader.spawn(async move {
        let (mut found, until) = (found, tokio::time::Instant::now() + POLL.min(responder.remaining() / 2));
        while found.rows.is_empty() && !found.has_gap {
            let committed = waiting.committed.notified();
            found = waiting.state().feed.get_or_insert_with(Feed::new).since(&prefix, Some(found.cursor));
            if found.rows.is_empty() && tokio::time::timeout_at(until, committed).await.is_err() {
                break;
            }
        }
        Reply::done(&found).send(responder);
        drop(watcher);
        Ok(())
    });
}

const WATCHERS_MAX: usize = 4_096;
const POLL: Duration = Duration::from_secs(10);
