//! Reports on the liveness of members, spread until they are stale.

use std::collections::BTreeMap;

use netcore::NodeId;

use super::signal::{Claim, Report};

/// The reports that this node still spreads. Each is sent a multiple of the logarithm of the number of members times, as in
/// SWIM: then every member has it with high probability.
#[derive(Debug, Default)]
pub(super) struct News {
    /// Keyed by node, and for suspicions also by accuser, because each confirmation is a separate report.
    items: BTreeMap<(NodeId, Option<NodeId>), Item>,
}

#[derive(Debug)]
struct Item {
    report: Report,
    sent: u32,
}

impl News {
    /// Starts to spread a report, in place of those that it replaces.
    pub(super) fn add(&mut self, report: Report) {
        let rank = report.rank();
        let of_node = (report.id.clone(), None)..;
        let replaced = self.items.range(of_node).take_while(|((id, _), _)| *id == report.id);
        let replaced: Vec<_> =
            replaced.filter(|(_, item)| item.report.rank() < rank).map(|(key, _)| key.clone()).collect();
        replaced.iter().for_each(|key| drop(self.items.remove(key)));
        let by = match &report.claim {
            Claim::Suspect { by, .. } => Some(by.clone()),
            Claim::Alive | Claim::Down { .. } => None,
        };
        self.items.insert((report.id.clone(), by), Item { report, sent: 0 });
    }

    /// Drops the reports on a node.
    pub(super) fn forget(&mut self, id: &NodeId) {
        self.items.retain(|(of, _), _| of != id);
    }

    pub(super) fn clear(&mut self) {
        self.items.clear();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// The reports for one receiver, those sent least often first. `members`: the size of the ring.
    pub(super) fn take(&mut self, to: &NodeId, members: usize) -> Vec<Report> {
        if self.items.is_empty() {
            return Vec::new();
        }
        let mut found: Vec<_> =
            self.items.iter_mut().filter(|(_, item)| is_news_to(to, &item.report)).collect();
        if found.len() > REPORTS_MAX {
            found.sort_by_key(|(_, item)| item.sent);
            found.truncate(REPORTS_MAX);
        }
        let enough = TOLD_FACTOR * ((members + 1) as f64).log10().ceil() as u32;
        let mut stale = Vec::new();
        let mut reports = Vec::with_capacity(found.len());
        for (key, item) in found {
            item.sent += 1;
            reports.push(item.report.clone());
            if item.sent >= enough {
                stale.push(key.clone());
            }
        }
        stale.iter().for_each(|key| drop(self.items.remove(key)));
        reports
    }
}

/// A member needs no report that is its own.
fn is_news_to(to: &NodeId, report: &Report) -> bool {
    report.by() != to
}

/// Times the logarithm of the ring's size, as in memberlist. A report that is sent so often rarely misses a member.
const TOLD_FACTOR: u32 = 4;

/// Reports in one message: a kilobyte or two, whatever happens.
const REPORTS_MAX: usize = 48;

/// A token bucket for rounds of reports. After a short burst, rounds become rarer and larger. Otherwise mass suspicions would
/// overload a slow member, which would answer late, be suspected, and never recover.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// When the bucket is full again.
    full_ms: u64,
    next_ms: u64,
}

impl Rounds {
    /// Takes a round, if there is one.
    pub(super) fn take(&mut self, now_ms: u64) -> bool {
        if now_ms < self.next_ms {
            return false;
        }
        self.full_ms = self.full_ms.max(now_ms) + REFILL_MS;
        self.next_ms = (now_ms + QUICK_MS).max(self.full_ms.saturating_sub(BURST * REFILL_MS));
        true
    }

    /// When there is another.
    pub(super) fn next_ms(&self) -> u64 {
        self.next_ms
    }
}

/// The pause between rounds while the bucket is not empty.
const QUICK_MS: u64 = 100;

/// The time until one round is back.
const REFILL_MS: u64 = 500;

/// Rounds in a full bucket. Each reaches three members, which is enough for a ring of a thousand.
const BURST: u64 = 6;

#[cfg(test)]
mod tests {
    use super::*;
    use netcore::Incarnation;

    fn id(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn report(counter: u64, claim: Claim) -> Report {
        Report { id: id("x"), incarnation: Incarnation(1), counter, claim }
    }

    fn suspect(by: &str) -> Claim {
        Claim::Suspect { by: id(by), refused: false }
    }

    #[test]
    fn a_report_is_told_so_often_and_no_more() {
        let mut news = News::default();
        news.add(report(0, suspect("a")));
        let told = (0..100).filter(|_| !news.take(&id("y"), 100).is_empty()).count();
        assert_eq!(told, 12);
        assert!(news.is_empty());
    }

    #[test]
    fn confirmations_stand_beside_each_other_until_something_weightier_comes() {
        let mut news = News::default();
        news.add(report(0, suspect("a")));
        news.add(report(0, suspect("b")));
        assert_eq!(news.take(&id("y"), 100).len(), 2);
        news.add(report(1, Claim::Alive));
        assert_eq!(news.take(&id("y"), 100), [report(1, Claim::Alive)]);
    }

    #[test]
    fn whoever_said_it_is_not_told() {
        let mut news = News::default();
        news.add(report(0, suspect("a")));
        assert!(news.take(&id("a"), 10).is_empty());
        assert_eq!(news.take(&id("x"), 10).len(), 1, "the suspect must hear of it");
    }

    #[test]
    fn a_message_holds_no_more_than_its_share() {
        let mut news = News::default();
        for node in 0..1_000 {
            news.add(Report { id: id(&format!("n{node}")), ..report(0, suspect("a")) });
        }
        assert_eq!(news.take(&id("y"), 1_000).len(), REPORTS_MAX);
    }

    fn taken(rounds: &mut Rounds, from_ms: u64, to_ms: u64) -> usize {
        (from_ms..to_ms).filter(|now_ms| rounds.take(*now_ms)).count()
    }

    #[test]
    fn a_few_rounds_are_quick_and_those_after_them_rare() {
        let mut rounds = Rounds::default();
        assert_eq!(taken(&mut rounds, 10_000, 10_600), 6);
        assert_eq!(taken(&mut rounds, 10_600, 20_600), 22);
    }

    #[test]
    fn what_is_not_used_comes_back() {
        let mut rounds = Rounds::default();
        taken(&mut rounds, 0, 20_000);
        assert_eq!(taken(&mut rounds, 23_000, 23_600), 6);
    }

    #[test]
    fn the_next_round_is_when_it_says() {
        let mut rounds = Rounds::default();
        let mut now_ms = 5;
        for _ in 0..100 {
            assert!(rounds.take(now_ms));
            let next_ms = rounds.next_ms();
            assert!(!rounds.take(next_ms - 1));
            now_ms = next_ms;
        }
    }
}
