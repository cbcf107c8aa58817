//! Applies a plan step by step. A rerun resumes a failed or interrupted run. It derives the progress from the ring, and stores
//! nothing.

use std::fs::File;
use std::io::Read;
use std::mem;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use clusterluck::control::{self, NodeInfo, Recipient};
use clusterluck::netkernel::input::text;
use serde::Deserialize;
use tokio::time::Instant;

use super::data;
use super::plan::{Plan, Step, Weights};
use crate::client::Session;
use crate::commands::durable::await_replacements;
use crate::commands::membership::depart;
use crate::output::{self, Answer, Format};
use crate::render::text::{FAINT, counted, place, printable};

#[derive(Debug, Args)]
pub(crate) struct Commit {
    /// The plan file, from `ring plan -o`
    #[arg(value_name = "PATH")]
    plan: PathBuf,
}

impl Commit {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let plan = read(&self.plan)?;
        let inspected = session.ask(&control::Inspect { points: false }).await?;
        ensure!(
            inspected.ring.as_ref() == Some(&plan.ring),
            "the plan is for the ring `{}`, and `{}` is in {}",
            plan.ring,
            session.node_id(),
            inspected.ring.map_or("none".to_owned(), |ring| format!("`{ring}`"))
        );
        let Some(done) = steps_done(&plan, &session.ask(&control::Weights {}).await?) else {
            let [planned, now] =
                [&plan.fingerprint, &inspected.fingerprint].map(|print| print.get(..8).unwrap_or_default());
            bail!("the ring has changed since the plan was made ({planned}, now {now}): plan again");
        };
        check_keeps_connected_node(&plan, session).await?;
        if done > 0 {
            // The run that applied these changes may have ended before they had propagated.
            wait_for_convergence(session).await?;
        }
        let (mut stage, mut is_checked) = (plan.members.clone(), false);
        for (at, step) in plan.steps.iter().enumerate() {
            let is_new = at >= done;
            if is_new {
                ensure!(
                    stage == session.ask(&control::Weights {}).await?,
                    "the ring was changed concurrently: {} and the later steps were not applied; plan again",
                    describe(step)
                );
                if matches!(step, Step::Remove { .. }) && !mem::replace(&mut is_checked, true) {
                    check_risks(session, &plan.steps[at..]).await?;
                }
                execute(session, step).await?;
            }
            step.apply(&mut stage);
            match step {
                Step::Insert { id, .. } => heard_from(session, id).await?,
                Step::Remove { id } => await_replacements(session, std::slice::from_ref(id)).await?,
                Step::Update { .. } => {}
            }
            if session.format == Format::Text {
                let (did, was) = (describe(step), if is_new { "" } else { ", already applied" });
                output::note(&format!("{FAINT}{}{was}{FAINT:#}", printable(&did)));
            }
        }
        ensure!(
            stage == session.ask(&control::Weights {}).await?,
            "all steps were applied, but the ring was also changed concurrently: see `clusterluck inspect`"
        );
        let steps = counted(plan.steps.len() as u64, "step");
        Ok(Answer::done(format!("the plan is applied, in {steps}; acknowledged by every reachable member")))
    }
}

fn read(path: &PathBuf) -> Result<Plan> {
    #[derive(Deserialize)]
    struct Document {
        data: Plan,
    }
    let unreadable = || format!("cannot read the plan {}", path.display());
    let mut bytes = Vec::new();
    let file = File::open(path).with_context(unreadable)?;
    file.take(PLAN_BYTES_MAX + 1).read_to_end(&mut bytes).with_context(unreadable)?;
    ensure!(
        bytes.len() as u64 <= PLAN_BYTES_MAX,
        "{} exceeds the limit of {PLAN_BYTES_MAX} bytes for a plan: `clusterluck ring plan -o` without --moves writes a small one",
        path.display()
    );
    let text = text::decode(&bytes).with_context(unreadable)?;
    let document: Document = serde_json::from_str(&text).with_context(|| {
        format!("{} is not a plan: `clusterluck ring plan -o` writes one", path.display())
    })?;
    Ok(document.data)
}

/// The number of steps that these members show as done. `None` if they match no stage of the plan.
fn steps_done(plan: &Plan, members: &Weights) -> Option<usize> {
    let mut stage = plan.members.clone();
    let mut done = (stage == *members).then_some(0);
    for (at, step) in plan.steps.iter().enumerate() {
        step.apply(&mut stage);
        // A step that changes nothing is done with the one before it.
        done = if stage == *members { Some(at + 1) } else { done };
    }
    done
}

/// Rejects removing the connected node, which could not execute the later steps.
async fn check_keeps_connected_node(plan: &Plan, session: &Session) -> Result<()> {
    let asked = session.node_id();
    if !plan.steps.iter().any(|step| matches!(step, Step::Remove { id } if id == asked)) {
        return Ok(());
    }
    let members = session.ask(&control::Members {}).await?;
    let stays =
        |id: &str| plan.steps.iter().all(|step| !matches!(step, Step::Remove { id: gone } if gone == id));
    let other = members.iter().find(|member| member.connected && stays(&member.node.id));
    let other = other.map_or("another member, by -H and -p".to_owned(), |member| {
        let NodeInfo { id, host, port } = &member.node;
        format!("`{id}` in its place: -H {host} -p {port}")
    });
    bail!("the plan removes `{asked}`, the node that would apply it: ask {other}")
}

