//! The limits of a queue, and the arithmetic of a rate.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::format::journal::milliseconds;

/// The limits of a [queue](crate::names::Queue). By default there are none.
///
/// ```
/// use std::time::Duration;
///
/// let limits = workflow::Limits::new().concurrency(50).per_tenant(5).rate(100, Duration::from_secs(60));
/// ```
///
/// They limit **permits**. An attempt on a node that is cut off may run until its timeout although it is repeated elsewhere, and
/// attempts whose permits were delayed may begin together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
#[must_use]
pub struct Limits {
    /// The most permits that are held at once.
    pub concurrency: Option<u32>,
    /// How often one is granted.
    pub rate: Option<Rate>,
    /// The most permits that each tenant holds at once.
    pub tenant_concurrency: Option<u32>,
    /// How often each tenant gets one.
    pub tenant_rate: Option<Rate>,
}

/// At most `permits` in any period. They are spaced evenly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Rate {
    /// At least 1.
    pub permits: u32,
    /// In milliseconds.
    pub period_ms: u64,
}

/// When the next permit of a rate is due, in microseconds of its queue's clock. This is the generic cell rate algorithm.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Meter(u64);

impl Limits {
    /// No limits.
    pub fn new() -> Self {
        Self::default()
    }

    /// At most this many permits are held at once.
    pub fn concurrency(self, permits: u32) -> Self {
        Self { concurrency: Some(permits), ..self }
    }

    /// At most this many permits are granted in any period, and at least one.
    pub fn rate(self, permits: u32, period: Duration) -> Self {
        Self { rate: Some(Rate::new(permits, period)), ..self }
    }

    /// Each tenant holds at most this many permits at once.
    pub fn per_tenant(self, permits: u32) -> Self {
        Self { tenant_concurrency: Some(permits), ..self }
    }

    /// Each tenant gets at most this many permits in any period, and at least one.
    pub fn rate_per_tenant(self, permits: u32, period: Duration) -> Self {
        Self { tenant_rate: Some(Rate::new(permits, period)), ..self }
    }

    /// For people.
    pub(crate) fn describe(self) -> String {
        let rate = |rate: Rate| format!("{}/{:?}", rate.permits, Duration::from_millis(rate.period_ms));
        let parts = [
            self.concurrency.map(|permits| format!("{permits} at once")),
            self.rate.map(rate),
            self.tenant_concurrency.map(|permits| format!("{permits} at once per tenant")),
            self.tenant_rate.map(|each| format!("{} per tenant", rate(each))),
        ];
        let parts = Vec::from_iter(parts.into_iter().flatten());
        if parts.is_empty() { "no limits".to_owned() } else { parts.join(" and ") }
    }

    /// With those of `other` that it does not set.
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            concurrency: self.concurrency.or(other.concurrency),
            rate: self.rate.or(other.rate),
            tenant_concurrency: self.tenant_concurrency.or(other.tenant_concurrency),
            tenant_rate: self.tenant_rate.or(other.tenant_rate),
        }
    }

    /// Those of each tenant, as its own concurrency and rate.
    pub(super) fn of_tenant(self) -> Self {
        Self { concurrency: self.tenant_concurrency, rate: self.tenant_rate, ..Self::default() }
    }

    pub(super) fn has_room(self, running: u64) -> bool {
        self.concurrency.is_none_or(|limit| running < limit.into())
    }
}

impl Rate {
    fn new(permits: u32, period: Duration) -> Self {
        Self { permits: permits.max(1), period_ms: milliseconds(period) }
    }

    /// How late a reminder may be without a loss of permits.
    fn slack_us(self) -> u64 {
        (self.period_ms.saturating_mul(1_000) / 20).min(SLACK_MAX_US)
    }

    /// It is so long that no period has too many permits, even if the slack is used.
    fn gap_us(self) -> u64 {
        self.period_ms
            .saturating_mul(1_000)
            .saturating_add(self.slack_us())
            .div_ceil(self.permits.max(1).into())
    }
}

impl Meter {
    /// When the next permit may be granted, unless that is now. A rate that was raised applies at once.
    pub(super) fn due_ms(&mut self, rate: Option<Rate>, now_ms: u64) -> Option<u64> {
        self.0 = self.0.min((now_ms * 1_000).saturating_add(rate?.gap_us()));
        Some(self.0.div_ceil(1_000)).filter(|due_ms| *due_ms > now_ms)
    }

    pub(super) fn pay(&mut self, rate: Option<Rate>, now_ms: u64) {
        if let Some(rate) = rate {
            self.0 =
                self.0.max((now_ms * 1_000).saturating_sub(rate.slack_us())).saturating_add(rate.gap_us());
        }
    }
}

/// Some commits.
const SLACK_MAX_US: u64 = 50_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_period_has_too_many_permits_and_late_reminders_lose_few() {
        for (permits, period_ms, lateness_ms) in
            [(1, 1_000, 0), (20, 1_000, 7), (3_000, 1_000, 20), (100, 60_000, 30)]
        {
            let (rate, mut meter) = (Some(Rate { permits, period_ms }), Meter::default());
            let (mut now_ms, mut grants) = (period_ms, Vec::new());
            while now_ms < 11 * period_ms {
                match meter.due_ms(rate, now_ms) {
                    Some(due_ms) => now_ms = due_ms + due_ms % (lateness_ms + 1),
                    None => {
                        meter.pay(rate, now_ms);
                        grants.push(now_ms);
                    }
                }
            }
            let permits = permits as usize;
            assert!(
                grants.windows(permits + 1).all(|window| window[permits] - window[0] >= period_ms),
                "{permits}"
            );
            assert!(grants.len() * 100 >= permits * 10 * 94, "{permits}: {}", grants.len());
        }
    }
}
