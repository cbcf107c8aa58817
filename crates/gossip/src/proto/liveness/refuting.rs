//! Refutations of claims against this node, and corrections of outdated claims against others.

use netcore::NodeId;

use super::detector::Output;
use super::peers::State;
use super::signal::{Claim, Report, Signal, Talk};
use super::swim::{REPORTS_TAKEN_MAX, Swim};

impl Swim {
    /// Refutes a claim against this node with a higher counter.
    pub(super) fn refute(&mut self, report: &Report) {
        let is_claim = report.claim != Claim::Alive && report.incarnation == self.incarnation;
        if is_claim && is_next(self.counter, report.counter) && !self.stopping {
            self.counter = report.counter.saturating_add(1);
            self.health.worse(1);
            self.report_alive();
        }
    }

    fn report_alive(&mut self) {
        let report = self.own_report();
        self.news.add(report);
    }

    fn own_report(&self) -> Report {
        let (id, incarnation, counter) = (self.me.clone(), self.incarnation, self.counter);
        Report { id, incarnation, counter, claim: Claim::Alive }
    }

    /// Sends something to a member that made a claim against this node. The refutation comes first.
    pub(super) fn answer_accused(&mut self, to: &NodeId, talk: Talk) {
        let mut news = self.news.take(to, self.peers.members());
        if self.pace.lifeguard {
            news.retain(|report| report.id != self.me);
            news.insert(0, self.own_report());
        }
        self.outputs.push_back(Output::Send { to: to.clone(), signal: Signal { talk, news } });
    }

    /// Refutes whatever may have been claimed of this node.
    pub(super) fn raise_counter(&mut self) {
        self.counter = self.counter.saturating_add(1);
        self.report_alive();
    }
}

// Corrections, and pauses of this node.
impl Swim {
    /// Adds a member that is down to the reports of a probe. A node that missed the first report, or came later, would find out
    /// only by its own probe.
    pub(super) fn repeat_one(&mut self, to: &NodeId, news: &mut Vec<Report>) {
        if !self.pace.lifeguard || self.peers.down_count() == 0 {
            return;
        }
        let Some(id) = self.peers.any_down(&mut self.random) else { return };
        if id == *to || news.iter().any(|report| report.id == id) {
            return;
        }
        news.extend(self.peers.get(&id).and_then(|peer| peer.accusation(&id)));
    }

    /// The refutations that a probe's sender has missed. Other messages are not corrected, because the refutation is usually
    /// still in flight.
    pub(super) fn corrections(&self, signal: &Signal) -> Vec<Report> {
        let asks = matches!(signal.talk, Talk::Ping { .. });
        let said = signal.news.iter().take(REPORTS_TAKEN_MAX).filter(|_| asks);
        said.filter_map(|report| self.correction(report)).take(CORRECTIONS_MAX).collect()
    }

    /// The refutation of a claim, if this node knows one.
    fn correction(&self, said: &Report) -> Option<Report> {
        let peer = self.peers.get(&said.id).filter(|_| self.pace.lifeguard)?;
        let is_outdated = said.incarnation == peer.incarnation && said.counter < peer.counter;
        if !is_outdated || said.claim == Claim::Alive || !matches!(peer.state, State::Alive) {
            return None;
        }
        Some(Report { counter: peer.counter, claim: Claim::Alive, ..said.clone() })
    }

    /// Handles a late wake-up, after which answers may be waiting unread. All timeouts are extended by the delay, so that a
    /// paused node accuses nobody. After a long delay it also announces that it is alive.
    pub(super) fn forgive(&mut self, due_ms: Option<u64>, now_ms: u64) {
        let late_ms = due_ms.map_or(0, |due| now_ms.saturating_sub(due));
        if late_ms < LATE_MS || !self.pace.lifeguard {
            return;
        }
        self.shift_suspicions(late_ms);
        self.probes.shift(late_ms);
        if late_ms >= self.pace.interval_ms {
            self.health.worse(1);
        }
        if late_ms >= self.pace.suspicion_min_ms(self.peers.members()) {
            self.raise_counter();
        }
    }
}

/// Whether a counter may follow a known one. Refuting raises it by one. A counter far above would leave no room for further
/// refutations.
pub(super) fn is_next(known: u64, said: u64) -> bool {
    said.checked_sub(known).is_some_and(|leap| leap <= LEAP_MAX)
}

/// One refutation a second takes a hundred years to get this far.
const LEAP_MAX: u64 = u32::MAX as u64;

/// Corrections in one answer.
const CORRECTIONS_MAX: usize = 16;

/// A delay above this is more than the operating system's ordinary jitter.
const LATE_MS: u64 = 100;
