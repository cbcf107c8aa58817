//! Many runs at once: counting, listing and changing those that match a filter.

use std::fmt;

use durable::seams::absence::AbsenceDurable;
use futures_util::{StreamExt, stream};

use crate::client::Workflows;
use crate::client::commands::Registration;
use crate::client::pages::{BareKeys, Position};
use crate::format::command::{Applied, CommandId};
use crate::format::error::Error;
use crate::format::filter::{Action, Filter};

/// What an [`Action`] has done.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "some runs may have refused"]
pub struct Tally {
    /// The runs that it has changed.
    pub changed: u64,
    /// Those that needed no change, or had ceased to match.
    pub unchanged: u64,
    /// Those of the unchanged runs that the same command had changed before it was repeated.
    pub already_changed: u64,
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
/// They are read in pages, and each at most once. A run whose status or label changes meanwhile may be missed, unless the filter is only a prefix.
#[must_use = "nothing is read until a method is awaited"]
pub struct Selection {
    kind: Workflows<(), ()>,
    filter: Filter,
    /// `None` at the end.
    position: Option<Position>,
    /// From [`command_id`](Self::command_id).
    name: Option<String>,
    begun: Option<Begun>,
}

/// The command that the pages so far belong to. The cursor carries it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Begun {
    /// With the id of its [`Registration`].
    Registered(u64),
    /// It has handled all runs. Its caller may have vanished meanwhile, so it finishes only with a further, empty page.
    Finishing(u64),
    /// It has deleted every run with the prefix so far.
    Erasure,
}

impl<I, O> Workflows<I, O> {
    /// The runs that match a filter. Nothing is sent.
    pub fn matching(&self, filter: Filter) -> Selection {
        Selection {
            kind: Workflows::new(&self.store, self.name()),
            filter,
            position: Some(Position::default()),
            name: None,
            begun: None,
        }
    }
}

impl Selection {
    /// Names the command. A run that the same action has changed under this id is not changed again, whatever the filter.
    ///
    /// Use it if the program may repeat a command that has finished: after a crash, or with further choices for the runs that have refused.
    /// A run keeps the ids of its last 32 commands, and each for at least a day. A deleted run keeps none.
    pub fn command_id(self, id: impl Into<String>) -> Self {
        Self { name: Some(id.into()), ..self }
    }

    /// Continues at the [`cursor`](Self::cursor) of a selection with the same filter, and continues its command.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for any other text.
    pub fn after(self, cursor: &str) -> Result<Self, Error> {
        let malformed = || Error::invalid("the cursor is not one of a selection");
        if let Some(id) = cursor.strip_prefix('f') {
            let begun = Some(Begun::Finishing(id.parse().map_err(|_| malformed())?));
            return Ok(Self { position: None, begun, ..self });
        }
        let (begun, position) = match cursor.strip_prefix('c').and_then(|rest| rest.split_once(':')) {
            None => (None, cursor),
            Some(("", position)) => (Some(Begun::Erasure), position),
            Some((id, position)) => (Some(Begun::Registered(id.parse().map_err(|_| malformed())?)), position),
        };
        let position = Position::parse(position, &self.filter).ok_or_else(malformed)?;
        Ok(Self { position: Some(position), begun, ..self })
    }

    /// Where the next page begins. `None` at the end.
    #[must_use]
    pub fn cursor(&self) -> Option<String> {
        match (self.begun, &self.position) {
            (Some(Begun::Finishing(id)), _) => Some(format!("f{id}")),
            (_, None) => None,
            (None, Some(position)) => Some(position.to_string()),
            (Some(Begun::Erasure), Some(position)) => Some(format!("c:{position}")),
            (Some(Begun::Registered(id)), Some(position)) => Some(format!("c{id}:{position}")),
        }
    }

    /// Whether the next page has no runs, and only finishes the command.
    #[doc(hidden)]
    #[must_use]
    pub fn is_finishing(&self) -> bool {
        matches!(self.begun, Some(Begun::Finishing(_)))
    }

    /// The keys that match among the next `limit` runs, which may be none. `None` at the end.
    ///
    /// # Errors
    ///
    /// [`Error::Store`]. The next call reads the same page.
    pub async fn next_page(&mut self, limit: usize) -> Result<Option<Vec<String>>, Error> {
        let Some(position) = &self.position else { return Ok(None) };
        let (keys, next) = self.read(position, limit, BareKeys::Skipped).await?;
        // The caller may want to keep these runs.
        self.begun.take_if(|begun| *begun == Begun::Erasure);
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

    /// Changes all runs, a few at a time. Each is changed once, and only if it still matches.
    ///
    /// If it fails or is dropped before its last page, the store remembers that. The same action with the same filter then continues it, from
    /// any process, even if its times have moved. After that it is a new command, unless it has a [`command_id`](Self::command_id).
    ///
    /// A deletion whose filter is only a prefix repeats until nothing is left, as [`durable::Durable::delete_prefix`] does. It also frees
    /// the [expired](Error::Expired) keys, which no other filter finds.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if it would cancel, terminate or delete with an empty filter. After [`Error::Store`] some runs are changed,
    /// and it is safe to repeat.
    pub async fn apply(mut self, action: &Action) -> Result<Tally, Error> {
        let mut tally = Tally::default();
        while self.apply_to_page(action, PAGE_RUNS, &mut tally).await? {}
        Ok(tally)
    }

    /// Like [`apply`](Self::apply), for the [next page](Self::next_page). Returns false at the end. The last page may be empty.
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
        if let Some(Begun::Finishing(id)) = self.begun {
            self.finish(action, Some(id)).await;
            return Ok(true);
        }
        let Some(position) = &self.position else { return Ok(false) };
        let is_first = position.is_first();
        let bare_keys = if action.reaches_bare_keys() { BareKeys::Included } else { BareKeys::Skipped };
        let (keys, next) = self.read(position, limit, bare_keys).await?;
        match action {
            Action::Delete => self.delete_page(keys, is_first, next.is_none(), tally).await?,
            action => self.change_page(keys, action, next.is_none(), tally).await?,
        }
        self.position = next;
        Ok(true)
    }

