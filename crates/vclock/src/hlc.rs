//! The hybrid logical clock: timestamps that never run backwards.

use core::fmt;

/// A hybrid logical timestamp. It stays close to wall time, and is greater than every timestamp that its clock has observed.
/// Concurrent timestamps are ordered only by wall time. To *detect* concurrency, use a [`VClock`](crate::VClock). Two clocks
/// may produce the same timestamp, so append the actor if you need uniqueness.
///
/// Timestamps are ordered by wall time, and then by the logical counter. The bytes of [`to_bytes`](Self::to_bytes) sort
/// the same way.
///
/// After Kulkarni, Demirbas, Madappa, Avva and Leone, *Logical Physical Clocks* (2014).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Hlc {
    wall_us: u64,
    logical: u32,
}

impl Hlc {
    /// The stamp with these parts.
    pub const fn new(wall_us: u64, logical: u32) -> Self {
        Self { wall_us, logical }
    }

    /// The highest wall time seen when it was created, in microseconds. It increases by one after each 2³² timestamps
    /// at the same time.
    pub const fn wall_us(self) -> u64 {
        self.wall_us
    }

    /// Returns the logical counter, which orders timestamps with the same wall time.
    pub const fn logical(self) -> u32 {
        self.logical
    }

    /// Returns how many microseconds the timestamp is ahead of `now_us`, or 0 if it is not ahead.
    pub const fn ahead_us(self, now_us: u64) -> u64 {
        self.wall_us.saturating_sub(now_us)
    }

    /// Returns twelve bytes that sort like the timestamps.
    pub fn to_bytes(self) -> [u8; 12] {
        let mut bytes = [0; 12];
        bytes[..8].copy_from_slice(&self.wall_us.to_be_bytes());
        bytes[8..].copy_from_slice(&self.logical.to_be_bytes());
        bytes
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes). Any twelve bytes are a valid timestamp.
    pub const fn from_bytes(bytes: [u8; 12]) -> Self {
        let [a, b, c, d, e, f, g, h, i, j, k, l] = bytes;
        Self {
            wall_us: u64::from_be_bytes([a, b, c, d, e, f, g, h]),
            logical: u32::from_be_bytes([i, j, k, l]),
        }
    }

    /// The least stamp above it.
    fn next(self) -> Option<Self> {
        match self.logical.checked_add(1) {
            Some(logical) => Some(Self { logical, ..self }),
            None => Some(Self { wall_us: self.wall_us.checked_add(1)?, logical: 0 }),
        }
    }
}

/// Produces [`Hlc`] timestamps, each greater than all that it has produced or observed. The caller passes the wall time in
/// microseconds. That time may go backwards.
///
/// ```
/// use vclock::HlcClock;
///
/// let mut here = HlcClock::new();
/// let mut there = HlcClock::new();
/// let sent = there.tick(5_000_000)?; // their clock is four seconds fast
/// let received = here.observe(sent, 1_000_000)?;
/// assert!(received.stamp > sent);
/// assert_eq!(received.ahead_us, 4_000_000);
/// assert!(here.tick(1_000_001)? > received.stamp);
/// # Ok::<(), vclock::HlcOverflow>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HlcClock {
    latest: Hlc,
}

/// The result of [`HlcClock::observe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The timestamp of the observation, which is greater than the observed one.
    pub stamp: Hlc,
    /// How many microseconds the observed timestamp was ahead of local time, or 0. A positive value indicates clock skew: this
    /// clock is slow, or a clock in the timestamp's causal past is fast. Skew below the message latency is not detected.
    pub ahead_us: u64,
}

impl HlcClock {
    /// Creates a clock that has produced no timestamp yet.
    pub const fn new() -> Self {
        Self { latest: Hlc::new(0, 0) }
    }

    /// Creates a clock that continues above `latest`, such as the highest timestamp on disk after a restart.
    pub const fn resume(latest: Hlc) -> Self {
        Self { latest }
    }

    /// The highest timestamp produced or observed.
    pub const fn latest(&self) -> Hlc {
        self.latest
    }

    /// Returns a timestamp for a local event at `now_us`.
    ///
    /// # Errors
    /// Fails if no higher timestamp exists. The clock is unchanged.
    pub fn tick(&mut self, now_us: u64) -> Result<Hlc, HlcOverflow> {
        self.advance(self.latest, now_us)
    }

    /// Observes a remote timestamp at `now_us`, and returns a greater one. It never rejects or clamps a timestamp from the
    /// future, which would break causal order. Check untrusted timestamps with [`Hlc::ahead_us`] first, because one near the
    /// maximum exhausts the clock.
    ///
    /// # Errors
    /// Fails if no timestamp exists above both `remote` and the clock's own. The clock is unchanged.
    pub fn observe(&mut self, remote: Hlc, now_us: u64) -> Result<Observed, HlcOverflow> {
        let stamp = self.advance(self.latest.max(remote), now_us)?;
        Ok(Observed { stamp, ahead_us: remote.ahead_us(now_us) })
    }

    fn advance(&mut self, past: Hlc, now_us: u64) -> Result<Hlc, HlcOverflow> {
        let next =
            if now_us > past.wall_us { Hlc::new(now_us, 0) } else { past.next().ok_or(HlcOverflow)? };
        self.latest = next;
        Ok(next)
    }
}

/// The clock has reached the maximum timestamp. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HlcOverflow;

impl fmt::Display for HlcOverflow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the timestamp is at its maximum; nothing was changed")
    }
}

impl core::error::Error for HlcOverflow {}
