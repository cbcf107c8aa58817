//! A node's recent events, for external watchers.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use netkernel::PeerEvent;
use netkernel::host::watch;
use tokio::time::Instant;

use super::description::{Description, describe, missed};
use super::events::{Event, Events};
use crate::protocol::live::{Place, Watched, WatchedEvent};

/// A bounded log of events, numbered from 0.
pub(crate) struct Journal {
    /// Distinguishes this run of the node from others.
    pub(crate) run: u64,
    log: Mutex<Log>,
    /// The number of the next event.
    next: watch::Sender<u64>,
}

#[derive(Default)]
struct Log {
    events: VecDeque<(Instant, Description)>,
    /// The number of the oldest retained event.
    first: u64,
}

impl Journal {
    pub(crate) fn new(run: u64) -> Self {
        Self { run, log: Mutex::default(), next: watch::Sender::new(0) }
    }

    /// Records events until the node stops.
    pub(crate) async fn keep(&self, mut events: Events) {
        loop {
            match events.recv().await {
                Ok(Some(event)) if is_repeated(&event) => {}
                Ok(Some(event)) => {
                    log(&event);
                    self.put(describe(&event));
                }
                Ok(None) => return,
                Err(lost) => self.put(missed(lost.count)),
            }
        }
    }

    fn put(&self, told: Description) {
        let next = self.with(|log| {
            if log.events.len() == EVENTS_MAX {
                log.events.pop_front();
                log.first += 1;
            }
            log.events.push_back((Instant::now(), told));
            log.next()
        });
        self.next.send_replace(next);
    }

    /// The events from this position on. It waits until there is one, so the caller must set a deadline. For a position
    /// of another run, it returns this run's events immediately, because the restart is itself a change.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the position stays valid.
    pub(crate) async fn since(&self, from: Option<Place>) -> Watched {
        let from = match from {
            None => return self.read(u64::MAX),
            Some(place) if place.run != self.run => return self.read(0),
            Some(place) => place.next,
        };
        let mut next = self.next.subscribe();
        // The journal outlives this borrow, so its sender exists.
        drop(next.wait_for(|next| *next > from).await);
        self.read(from)
    }

    /// The events from this position on, without waiting. For a position of another run, all retained events.
    pub(crate) fn remembered(&self, from: Option<Place>) -> Watched {
        self.read(from.filter(|place| place.run == self.run).map_or(0, |place| place.next))
    }

    /// The events from this number on.
    pub(crate) fn read(&self, from: u64) -> Watched {
        let now = Instant::now();
        self.with(|log| {
            let from = from.min(log.next());
            let start = from.max(log.first);
            let kept = usize::try_from(start - log.first).unwrap_or(usize::MAX);
            let events = log.events.iter().skip(kept).map(|(at, told)| WatchedEvent {
                age_ms: u64::try_from(now.saturating_duration_since(*at).as_millis()).unwrap_or(u64::MAX),
                event: told.event.to_owned(),
                node: told.node.as_ref().map(ToString::to_string),
                details: told
                    .details
                    .iter()
                    .map(|(name, value)| ((*name).to_owned(), value.clone()))
                    .collect(),
            });
            Watched {
                events: events.collect(),
                missed: start - from,
                place: Place { run: self.run, next: log.next() },
            }
        })
    }

    fn with<T>(&self, use_it: impl FnOnce(&mut Log) -> T) -> T {
        use_it(&mut self.log.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Log {
    fn next(&self) -> u64 {
        self.first + self.events.len() as u64
    }
}

/// Logs membership changes, one line each, because operators read the log after an incident.
fn log(event: &Event) {
    use gossip::Event as Ring;
    let Event::Ring(event) = event else { return };
    match event {
        Ring::MemberUp { id, address, .. } => {
            tracing::info!(target: LOG, member = %id, %address, "a member is up");
        }
        Ring::Down { id } => tracing::info!(target: LOG, member = %id, "a member is down"),
        Ring::Left { id } => tracing::info!(target: LOG, member = %id, "a member has left the ring"),
        Ring::Removed { id, by } => {
            tracing::info!(target: LOG, member = %id, %by, "a member was removed from the ring");
        }
        Ring::Evicted { ring } => tracing::warn!(target: LOG, %ring, "this node was removed from its ring"),
        Ring::MinorityPartition { reachable, members } => {
            tracing::warn!(target: LOG,
                reachable,
                members,
                "at least half of the ring's members are unreachable from this node"
            );
        }
        Ring::MajorityReachable { reachable, members } => {
            tracing::info!(target: LOG, reachable, members, "a majority of the ring's members is reachable again");
        }
        _ => {}
    }
}

/// Whether the event repeats an earlier one. An unreachable peer is recorded with backoff, or it would evict all other
/// events from the journal.
fn is_repeated(event: &Event) -> bool {
    matches!(event, Event::Link(PeerEvent::Unreachable { attempt, .. }) if !attempt.is_power_of_two())
}

/// How many events a watcher can lag behind, or miss while it is disconnected.
const EVENTS_MAX: usize = 1_024;
/// Users filter the log of a node by `clusterluck`.
const LOG: &str = "clusterluck::journal";

#[cfg(test)]
mod tests {
    use super::*;

    fn event() -> Description {
        missed(1)
    }

    #[tokio::test(start_paused = true)]
    async fn a_watcher_goes_on_where_it_was() {
        let journal = Journal::new(7);
        // Another run is news, though nothing has happened in it yet.
        let since = journal.since(Some(Place { run: 6, next: 40 }));
        let restarted = tokio::time::timeout(std::time::Duration::from_secs(1), since).await.unwrap();
        assert_eq!((restarted.place, restarted.events.len()), (Place { run: 7, next: 0 }, 0));
        journal.put(event());
        let now = journal.since(None).await;
        assert_eq!((now.place, now.events.len()), (Place { run: 7, next: 1 }, 0));
        journal.put(event());
        tokio::time::advance(std::time::Duration::from_millis(20)).await;
        let watched = journal.since(Some(now.place)).await;
        assert_eq!((watched.place.next, watched.missed, watched.events[0].age_ms), (2, 0, 20));
        // Of another run of the node everything is news.
        assert_eq!(journal.since(Some(Place { run: 6, next: 40 })).await.events.len(), 2);
    }

    #[test]
    fn a_peer_that_stays_away_is_told_of_ever_more_rarely() {
        let id: netkernel::NodeId = "n".parse().unwrap();
        let repeated = |attempt| {
            is_repeated(&Event::Link(PeerEvent::Unreachable { id: id.clone(), attempt, refused: true }))
        };
        let told: Vec<u32> = (1..=64).filter(|attempt| !repeated(*attempt)).collect();
        assert_eq!(told, [1, 2, 4, 8, 16, 32, 64]);
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_forgotten_is_counted() {
        let journal = Journal::new(7);
        for _ in 0..EVENTS_MAX + 10 {
            journal.put(event());
        }
        let watched = journal.since(Some(Place { run: 7, next: 4 })).await;
        assert_eq!((watched.missed, watched.events.len()), (6, EVENTS_MAX));
    }
}
