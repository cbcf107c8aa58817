//! When a replica sends heartbeats, suspects its leader, campaigns and hands over. It has no clock and no I/O.

use std::time::Duration;

use tokio::time::Instant;

/// The timers of one replica. They decide when an election starts, and never who wins it.
#[derive(Debug)]
pub(super) struct Timers {
    /// How long a leader may be silent.
    silence: Duration,
    /// The time between heartbeats. Without it they are sent on request.
    heartbeat: Option<Duration>,
    state: State,
    /// When it last heard a leader, or led.
    pub(super) heard: Instant,
    /// A campaign abandons the one before, so that one gets time for a pre-vote and a vote.
    next_campaign: Instant,
}

#[derive(Debug, Clone, Copy)]
enum State {
    /// It trusts its leader until a silence has passed.
    Following,
    /// It suspects its leader, and campaigns once its turn has come after `from`.
    Electing {
        from: Instant,
    },
    Leading {
        heartbeat_at: Option<Instant>,
    },
    /// Its disk does not answer, so it could not store its vote.
    Stalled,
}

/// The replica, as far as its timers depend on it.
#[derive(Debug, Clone, Copy)]
pub(super) struct View {
    pub(super) is_leading: bool,
    pub(super) is_stalled: bool,
    /// Its place among the voters, from 1. A sole voter has 0, and waits for nobody.
    pub(super) turn: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Until then, or until something changes.
    Wait(Option<Instant>),
    Heartbeat,
    /// Without a successor it sends a heartbeat.
    HandOver,
    Suspect,
    Campaign,
}

impl Timers {
    pub(super) fn new(silence: Duration, heartbeat: Option<Duration>, now: Instant) -> Self {
        Self { silence, heartbeat, state: State::Following, heard: now, next_campaign: now }
    }

    pub(super) fn hear_leader(&mut self, now: Instant) {
        self.heard = now;
        if let State::Electing { .. } = self.state {
            self.state = State::Following;
        }
    }

    pub(super) fn lose_leader(&mut self, from: Instant) {
        if let State::Following = self.state {
            self.state = State::Electing { from };
        }
    }

    pub(super) fn request_heartbeat(&mut self, now: Instant) {
        if let State::Leading { heartbeat_at } = &mut self.state {
            *heartbeat_at = Some(now);
        }
    }

    pub(super) fn next_action(&mut self, view: View, now: Instant) -> Action {
        match self.state {
            State::Leading { heartbeat_at } if view.is_leading => {
                if heartbeat_at.is_none_or(|at| now < at) {
                    return Action::Wait(heartbeat_at);
                }
                self.state = State::Leading { heartbeat_at: self.heartbeat.map(|period| now + period) };
                if view.is_stalled { Action::HandOver } else { Action::Heartbeat }
            }
            _ if view.is_leading => {
                self.state = State::Leading { heartbeat_at: self.heartbeat.map(|_| now) };
                self.next_action(view, now)
            }
            _ if view.is_stalled => {
                self.state = State::Stalled;
                Action::Wait(Some(now + PAUSE_MIN))
            }
            State::Leading { .. } | State::Stalled => {
                (self.state, self.heard) = (State::Following, now);
                self.next_action(view, now)
            }
            State::Following if view.turn > 0 && now < self.heard + self.silence => {
                Action::Wait(Some(self.heard + self.silence))
            }
            State::Following => {
                self.state = State::Electing { from: now };
                Action::Suspect
            }
            State::Electing { from } => {
                // Even the first voter waits, so that the others suspect the leader too.
                let due = self.next_campaign.max(from + STAGGER * view.turn);
                if now < due {
                    return Action::Wait(Some(due));
                }
                // Later attempts leave more time, for slow networks and for a side without a quorum.
                self.next_campaign = now + ((now - self.heard) / 4).min(self.silence).max(PAUSE_MIN);
                Action::Campaign
            }
        }
    }
}

