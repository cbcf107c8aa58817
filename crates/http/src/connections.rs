//! The open connections of a server. When there is no room for another, the idle ones are closed first.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use netkernel::open_files;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

#[derive(Default)]
pub(crate) struct Connections {
    open: Mutex<Open>,
    has_closed_one: Notify,
    /// The listener has closed, and each connection follows when it is idle.
    pub(crate) closing: CancellationToken,
}

#[derive(Default)]
struct Open {
    by_number: BTreeMap<u64, Arc<Activity>>,
    admitted: u64,
    warned_at: Option<Instant>,
}

/// What a connection is doing.
pub(crate) struct Activity {
    stage: Mutex<Stage>,
    /// The connection closes as soon as it has no request.
    pub(crate) closing: CancellationToken,
    /// It has a descriptor beyond the share of clients. So it gets one answer, and cannot stay open for a stream or a WebSocket.
    pub(crate) is_spare: bool,
}

/// An extension of a request on a [spare](Activity::is_spare) connection.
#[derive(Clone)]
pub(crate) struct Spare;

/// With when it began.
#[derive(Clone, Copy)]
pub(crate) enum Stage {
    Idle(Instant),
    Head(Instant),
    /// The route has its own limits.
    Responding,
}

/// A connection counts as open until this is dropped.
pub(crate) struct Admitted {
    connections: Arc<Connections>,
    number: u64,
    pub(crate) activity: Arc<Activity>,
}

impl Connections {
    /// Waits until there is room for a connection that was just accepted.
    pub(crate) async fn admit(self: &Arc<Self>) -> Admitted {
        // It keeps its descriptor, even if a lower one becomes free.
        let is_spare = !self.has_room();
        while is_spare && !self.has_room() {
            let has_idle = self.lock().close_idle();
            if !has_idle && self.lock().has_spare() {
                break;
            }
            let _others_may_free_descriptors = timeout(RECHECK_AFTER, self.has_closed_one.notified()).await;
        }
        let stage = Mutex::new(Stage::Head(Instant::now()));
        let activity = Arc::new(Activity { stage, closing: self.closing.child_token(), is_spare });
        let mut open = self.lock();
        open.admitted += 1;
        let number = open.admitted;
        open.by_number.insert(number, Arc::clone(&activity));
        Admitted { connections: Arc::clone(self), number, activity }
    }

    pub(crate) fn count(&self) -> usize {
        self.lock().by_number.len()
    }

    fn has_room(&self) -> bool {
        self.count() < CONNECTIONS_MAX && open_files::has_room_for_client()
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Open {
    /// Closes those that have been idle longest, up to an eighth of all. Closing takes a round trip, so one at a time would be slow.
    ///
    /// Returns whether there are any.
    fn close_idle(&mut self) -> bool {
        let connections = self.by_number.len();
        let idle = self.by_number.values().filter_map(|activity| Some((activity.idle_since()?, activity)));
        let mut idle = Vec::from_iter(idle);
        idle.sort_by_key(|(since, _)| *since);
        for (_, activity) in idle.iter().take(connections.div_ceil(8)) {
            activity.closing.cancel();
        }
        if self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_PERIOD) {
            tracing::warn!(
                connections,
                idle = idle.len(),
                "the HTTP server is full, and closes idle connections: check the hard limit of open files"
            );
            self.warned_at = Some(Instant::now());
        }
        !idle.is_empty()
    }

    fn has_spare(&self) -> bool {
        self.by_number.values().filter(|activity| activity.is_spare).count() < SPARE_MAX
    }
}

impl Activity {
    pub(crate) fn stage(&self) -> MutexGuard<'_, Stage> {
        self.stage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_silent_in_head(&self) -> bool {
        matches!(*self.stage(), Stage::Head(since) if since.elapsed() >= SILENT_AFTER)
    }

    /// A browser may open a connection in advance, and send nothing.
    fn idle_since(&self) -> Option<Instant> {
        match *self.stage() {
            Stage::Idle(since) => Some(since),
            Stage::Head(since) => (since.elapsed() >= SILENT_AFTER).then_some(since),
            Stage::Responding => None,
        }
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.connections.lock().by_number.remove(&self.number);
        self.connections.has_closed_one.notify_one();
    }
}

/// How many streams and waits the limit of open files allows. They are never idle, so they leave room for other requests.
pub(crate) fn streams_max() -> usize {
    open_files::raise_limit();
    open_files::for_clients() / 4 * 3
}

const CONNECTIONS_MAX: usize = 16_384;
/// A server still answers calls if streams, WebSockets or the rest of its process have taken all descriptors that clients may have.
const SPARE_MAX: usize = 8;
const SILENT_AFTER: Duration = Duration::from_secs(1);
const RECHECK_AFTER: Duration = Duration::from_millis(100);
const WARNING_PERIOD: Duration = Duration::from_secs(600);
