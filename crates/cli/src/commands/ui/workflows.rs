//! The routes below `/workflows`. They answer with the documents of `clusterluck workflow`, in which each value is JSON text
//! inside a string, because a browser would round its numbers. The replies of calls are unwrapped.

use anyhow::Result;
use clusterluck::control::{
    self, QueueChange, QueueLimits, Recipient, ResumeChoices, RunChange, RunFilter, RunsAction,
};
use hyper::Method;
use serde_json::{Value, json, to_string};

use super::store::{ask, invalid, limit, optional};
use super::target::Target;
use crate::client::Session;
use crate::clock::{rfc_3339, typed_ms};
use crate::commands::durable::documents::Json;
use crate::commands::workflow::documents::{Queue, Queues, Runs, Shown};
use crate::commands::workflow::queues::parsed_rate;
use crate::commands::workflow::{Run, Search, checked, outcome, replies, resume};
use crate::render::json::each;

/// A valid request.
pub(super) enum Request {
    List(Search),
    Count(control::CountMatching),
    Show(control::ShowRun),
    /// With its idempotency key.
    Change(Run, RunChange, Option<String>),
    Resume(Run, ResumeChoices),
    /// With the id of its command.
    ChangeAll(control::ChangeRuns, Option<String>),
    Queues,
    Queue(control::OperateQueue),
}

/// The query of an address.
struct Parameters<'a>(&'a Target);

impl Request {
    /// The request for a path below `/workflows`, or `None` if there is no such route.
    pub(super) fn of(method: &Method, path: &[&str], target: &Target, body: &[u8]) -> Result<Option<Self>> {
        let query = Parameters(target);
        let change = |change| anyhow::Ok(Self::Change(query.run()?, change, None));
        Ok(Some(match (method, path) {
            (&Method::GET, []) => Self::List(Search::new(
                query.optional("kind")?,
                query.filter()?,
                query.optional("after")?,
                limit(target)?,
            )),
            (&Method::GET, ["counts"]) => {
                Self::Count(control::CountMatching { kind: query.optional("kind")?, filter: query.filter()? })
            }
            (&Method::GET, ["run"]) => {
                let (Run { kind, key }, before) = (query.run()?, query.parsed("before", number)?);
                Self::Show(control::ShowRun { kind, key, before, limit: limit(target)? })
            }
            (&Method::GET, ["queues"]) => Self::Queues,
            (&Method::POST, ["retry"]) => change(RunChange::Retry)?,
            (&Method::POST, ["accept"]) => change(RunChange::Accept)?,
            (&Method::POST, ["cancel"]) => change(RunChange::Cancel)?,
            (&Method::POST, ["terminate"]) => change(RunChange::Terminate)?,
            (&Method::POST, ["delete"]) => change(RunChange::Delete)?,
            (&Method::POST, ["pause"]) => change(RunChange::Pause)?,
            (&Method::POST, ["run-now"]) => change(RunChange::RunNow)?,
            (&Method::POST, ["overlap"]) => change(RunChange::SetOverlap(query.required("policy")?))?,
            (&Method::POST, ["resume"]) => Self::Resume(query.run()?, query.choices()?),
            (&Method::POST, ["signal"]) => {
                let value = str::from_utf8(body).map_err(|_| invalid("the value is not UTF-8".to_owned()))?;
                let value = checked(value).map_err(|error| invalid(error.to_string()))?;
                let signal = RunChange::Signal(query.required("name")?, value);
                Self::Change(query.run()?, signal, query.optional("idempotency_key")?)
            }
            (&Method::POST, ["all", action]) => {
                let action = match *action {
                    "count" => RunsAction::Count,
                    "cancel" => RunsAction::Cancel,
                    "terminate" => RunsAction::Terminate,
                    "delete" => RunsAction::Delete,
                    "resume" => RunsAction::Resume(query.choices()?),
                    _ => return Ok(None),
                };
                let (kind, filter, after) =
                    (query.required("kind")?, query.filter()?, query.optional("after")?);
                let id = query.optional("command_id")?;
                Self::ChangeAll(
                    control::ChangeRuns { kind, filter, action, after, limit: limit(target)? },
                    id,
                )
            }
            (&Method::POST, ["queue", change]) => {
                let change = match *change {
                    "pause" => QueueChange::Pause,
                    "resume" => QueueChange::Resume,
                    "limit" => QueueChange::SetLimits(query.optional("tenant")?, query.limits()?),
                    "reset" => QueueChange::ResetLimits(query.optional("tenant")?),
                    _ => return Ok(None),
                };
                Self::Queue(control::OperateQueue { queue: query.required("queue")?, change: Some(change) })
            }
            _ => return Ok(None),
        }))
    }

