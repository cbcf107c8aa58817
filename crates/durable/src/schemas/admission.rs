//! The task that compares a node's declarations with the store, and then lets it run them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use netkernel::host;
use shards::{Host, Route};

use crate::client::Client;
use crate::client::admission::Stage;
use crate::error::Error;
use crate::format::schema::{SchemaChange, SchemaRequest, change_id};
use crate::format::wire::Operation;
use crate::node::Node;
use crate::program::Program;
use crate::verdict::{Refusal, Schemas, ShardSchemas};

enum Verdict {
    /// Every shard has the build now.
    Recorded,
    Passes,
    Refused(Vec<Refusal>),
}

/// It begins again whenever the program declares more.
pub(crate) async fn run(node: Arc<Node>, host: Host) {
    let mut declared = node.watch_program();
    loop {
        let program = declared.borrow_and_update().clone();
        let settled = async {
            settle(&node, &host, &program).await;
            std::future::pending::<()>().await;
        };
        host::select! {
            biased;
            _never_closed = declared.changed() => {}
            () = settled => {}
        }
    }
}

async fn settle(node: &Node, host: &Host, program: &Program) {
    let (client, schemas) = (&node.client, &program.schemas);
    let mut is_recorded = loop {
        let stage = match compare(client, schemas).await {
            Ok(Verdict::Recorded) => break true,
            Ok(Verdict::Passes) => break false,
            Ok(Verdict::Refused(refusals)) => Stage::Refused(refusals),
            // A refusal stands until the store says otherwise.
            Err(_) if client.admission.is_refused() => Stage::Asking,
            Err(error) => Stage::Waiting(error.to_string()),
        };
        let pause = if matches!(stage, Stage::Waiting(_)) { RETRY_PAUSE } else { REFUSED_PAUSE };
        report(client, host, stage);
        tokio::time::sleep(pause).await;
    };
    node.admit(program);
    host.announce();
    let mut pause = RETRY_PAUSE;
    while !is_recorded {
        is_recorded = catch_up(client, schemas).await == Ok(true);
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RECORD_PAUSE_MAX);
    }
}

fn report(client: &Client, host: &Host, stage: Stage) {
    let mut refusal = None;
    client.admission.change(|held| {
        if stage != Stage::Asking && held.stage != stage {
            held.stage = stage;
            refusal = matches!(held.stage, Stage::Refused(_)).then(|| held.reason());
        }
    });
    if let Some(reason) = refusal {
        host::reached("a node is refused");
        tracing::error!(
            reason,
            "this build would lose or hide stored data, and runs none of its durable kinds"
        );
        host.announce();
    }
}

async fn compare(client: &Client, schemas: &Schemas) -> Result<Verdict, Error> {
    if schemas.by_name.is_empty() {
        return Ok(Verdict::Recorded);
    }
    let deadline = client.deadline(Some(ANSWER_WITHIN));
    if !client.keeps_schemas(deadline).await? {
        return Ok(Verdict::Passes);
    }
    let map = client.shards(deadline).await?;
    let read = async |route| Ok((route, client.read_schemas(route, deadline).await?));
    let mut answers: FuturesUnordered<_> = map.routes().map(read).collect();
    let (mut routes, mut shards, mut failure) = (Vec::new(), Vec::new(), None::<Error>);
    while let Some(answer) = answers.next().await {
        match answer {
            // A restart must not need every shard.
            Ok((_, shard)) if schemas.are_latest_on(&shard) => return Ok(Verdict::Passes),
            Ok((route, shard)) => {
                routes.push(route);
                shards.push(shard);
            }
            Err(error) => failure = Some(error),
        }
    }
    let refusals = schemas.judge(&shards);
    if !refusals.is_empty() {
        return Ok(Verdict::Refused(refusals));
    }
    match failure {
        // Nor must a rollback.
        Some(_) if !shards.is_empty() && shards.iter().all(|shard| schemas.are_known_to(shard)) => {
            Ok(Verdict::Passes)
        }
        Some(error) => Err(error),
        None => {
            let replaced = schemas.passing_without_keys(&shards);
            let is_recorded = record(client, (schemas, &replaced), routes.into_iter().zip(&shards)).await?;
            Ok(if is_recorded { Verdict::Recorded } else { Verdict::Passes })
        }
    }
}

/// Records an admitted build on the shards that lack it. Returns whether all have it.
async fn catch_up(client: &Client, schemas: &Schemas) -> Result<bool, Error> {
    let deadline = client.deadline(Some(ANSWER_WITHIN));
    if !client.keeps_schemas(deadline).await? {
        return Ok(false);
    }
    let of_shard = async |route| {
        let shard = client.read_schemas(route, deadline).await?;
        record(client, (schemas, &BTreeSet::new()), [(route, &shard)]).await
    };
    let recorded = join_all(client.shards(deadline).await?.routes().map(of_shard)).await;
    Ok(recorded.iter().all(|recorded| *recorded == Ok(true)))
}

async fn record(
    client: &Client,
    (schemas, replaced): (&Schemas, &BTreeSet<String>),
    shards: impl IntoIterator<Item = (Route, &ShardSchemas)>,
) -> Result<bool, Error> {
    let mut operations = Vec::new();
    for (route, shard) in shards {
        let request =
            |(name, change)| (route.into(), Operation::Schemas(SchemaRequest::Change { name, change }));
        operations.extend(changes(schemas, replaced, shard).into_iter().map(request));
    }
    let stored = client.ask_each::<bool>(operations, client.deadline(Some(ANSWER_WITHIN))).await?;
    Ok(stored.iter().all(|is_stored| *is_stored))
}

/// What makes a program the latest of a shard.
fn changes(
    schemas: &Schemas,
    replaced: &BTreeSet<String>,
    shard: &ShardSchemas,
) -> Vec<(String, SchemaChange)> {
    let mut changes = Vec::new();
    for (name, own) in &schemas.by_name {
        if !shard.get(name).is_some_and(|(known, _)| known.is_up_to_date(own)) {
            let change = if replaced.contains(name) { SchemaChange::Replace } else { SchemaChange::Accept };
            changes.push((name.clone(), change(own.clone())));
        }
    }
    let is_rollback = schemas
        .by_name
        .keys()
        .filter_map(|name| shard.get(name))
        .any(|(known, _)| known.is_removed && known.latest().is_some());
    let removal = if is_rollback { SchemaChange::Forget } else { SchemaChange::Remove };
    for (name, (known, _)) in shard.iter().filter(|(name, _)| !schemas.by_name.contains_key(*name)) {
        let is_waived = known.waived == Some(change_id(name, None));
        if !known.is_removed && (schemas.is_complete || schemas.is_retired(name) || is_waived) {
            changes.push((name.clone(), removal.clone()));
        }
    }
    changes
}

/// Long enough for an election.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
const REFUSED_PAUSE: Duration = Duration::from_secs(1);
/// A store may be read-only, or hold its version, for days.
const RECORD_PAUSE_MAX: Duration = Duration::from_secs(10);
