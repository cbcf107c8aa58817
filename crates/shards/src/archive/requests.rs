//! The requests to an archive: how many run at once, how long each may take, and which are retried.

use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use netkernel::{BoxFuture, host};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::attempt::{self, SILENCE_MAX};
use super::folder::NoFolder;
use super::{Archive, ArchiveError, ObjectPage};
use crate::sync::locked;

/// How one handle of an archive makes its requests.
#[derive(Clone, Default)]
pub(super) struct Requests {
    link: Arc<Link>,
    is_patient: bool,
    is_background: bool,
    observer: Option<Arc<Observer>>,
}

enum Found {
    Content(Bytes),
    Missing,
    /// It exists.
    Refused(io::Error),
}

type Observer = dyn Fn(&ArchiveError) + Send + Sync;

/// What all clones of an archive share.
struct Link {
    small: Lane,
    large: Lane,
    background: Lane,
    has_answered: AtomicBool,
    reported_at: Mutex<Option<Instant>>,
}

/// Transfers that wait only for each other.
struct Lane {
    slots: Semaphore,
    /// The factor of their time limits. Buffers hide the progress of an upload, so only a timeout shows that the link is slow.
    stretch: AtomicU32,
    /// The archive has answered no request since a transfer timed out. So it is down, and more time would only delay a retry.
    is_silent: AtomicBool,
}

impl Archive {
    /// Calls `observer` with the cause, about every ten seconds, while a reader retries its requests.
    ///
    /// [`history`](Self::history) and the methods of its result retry a request for five minutes. They also log a warning.
    #[must_use]
    pub fn on_retry(mut self, observer: impl Fn(&ArchiveError) + Send + Sync + 'static) -> Self {
        self.requests.observer = Some(Arc::new(observer));
        self
    }

    /// A handle that retries each request for minutes, unless its error is permanent.
    pub(crate) fn patient(&self) -> Self {
        let mut archive = self.clone();
        archive.requests.is_patient = true;
        archive
    }

    /// A handle for images and upkeep. No segment waits for its large transfers.
    pub(crate) fn background(&self) -> Self {
        let mut archive = self.clone();
        archive.requests.is_background = true;
        archive
    }

    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> Result<(), ArchiveError> {
        let lane = self.requests.lane(bytes.len());
        self.request(Some(lane), transfer_limit(bytes.len()), || self.put_unless_present(name, &bytes)).await
    }

