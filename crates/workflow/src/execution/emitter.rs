//! The buffer between the code of an attempt and the task that stores its progress.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use netkernel::host;
use tokio::sync::{Semaphore, TryAcquireError, mpsc};
use tokio::time::Instant;

use crate::execution::activity::{Activity, withdrawn};
use crate::execution::polling::locked;
use crate::format::failure::Failure;
use crate::format::payload::Payload;

/// Takes values of progress from an attempt's code, which waits while the buffer is full.
#[derive(Debug)]
pub struct Emitter {
    values: mpsc::Sender<Payload>,
    /// In units.
    room: Arc<Semaphore>,
    waits: Mutex<Waits>,
}

/// The other end of an [`Emitter`].
#[derive(Debug)]
pub struct Emitted {
    values: mpsc::Receiver<Payload>,
    room: Arc<Semaphore>,
}

/// The time during which any sender has waited for room.
#[derive(Debug, Default)]
struct Waits {
    senders: u32,
    since: Option<Instant>,
    earlier: Duration,
}

struct Waiting<'a>(&'a Mutex<Waits>);

impl Emitter {
    /// Creates both ends.
    #[must_use]
    pub fn channel(is_blocking: bool) -> (Self, Emitted) {
        // A simulation has one thread, so nothing is stored before blocking code has returned.
        let units =
            if is_blocking && host::has_simulated_clock() { Semaphore::MAX_PERMITS } else { UNITS_MAX };
        let (sender, receiver) = mpsc::channel(units);
        let room = Arc::new(Semaphore::new(units));
        (
            Self { values: sender, room: Arc::clone(&room), waits: Mutex::default() },
            Emitted { values: receiver, room },
        )
    }

    /// For how long the code has waited for room so far.
    #[must_use]
    pub fn time_waited(&self) -> Duration {
        let waits = locked(&self.waits);
        waits.earlier + waits.since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// # Errors
    ///
    /// The attempt has ended.
    pub async fn send(&self, value: Payload) -> Result<(), Failure> {
        let _waiting = Waiting::begin(&self.waits);
        self.room.acquire_many(units(&value)).await.map_err(|_| withdrawn())?.forget();
        self.values.try_send(value).map_err(|_| withdrawn())
    }

    /// # Errors
    ///
    /// The attempt must stop. A plain blocking send would not notice that.
    pub fn send_blocking(&self, value: Payload, activity: &Activity) -> Result<(), Failure> {
        let _waiting = Waiting::begin(&self.waits);
        loop {
            activity.check()?;
            match self.room.try_acquire_many(units(&value)) {
                Ok(room) => break room.forget(),
                Err(TryAcquireError::Closed) => return Err(withdrawn()),
                Err(TryAcquireError::NoPermits) => std::thread::sleep(FULL_PAUSE),
            }
        }
        self.values.try_send(value).map_err(|_| withdrawn())
    }
}

impl Emitted {
    /// The values that wait, and `None` after the last. It is cancel safe.
    pub async fn next(&mut self) -> Option<Vec<Payload>> {
        let mut values = Vec::new();
        self.values.recv_many(&mut values, UNITS_MAX).await;
        self.room.add_permits(values.iter().map(|value| units(value) as usize).sum());
        Some(values).filter(|values| !values.is_empty())
    }

    /// Rejects further values.
    pub fn close(&mut self) {
        self.room.close();
        self.values.close();
    }
}

impl Drop for Emitted {
    fn drop(&mut self) {
        self.close();
    }
}

impl<'a> Waiting<'a> {
    fn begin(shared: &'a Mutex<Waits>) -> Self {
        let waits = &mut *locked(shared);
        waits.senders += 1;
        waits.since.get_or_insert_with(Instant::now);
        Self(shared)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let waits = &mut *locked(self.0);
        waits.senders -= 1;
        if waits.senders == 0 {
            waits.earlier += waits.since.take().map_or(Duration::ZERO, |since| since.elapsed());
        }
    }
}

fn units(value: &Payload) -> u32 {
    value.len().div_ceil(UNIT_BYTES).max(1) as u32
}

/// The buffer has room for this many small values, or for 8 MiB. As much again may be on its way to the run.
const UNITS_MAX: usize = 1_024;
const UNIT_BYTES: usize = 8 << 10;
/// About one commit.
const FULL_PAUSE: Duration = Duration::from_millis(2);
