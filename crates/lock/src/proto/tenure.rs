//! A process's own view of its session.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use netcore::ServerName;

use super::leases::holders_time;
use super::names::{RequestId, Token};
use super::rules::{Rule, Rules};
use super::state::Grant;

/// A session's lease and grants, as its process knows them. `now` is relative to any fixed point on that process's clock, which
/// must include system suspend.
#[derive(Debug)]
pub struct Tenure {
    lease: Duration,
    until: Duration,
    last_request: RequestId,
    /// Requests without an answer yet.
    open: BTreeSet<RequestId>,
    held: BTreeMap<Token, ServerName>,
    debts: BTreeSet<(ServerName, Debt)>,
    rules: Rules,
}

/// A release or withdrawal that the voters have not confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Debt {
    Release(Token),
    Withdraw(RequestId),
}

/// The send time of a request that starts a lease.
#[derive(Debug, Clone, Copy)]
pub struct Asked {
    at: Duration,
    /// The highest token held at that time. A grant up to this token that the answer omits is lost.
    newest: Option<Token>,
}

/// The result of a renewal.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Renewed {
    /// Locks that were forcibly released.
    pub lost: Vec<(ServerName, Token)>,
    /// Grants for cancelled requests, to be released.
    pub strays: Vec<(ServerName, Token)>,
}

impl Tenure {
    /// A session that was asked for at `asked`, and has been opened.
    #[must_use]
    pub fn new(lease: Duration, asked: Duration) -> Self {
        Self::with_rules(lease, asked, Rules::default())
    }

    pub(crate) fn with_rules(lease: Duration, asked: Duration, rules: Rules) -> Self {
        let until = asked + holders_time(rules, lease);
        let (open, held) = (BTreeSet::new(), BTreeMap::new());
        Self { lease, until, last_request: RequestId(0), open, held, debts: BTreeSet::new(), rules }
    }

    /// Begins a request.
    pub fn ask(&mut self) -> RequestId {
        self.last_request.0 += 1;
        self.open.insert(self.last_request);
        self.last_request
    }

    /// Cancels a request. If it is still granted, the grant is a stray.
    pub fn give_up(&mut self, request: RequestId) {
        self.open.remove(&request);
    }

    /// Records a grant. False if the request was cancelled.
    pub fn granted(&mut self, request: RequestId, name: ServerName, token: Token) -> bool {
        let is_wanted = self.open.remove(&request);
        if is_wanted {
            self.held.insert(token, name);
        }
        is_wanted
    }

    /// Releases a lock. False if it was already lost.
    pub fn release(&mut self, token: Token) -> bool {
        self.held.remove(&token).is_some()
    }

    /// Records a release or a withdrawal that is in flight to the voters.
    pub(crate) fn owe(&mut self, name: ServerName, debt: Debt) {
        self.debts.insert((name, debt));
    }

    /// The voters have confirmed it.
    pub(crate) fn settle(&mut self, name: ServerName, debt: Debt) {
        self.debts.remove(&(name, debt));
    }

    /// Whether a request for this name may be sent. It must not overtake a release or withdrawal of the same name, or it would
    /// find the lock held by its own process. Cancelled requests must also not accumulate while no leader answers.
    pub(crate) fn may_ask(&self, name: &ServerName) -> bool {
        let first = self.debts.range((name.clone(), Debt::Release(Token(0)))..).next();
        self.debts.len() < DEBTS_MAX && first.is_none_or(|(owed, _)| owed != name)
    }

    /// Call it before a renewal is sent.
    #[must_use]
    pub fn begin_renewal(&self, now: Duration) -> Asked {
        Asked { at: now, newest: self.held.last_key_value().map(|(token, _)| *token) }
    }

