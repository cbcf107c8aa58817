//! Finding and changing many runs, a page at a time.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use control::{
    ChangeRuns, ChangeRunsOnce, Failure, FindRuns, RUNS_MAX, RunFilter, RunPage, RunsAction, RunsChanged,
};
use durable::KindInfo;
use workflow::{Action, Error, Filter, Selection, Tally};

use super::list::{Section, status_named};
use super::{named, now_ms, resume};
use crate::durable::DurableLayer;
use crate::durable::names::{self, invalid};

impl DurableLayer {
    pub(super) async fn find_runs(self: Arc<Self>, command: FindRuns) -> Result<RunPage, Failure> {
        let FindRuns { kind, filter, after, limit } = command;
        let (kinds, mut page) = (self.workflow_kinds().await?, RunPage::default());
        let start = after
            .as_deref()
            .map(|after| after.split_once('/').ok_or_else(|| invalid(BAD_CURSOR)))
            .transpose()?;
        let (limit, mut reads) = (limit.clamp(1, RUNS_MAX) as usize, 0);
        let is_left = |kind: &&KindInfo| start.is_none_or(|(first, _)| *kind.name >= *first);
        'kinds: for kind in chosen(&kinds, kind.as_deref())?.filter(is_left) {
            let after = start.filter(|(first, _)| kind.name == *first).map(|(_, after)| after);
            let mut selection = self.selection(&kind.name, &filter, after)?;
            while let Some(cursor) = selection.cursor() {
                if page.runs.len() >= limit || reads == READS_MAX {
                    page.next = Some(format!("{}/{cursor}", kind.name));
                    break 'kinds;
                }
                let keys = next_keys(&mut selection, limit - page.runs.len()).await?;
                let keys = keys.into_iter().map(|key| (SystemTime::UNIX_EPOCH, key)).collect();
                page.runs.extend(self.described(Section { status: None, kind }, keys).await);
                reads += 1;
            }
        }
        (page.kinds, page.now_ms) = (kinds.into_iter().map(|kind| kind.name).collect(), now_ms());
        Ok(page)
    }

    pub(super) async fn change_runs(self: Arc<Self>, command: ChangeRuns) -> Result<RunsChanged, Failure> {
        self.change_page(command, None).await
    }

    pub(super) async fn change_runs_once(
        self: Arc<Self>,
        command: ChangeRunsOnce,
    ) -> Result<RunsChanged, Failure> {
        self.change_page(command.change, command.id).await
    }

    async fn change_page(&self, command: ChangeRuns, id: Option<String>) -> Result<RunsChanged, Failure> {
        let ChangeRuns { kind, filter, action, after, limit } = command;
        let action = match action {
            RunsAction::Count => None,
            RunsAction::Cancel => Some(Action::Cancel),
            RunsAction::Terminate => Some(Action::Terminate),
            RunsAction::Retry => Some(Action::Retry),
            RunsAction::Delete => Some(Action::Delete),
            RunsAction::Accept => Some(Action::Accept),
            RunsAction::DiscardSetAside => Some(Action::DiscardSetAside),
            RunsAction::Resume(choices) => Some(Action::Resume(resume(&choices))),
            _ => return Err(invalid("this node does not know that change of runs")),
        };
        let (mut selection, mut tally) =
            (self.selection(&kind, &filter, after.as_deref())?, Tally::default());
        if let Some(id) = id {
            selection = selection.command_id(id);
        }
        let limit = limit.clamp(1, RUNS_MAX) as usize;
        // A script that erases a tenant may name a workflow that no node runs any more.
        if action == Some(Action::Delete)
            && !self.is_spawned(&kind).await?
            && self.selection(&kind, &filter, None)?.count().await.map_err(failure)? == 0
        {
            return Ok(RunsChanged::default());
        }
        if let Some(action) = action {
            self.spawned(&kind).await?;
            selection.apply_to_page(&action, limit, &mut tally).await.map_err(failure)?;
        } else {
            self.is_spawned(&kind).await?;
            tally.unchanged = next_keys(&mut selection, limit).await?.len() as u64;
        }
        let mut changed = RunsChanged::default();
        (changed.changed, changed.unchanged, changed.refused) =
            (tally.changed, tally.unchanged, tally.refused);
        changed.refusals = tally.refusals.into_iter().map(|(key, error)| (key, error.to_string())).collect();
        changed.already_changed = tally.already_changed;
        changed.is_finishing = selection.is_finishing();
        changed.next = selection.cursor();
        Ok(changed)
    }

    pub(super) fn selection(
        &self,
        kind: &str,
        filter: &RunFilter,
        after: Option<&str>,
    ) -> Result<Selection, Failure> {
        let RunFilter { status, label, prefix, since_ms, until_ms } = filter;
        let time = |ms: &u64| SystemTime::UNIX_EPOCH + Duration::from_millis(*ms).min(LATEST);
        let filter = Filter::new().prefix(prefix);
        let filter = match status.as_deref() {
            Some(RunFilter::OPEN) => filter.open(),
            Some(status) => filter.status(status_named(status)?),
            None => filter,
        };
        let filter = label.as_deref().into_iter().fold(filter, Filter::label);
        let filter = since_ms.iter().map(time).fold(filter, Filter::since);
        let filter = until_ms.iter().map(time).fold(filter, Filter::until);
        after
            .into_iter()
            .try_fold(self.runs(kind).matching(filter), Selection::after)
            .map_err(|_| invalid(BAD_CURSOR))
    }
}

/// The kinds that have runs: all of them, or the one with this name.
pub(super) fn chosen<'a>(
    kinds: &'a [KindInfo],
    name: Option<&str>,
) -> Result<impl Iterator<Item = &'a KindInfo> + use<'a>, Failure> {
    let kinds = match name {
        Some(name) => std::slice::from_ref(named(kinds, name)?),
        None => kinds,
    };
    Ok(kinds.iter().filter(|kind| kind.has_keys))
}

pub(super) async fn next_keys(selection: &mut Selection, wanted: usize) -> Result<Vec<String>, Failure> {
    Ok(selection.next_page(wanted).await.map_err(failure)?.unwrap_or_default())
}

fn failure(error: Error) -> Failure {
    match error {
        Error::Store(error) => names::failure(error),
        error => invalid(error),
    }
}

const BAD_CURSOR: &str = "the cursor is not one that this search has printed";
/// Bounds the time of a search that finds little.
const READS_MAX: usize = 200;
/// Every platform can represent this time, in the year 9999.
const LATEST: Duration = Duration::from_secs(253_402_214_400);
