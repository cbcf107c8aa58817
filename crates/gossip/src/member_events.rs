//! The members and their changes, for a reader that keeps its own list.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use netcore::NodeId;
use netcore::host::watch;
use tokio::sync::broadcast::{self, error::RecvError};

use crate::view::{Member, View};

/// A change of [`View::members`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberEvent {
    /// A member is new to this reader. It may be down or draining: see [`Member::is_up`].
    Joined {
        /// The member.
        member: Arc<Member>,
    },
    /// Any field of a member changed, such as its tags, status, weight, address or liveness.
    Changed {
        /// The member as this reader last got it.
        old: Arc<Member>,
        /// The member now.
        new: Arc<Member>,
    },
    /// A member left or was removed. If that is this node, its view is empty, so all members are reported.
    Left {
        /// The member as this reader last got it, with its tags.
        member: Arc<Member>,
    },
}

/// A stream of [`MemberEvent`]s. It begins with `Joined` for each current member, including this node.
///
/// A reader that falls more than 1,024 events behind gets the difference between its last state and the current view instead. A
/// list that is built from these events therefore always catches up with [`View::members`].
///
/// Gossip replicates states. Changes that another node makes in quick succession may arrive as one.
#[derive(Debug)]
pub struct MemberEvents {
    published: broadcast::Receiver<Published>,
    views: watch::Receiver<Arc<View>>,
    /// The members, by the events that were returned.
    known: BTreeMap<NodeId, Arc<Member>>,
    /// The remaining events that lead from `known` to the view numbered `caught_up_to`.
    backlog: VecDeque<MemberEvent>,
    caught_up_to: u64,
}

/// An event, and the number of the first view that shows it.
#[derive(Debug, Clone)]
pub(crate) struct Published {
    pub(crate) view: u64,
    pub(crate) event: MemberEvent,
}

impl MemberEvents {
    /// A view is published before its events, so each change is in the first view or arrives through `published`.
    pub(crate) fn new(published: broadcast::Receiver<Published>, views: watch::Receiver<Arc<View>>) -> Self {
        let mut events =
            Self { published, views, known: BTreeMap::new(), backlog: VecDeque::new(), caught_up_to: 0 };
        events.catch_up();
        events
    }

    /// The next event, or `None` once gossip has stopped and all were read.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: dropping the future loses no event.
    pub async fn next(&mut self) -> Option<MemberEvent> {
        let event = loop {
            if let Some(event) = self.backlog.pop_front() {
                break event;
            }
            match self.published.recv().await {
                Ok(Published { view, event }) if view > self.caught_up_to => break event,
                Ok(_covered) => {}
                Err(RecvError::Lagged(_)) => self.catch_up(),
                Err(RecvError::Closed) => return None,
            }
        };
        match &event {
            MemberEvent::Joined { member } | MemberEvent::Changed { new: member, .. } => {
                self.known.insert(member.id.clone(), Arc::clone(member));
            }
            MemberEvent::Left { member } => {
                self.known.remove(&member.id);
            }
        }
        Some(event)
    }

    fn catch_up(&mut self) {
        let view = Arc::clone(&self.views.borrow());
        self.backlog = difference(self.known.values().map(Arc::as_ref), view.members()).into();
        self.caught_up_to = view.number;
    }
}

/// The events that turn one list of members into another. Both are sorted by id.
///
/// Departures come first, because a new member may have the address of one that left.
pub(crate) fn difference<'a>(before: impl Iterator<Item = &'a Member>, after: &[Member]) -> Vec<MemberEvent> {
    let shared = |member: &Member| Arc::new(member.clone());
    let mut before = before.peekable();
    let mut left = Vec::new();
    let mut others = Vec::new();
    for new in after {
        while let Some(old) = before.next_if(|old| old.id < new.id) {
            left.push(old);
        }
        match before.next_if(|old| old.id == new.id) {
            None => others.push(MemberEvent::Joined { member: shared(new) }),
            Some(old) if old != new => {
                others.push(MemberEvent::Changed { old: shared(old), new: shared(new) });
            }
            Some(_) => {}
        }
    }
    left.extend(before);
    left.into_iter().map(|old| MemberEvent::Left { member: shared(old) }).chain(others).collect()
}