    async fn change_page(
        &mut self,
        keys: Vec<String>,
        action: &Action,
        is_last: bool,
        tally: &mut Tally,
    ) -> Result<(), Error> {
        if let Some(name) = &self.name {
            return self.change(keys, action, Some(CommandId::new(name, action)), tally).await;
        }
        let registration = Registration::of(&self.kind, &self.filter, action);
        let id = match self.begun {
            Some(Begun::Registered(id)) => Some(id),
            _ if keys.is_empty() => None,
            _ => Some(registration.begin(action.is_dry_run()).await?),
        };
        self.begun = id.filter(|_| !action.is_dry_run()).map(Begun::Registered);
        self.change(keys, action, id.map(|id| CommandId::new(&id.to_string(), action)), tally).await?;
        if is_last && !action.is_dry_run() {
            match id {
                Some(id) if action.repeats_effects() => self.begun = Some(Begun::Finishing(id)),
                _ => self.finish(action, id).await,
            }
        }
        Ok(())
    }

    /// It returns no error, because the caller would then repeat a command that may count as finished.
    async fn finish(&mut self, action: &Action, id: Option<u64>) {
        self.begun = None;
        if let Err(error) = Registration::of(&self.kind, &self.filter, action).finish(id).await {
            tracing::warn!(
                kind = self.kind.name(),
                error = error.to_string(),
                "a bulk command has finished, but the next one like it may skip its runs"
            );
        }
    }

    async fn delete_page(
        &mut self,
        keys: Vec<String>,
        is_first: bool,
        is_last: bool,
        tally: &mut Tally,
    ) -> Result<(), Error> {
        let is_erasure = self.filter.is_only_prefix() && (is_first || self.begun == Some(Begun::Erasure));
        let refused = tally.refused;
        self.change(keys, &Action::Delete, None, tally).await?;
        self.begun = (is_erasure && tally.refused == refused).then_some(Begun::Erasure);
        if is_last && self.begun.is_some() {
            self.delete_leftovers(tally).await?;
        }
        Ok(())
    }

    /// Deletes the runs that have begun behind the first pass. A refusal ends that, because its run stays.
    async fn delete_leftovers(&self, tally: &mut Tally) -> Result<(), Error> {
        let Tally { unchanged, refused, .. } = *tally;
        let mut passes = 1;
        while tally.refused == refused && !self.kind.runs.is_erased(&self.filter.prefix, passes).await? {
            let mut position = Some(Position::default());
            while let Some(current) = position {
                let (keys, next) = self.read(&current, PAGE_RUNS, BareKeys::Included).await?;
                self.change(keys, &Action::Delete, None, tally).await?;
                position = next;
            }
            // Those were counted before, and are still deleting their children.
            tally.unchanged = unchanged;
            passes += 1;
        }
        Ok(())
    }

    async fn change(
        &self,
        keys: Vec<String>,
        action: &Action,
        command: Option<CommandId>,
        tally: &mut Tally,
    ) -> Result<(), Error> {
        let change = |key: String| async move {
            let run = self.kind.key(&key);
            let outcome = match command {
                Some(command) => run.apply_once(&self.filter, action, command).await,
                None => run.apply(&self.filter, action).await,
            };
            (key, outcome)
        };
        let mut outcomes = stream::iter(keys).map(change).buffer_unordered(RUNS_AT_ONCE);
        while let Some((key, outcome)) = outcomes.next().await {
            tally.add(key, outcome)?;
        }
        Ok(())
    }

    /// The keys of a page that match, and the next position.
    async fn read(
        &self,
        position: &Position,
        limit: usize,
        bare_keys: BareKeys,
    ) -> Result<(Vec<String>, Option<Position>), Error> {
        let (mut keys, next) = position.read(&self.kind, &self.filter, limit.max(1), bare_keys).await?;
        keys.retain(|key| key.starts_with(&self.filter.prefix));
        if self.filter.label.is_some() && (self.filter.status.is_some() || self.filter.has_times()) {
            keys = self.described(keys).await?;
        }
        Ok((keys, next))
    }

    /// Those that match in all respects.
    async fn described(&self, keys: Vec<String>) -> Result<Vec<String>, Error> {
        let describe = |key: String| async move { (self.kind.key(&key).describe_listed().await, key) };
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

impl Tally {
    /// One run's trouble stays with that run. The store's ends the whole action.
    fn add(&mut self, key: String, outcome: Result<Applied, Error>) -> Result<(), Error> {
        use durable::Error::{Unavailable, Unknown, UnknownKind};
        match outcome {
            Ok(Applied::Changed) => self.changed += 1,
            Ok(Applied::AlreadyChanged) => {
                self.unchanged += 1;
                self.already_changed += 1;
            }
            Ok(Applied::Unchanged) | Err(Error::NotFound | Error::Ended(_)) => self.unchanged += 1,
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
const REFUSALS_MAX: usize = 10;
