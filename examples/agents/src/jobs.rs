use std::time::Duration;

use clusterluck::app::prelude::*;

use crate::app::{APPROVED, ITEMS, MODEL, SESSIONS, TENANTS};
use crate::ledger::{Line, SessionMethods, TenantMethods};
use crate::provider::{Answer, Provider};

#[derive(Clone, Serialize, Deserialize)]
pub struct Job {
    pub tenant: String,
    pub prompt: String,
    pub priority: i32,
}

#[derive(Serialize, Deserialize)]
pub struct Batch {
    pub tenant: String,
    pub prompt: String,
    pub count: u16,
}

/// Asks the model, and calls the tools that it names, until it names none.
pub async fn agent(wf: Workflow, job: Job) -> Result<String, Failure> {
    let (tenant, session) = (wf.get(TENANTS).key(&job.tenant), wf.get(SESSIONS).key(wf.key()));
    wf.call("prompt", session.append(Line::User(job.prompt.clone()))).await?;
    let mut results = Vec::new();
    for _ in 0..TURNS_MAX {
        let Answer { text, tokens, tools } = ask(&wf, &job, &results).await?;
        let _committed = wf
            .atomically("debit", (tenant.debit(tokens), session.append(Line::Assistant(text.clone()))))
            .await??;
        if tools.is_empty() {
            return Ok(text);
        }
        if tools.iter().any(|tool| tool == "deploy") && !is_approved(&wf).await? {
            return Ok("the deploy was not approved".to_owned());
        }
        results = wf.map("tools", &tools, 8, |tool| call_tool(&wf, tool)).await?;
        wf.call("tools", session.append(Line::Tools(tools))).await?;
    }
    Err("too many turns".into())
}

/// Returns how many of its items have failed. Interactive jobs of the same tenant go first.
pub async fn batch(wf: Workflow, Batch { tenant, prompt, count }: Batch) -> Result<u64, Failure> {
    let (items, job) = (wf.get(ITEMS), Job { tenant, prompt, priority: -1 });
    let failed = wf.map("items", 0..count, 50, async |_| match wf.child("item", &items, &job).await {
        Err(failure) if failure.is_cancelled() => Err(failure),
        outcome => Ok(u64::from(outcome.is_err())),
    });
    Ok(failed.await?.iter().sum())
}

pub async fn item(wf: Workflow, job: Job) -> Result<(), Failure> {
    let answer = ask(&wf, &job, &[]).await?;
    wf.call("debit", wf.get(TENANTS).key(&job.tenant).debit(answer.tokens)).await??;
    call_tool(&wf, "publish").await.map(drop)
}

/// Each attempt waits for a permit, and holds none during its backoff.
async fn ask(wf: &Workflow, job: &Job, results: &[String]) -> Result<Answer, Failure> {
    let step = wf.step("model", |step| wf.resource::<Provider>().complete(step, &job.prompt, results));
    step.repeated().queue(MODEL).tenant(&job.tenant).priority(job.priority).await
}

async fn call_tool(wf: &Workflow, tool: &str) -> Result<String, Failure> {
    wf.step("tool", |step| wf.resource::<Provider>().call_tool(step, tool)).input(tool).await
}

async fn is_approved(wf: &Workflow) -> Result<bool, Failure> {
    wf.set_label("approval");
    let answer = wf.timeout("approval deadline", Duration::from_secs(86_400), wf.receive(APPROVED)).await;
    wf.set_label("");
    answer.or_else(|failure| if failure.is_timeout() { Ok(false) } else { Err(failure) })
}

const TURNS_MAX: usize = 10;
