//! Limits on the size of the roster.

use postcard::serialized_size;

use crate::message::{Delta, Message, Snapshot};
use crate::proto::ports::Now;
use crate::proto::roster::{Context, Ended, Roster};
use crate::proto::settings::Settings;

/// Bounds the roster. Otherwise a member that invents nodes could exhaust the others' memory, and one that invents actors could
/// make digests exceed a frame.
///
/// A frame adds at most its own length, and usually much less. Frame lengths are therefore charged to a budget, and the roster
/// is measured only when that is spent.
#[derive(Debug, Default)]
pub(crate) struct Capacity {
    left: usize,
    measured_ms: Option<u64>,
}

impl Capacity {
    /// Whether there is room for what a message of this length brings.
    pub(crate) fn admits(
        &mut self,
        message: &Message,
        bytes: usize,
        roster: &Roster,
        settings: &Settings,
        now: Now,
    ) -> bool {
        if !message.brings_something() {
            return true;
        }
        let is_due = self.measured_ms.is_none_or(|at| now.mono_ms >= at + MEASURED_EVERY_MS);
        if self.left < bytes && is_due {
            let left = settings.known_bytes_max.saturating_sub(known_bytes(roster));
            *self = Self { left, measured_ms: Some(now.mono_ms) };
        }
        let has_room = self.left >= bytes && can_count(message, roster, settings.context_runs_max);
        self.left = self.left.saturating_sub(if has_room { bytes } else { 0 });
        has_room
    }
}

/// Whether the context stays within its limit with the events of the message.
fn can_count(message: &Message, roster: &Roster, runs_max: usize) -> bool {
    let known = roster.context();
    let unseen = match message {
        Message::Delta(Delta { upto: Some(context), .. })
        | Message::Snapshot(Snapshot { context: Some(context), .. })
        | Message::Meet(Snapshot { context: Some(context), .. })
        | Message::MeetAck(Snapshot { context: Some(context), .. }) => context.missing_from(known).count(),
        _ => 0,
    };
    let dots = message.records().iter().flat_map(|record| record.versions.siblings());
    let unseen = unseen + dots.filter(|(dot, _)| !roster.has_seen_dot(dot)).count();
    unseen == 0 || runs(known) + unseen <= runs_max
}

/// The stored size of the roster, in bytes.
fn known_bytes(roster: &Roster) -> usize {
    let records = roster.iter().map(|(_, entry)| serialized_size(entry.record()));
    let floors = roster.floors().map(|floor| serialized_size(&**floor));
    let context = std::iter::once(serialized_size(roster.context()));
    let retired = roster.retired().count() * size_of::<Ended>();
    let sizes = records.chain(floors).chain(context).map(|size| size.unwrap_or(usize::MAX));
    sizes.fold(retired, usize::saturating_add)
}

fn runs(context: &Context) -> usize {
    context.clock().len() + context.ahead().as_slice().len()
}

/// The pause between measurements. One takes a while where there is much.
const MEASURED_EVERY_MS: u64 = 1_000;
