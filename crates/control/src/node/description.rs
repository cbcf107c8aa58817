//! The wire form of events: a name, the affected node, and named details.

use gossip::{Event as RingEvent, Member, Standing};
use netkernel::{NodeId, PeerEvent};

use super::events::Event;

/// An event's name, node and details.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Description {
    pub(crate) event: &'static str,
    pub(crate) node: Option<NodeId>,
    pub(crate) details: Vec<(&'static str, String)>,
}

impl Description {
    fn of(event: &'static str) -> Self {
        Self { event, node: None, details: Vec::new() }
    }

    fn about(event: &'static str, node: &NodeId) -> Self {
        Self { event, node: Some(node.clone()), details: Vec::new() }
    }

    fn with(mut self, name: &'static str, value: &impl ToString) -> Self {
        self.details.push((name, value.to_string()));
        self
    }
}

/// Describes an event.
pub(crate) fn describe(event: &Event) -> Description {
    match event {
        Event::Ring(event) => of_ring(event),
        Event::Link(event) => of_link(event),
    }
}

/// Describes a gap of missed events.
pub(crate) fn missed(count: u64) -> Description {
    Description::of("events_missed").with("count", &count)
}

fn of_ring(event: &RingEvent) -> Description {
    match event {
        RingEvent::RingChanged { old, new, .. } => {
            let told = Description::of("ring_changed")
                .with("nodes", &new.len())
                .with("fingerprint", &new.fingerprint());
            match old.diff(new) {
                Ok(moves) => {
                    // Not `sum`, which is -0.0 for no items.
                    let moved = moves.iter().fold(0.0, |all, moved| all + moved.range.share().as_f64());
                    told.with("moved_percent", &format_args!("{:.1}", moved * 100.0))
                }
                Err(_) => told,
            }
        }
        RingEvent::MemberUp { id, address, incarnation } => {
            Description::about("member_up", id).with("address", address).with("incarnation", incarnation)
        }
        RingEvent::Suspect { id } => Description::about("member_suspect", id),
        RingEvent::Trusted { id } => Description::about("member_trusted", id),
        RingEvent::Down { id } => Description::about("member_down", id),
        RingEvent::MinorityPartition { reachable, members } => {
            Description::of("minority_partition").with("reachable", reachable).with("members", members)
        }
        RingEvent::MajorityReachable { reachable, members } => {
            Description::of("majority_reachable").with("reachable", reachable).with("members", members)
        }
        RingEvent::Changed { old, new } => of_change(old, new),
        RingEvent::Left { id } => Description::about("member_left", id),
        RingEvent::Removed { id, by } => Description::about("member_removed", id).with("by", by),
        RingEvent::Evicted { ring } => Description::of("evicted").with("ring", ring),
        RingEvent::Goodbye { id } => Description::about("goodbye", id),
        RingEvent::Conflict { id, siblings, chosen } => {
            let told = Description::about("conflict", id).with("siblings", &siblings.len());
            match siblings.get(*chosen) {
                Some((writer, Standing::Member(_))) => told.with("chosen", &"member").with("by", writer),
                Some((writer, _)) => told.with("chosen", &"removed").with("by", writer),
                None => told,
            }
        }
        RingEvent::InviteRefused { id, reason } => {
            Description::about("invite_refused", id).with("reason", reason)
        }
        RingEvent::ForeignRing { id, ring } => {
            let told = Description::about("foreign_ring", id);
            ring.iter().fold(told, |told, ring| told.with("ring", ring))
        }
        RingEvent::ConfigMismatch { id } => Description::about("config_mismatch", id),
        RingEvent::DuplicateId { id } => Description::about("duplicate_id", id),
        RingEvent::Skew { id, ahead_ms } => Description::about("clock_skew", id).with("ahead_ms", ahead_ms),
        RingEvent::Converged { members } => Description::of("converged").with("members", members),
        RingEvent::BadFrame { id, error } => Description::about("bad_frame", id).with("error", error),
        RingEvent::NotStored { reason } => Description::of("not_stored").with("reason", reason),
        RingEvent::RingCrowded { points } => Description::of("ring_crowded").with("points", points),
        RingEvent::RingRefused { error } => Description::of("ring_refused").with("error", error),
        // An event that is newer than this list.
        other => Description::of("ring_event").with("event", &format_args!("{other:?}")),
    }
}

/// Names the attributes that differ. Their values would fill the journal, since tags may have 4 KiB.
fn of_change(old: &Member, new: &Member) -> Description {
    let attributes = [
        ("address", old.address != new.address),
        ("status", old.status != new.status),
        ("tags", old.tags != new.tags),
        ("weight", old.weight != new.weight),
        ("zone", old.zone != new.zone),
    ];
    let changed: Vec<&str> =
        attributes.iter().filter(|(_, differs)| *differs).map(|(name, _)| *name).collect();
    Description::about("member_changed", &new.id).with("changed", &changed.join(","))
}

fn of_link(event: &PeerEvent) -> Description {
    match event {
        PeerEvent::Up { peer } => Description::about("link_up", &peer.node.id)
            .with("role", &peer.role)
            .with("address", &peer.node.address),
        PeerEvent::Down { peer, reason } => {
            Description::about("link_down", &peer.node.id).with("role", &peer.role).with("reason", reason)
        }
        PeerEvent::Duplicate { id, refused } => {
            Description::about("duplicate_refused", id).with("incarnation", refused)
        }
        PeerEvent::RefusedAsDuplicate { address, incumbent } => {
            Description::of("refused_as_duplicate").with("address", address).with("incarnation", incumbent)
        }
        PeerEvent::Unreachable { id, attempt, refused } => {
            Description::about("link_unreachable", id).with("attempt", attempt).with("refused", refused)
        }
        PeerEvent::Dropped { id, messages } => {
            Description::about("messages_dropped", id).with("count", messages)
        }
        other => Description::of("link_event").with("event", &format_args!("{other:?}")),
    }
}
