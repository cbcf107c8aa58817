//! The effect of changes on a ring, and the plan file.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use clusterluck::control::{self, MemberInfo};
use clusterluck::hashring::{HashRing, NodeSpec, Op, Placement, WEIGHT_DEFAULT};
use clusterluck::netkernel::{Address, NodeId};
use serde::{Deserialize, Serialize};

use super::data::{self, Moves, MovesDocument};
use crate::client::Session;
use crate::commands::change::weight;
use crate::output::Answer;
use crate::output_file::OutputFile;
use crate::placement;
use crate::render::json::{document, each, success};
use crate::render::table::{Cell, Table};
use crate::render::text::{BAD, FAINT, printable};
use crate::usage::program;

#[derive(Debug, Args)]
pub(crate) struct PlanCommand {
    /// A node that would become a member; may be repeated
    #[arg(long = "insert", value_name = "ID@HOST:PORT[=WEIGHT]", value_parser = inserted)]
    inserted: Vec<Step>,
    /// A member and its new weight; may be repeated
    #[arg(long = "update", value_name = "ID=WEIGHT", value_parser = updated)]
    updated: Vec<Step>,
    /// A member that would be removed; may be repeated
    #[arg(long = "remove", value_name = "ID")]
    removed: Vec<NodeId>,
    /// Write the plan to this file, for `ring commit`
    #[arg(short, long, value_name = "PATH")]
    output_file: Option<PathBuf>,
    /// List each range of the ring that would get another owner
    #[arg(long)]
    moves: bool,
}

/// Changes of one ring, in the order of execution: additions come before removals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Plan {
    /// The ring's name.
    pub(super) ring: String,
    /// Its fingerprint when the plan was made.
    pub(super) fingerprint: String,
    /// Its members then, with their weights.
    pub(super) members: Weights,
    pub(super) steps: Vec<Step>,
}

pub(super) type Weights = BTreeMap<String, u32>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub(super) enum Step {
    Insert { id: String, host: String, port: u16, weight: u32 },
    Update { id: String, weight: u32 },
    Remove { id: String },
}

impl Step {
    /// Applies the change to a list of members.
    pub(super) fn apply(&self, members: &mut Weights) {
        match self {
            Self::Insert { id, weight, .. } | Self::Update { id, weight } => {
                members.insert(id.clone(), *weight)
            }
            Self::Remove { id } => members.remove(id),
        };
    }

    fn id(&self) -> &str {
        match self {
            Self::Insert { id, .. } | Self::Update { id, .. } | Self::Remove { id } => id,
        }
    }
}

impl PlanCommand {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let removed = self.removed.into_iter().map(|id| Step::Remove { id: id.into() });
        let steps: Vec<Step> = self.inserted.into_iter().chain(self.updated).chain(removed).collect();
        ensure!(!steps.is_empty(), "the plan is empty: give --insert, --update or --remove");
        let inspected = session.ask(&control::Inspect { points: false }).await?;
        let members = session.ask(&control::Members {}).await?;
        let plan = Plan {
            ring: inspected.ring.ok_or(control::Failure::NotInRing)?,
            fingerprint: inspected.fingerprint,
            members: weights(&members),
            steps,
        };
        check(&plan)?;
        let ring = placement::ring(&members, &plan.fingerprint).context(
            "the ring changed during planning, or the node's release places keys differently: retry",
        )?;
        let looked_at = Outcome::of(&plan, &ring)?;
        let moves = Moves::of(session, &members, [&ring, &looked_at.after]).await?;
        let mut text = looked_at.text(self.moves) + &moves.text();
        let risks = data::planned_risks(session, &plan.steps).await;
        text.extend(
            risks.iter().map(|risk| format!("{BAD}`ring commit` would refuse{BAD:#}: {}\n", printable(risk))),
        );
        let outcome = Effects::new(looked_at, self.moves, MovesDocument::new(moves, risks));
        let document = Document { plan, outcome };
        match &self.output_file {
            Some(path) => {
                let bytes = serde_json::to_vec_pretty(&success(&document))?;
                write(path, &bytes)
                    .with_context(|| format!("cannot write the plan to {}", path.display()))?;
                let path = shlex::try_quote(path.to_str().unwrap_or_default()).unwrap_or_default();
                text += &format!("nothing has changed; to apply it: {} ring commit {path}\n", program());
            }
            None => text += "nothing has changed; -o writes the plan to a file for `ring commit`\n",
        }
        Ok(Answer::new(document, text))
    }
}