    /// `None` if it is missing.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        self.get_within(None, SILENCE_MAX, name).await
    }

    /// Like [`get`](Self::get), for an object that may have some MiB. In the background it waits for its turn.
    pub(crate) async fn get_large(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        let lane = self.requests.is_background.then_some(&self.requests.link.background);
        self.get_within(lane, transfer_limit(LARGE_BYTES), name).await
    }

    /// It counts even if it cannot be read. In a folder of release 0.1.4, an object is private to the user of one node.
    pub(crate) async fn has(&self, name: &str) -> Result<bool, ArchiveError> {
        Ok(!matches!(self.find(None, SILENCE_MAX, name).await?, Found::Missing))
    }

    /// A folder that does not exist has no names.
    pub(crate) async fn list_top(&self) -> Result<Vec<String>, ArchiveError> {
        Ok(self.list_top_if_present().await?.unwrap_or_default())
    }

    /// `None` if it is a folder that does not exist.
    pub(super) async fn list_top_if_present(&self) -> Result<Option<Vec<String>>, ArchiveError> {
        let list = || -> BoxFuture<'_, _> {
            Box::pin(async {
                match self.objects.list_top().await {
                    Err(error) if matches!(error.get_ref(), Some(cause) if cause.is::<NoFolder>()) => {
                        Ok(None)
                    }
                    listed => listed.map(Some),
                }
            })
        };
        self.request(None, SILENCE_MAX, list).await
    }

    pub(crate) async fn list_page(&self, folder: &str, after: &str) -> Result<ObjectPage, ArchiveError> {
        let page = self.request(None, SILENCE_MAX, || self.objects.list_page(folder, after)).await?;
        // The caller would skip objects, or never finish.
        let advances = page.files.first().map_or(!page.has_more, |first| first.as_str() > after);
        match advances && page.files.is_sorted() {
            true => Ok(page),
            false => Err(self.unusable(&io::Error::other("its listing is not in the order of the names"))),
        }
    }

    /// In no order. After an error, any of them may remain.
    pub(crate) async fn delete_all(&self, names: &[String]) -> Result<(), ArchiveError> {
        for names in names.chunks(DELETIONS_MAX) {
            self.request(None, 2 * SILENCE_MAX, || self.objects.delete_all(names)).await?;
        }
        Ok(())
    }

    pub(super) fn unusable(&self, error: &io::Error) -> ArchiveError {
        ArchiveError::Unusable { location: self.to_string(), reason: with_causes(error) }
    }

    /// An earlier upload may have succeeded without an answer, and a place with a retention policy refuses to replace its object.
    fn put_unless_present<'a>(&'a self, name: &'a str, bytes: &'a Bytes) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            match self.objects.put(name, bytes.clone()).await {
                // After any other error, the object may be readable and not yet durable.
                Err(refusal) if is_permanent(&refusal) => {
                    attempt::allow(transfer_limit(bytes.len()));
                    let is_present = self.objects.get(name).await.is_ok_and(|stored| stored == bytes);
                    if is_present { Ok(()) } else { Err(refusal) }
                }
                uploaded => uploaded,
            }
        })
    }

    async fn get_within(
        &self,
        lane: Option<&Lane>,
        limit: Duration,
        name: &str,
    ) -> Result<Option<Bytes>, ArchiveError> {
        match self.find(lane, limit, name).await? {
            Found::Content(content) => Ok(Some(content)),
            Found::Missing => Ok(None),
            Found::Refused(refusal) => Err(self.unusable(&refusal)),
        }
    }

    /// Every question for an object ends here. S3 answers 403 for a missing one, unless the credentials may list the whole bucket.
    /// So after a refusal, the listing decides.
    async fn find(&self, lane: Option<&Lane>, limit: Duration, name: &str) -> Result<Found, ArchiveError> {
        let get = || -> BoxFuture<'_, _> {
            Box::pin(async move {
                match self.objects.get(name).await {
                    Err(error) if error.kind() == ErrorKind::NotFound => Ok(Found::Missing),
                    Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(Found::Refused(error)),
                    read => read.map(Found::Content),
                }
            })
        };
        match self.request(lane, limit, get).await? {
            Found::Refused(_) if !self.is_listed(name).await? => Ok(Found::Missing),
            found => Ok(found),
        }
    }

    async fn is_listed(&self, name: &str) -> Result<bool, ArchiveError> {
        let Some((folder, file)) = name.split_once('/') else {
            return Ok(self.list_top().await?.iter().any(|listed| listed == name));
        };
        let mut after = file[..file.len().saturating_sub(1)].to_owned();
        loop {
            let mut page = self.list_page(folder, &after).await?;
            let is_listed = page.files.iter().any(|listed| listed == file);
            match page.files.pop() {
                Some(last) if page.has_more && last.as_str() < file => after = last,
                _ => return Ok(is_listed),
            }
        }
    }

    async fn request<'a, T>(
        &self,
        lane: Option<&Lane>,
        mut limit: Duration,
        begin: impl Fn() -> BoxFuture<'a, io::Result<T>>,
    ) -> Result<T, ArchiveError> {
        self.check()?;
        let mut failing_since = None;
        let mut pause = PAUSE_MIN;
        loop {
            let error = match self.requests.attempt(lane, limit, &begin).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let failure = self.unusable(&error);
            if failing_since.get_or_insert_with(Instant::now).elapsed() >= self.requests.patience(&error) {
                return Err(failure);
            }
            if error.kind() == ErrorKind::TimedOut {
                limit = PATIENCE.min(2 * limit);
            }
            self.requests.report(&failure);
            // Requests that were throttled together must not return together.
            sleep(pause / 100 * (50 + host::random() % 50) as u32).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }
}

impl Requests {
    fn lane(&self, bytes: usize) -> &Lane {
        match bytes {
            ..=SMALL_BYTES_MAX => &self.link.small,
            _ if self.is_background => &self.link.background,
            _ => &self.link.large,
        }
    }

