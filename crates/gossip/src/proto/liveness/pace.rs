//! Probe intervals, timeouts and suspicion periods.

use std::time::Duration;

use thiserror::Error;

/// The timing of a [`Swim`](super::Swim) detector. It may differ between nodes, but each node must be able to answer within the
/// others' timeouts.
///
/// | | [`lan`](Self::lan), the default | [`wan`](Self::wan) | [`busy`](Self::busy) |
/// |---|---|---|---|
/// | suits | one network, responsive hosts | round trips up to 400 ms, lossy links | hosts that stall for seconds |
/// | probe interval / timeout | 1 s / 500 ms | 2 s / 1.2 s | 1 s / 500 ms |
///
/// The crate's README compares their simulated detection times and false positives.
///
/// ```
/// use std::time::Duration;
/// use gossip::liveness::Pace;
///
/// let patient = Pace::lan().suspicion(Duration::from_secs(5), 6);
/// assert!(patient.check().is_ok());
/// assert!(Pace::lan().answer_within(Duration::from_secs(2)).check().is_err());
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pace {
    pub(super) interval_ms: u64,
    pub(super) timeout_ms: u64,
    pub(super) indirect: usize,
    pub(super) suspicion_ms: u64,
    pub(super) suspicion_factor: u64,
    pub(super) confirmations: usize,
    pub(super) health_max: u32,
    pub(super) lifeguard: bool,
}

impl Pace {
    /// For nodes on one network, whose hosts answer within a fraction of a second. The default.
    #[must_use]
    pub fn lan() -> Self {
        Self {
            interval_ms: 1_000,
            timeout_ms: 500,
            indirect: 3,
            suspicion_ms: 2_000,
            suspicion_factor: 6,
            confirmations: 2,
            health_max: 8,
            lifeguard: true,
        }
    }

    /// For nodes on several continents. It tolerates slow and lossy links.
    #[must_use]
    pub fn wan() -> Self {
        Self { interval_ms: 2_000, timeout_ms: 1_200, suspicion_ms: 4_000, ..Self::lan() }
    }

    /// For hosts that stall now and then for seconds: overcommitted machines, long garbage collections, laptops.
    #[must_use]
    pub fn busy() -> Self {
        Self { suspicion_ms: 5_000, suspicion_factor: 8, ..Self::lan() }
    }

    /// SWIM as published, without Lifeguard or the shortcut for closed sessions. Use it only for comparison.
    #[must_use]
    pub fn plain_swim() -> Self {
        Self { suspicion_factor: 1, confirmations: 0, health_max: 0, lifeguard: false, ..Self::lan() }
    }

    /// Sets the probe interval. Each probe goes to a different member. Default 1 s.
    #[must_use]
    pub fn probe_every(mut self, pause: Duration) -> Self {
        self.interval_ms = millis(pause);
        self
    }

    /// Sets the timeout of a direct probe, after which indirect probes start. It must be less than the probe interval. Default
    /// 500 ms.
    #[must_use]
    pub fn answer_within(mut self, limit: Duration) -> Self {
        self.timeout_ms = millis(limit);
        self
    }

    /// How many others are asked to probe a member that does not answer. Default 3.
    #[must_use]
    pub fn indirect_probes(mut self, count: usize) -> Self {
        self.indirect = count;
        self
    }

    /// Sets how long a suspected member has to refute. The minimum is `base` times log10 of the ring size, and at least `base`.
    /// An unconfirmed suspicion lasts `factor` times as long. The defaults are 2 s and 6.
    #[must_use]
    pub fn suspicion(mut self, base: Duration, factor: u32) -> Self {
        self.suspicion_ms = millis(base);
        self.suspicion_factor = u64::from(factor);
        self
    }

    /// Sets the number of confirmations that reduce a suspicion to its minimum. Default 2.
    #[must_use]
    pub fn confirmations(mut self, count: usize) -> Self {
        self.confirmations = count;
        self
    }

    /// Sets the maximum factor by which an unhealthy node slows its probes. Default 8. A value of 1 disables this.
    #[must_use]
    pub fn local_health_max(mut self, factor: u32) -> Self {
        self.health_max = factor;
        self
    }

    /// How much longer than at [`lan`](Self::lan) a member may be silent: 2 for `wan`, and 2.5 for `busy`. Other layers
    /// multiply their timeouts by it.
    #[must_use]
    pub fn patience(&self) -> f64 {
        self.suspicion_ms as f64 / Self::lan().suspicion_ms as f64
    }

    /// Validates the settings.
    ///
    /// # Errors
    ///
    /// Returns a [`PaceError`] that names the invalid setting.
    pub fn check(&self) -> Result<(), PaceError> {
        if self.interval_ms < INTERVAL_MIN_MS {
            return Err(PaceError::TooFast { interval_ms: self.interval_ms });
        }
        if self.timeout_ms == 0 || self.timeout_ms >= self.interval_ms {
            let (timeout_ms, interval_ms) = (self.timeout_ms, self.interval_ms);
            return Err(PaceError::NoTimeForOthers { timeout_ms, interval_ms });
        }
        if self.suspicion_ms == 0 || self.suspicion_factor == 0 {
            return Err(PaceError::NoTimeToRefute);
        }
        if self.interval_ms > HOUR_MS || self.suspicion_ms.saturating_mul(self.suspicion_factor) > HOUR_MS {
            return Err(PaceError::TooSlow);
        }
        if self.indirect > OTHERS_MAX || self.confirmations > OTHERS_MAX || self.health_max > HEALTH_MAX {
            return Err(PaceError::TooMany);
        }
        Ok(())
    }

    pub(super) fn suspicion_min_ms(&self, members: usize) -> u64 {
        (self.suspicion_ms as f64 * (members as f64).log10().max(1.0)) as u64
    }

    pub(super) fn suspicion_max_ms(&self, members: usize) -> u64 {
        self.suspicion_min_ms(members).saturating_mul(self.suspicion_factor)
    }
}

impl Default for Pace {
    fn default() -> Self {
        Self::lan()
    }
}

/// An invalid combination of pace settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum PaceError {
    /// The probe interval is too short.
    #[error("the probe interval of {interval_ms} ms is below the minimum of {INTERVAL_MIN_MS} ms")]
    TooFast {
        /// The requested interval, in milliseconds.
        interval_ms: u64,
    },
    /// The probe timeout leaves no time for indirect probes.
    #[error(
        "a timeout of {timeout_ms} ms leaves no time for indirect probes in an interval of {interval_ms} ms"
    )]
    NoTimeForOthers {
        /// How long a member may take to answer, in milliseconds.
        timeout_ms: u64,
        /// The probe interval, in milliseconds.
        interval_ms: u64,
    },
    /// An interval or a suspicion is longer than an hour.
    #[error("the probe interval and the suspicion timeout must not exceed an hour")]
    TooSlow,
    /// The number of indirect probes or confirmations, or the slowdown factor, is too high.
    #[error(
        "indirect probes and confirmations are limited to {OTHERS_MAX}, and the slowdown factor to {HEALTH_MAX}"
    )]
    TooMany,
    /// The suspicion period is zero.
    #[error("the suspicion timeout must not be zero")]
    NoTimeToRefute,
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX / 1_024)
}

/// An operator would notice a failure sooner than this.
const HOUR_MS: u64 = 3_600_000;

/// The maximum number of other members involved in one probe.
const OTHERS_MAX: usize = 64;

/// How far a node may slow down.
const HEALTH_MAX: u32 = 64;

/// A hundred probes a second and node are for tests.
const INTERVAL_MIN_MS: u64 = 10;