/// Keeps two voters from campaigning at the same moment.
const STAGGER: Duration = Duration::from_millis(40);
/// Time for a pre-vote and a vote with its disk writes.
const PAUSE_MIN: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use super::Action::{Campaign, HandOver, Heartbeat, Suspect, Wait};
    use super::*;

    const FOLLOWER: View = View { is_leading: false, is_stalled: false, turn: 2 };
    const LEADER: View = View { is_leading: true, ..FOLLOWER };

    /// Timers with a silence of 800 ms.
    struct Script {
        timers: Timers,
        start: Instant,
        now: Instant,
    }

    impl Script {
        fn new(heartbeat_ms: Option<u64>) -> Self {
            let (start, heartbeat) = (Instant::now(), heartbeat_ms.map(Duration::from_millis));
            Self { timers: Timers::new(Duration::from_millis(800), heartbeat, start), start, now: start }
        }

        /// The actions up to a time, each with its millisecond.
        fn until(&mut self, end_ms: u64, view: View) -> Vec<(u128, Action)> {
            let (end, mut actions) = (self.start + Duration::from_millis(end_ms), Vec::new());
            loop {
                match self.timers.next_action(view, self.now) {
                    Wait(Some(at)) if at <= end => self.now = at,
                    Wait(_) => break self.now = end,
                    action => actions.push(((self.now - self.start).as_millis(), action)),
                }
            }
            actions
        }
    }

    #[test]
    fn a_follower_campaigns_in_its_turn_after_a_silence_and_then_ever_less_often() {
        let mut script = Script::new(None);
        assert_eq!(
            script.until(1_400, FOLLOWER),
            [(800, Suspect), (880, Campaign), (1_100, Campaign), (1_375, Campaign)]
        );
        script.timers.hear_leader(script.now);
        assert_eq!(script.until(2_200, FOLLOWER), [(2_200, Suspect)]);
        script.until(10_000, FOLLOWER);
        assert_eq!(script.until(18_000, FOLLOWER).len(), 10);
    }

    #[test]
    fn a_lost_leader_is_not_waited_for_and_losing_it_again_delays_nothing() {
        let mut script = Script::new(None);
        for end_ms in [50, 100] {
            assert_eq!(script.until(end_ms, FOLLOWER), []);
            script.timers.lose_leader(script.now);
        }
        assert_eq!(script.until(400, FOLLOWER), [(130, Campaign), (330, Campaign)]);
    }

    #[test]
    fn a_sole_voter_campaigns_at_once_and_does_not_interrupt_its_election() {
        let (mut script, alone) = (Script::new(None), View { turn: 0, ..FOLLOWER });
        assert_eq!(script.until(10, alone), [(0, Suspect), (0, Campaign)]);
        script.timers.hear_leader(script.now);
        assert_eq!(script.until(199, alone), [(10, Suspect)]);
    }

    #[test]
    fn a_leader_sends_heartbeats_by_its_period_or_on_request() {
        assert_eq!(Script::new(Some(200)).until(300, LEADER), [(0, Heartbeat), (200, Heartbeat)]);
        let mut script = Script::new(None);
        assert_eq!(script.until(5_000, LEADER), []);
        script.timers.request_heartbeat(script.now);
        assert_eq!(script.until(9_000, LEADER), [(5_000, Heartbeat)]);
        assert_eq!(script.until(9_800, FOLLOWER), [(9_800, Suspect)]);
    }

    #[test]
    fn a_stalled_leader_hands_over_and_campaigns_only_after_its_disk_has_answered() {
        let mut script = Script::new(Some(200));
        assert_eq!(script.until(100, View { is_stalled: true, ..LEADER }), [(0, HandOver)]);
        let stalled = View { is_stalled: true, ..FOLLOWER };
        assert_eq!(script.until(1_000, stalled), []);
        script.timers.lose_leader(script.now);
        assert_eq!(script.until(5_000, stalled), []);
        assert_eq!(script.until(5_900, FOLLOWER), [(5_800, Suspect), (5_880, Campaign)]);
    }
}
