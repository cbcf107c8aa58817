//! The next run of a cron expression in a time zone, by the rule of Debian's `cron(8)` for clock changes.

use croner::Cron;
use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, TimeZone};

/// The first run after `after`, which is a whole second.
pub(super) fn next_run(cron: &Cron, zone: TimeZone, after: Timestamp) -> Option<Timestamp> {
    if cron.pattern.minutes.from_wildcard || cron.pattern.hours.from_wildcard {
        return Some(cron.find_next_occurrence(&after.to_zoned_datetime(zone), false).ok()?.timestamp());
    }
    // croner's own rule for fixed times drops a run whose gap ends on the next day, as in Greenland.
    let mut local = zone.to_datetime(after);
    loop {
        local = cron.find_next_occurrence(&local, false).ok()?;
        let candidates = zone.to_ambiguous_timestamp(local);
        let earlier = candidates.earlier().ok()?;
        let run = match candidates.offset() {
            AmbiguousOffset::Gap { .. } => zone.following(earlier).next()?.timestamp(),
            AmbiguousOffset::Unambiguous { .. } | AmbiguousOffset::Fold { .. } => earlier,
        };
        if run > after {
            return Some(run);
        }
    }
}
