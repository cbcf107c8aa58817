//! Many runs at once: counting, listing and changing those that match a filter.

use std::fmt;

use durable::Query;
use futures_util::{StreamExt, stream};
use serde::de::DeserializeOwned;

use crate::client::Workflows;
use crate::format::error::Error;
use crate::format::filter::{Action, Filter};
use crate::format::journal::time;
use crate::format::summary::Status;
use crate::format::wire::IfMatching;

/// What an [`Action`] has done.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "some runs may have refused"]
pub struct Tally {
    /// The runs that it has changed.
    pub changed: u64,
    /// Those that needed no change, or had ceased to match.
    pub unchanged: u64,
    /// Those that have refused it, and are as they were.
    pub refused: u64,
    /// The first ten of those, each with its key.
    pub refusals: Vec<(String, Error)>,
}

/// The runs of one kind that match a filter, from [`Workflows::matching`].
///
/// ```
/// # async fn example(orders: workflow::Workflows<u64, ()>) -> Result<(), workflow::Error> {
/// use workflow::{Action, Filter, Resume, Status};
///
/// let failed = Filter::new().status(Status::Failed).prefix("acme/");
/// println!("{} have failed", orders.matching(failed.clone()).count().await?);
/// let tally = orders.matching(failed).apply(&Action::Resume(Resume::new())).await?;
/// assert_eq!(tally.refusals, []);
/// # Ok(()) }
/// ```
///
/// They are read in pages, so a run whose status changes meanwhile may be missed, unless the filter is only a prefix.
#[must_use = "nothing is read until a method is awaited"]
pub struct Selection {
    kind: Workflows<(), ()>,
    filter: Filter,
    /// `None` at the end.
    position: Option<Position>,
}

#[derive(Clone, Default)]
struct Position {
    /// Of the status that is being read, if the filter has only times.
    section: usize,
    /// The last key, or the cursor of the index.
    after: Option<String>,
}

impl<I, O> Workflows<I, O> {
    /// The runs that match a filter. Nothing is sent.
    pub fn matching(&self, filter: Filter) -> Selection {
        Selection {
            kind: Workflows::new(&self.store, self.name()),
            filter,
            position: Some(Position::default()),
        }
    }
}

impl Selection {
    /// Continues at the [`cursor`](Self::cursor) of a selection with the same filter.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for any other text.
    pub fn after(self, cursor: &str) -> Result<Self, Error> {
        let parsed = cursor.split_once(':').and_then(|(section, after)| {
            let section = section.parse().ok().filter(|section| *section < Status::ALL.len())?;
            Some(Position { section, after: Some(after.to_owned()).filter(|after| !after.is_empty()) })
        });
        Ok(Self {
            position: Some(parsed.ok_or_else(|| Error::invalid("the cursor is not one of a selection"))?),
            ..self
        })
    }

    /// Where the next page begins. `None` at the end.
    #[must_use]
    pub fn cursor(&self) -> Option<String> {
        let Position { section, after } = self.position.as_ref()?;
        Some(format!("{section}:{}", after.as_deref().unwrap_or_default()))
    }

    /// The keys that match among the next `limit` runs, which may be none. `None` at the end.
    ///
    /// # Errors
    ///
    /// [`Error::Store`]. The next call reads the same page.
    pub async fn next_page(&mut self, limit: usize) -> Result<Option<Vec<String>>, Error> {
        let Some(position) = self.position.clone() else { return Ok(None) };
        let (mut keys, next) = self.read(position, limit.max(1)).await?;
        keys.retain(|key| key.starts_with(&self.filter.prefix));
        if self.filter.label.is_some() && (self.filter.status.is_some() || self.filter.has_times()) {
            keys = self.described(keys).await?;
        }
        self.position = next;
        Ok(Some(keys))
    }

    /// How many runs there are. It reads all their keys.
    ///
    /// # Errors
    ///
    /// [`Error::Store`]
    pub async fn count(mut self) -> Result<u64, Error> {
        let mut count = 0;
        while let Some(keys) = self.next_page(PAGE_RUNS).await? {
            count += keys.len() as u64;
        }
        Ok(count)
    }

    /// Changes all runs, a few at a time. Each is changed only if it still matches.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if it would cancel, terminate or delete with an empty filter. After [`Error::Store`] some runs are changed,
    /// and it is safe to repeat, except for a rewind or a [repetition](Resume::repeat).
    pub async fn apply(mut self, action: &Action) -> Result<Tally, Error> {
        let mut tally = Tally::default();
        while self.apply_to_page(action, PAGE_RUNS, &mut tally).await? {}
        Ok(tally)
    }