    /// Asks `member`, or else the session's own node.
    pub(super) async fn answer(self, session: &Session, member: Option<Recipient>) -> Result<String> {
        let as_text = |json| Json(Value::String(json).to_string());
        let rejected = |error: anyhow::Error| invalid(error.to_string());
        Ok(match self {
            Self::List(Search::Listed(command)) => {
                to_string(&Runs::new(&ask(session, member, &command).await?, as_text))?
            }
            Self::List(Search::Filtered(command)) => {
                to_string(&Runs::new(&ask(session, member, &command).await?, as_text))?
            }
            Self::Count(command) => {
                let counts = ask(session, member, &command).await?;
                let partial = counts.iter().filter(|count| count.is_partial).map(|count| &count.status);
                json!({
                    "counts": Value::from_iter(counts.iter().map(|count| (&count.status, count.runs))),
                    "max": control::RUNS_MAX,
                    "partial": Vec::from_iter(partial),
                })
                .to_string()
            }
            Self::Show(command) => {
                let shown = replies::unwrapped(ask(session, member, &command).await?);
                to_string(&Shown::new(&shown, as_text))?
            }
            Self::Change(run, change, idempotency_key) => {
                let command = run.command(session, change, idempotency_key);
                to_string(&outcome(&command, ask(session, member, &command).await?).map_err(rejected)?)?
            }
            Self::Resume(run, choices) => {
                let command = resume::command(session, run, choices);
                to_string(
                    &resume::outcome(&command, ask(session, member, &command).await?).map_err(rejected)?,
                )?
            }
            Self::ChangeAll(change, id) => {
                let command = control::ChangeRunsOnce { change, id };
                let answer = ask(session, member, &command).await?;
                let control::RunsChanged {
                    changed, unchanged, already_changed, refused, refusals, next, ..
                } = answer;
                let page = json!({
                    "changed": changed,
                    "unchanged": unchanged,
                    "already_changed": already_changed,
                    "refused": refused,
                    "refusals": refusals,
                    "next": next,
                    "since": command.change.filter.since_ms.map(rfc_3339),
                    "until": command.change.filter.until_ms.map(rfc_3339),
                });
                page.to_string()
            }
            Self::Queues => to_string(&Queues {
                queues: each(&ask(session, member, &control::ListQueues {}).await?, Queue::new),
            })?,
            Self::Queue(command) => to_string(&Queue::new(&ask(session, member, &command).await?))?,
        })
    }
}

impl Parameters<'_> {
    fn optional(&self, name: &str) -> Result<Option<String>> {
        optional(self.0, name)
    }

    fn required(&self, name: &str) -> Result<String> {
        self.optional(name)?.ok_or_else(|| invalid(format!("give `{name}`")))
    }

    fn parsed<T>(&self, name: &str, parse: impl Fn(&str) -> Result<T, String>) -> Result<Option<T>> {
        self.optional(name)?
            .map(|typed| parse(&typed).map_err(|reason| invalid(format!("`{name}`: {reason}"))))
            .transpose()
    }

    fn run(&self) -> Result<Run> {
        Ok(Run { kind: self.required("kind")?, key: self.required("key")? })
    }

    fn filter(&self) -> Result<RunFilter> {
        Ok(RunFilter {
            status: self.optional("status")?,
            label: self.optional("label")?,
            prefix: self.optional("prefix")?.unwrap_or_default(),
            since_ms: self.parsed("since", typed_ms)?,
            until_ms: self.parsed("until", typed_ms)?,
        })
    }

    /// `undoes`, `keep` and `repeat` are lists with commas.
    fn choices(&self) -> Result<ResumeChoices> {
        let items = |typed: &str| Vec::from_iter(typed.split(',').map(|item| item.trim().to_owned()));
        let undone =
            self.parsed("undoes", |typed| items(typed).iter().map(|item| resume::undoing(item)).collect())?;
        let is_set = |name| {
            let parsed =
                self.parsed(name, |typed| typed.parse().map_err(|_| "expected true or false".to_owned()));
            parsed.map(|is_set| is_set == Some(true))
        };
        Ok(ResumeChoices {
            from: self.optional("to")?,
            undone: undone.unwrap_or_default(),
            kept: self.optional("keep")?.as_deref().map_or_default(items),
            keeps_all: is_set("keep_all")?,
            repeated: self.optional("repeat")?.as_deref().map_or_default(items),
            is_dry_run: is_set("dry_run")?,
        })
    }

    fn limits(&self) -> Result<QueueLimits> {
        Ok(QueueLimits {
            concurrency: self.parsed("concurrency", number)?,
            rate: self.parsed("rate", parsed_rate)?,
            tenant_concurrency: self.parsed("per_tenant", number)?,
            tenant_rate: self.parsed("rate_per_tenant", parsed_rate)?,
        })
    }
}

fn number<T: std::str::FromStr>(typed: &str) -> Result<T, String> {
    typed.parse().map_err(|_| "expected a number".to_owned())
}