fn write(path: &Path, plan: &[u8]) -> io::Result<()> {
    let existing = fs::metadata(path).ok();
    if existing.as_ref().is_some_and(|existing| !existing.is_file()) {
        // A pipe or a terminal, as with `-o /dev/stdout`.
        return fs::write(path, plan);
    }
    let output = OutputFile::replacing(path)?;
    output.as_file().write_all(plan)?;
    // A plan is no secret, and another user may review or commit it.
    let permissions = existing.map(|existing| existing.permissions());
    #[cfg(unix)]
    let permissions = permissions.or(Some(std::os::unix::fs::PermissionsExt::from_mode(0o644)));
    let _not_supported = permissions.map(|permissions| output.as_file().set_permissions(permissions));
    output.finish()
}

/// All members with their weights, including those that are still joining.
fn weights(members: &[MemberInfo]) -> Weights {
    members.iter().map(|member| (member.node.id.clone(), member.weight)).collect()
}

/// Rejects steps that are impossible, or that undo each other.
fn check(plan: &Plan) -> Result<()> {
    for (at, step) in plan.steps.iter().enumerate() {
        let (id, is_member) = (step.id(), plan.members.contains_key(step.id()));
        ensure!(plan.steps[..at].iter().all(|before| before.id() != id), "`{id}` is named twice");
        match step {
            Step::Insert { .. } => {
                ensure!(!is_member, "`{id}` is a member already: give it a weight with --update");
            }
            _ => ensure!(
                is_member,
                "'{id}' is not defined in this ring: `clusterluck nodes` lists the nodes it knows"
            ),
        }
    }
    Ok(())
}

/// The effect of a plan.
pub(crate) struct Outcome {
    /// For each node: its share before and after, and the shares that it gains and loses.
    nodes: BTreeMap<String, [Option<f64>; 4]>,
    owners: f64,
    replicas: f64,
    moves: Vec<[String; 3]>,
    after: HashRing<String>,
}

impl Outcome {
    fn of(plan: &Plan, ring: &HashRing<String>) -> Result<Self> {
        let ops = plan.steps.iter().map(|step| match step {
            Step::Insert { id, weight, .. } => Op::Insert(NodeSpec::new(id.clone()).weight(*weight)),
            Step::Update { id, weight } => Op::SetWeight(id.clone(), *weight),
            Step::Remove { id } => Op::Remove(id.clone()),
        });
        // A member that is still joining is on neither ring.
        let is_placed = |op: &Op<String>| !matches!(op, Op::SetWeight(id, _) if !ring.contains(id));
        let planned =
            ring.plan(&ops.filter(is_placed).collect::<Vec<_>>()).map_err(|error| anyhow!("{error}"))?;
        let mut nodes: BTreeMap<String, [Option<f64>; 4]> = BTreeMap::new();
        for (at, ring) in [planned.before(), planned.after()].into_iter().enumerate() {
            for (id, share) in ring.ownerships() {
                nodes.entry(id.clone()).or_default()[at] = Some(share.as_f64());
            }
        }
        for moved in planned.moves_by_node() {
            let node = nodes.entry(moved.node.clone()).or_default();
            node[2] = Some(moved.gained.as_f64()).filter(|share| *share > 0.0);
            node[3] = Some(moved.lost.as_f64()).filter(|share| *share > 0.0);
        }
        let holders = Placement::anywhere(REPLICAS);
        let replicas =
            planned.before().diff_replicas(planned.after(), &holders).map_err(|error| anyhow!("{error}"))?;
        let name = |node: Option<&String>| node.cloned().unwrap_or_else(|| "nobody".to_owned());
        Ok(Self {
            nodes,
            after: planned.after().clone(),
            owners: planned.moved().as_f64(),
            // An empty sum would be -0.
            replicas: replicas.iter().fold(0.0, |sum, moved| sum + moved.range.share().as_f64()),
            moves: planned
                .moves()
                .map(|step| [step.range.to_string(), name(step.from), name(step.to)])
                .collect(),
        })
    }