    /// Like [`apply`](Self::apply), for the [next page](Self::next_page). Returns false at the end.
    ///
    /// # Errors
    ///
    /// As for `apply`.
    pub async fn apply_to_page(
        &mut self,
        action: &Action,
        limit: usize,
        tally: &mut Tally,
    ) -> Result<bool, Error> {
        if self.filter.is_empty() && matches!(action, Action::Cancel | Action::Terminate | Action::Delete) {
            return Err(Error::invalid("the filter is empty, so this would end every run of the kind"));
        }
        let before = self.position.clone();
        let Some(keys) = self.next_page(limit).await? else { return Ok(false) };
        let next = std::mem::replace(&mut self.position, before);
        let change = |key: String| {
            let call = self
                .kind
                .runs
                .key(&key)
                .call(IfMatching { filter: self.filter.clone(), action: action.clone() });
            async move { (key, call.timeout(CALL_TIMEOUT).await.unwrap_or_else(|error| Err(error.into()))) }
        };
        let mut outcomes = stream::iter(keys).map(change).buffer_unordered(RUNS_AT_ONCE);
        while let Some((key, outcome)) = outcomes.next().await {
            tally.add(key, outcome)?;
        }
        drop(outcomes);
        self.position = next;
        Ok(true)
    }

    /// Reads the one index that narrows the runs most.
    async fn read(
        &self,
        Position { section, after }: Position,
        limit: usize,
    ) -> Result<(Vec<String>, Option<Position>), Error> {
        let (Filter { status, label, prefix, since_ms, until_ms }, after) = (&self.filter, after.as_deref());
        let is_by_section = label.is_none() && status.is_none() && self.filter.has_times();
        let (keys, last) = match (label, status.or(is_by_section.then(|| Status::ALL[section]))) {
            (Some(label), _) => page(self.kind.labelled(label), after, limit).await?,
            (None, Some(Status::Scheduled)) if is_by_section => (Vec::new(), None),
            (None, Some(status)) => {
                let [since, until] =
                    [since_ms.unwrap_or(0), until_ms.unwrap_or(u64::MAX)].map(|ms| (status, time(ms)));
                page(self.kind.list(status).range(since..until), after, limit).await?
            }
            (None, None) => {
                let keys = after
                    .into_iter()
                    .fold(self.kind.runs.keys(prefix), durable::Keys::after)
                    .take(limit)
                    .await?;
                let last = keys.last().cloned();
                (keys, last)
            }
        };
        let next = match keys.len() < limit {
            false => Some(Position { section, after: last }),
            true if is_by_section && section + 1 < Status::ALL.len() => {
                Some(Position { section: section + 1, after: None })
            }
            true => None,
        };
        Ok((keys, next))
    }

    /// Those that match in all respects.
    async fn described(&self, keys: Vec<String>) -> Result<Vec<String>, Error> {
        let describe = |key: String| async move { (self.kind.key(&key).describe().await, key) };
        let (mut runs, mut matching) = (stream::iter(keys).map(describe).buffered(RUNS_AT_ONCE), Vec::new());
        while let Some((summary, key)) = runs.next().await {
            match summary {
                Ok(run) if self.filter.admits(Some(run.status), run.label.as_deref(), run.started_ms) => {
                    matching.push(key);
                }
                Ok(_) | Err(Error::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(matching)
    }
}

async fn page<K: DeserializeOwned>(
    query: Query<K, String>,
    after: Option<&str>,
    limit: usize,
) -> Result<(Vec<String>, Option<String>), Error> {
    let mut query = after.into_iter().fold(query, Query::after);
    let keys = query.take(limit).await?.into_iter().map(|(_, key)| key).collect();
    Ok((keys, query.cursor()))
}

impl Tally {
    /// One run's trouble stays with that run. The store's ends the whole action.
    fn add(&mut self, key: String, outcome: Result<Option<bool>, Error>) -> Result<(), Error> {
        use durable::Error::{Unavailable, Unknown, UnknownKind};
        match outcome {
            Ok(Some(true)) => self.changed += 1,
            Ok(_) | Err(Error::NotFound | Error::Ended(_)) => self.unchanged += 1,
            Err(error @ Error::Store(Unavailable { .. } | Unknown { .. } | UnknownKind { .. })) => {
                return Err(error);
            }
            Err(error) => {
                self.refused += 1;
                if self.refusals.len() < REFUSALS_MAX {
                    self.refusals.push((key, error));
                }
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Selection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Selection")
            .field("kind", &self.kind)
            .field("filter", &self.filter)
            .finish_non_exhaustive()
    }
}

const PAGE_RUNS: usize = 1_000;
/// Few, so that other calls do not wait behind them.
const RUNS_AT_ONCE: usize = 8;
/// It outlasts a change of leader.
const CALL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);
const REFUSALS_MAX: usize = 10;
