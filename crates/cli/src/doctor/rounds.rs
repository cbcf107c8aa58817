//! Repeats surveys, and separates persistent findings from transient ones.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Finding, Surveys, examine};
use crate::survey::Survey;

/// The last survey, and the findings that it shares with earlier ones.
pub(crate) struct Rounds {
    now: Arc<Survey>,
    /// Counters are compared with those of the first; the second takes its place after [`CONFIRM_AFTER`].
    earlier: [Arc<Survey>; 2],
    /// The current findings, and when each first appeared.
    found: Vec<(Finding, Instant)>,
}

impl Rounds {
    pub(crate) fn begin(first: Survey) -> Self {
        let now = Arc::new(first);
        let found = examine(Surveys { now: &now, before: None });
        let found = found.into_iter().map(|finding| (finding, now.at)).collect();
        Self { earlier: [Arc::clone(&now), Arc::clone(&now)], now, found }
    }

    pub(crate) fn next_round(&mut self, next: Survey) {
        let next = Arc::new(next);
        let [_, later] = &self.earlier;
        if next.at.saturating_duration_since(later.at) >= CONFIRM_AFTER {
            self.earlier = [Arc::clone(later), Arc::clone(&self.now)];
        }
        let found = examine(Surveys { now: &next, before: Some(&self.earlier[0]) });
        let with_time = |finding: Finding| {
            let before = self.found.iter().find(|(earlier, _)| finding.is_same_problem(earlier));
            let since = before.map_or(next.at, |(_, since)| *since);
            (finding, since)
        };
        self.found = found.into_iter().map(with_time).collect();
        self.now = next;
    }

    /// The last survey.
    pub(crate) fn now(&self) -> &Arc<Survey> {
        &self.now
    }

    /// The persistent findings.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        self.found(true)
    }

    /// The new findings, which may be transient.
    pub(crate) fn suspected(&self) -> Vec<Finding> {
        self.found(false)
    }

    fn found(&self, lasting: bool) -> Vec<Finding> {
        let lasts = |since: Instant| self.now.at.saturating_duration_since(since) >= CONFIRM_AFTER;
        let found = self.found.iter().filter(|(_, since)| lasts(*since) == lasting);
        found.map(|(finding, _)| finding.clone()).collect()
    }
}

/// Longer than convergence, and than the maximum reconnection backoff.
pub(crate) const CONFIRM_AFTER: Duration = Duration::from_secs(6);