    fn text(&self, with_moves: bool) -> String {
        let percent =
            |share: Option<f64>| share.map_or("-".to_owned(), |share| format!("{:.1} %", share * 100.0));
        let mut table = Table::new(["id", ">share", ">then", ">gains", ">gives"]);
        for (id, [now, then, gains, gives]) in &self.nodes {
            let gone = if then.is_none() { Cell::styled(id, BAD) } else { id.into() };
            table.row([
                gone,
                percent(*now).into(),
                percent(*then).into(),
                percent(*gains).into(),
                percent(*gives).into(),
            ]);
        }
        let mut text = format!(
            "{table}\n{} of all keys get another owner; the replicas of {} change\n",
            percent(Some(self.owners)),
            percent(Some(self.replicas))
        );
        if with_moves {
            let line = |[range, from, to]: &[String; 3]| {
                format!("{FAINT}{range}{FAINT:#}  {} → {}\n", printable(from), printable(to))
            };
            text.extend(self.moves.iter().map(line));
        }
        text
    }
}

document! {
    struct Document { #[serde(flatten)] plan: Plan, outcome: Effects }

    struct Effects(outcome: Outcome, with_moves: bool, data: MovesDocument) {
        nodes: Vec<Shares> = each(outcome.nodes, |(id, [share, then, gains, gives])| Shares { id, share, then, gains, gives }),
        /// The fraction of keys whose owner would change, from 0 to 1.
        owners_change: f64 = outcome.owners,
        /// The fraction of keys whose replica set would change.
        replicas_change: f64 = outcome.replicas,
        /// With `--moves`.
        #[serde(skip_serializing_if = "Option::is_none")]
        moves: Option<Vec<Move>> = with_moves.then(|| each(outcome.moves, |[range, from, to]| Move { range, from, to })),
        data: MovesDocument = data,
    }

    struct Shares { id: String, share: Option<f64>, then: Option<f64>, gains: Option<f64>, gives: Option<f64> }

    struct Move { range: String, from: String, to: String }
}

/// Reads `fir@10.0.0.16:7022`, with `=80` for a weight.
fn inserted(text: &str) -> Result<Step> {
    let wanted = "give an id and an address, such as fir@10.0.0.16:7022; append =80 for a weight";
    let (id, place) = text.split_once('@').context(wanted)?;
    let (place, weight) = match place.rsplit_once('=') {
        Some((place, of)) => (place, weight(of).map_err(|error| anyhow!(error))?),
        None => (place, WEIGHT_DEFAULT),
    };
    let address: Address = place.parse().map_err(|_| anyhow!(wanted))?;
    let id = NodeId::new(id).map_err(|_| anyhow!(wanted))?;
    Ok(Step::Insert { id: id.into(), host: address.host().to_owned(), port: address.port(), weight })
}

/// Reads `elm=80`.
fn updated(text: &str) -> Result<Step> {
    let Some((id, of)) = text.rsplit_once('=') else { bail!("give a member and its weight, such as elm=80") };
    Ok(Step::Update { id: id.to_owned(), weight: weight(of).map_err(|error| anyhow!(error))? })
}

/// As `inspect` counts them.
const REPLICAS: usize = 3;
