//! The routes below `/workflows`. They answer with the documents of `clusterluck workflow`, in which each value is JSON text
//! inside a string, because a browser would round its numbers.

use anyhow::Result;
use clusterluck::control::{self, Recipient, RunChange};
use hyper::Method;
use serde_json::{Value, to_string};

use super::store::{ask, invalid, limit, optional};
use super::target::Target;
use crate::client::Session;
use crate::commands::durable::documents::Json;
use crate::commands::workflow::documents::{Runs, Shown};
use crate::commands::workflow::{Run, checked, outcome};

/// A valid request.
pub(super) enum Request {
    List(control::ListRuns),
    Show(control::ShowRun),
    /// With its idempotency key.
    Change(Run, RunChange, Option<String>),
}

impl Request {
    /// The request for a path below `/workflows`, or `None` if there is no such route.
    pub(super) fn of(method: &Method, path: &[&str], target: &Target, body: &[u8]) -> Result<Option<Self>> {
        let parameter = |name| optional(target, name);
        let required = |name| parameter(name)?.ok_or_else(|| invalid(format!("give `{name}`")));
        let run = || anyhow::Ok(Run { kind: required("kind")?, key: required("key")? });
        Ok(Some(match (method, path) {
            (&Method::GET, []) => Self::List(control::ListRuns {
                kind: parameter("kind")?,
                status: parameter("status")?,
                label: parameter("label")?,
                after: parameter("after")?,
                limit: limit(target)?,
            }),
            (&Method::GET, ["run"]) => {
                let (Run { kind, key }, before) = (run()?, parameter("before")?.map(|number| number.parse()));
                let before = before.transpose().map_err(|_| invalid("`before` is a number".to_owned()))?;
                Self::Show(control::ShowRun { kind, key, before, limit: limit(target)? })
            }
            (&Method::POST, ["retry"]) => Self::Change(run()?, RunChange::Retry, None),
            (&Method::POST, ["accept"]) => Self::Change(run()?, RunChange::Accept, None),
            (&Method::POST, ["cancel"]) => Self::Change(run()?, RunChange::Cancel, None),
            (&Method::POST, ["signal"]) => {
                let value = str::from_utf8(body).map_err(|_| invalid("the value is not UTF-8".to_owned()))?;
                let value = checked(value).map_err(|error| invalid(error.to_string()))?;
                Self::Change(
                    run()?,
                    RunChange::Signal(required("name")?, value),
                    parameter("idempotency_key")?,
                )
            }
            _ => return Ok(None),
        }))
    }

    /// Asks `member`, or else the session's own node.
    pub(super) async fn answer(self, session: &Session, member: Option<Recipient>) -> Result<String> {
        let as_text = |json| Json(Value::String(json).to_string());
        Ok(match self {
            Self::List(command) => to_string(&Runs::new(&ask(session, member, &command).await?, as_text))?,
            Self::Show(command) => to_string(&Shown::new(&ask(session, member, &command).await?, as_text))?,
            Self::Change(run, change, idempotency_key) => {
                let command = run.command(session, change, idempotency_key);
                let changed = ask(session, member, &command).await?;
                to_string(&outcome(&command, changed).map_err(|error| invalid(error.to_string()))?)?
            }
        })
    }
}
