//! `table drop`, `recreate`, `replicas` and `repair`.

use std::time::Duration;

use anyhow::{Context, Result};
use clusterluck::control::{AlterTable, TableAltered, TableChange, TableKey};

use super::documents::{Dropped, Repaired, Replicated};
use crate::client::Session;
use crate::output::{Answer, Progress};
use crate::render::text::{count, listed, printable};

pub(super) async fn drop_table(session: &Session, table: &str) -> Result<Answer> {
    let TableAltered { unreached, .. } = alter(session, table, TableChange::Drop).await?;
    let mut text = format!("dropped `{}`", printable(table));
    if !unreached.is_empty() {
        let nodes = printable(&listed(&unreached.iter().map(String::as_str).collect::<Vec<_>>()));
        text += &format!("; {nodes} did not answer, and will delete the data after reconnecting");
    }
    Ok(Answer::new(Dropped { unreached }, text))
}

pub(super) async fn recreate(session: &Session, table: &str) -> Result<Answer> {
    alter(session, table, TableChange::Recreate).await?;
    Ok(Answer::done(format!("created `{}` again, empty", printable(table))))
}

pub(super) async fn set_replicas(session: &Session, table: &str, replicas: u8) -> Result<Answer> {
    let (mut progress, mut reached) = (Progress::new(session.format), None);
    loop {
        let step = alter(session, table, TableChange::Replicas { replicas }).await;
        let step = match reached {
            Some(reached) => step.with_context(|| {
                format!(
                    "stopped at about {reached} replicas; the table works, and the same command continues"
                )
            })?,
            None => step?,
        };
        if step.is_done {
            let text = format!(
                "`{}` has a replication factor of {replicas}, and all replicas have synced",
                printable(table)
            );
            return Ok(Answer::new(Replicated { replicas }, text));
        }
        reached = Some(step.replicas);
        progress.show(format!(
            "replication factor {}: {} partition replicas to sync",
            step.replicas,
            count(step.unsynced)
        ));
        tokio::time::sleep(POLL).await;
    }
}

pub(super) async fn repair(
    session: &Session,
    table: &str,
    key: TableKey,
    value: Option<String>,
) -> Result<Answer> {
    let TableAltered { token, .. } = alter(session, table, TableChange::Repair { key, value }).await?;
    let text = format!(
        "repaired; the key now needs token {token} or higher, so its holder must take the lock again"
    );
    Ok(Answer::new(Repaired { token }, text))
}

async fn alter(session: &Session, table: &str, change: TableChange) -> Result<TableAltered> {
    session.ask_on_within(None, &AlterTable::new(table, change), NODE_TIME).await
}

/// The node reports within this time which member does not answer.
const NODE_TIME: Duration = Duration::from_secs(30);
/// Each round visits every partition on every member.
const POLL: Duration = Duration::from_millis(250);
