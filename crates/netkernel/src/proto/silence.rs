//! When a silent peer is sent a heartbeat, and when its session is dead.

use std::time::Duration;

use crate::config::Limits;

/// One session's keep-alive state.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    asked: Option<Asked>,
    /// Of a session that is closing: the bytes it had left to send at the last look, and since when their number is the same.
    ends: Option<(usize, Duration)>,
}

#[derive(Debug)]
struct Asked {
    /// How often the peer had been heard when the heartbeat was sent. A count, not a time: the answer may come within the same
    /// tick of the clock.
    heard_times: u64,
    /// When the session is dead if nothing is heard, on the clock of `look`.
    until: Duration,
}

/// The state of a session at one moment.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Standing {
    /// The time since the last byte was received.
    pub(crate) silent: Duration,
    /// The number of receptions.
    pub(crate) heard_times: u64,
    /// The peer has sent its last frame.
    pub(crate) is_over: bool,
    /// Calls made here wait for the peer.
    pub(crate) awaits_replies: bool,
    /// The peer may be gone, so a heartbeat is needed now.
    pub(crate) is_doubted: bool,
    /// How long bulk has waited while the peer read nothing.
    pub(crate) held_up: Duration,
    /// The peer has bulk to read before it finds a heartbeat.
    pub(crate) is_behind_bulk: bool,
    /// The session is closing.
    pub(crate) ends: Option<Ends>,
    /// The last heartbeat is so long ago that the round trip has to be measured again.
    pub(crate) heartbeat_is_due: bool,
}

/// The state of a session that is closing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ends {
    /// Messages in flight need not be waited for.
    pub(crate) in_a_hurry: bool,
    /// The bytes left to send.
    pub(crate) left_bytes: usize,
}

/// What to do about a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Nothing.
    Well,
    /// Nothing yet, but look again soon.
    Watched,
    /// Send a heartbeat, and look again soon.
    Ask,
    /// End the session: the peer has not answered a heartbeat.
    Silent,
    /// End the session: the peer has stopped reading.
    Stalled,
}

impl Silence {
    /// Judges a session by its state. `now` counts from any fixed moment.
    pub(crate) fn look(&mut self, at: &Standing, limits: &Limits, now: Duration) -> Verdict {
        let left = at.ends.map(|ends| self.left_to_end(ends, limits.write_stall, now));
        if left.is_some_and(|left| left.is_zero()) {
            return Verdict::Stalled;
        }
        self.judge(at, limits, now)
    }

    /// How long a closing session may still take. A peer that reads very slowly, or does not answer a GOAWAY, would keep it open
    /// for ever.
    fn left_to_end(&mut self, ends: Ends, stall: Duration, now: Duration) -> Duration {
        let since = match self.ends {
            Some((left_bytes, since)) if left_bytes == ends.left_bytes => since,
            _ => now,
        };
        self.ends = Some((ends.left_bytes, since));
        let patience = if ends.in_a_hurry { stall } else { stall.saturating_mul(ENDING_STALLS) };
        patience.saturating_sub(now.saturating_sub(since))
    }

    fn judge(&mut self, at: &Standing, limits: &Limits, now: Duration) -> Verdict {
        if at.held_up >= limits.write_stall {
            return Verdict::Stalled;
        }
        if at.is_over {
            // It sends nothing any more, so no heartbeat is answered. How long it may read is a matter of `write_stall`.
            return Verdict::Well;
        }
        if let Some(asked) = &self.asked {
            if asked.heard_times == at.heard_times {
                return if now >= asked.until { Verdict::Silent } else { Verdict::Watched };
            }
            self.asked = None;
        }
        let is_busy = at.awaits_replies || !at.held_up.is_zero();
        let patience = if is_busy { limits.heartbeat_busy } else { limits.heartbeat_idle };
        if at.silent >= patience || at.is_doubted {
            // The peer answers after it has read the bulk in flight, which may take as long as `write_stall` allows.
            let behind = if at.is_behind_bulk { limits.write_stall } else { Duration::ZERO };
            let until = now.saturating_add(behind.max(limits.heartbeat_timeout));
            self.asked = Some(Asked { heard_times: at.heard_times, until });
            return Verdict::Ask;
        }
        // An active peer gets occasional heartbeats to measure the round trip. A silent one does not: in a one-way failure,
        // each heartbeat would prolong its belief that the session works.
        if at.heartbeat_is_due && at.silent < limits.heartbeat_busy {
            return Verdict::Ask;
        }
        if is_busy { Verdict::Watched } else { Verdict::Well }
    }
}

