//! Session expiry. Leases exist only in the leader's memory, and renewals write no log entries.

use std::collections::BTreeMap;
use std::time::Duration;

use super::names::SessionId;
use super::rules::{Rule, Rules};
use super::state::{Grant, State};

/// The leader's lease for each session. `now` is relative to any fixed point on the leader's clock.
#[derive(Debug, Default)]
pub struct Leases {
    term: u64,
    until: BTreeMap<SessionId, Lease>,
    rules: Rules,
}

#[derive(Debug, Clone, Copy)]
enum Lease {
    Until(Duration),
    /// The leader has decided to end the session.
    Expired,
}

/// A leader's answer to a renewal.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Renewal {
    /// Another voter may lead, so the holder must not count on this renewal.
    NotLeader,
    /// The session has ended.
    NoSession,
    /// The session was renewed, and holds these grants.
    Renewed(Vec<Grant>),
}

impl Leases {
    /// Restarts a session's lease when its request arrives. False if it is about to expire.
    ///
    /// This may precede the quorum's confirmation of the leader, because extending a lease is always safe.
    pub fn renew(&mut self, term: u64, now: Duration, session: SessionId, lease: Duration) -> bool {
        self.lead(term);
        let until = self.until.entry(session).or_insert(Lease::Until(Duration::ZERO));
        if matches!(until, Lease::Expired) {
            return false;
        }
        *until = Lease::Until(now + leaders_time(self.rules, lease));
        true
    }

    /// The answer to a [renewal](Self::renew), once a quorum has confirmed this leader or has failed to.
    pub(crate) fn answer(&self, is_confirmed: bool, state: &State, session: SessionId) -> Renewal {
        if !is_confirmed && self.rules.keep(Rule::LeaderConfirms) {
            return Renewal::NotLeader;
        }
        state.grants(session).map_or(Renewal::NoSession, Renewal::Renewed)
    }

    /// The expired sessions. A session that is new to this leader gets a full lease.
    pub fn expired(
        &mut self,
        term: u64,
        now: Duration,
        sessions: impl Iterator<Item = (SessionId, Duration)>,
    ) -> Vec<SessionId> {
        self.lead(term);
        let before = std::mem::take(&mut self.until);
        let mut expired = Vec::new();
        for (session, lease) in sessions {
            let full = Lease::Until(now + leaders_time(self.rules, lease));
            let lease = match before.get(&session).copied().unwrap_or(full) {
                Lease::Until(until) if now < until => Lease::Until(until),
                _ => Lease::Expired,
            };
            if matches!(lease, Lease::Expired) {
                expired.push(session);
            }
            self.until.insert(session, lease);
        }
        expired
    }

    /// Another leader may have renewed sessions between two terms of this one. A renewal from an earlier term must not undo a
    /// pending expiry.
    fn lead(&mut self, term: u64) {
        if self.term < term {
            self.term = term;
            if self.rules.keep(Rule::LeasesStartAnew) {
                self.until.clear();
            }
        }
    }

    #[cfg(feature = "sim")]
    pub(crate) fn with_rules(rules: Rules) -> Self {
        Self { rules, ..Self::default() }
    }
}

/// How long a leader waits for a renewal.
fn leaders_time(rules: Rules, lease: Duration) -> Duration {
    if rules.keep(Rule::Margins) { lease * 101 / 100 } else { lease }
}

/// How long a holder relies on a renewal.
pub(super) fn holders_time(rules: Rules, lease: Duration) -> Duration {
    if rules.keep(Rule::Margins) { lease * 99 / 100 } else { lease }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: SessionId = SessionId(1);
    const LEASE: Duration = Duration::from_secs(10);

    fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn expired(leases: &mut Leases, term: u64, millis: u64) -> Vec<SessionId> {
        leases.expired(term, at(millis), [(A, LEASE)].into_iter())
    }

    #[test]
    fn a_session_ends_one_percent_late_and_is_not_renewed_then() {
        let mut leases = Leases::default();
        assert!(leases.renew(1, at(0), A, LEASE));
        assert_eq!(expired(&mut leases, 1, 10_099), []);
        assert_eq!(expired(&mut leases, 1, 10_100), [A]);
        assert!(!leases.renew(1, at(10_101), A, LEASE));
        assert_eq!(expired(&mut leases, 1, 10_200), [A], "until the voters have agreed");
    }

    #[test]
    fn a_new_term_gives_the_full_time_again() {
        let mut leases = Leases::default();
        assert_eq!(expired(&mut leases, 1, 0), []);
        assert_eq!(expired(&mut leases, 3, 10_100), []);
        assert_eq!(expired(&mut leases, 3, 20_199), []);
        assert_eq!(expired(&mut leases, 3, 20_200), [A]);
    }

    #[test]
    fn a_renewal_of_an_earlier_term_revives_no_session_that_is_about_to_end() {
        let mut leases = Leases::default();
        assert!(leases.renew(3, at(0), A, LEASE));
        assert_eq!(expired(&mut leases, 3, 10_100), [A]);
        assert!(!leases.renew(1, at(10_101), A, LEASE));
    }

    #[test]
    fn ended_sessions_are_forgotten() {
        let mut leases = Leases::default();
        assert!(leases.renew(1, at(0), A, LEASE));
        assert_eq!(leases.expired(1, at(1), std::iter::empty()), []);
        assert!(leases.until.is_empty());
    }
}