/// Waits until each member that is up knows the same members, with the same weights, as the connected node.
async fn wait_for_convergence(session: &Session) -> Result<()> {
    let deadline = Instant::now() + session.timeout();
    let ring = session.ask(&control::Weights {}).await?;
    let members = session.ask(&control::Members {}).await?;
    let up = members.into_iter().filter(|member| member.status == "member" && member.liveness != "down");
    for id in up.map(|member| member.node.id).filter(|id| *id != session.node_id()) {
        let to = Some(Recipient::Node(id.clone()));
        while session.ask_on(to.clone(), &control::Weights {}).await.ok().as_ref() != Some(&ring) {
            ensure!(
                Instant::now() < deadline,
                "`{id}` has not acknowledged the changes: check whether it hangs, then repeat the command to resume"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn execute(session: &Session, step: &Step) -> Result<()> {
    let wait_ms = session.wait_ms(true);
    let done = match step.clone() {
        Step::Insert { id, host, port, weight } => {
            let nodes = vec![NodeInfo { id, host, port }];
            session
                .change(&control::Insert { nodes, weight: Some(weight), force: false, wait_ms }, true)
                .await
                .map(drop)
        }
        Step::Update { id, weight } => session
            .change(&control::Update { id, weight: Some(weight), force: false, wait_ms }, true)
            .await
            .map(drop),
        Step::Remove { id } => remove(session, id).await,
    };
    done.with_context(|| format!("{} failed; repeat the command to resume from there", describe(step)))
}

/// Fails before the first removal if a later one would be rejected.
async fn check_risks(session: &Session, steps: &[Step]) -> Result<()> {
    let risks: Vec<String> = data::risks(session, steps).await?.iter().map(ToString::to_string).collect();
    ensure!(
        risks.is_empty(),
        "no further member was removed: {}. The same command then continues",
        risks.join(". ")
    );
    Ok(())
}

/// Drains a live member that keeps data. Any other is removed, which the node rejects if that is not safe.
async fn remove(session: &Session, id: String) -> Result<()> {
    let status = session.ask_on(Some(Recipient::Node(id.clone())), &control::Status {}).await;
    if !status.is_ok_and(|status| !status.datasets.is_empty()) {
        let command = control::Remove { ids: vec![id], force: false, wait_ms: session.wait_ms(true) };
        return session.change(&command, true).await.map(drop);
    }
    let departed = depart(session, Some(&id), false).await;
    // The answer of a node that has just left may be lost with its link.
    let deadline = Instant::now() + if departed.is_ok() { session.timeout() } else { Duration::ZERO };
    while session.ask(&control::Has { id: id.clone() }).await? {
        if Instant::now() >= deadline {
            departed?;
            bail!("`{id}` has left, and `{}` has not seen that yet", session.node_id());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    wait_for_convergence(session).await
}

/// Waits until the new member is placed on the ring, before any other member gives up keys.
async fn heard_from(session: &Session, id: &str) -> Result<()> {
    let deadline = Instant::now() + session.timeout();
    loop {
        let members = session.ask(&control::Members {}).await?;
        let Some(member) = members.iter().find(|member| member.node.id == id) else {
            bail!("`{id}` was removed concurrently: plan again");
        };
        if member.status != "joining" {
            return Ok(());
        }
        if Instant::now() > deadline {
            let place = place(&member.node);
            bail!(
                "`{id}` was inserted, but has never been reachable: start it at {place}, then repeat the command to resume"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn describe(step: &Step) -> String {
    match step {
        Step::Insert { id, weight, .. } => format!("insert {id} with weight {weight}"),
        Step::Update { id, weight } => format!("give {id} weight {weight}"),
        Step::Remove { id } => format!("remove {id}"),
    }
}

/// Room for the `--moves` of two million ranges.
const PLAN_BYTES_MAX: u64 = 256 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ring_itself_says_how_far_a_plan_came() {
        let members: Weights =
            [("ash", 160), ("birch", 160), ("elm", 160)].map(|(id, of)| (id.to_owned(), of)).into();
        let steps = vec![
            Step::Insert { id: "fir".to_owned(), host: "h".to_owned(), port: 1, weight: 80 },
            Step::Update { id: "elm".to_owned(), weight: 80 },
            Step::Update { id: "ash".to_owned(), weight: 160 },
            Step::Remove { id: "birch".to_owned() },
        ];
        let plan = Plan { ring: "r".to_owned(), fingerprint: String::new(), members: members.clone(), steps };
        let mut now = members;
        let mut came = vec![steps_done(&plan, &now)];
        for step in &plan.steps {
            step.apply(&mut now);
            came.push(steps_done(&plan, &now));
        }
        // The third step changes nothing.
        assert_eq!(came, [Some(0), Some(1), Some(3), Some(3), Some(4)]);
        now.insert("gorse".to_owned(), 1);
        assert_eq!(steps_done(&plan, &now), None);
    }
}