/// Five minutes by default. Over a line of 10 kB a second, full buffers of both systems take that long.
const ENDING_STALLS: u32 = 30;

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// One session, looked at now and then.
    #[derive(Default)]
    struct Looked(Silence);

    impl Looked {
        fn at(&mut self, now: Duration, standing: &Standing) -> Verdict {
            self.0.look(standing, &Limits::default(), now)
        }
    }

    fn silent(silent: Duration) -> Standing {
        Standing { silent, ..Standing::default() }
    }

    #[test]
    fn an_idle_session_is_asked_after_fifteen_seconds_and_dead_five_later() {
        let mut session = Looked::default();
        assert_eq!(session.at(14 * SECOND, &silent(14 * SECOND)), Verdict::Well);
        assert_eq!(session.at(15 * SECOND, &silent(15 * SECOND)), Verdict::Ask);
        assert_eq!(session.at(16 * SECOND, &silent(16 * SECOND)), Verdict::Watched);
        assert_eq!(session.at(20 * SECOND, &silent(20 * SECOND)), Verdict::Silent);
    }

    #[test]
    fn a_session_with_calls_is_asked_after_two_seconds() {
        let mut session = Looked::default();
        let waits = |seconds| Standing { awaits_replies: true, ..silent(seconds * SECOND) };
        assert_eq!(session.at(SECOND, &waits(1)), Verdict::Watched);
        assert_eq!(session.at(2 * SECOND, &waits(2)), Verdict::Ask);
        assert_eq!(session.at(7 * SECOND, &waits(7)), Verdict::Silent);
    }

    #[test]
    fn a_session_that_is_doubted_is_asked_at_once() {
        let mut session = Looked::default();
        let doubted = Standing { is_doubted: true, ..silent(Duration::ZERO) };
        assert_eq!(session.at(SECOND, &doubted), Verdict::Ask);
        assert_eq!(session.at(6 * SECOND, &silent(5 * SECOND)), Verdict::Silent);
    }

    #[test]
    fn anything_heard_counts_as_the_answer() {
        let mut session = Looked::default();
        assert_eq!(session.at(15 * SECOND, &silent(15 * SECOND)), Verdict::Ask);
        // Within the very tick in which it was asked.
        let heard = Standing { heard_times: 1, ..silent(5 * SECOND) };
        assert_eq!(session.at(20 * SECOND, &heard), Verdict::Well);
        assert_eq!(session.at(30 * SECOND, &Standing { silent: 15 * SECOND, ..heard }), Verdict::Ask);
    }

    #[test]
    fn a_peer_that_has_said_all_is_not_asked_any_more() {
        let mut session = Looked::default();
        assert_eq!(session.at(15 * SECOND, &silent(15 * SECOND)), Verdict::Ask);
        let over = Standing { is_over: true, awaits_replies: true, ..silent(60 * SECOND) };
        assert_eq!(session.at(60 * SECOND, &over), Verdict::Well);
        let stuck = Standing { held_up: 10 * SECOND, ..over };
        assert_eq!(session.at(61 * SECOND, &stuck), Verdict::Stalled, "it leaves unread what it is sent");
    }

    #[test]
    fn an_answer_behind_bulk_has_the_time_that_the_bulk_has() {
        let mut session = Looked::default();
        let behind = Standing { is_behind_bulk: true, held_up: SECOND, ..silent(2 * SECOND) };
        assert_eq!(session.at(2 * SECOND, &behind), Verdict::Ask);
        assert_eq!(session.at(11 * SECOND, &behind), Verdict::Watched);
        assert_eq!(session.at(12 * SECOND, &behind), Verdict::Silent);
        let stuck = Standing { held_up: 10 * SECOND, ..Standing::default() };
        assert_eq!(session.at(13 * SECOND, &stuck), Verdict::Stalled);
    }

    #[test]
    fn one_that_is_never_silent_is_measured_now_and_then() {
        let mut session = Looked::default();
        let due = Standing { heartbeat_is_due: true, ..silent(SECOND) };
        assert_eq!(session.at(SECOND, &due), Verdict::Ask);
        assert_eq!(session.at(2 * SECOND, &silent(SECOND)), Verdict::Well, "it need not answer that one");
        let quiet = Standing { heartbeat_is_due: true, ..silent(3 * SECOND) };
        assert_eq!(session.at(3 * SECOND, &quiet), Verdict::Well, "it may hear us without being heard");
    }

    #[test]
    fn a_session_that_does_not_get_on_with_its_end_is_not_waited_for_without_end() {
        let ends = |in_a_hurry, left_bytes| Standing {
            ends: Some(Ends { in_a_hurry, left_bytes }),
            ..silent(Duration::ZERO)
        };
        for (in_a_hurry, seconds) in [(true, 10), (false, 300)] {
            let mut session = Looked::default();
            assert_eq!(session.at(SECOND, &silent(Duration::ZERO)), Verdict::Well);
            assert_eq!(session.at(2 * SECOND, &ends(in_a_hurry, 100)), Verdict::Well);
            assert_eq!(session.at(9 * SECOND, &ends(in_a_hurry, 90)), Verdict::Well);
            let late = (8 + seconds) * SECOND;
            assert_eq!(session.at(late, &ends(in_a_hurry, 90)), Verdict::Well, "{seconds}");
            assert_eq!(session.at(late + SECOND, &ends(in_a_hurry, 90)), Verdict::Stalled, "{seconds}");
        }
    }
}