    /// The session was renewed, and holds these grants.
    pub fn renewed(&mut self, asked: Asked, now: Duration, grants: &[Grant]) -> Renewed {
        let from = if self.rules.keep(Rule::CountsFromAsking) { asked.at } else { now };
        self.until = self.until.max(from + holders_time(self.rules, self.lease));
        let there: BTreeSet<Token> = grants.iter().map(|grant| grant.token).collect();
        let is_lost = |token: &Token| Some(*token) <= asked.newest && !there.contains(token);
        let lost: Vec<Token> = self.held.keys().copied().filter(is_lost).collect();
        let lost = lost.into_iter().filter_map(|token| Some((self.held.remove(&token)?, token))).collect();
        let is_stray = |grant: &&Grant| {
            let is_known = self.held.contains_key(&grant.token) || self.open.contains(&grant.request);
            // A second release could overtake the first, which would then report the lock as lost.
            let is_owed = || self.debts.contains(&(grant.name.clone(), Debt::Release(grant.token)));
            !is_known && !is_owed() && self.rules.keep(Rule::StraysAreReleased)
        };
        let strays = grants.iter().filter(is_stray).map(|grant| (grant.name.clone(), grant.token));
        Renewed { lost, strays: strays.collect() }
    }

    /// Whether this process certainly holds the lock in the requested mode.
    #[must_use]
    pub fn holds(&self, token: Token, now: Duration) -> bool {
        now < self.until && self.held.contains_key(&token)
    }

    /// When the session expires unless it is renewed.
    #[must_use]
    pub fn until(&self) -> Duration {
        self.until
    }

    /// Whether it holds nothing, waits for nothing, and the voters know that.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.held.is_empty() && self.open.is_empty() && self.debts.is_empty()
    }

    /// The held locks.
    #[must_use]
    pub fn held(&self) -> &BTreeMap<Token, ServerName> {
        &self.held
    }
}

/// With this many unconfirmed releases and withdrawals, new requests wait.
const DEBTS_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(10);

    fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn name() -> ServerName {
        ServerName::new("billing").unwrap()
    }

    fn grant(request: RequestId, token: u64) -> Grant {
        Grant { request, name: name(), token: Token(token) }
    }

    #[test]
    fn the_time_counts_from_before_the_question_less_one_percent() {
        let mut tenure = Tenure::new(LEASE, at(0));
        let request = tenure.ask();
        assert!(tenure.granted(request, name(), Token(1)));
        assert!(tenure.holds(Token(1), at(9_899)));
        assert!(!tenure.holds(Token(1), at(9_900)));
        let asked = tenure.begin_renewal(at(3_000));
        assert_eq!(tenure.renewed(asked, at(5_000), &[grant(request, 1)]), Renewed::default());
        assert_eq!(tenure.until(), at(12_900));
    }

    #[test]
    fn a_lock_that_an_operator_released_is_lost_and_one_granted_meanwhile_is_not() {
        let mut tenure = Tenure::new(LEASE, at(0));
        let (one, two) = (tenure.ask(), tenure.ask());
        tenure.granted(one, name(), Token(1));
        let asked = tenure.begin_renewal(at(1));
        tenure.granted(two, name(), Token(2));
        assert_eq!(tenure.renewed(asked, at(2), &[]).lost, [(name(), Token(1))]);
        assert!(tenure.holds(Token(2), at(3)));
    }

    #[test]
    fn a_lock_whose_release_is_on_its_way_is_no_stray_and_is_not_asked_for_again() {
        let mut tenure = Tenure::new(LEASE, at(0));
        let request = tenure.ask();
        tenure.granted(request, name(), Token(1));
        let asked = tenure.begin_renewal(at(1));
        tenure.release(Token(1));
        tenure.owe(name(), Debt::Release(Token(1)));
        assert_eq!(tenure.renewed(asked, at(2), &[grant(request, 1)]), Renewed::default());
        assert!(!tenure.may_ask(&name()) && !tenure.is_idle());
        assert!(tenure.may_ask(&ServerName::new("accounts").unwrap()));
        tenure.settle(name(), Debt::Release(Token(1)));
        assert!(tenure.may_ask(&name()) && tenure.is_idle());
    }

    #[test]
    fn a_grant_that_was_given_up_is_a_stray_and_one_on_its_way_is_not() {
        let mut tenure = Tenure::new(LEASE, at(0));
        let (one, two) = (tenure.ask(), tenure.ask());
        tenure.give_up(one);
        let asked = tenure.begin_renewal(at(1));
        let renewed = tenure.renewed(asked, at(2), &[grant(one, 1), grant(two, 2)]);
        assert_eq!(renewed.strays, [(name(), Token(1))]);
        assert!(!tenure.granted(one, name(), Token(1)));
        assert!(tenure.granted(two, name(), Token(2)));
    }
}
