//! Repeats surveys, and separates persistent findings from transient ones.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Finding, Surveys, UNANSWERED, examine, passed};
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
        let with_time = |finding: &Finding| {
            let before = self.found.iter().filter(|(earlier, _)| finding.continues(earlier, &found));
            let since = before.map(|(_, since)| *since).min().unwrap_or(next.at);
            (finding.clone(), since)
        };
        self.found = found.iter().map(with_time).collect();
        self.now = next;
    }

    /// The last survey.
    pub(crate) fn now(&self) -> &Arc<Survey> {
        &self.now
    }

    /// The persistent findings, and those of members that did not answer.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        self.found(true)
    }

    /// The new findings, which may be transient.
    pub(crate) fn suspected(&self) -> Vec<Finding> {
        self.found(false)
    }

    /// The checks that neither found nor suspect anything.
    pub(crate) fn passed(&self) -> Vec<&'static str> {
        passed(&[self.findings(), self.suspected()].concat())
    }

    fn found(&self, lasting: bool) -> Vec<Finding> {
        let lasts = |since: Instant| self.now.at.saturating_duration_since(since) >= CONFIRM_AFTER;
        let found = self
            .found
            .iter()
            .filter(|(finding, since)| (lasts(*since) || UNANSWERED.contains(&finding.code)) == lasting);
        found.map(|(finding, _)| finding.clone()).collect()
    }
}

/// Longer than convergence, and than the maximum reconnection backoff.
pub(crate) const CONFIRM_AFTER: Duration = Duration::from_secs(6);