    async fn attempt<'a, T>(
        &self,
        lane: Option<&Lane>,
        limit: Duration,
        begin: impl FnOnce() -> BoxFuture<'a, io::Result<T>>,
    ) -> io::Result<T> {
        let run = |limit| attempt::run(limit, self.is_background, begin);
        let answer = match lane {
            Some(lane) => lane.carry(limit, run).await?,
            None => run(limit).await?,
        };
        self.link.note_answer();
        Ok(answer)
    }

    /// How long a request is retried after such an error.
    fn patience(&self, error: &io::Error) -> Duration {
        if !self.is_patient || is_permanent(error) {
            Duration::ZERO
        } else if error.kind() == ErrorKind::NotConnected && !self.link.has_answered.load(Ordering::Relaxed) {
            FIRST_CONTACT_PATIENCE
        } else {
            PATIENCE
        }
    }

    fn report(&self, failure: &ArchiveError) {
        let mut reported_at = locked(&self.link.reported_at);
        if reported_at.is_some_and(|at| at.elapsed() < REPORT_PERIOD) {
            return;
        }
        *reported_at = Some(Instant::now());
        drop(reported_at);
        tracing::warn!(error = failure.to_string(), "a request to the archive is retried");
        if let Some(observer) = &self.observer {
            observer(failure);
        }
    }
}

impl Default for Link {
    fn default() -> Self {
        Self {
            small: Lane::new(16),
            large: Lane::new(4),
            background: Lane::new(2),
            has_answered: AtomicBool::new(false),
            reported_at: Mutex::new(None),
        }
    }
}

impl Link {
    fn note_answer(&self) {
        self.has_answered.store(true, Ordering::Relaxed);
        for lane in [&self.small, &self.large, &self.background] {
            lane.is_silent.store(false, Ordering::Relaxed);
        }
    }
}

impl Lane {
    fn new(slots: usize) -> Self {
        Self { slots: Semaphore::new(slots), stretch: AtomicU32::new(1), is_silent: AtomicBool::new(false) }
    }

    /// The time in the queue does not count.
    async fn carry<T, F>(&self, limit: Duration, transfer: impl FnOnce(Duration) -> F) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        let _slot = self.slots.acquire().await.map_err(io::Error::other)?;
        let stretch = self.stretch.load(Ordering::Relaxed);
        let began = Instant::now();
        let outcome = transfer(limit * stretch).await;
        let next = match &outcome {
            Err(error) if error.kind() == ErrorKind::TimedOut => {
                if self.is_silent.swap(true, Ordering::Relaxed) {
                    return outcome;
                }
                2 * stretch
            }
            Ok(_) if stretch > 1 && began.elapsed() < limit * stretch / 8 => stretch / 2,
            _ => return outcome,
        };
        self.stretch.store(next.min(STRETCH_MAX), Ordering::Relaxed);
        outcome
    }
}

/// Whether a person must act before the request can succeed.
pub(super) fn is_permanent(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::PermissionDenied
            | ErrorKind::AlreadyExists
            | ErrorKind::InvalidInput
            | ErrorKind::Unsupported
            | ErrorKind::NotFound
            | ErrorKind::NotADirectory
            | ErrorKind::IsADirectory
            | ErrorKind::InvalidFilename
            | ErrorKind::ReadOnlyFilesystem
    )
}

/// The text of an error, and those of its sources that it does not repeat.
pub(super) fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

fn transfer_limit(bytes: usize) -> Duration {
    ANSWER_WITHIN + Duration::from_secs((bytes / SLOW_BYTES_PER_SECOND) as u64)
}

/// The segments of a store with light writes are smaller.
const SMALL_BYTES_MAX: usize = 128 << 10;
/// The size of a full object.
const LARGE_BYTES: usize = 4 << 20;
/// Short, because the writes of a segment are at risk until its upload is repeated.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// Two transfers that share 1 Mbit/s need no second attempt.
const SLOW_BYTES_PER_SECOND: usize = 56_000;
const STRETCH_MAX: u32 = 16;
/// The limit of S3 for one request.
const DELETIONS_MAX: usize = 1_000;
const PATIENCE: Duration = Duration::from_secs(300);
/// An address that has never answered is probably mistaken, and no work is lost yet.
const FIRST_CONTACT_PATIENCE: Duration = Duration::from_secs(15);
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
const REPORT_PERIOD: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
