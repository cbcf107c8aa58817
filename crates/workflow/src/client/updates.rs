//! Reading the progress of a run until its end.

use std::fmt;
use std::pin::pin;
use std::time::Duration;

use durable::Follower;
use futures_util::future::{Either, select};
use netkernel::BoxFuture;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::client::Run;
use crate::format::error::Error;
use crate::format::journal::Progress;

/// What the steps of a run [emit](crate::Step::emit), from [`Run::progress`].
///
/// ```
/// # async fn example(run: workflow::Run<(), ()>) -> Result<(), workflow::Error> {
/// use workflow::Progress;
///
/// let (mut updates, mut text) = (run.progress::<String>(0), String::new());
/// while let Some((_number, update)) = updates.next().await? {
///     match update {
///         Progress::Value(_step, token) => text += &token,
///         Progress::Restarted(_step) => text.clear(), // that attempt has failed, or a resume repeats the step
///         Progress::Ended(_step) => println!("{text}"),
///     }
/// }
/// # Ok(()) }
/// ```
#[must_use = "nothing is read until `next` is awaited"]
pub struct Updates<T> {
    run: Run<(), ()>,
    follower: Follower<Progress<T>>,
    end: End,
}

enum End {
    Unknown,
    Awaited(BoxFuture<'static, Result<u64, Error>>),
    /// The number after the last entry.
    At(u64),
}

impl<T: DeserializeOwned> Updates<T> {
    pub(crate) fn new(run: Run<(), ()>, from: u64) -> Self {
        Self { follower: run.follow(from), run, end: End::Unknown }
    }

    /// As [`Follower::after`].
    pub fn after(self, cursor: &str) -> Self {
        Self { follower: self.follower.after(cursor), ..self }
    }

    /// As [`Follower::skip_to_end`].
    ///
    /// # Errors
    ///
    /// [`Error::Store`]
    pub async fn skip_to_end(&mut self) -> Result<(), Error> {
        Ok(self.follower.skip_to_end().await?)
    }

    /// As [`Follower::position`].
    #[must_use]
    pub fn position(&self) -> u64 {
        self.follower.position()
    }

    /// As [`Follower::cursor`].
    #[must_use]
    pub fn cursor(&self) -> Option<String> {
        self.follower.cursor()
    }

    /// Waits for the next update, and returns it with its number. `None` after the last one of a run that has ended. It is cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], or an error of [`Follower::next`], after which the next call continues.
    pub async fn next(&mut self) -> Result<Option<(u64, Progress<T>)>, Error> {
        loop {
            match &mut self.end {
                End::Unknown => self.end = End::Awaited(Box::pin(end_of(self.run.clone()))),
                End::At(end) if self.follower.position() >= *end => return Ok(None),
                End::At(_) => return Ok(Some(self.follower.next().await?)),
                End::Awaited(end) => {
                    let end = match select(pin!(self.follower.next()), end).await {
                        Either::Left((update, _)) => return Ok(Some(update?)),
                        Either::Right((end, _)) => end,
                    };
                    self.end = End::Unknown;
                    self.end = End::At(end?);
                }
            }
        }
    }
}

async fn end_of(run: Run<(), ()>) -> Result<u64, Error> {
    loop {
        match run.outcome(None).await {
            Ok(_) => break,
            // Too many callers wait for the run.
            Err(Error::Store(durable::Error::Overloaded)) => tokio::time::sleep(POLL_PAUSE).await,
            Err(error) => return Err(error),
        }
    }
    let last = run.rows::<IgnoredAny>("progress").rev().take(1).await?.pop();
    Ok(last.map_or(0, |(number, _)| number + 1))
}

impl<T> fmt::Debug for Updates<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Updates").field("follower", &self.follower).finish_non_exhaustive()
    }
}

const POLL_PAUSE: Duration = Duration::from_secs(1);
