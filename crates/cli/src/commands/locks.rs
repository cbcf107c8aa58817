//! `locks`: voters, holders and waiters.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use clusterluck::control::{self, LockHolderInfo, LockInfo, LocksInfo};
use clusterluck::netkernel::NodeId;

use crate::client::Session;
use crate::output::Answer;
use crate::render::json::{document, each};
use crate::render::table::{Cell, Table};
use crate::render::text::{BAD, GOOD, STRONG, count, counted, printable};

#[derive(Debug, Args)]
pub(crate) struct Locks {
    /// Show all holders and waiters of this lock
    name: Option<String>,
    /// Release the lock of the holder with this token; others can get it while the holder is still running
    #[arg(long, value_name = "TOKEN", requires = "name")]
    release: Option<u64>,
    /// Replace a voter with another member
    #[arg(long, num_args = 2, value_names = ["OLD", "NEW"], conflicts_with = "name")]
    replace: Option<Vec<NodeId>>,
    /// Make exactly these members the voters: one, three or five; locks stay held
    #[arg(long, value_name = "ID,ID,ID", value_delimiter = ',', conflicts_with_all = ["name", "replace"])]
    voters: Option<Vec<NodeId>>,
    /// Rebuild the lock service on --voters after most voters have lost their disks; every lock is lost, and tokens continue higher
    #[arg(long, requires = "voters")]
    recover: bool,
    /// With --recover: a token that is in use; voters that have a quorum are recovered only if their tokens are below it
    #[arg(long, value_name = "TOKEN", requires = "recover")]
    above: Option<u64>,
}

impl Locks {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        if let (Some(name), Some(token)) = (&self.name, self.release) {
            session.ask(&control::ReleaseLock { name: name.clone(), token }).await?;
            let name = printable(name);
            return Ok(Answer::done(format!("{STRONG}{name}{STRONG:#} is released by token {token}")));
        }
        if let Some([old, new]) = self.replace.as_deref() {
            let replace = control::ReplaceVoter { old: old.to_string(), new: new.to_string() };
            session.ask_on_within(None, &replace, REPLACED_WITHIN).await?;
            return Ok(Answer::done(format!(
                "{STRONG}{new}{STRONG:#} replaces the voter `{old}`: configure it on every node for its next start"
            )));
        }
        if let Some(voters) = &self.voters {
            let voters: Vec<String> = voters.iter().map(NodeId::to_string).collect();
            let changed = format!(
                "the voters are {STRONG}{}{STRONG:#}: configure them on every node for its next start",
                voters.join(", ")
            );
            if !self.recover {
                session.ask_on_within(None, &control::SetVoters { voters }, REPLACED_WITHIN).await?;
                return Ok(Answer::done(changed));
            }
            let recover = control::RecoverLocks { voters, above: self.above.unwrap_or(0) };
            let floor = session.ask_on_within(None, &recover, RECOVERED_WITHIN).await?;
            return Ok(Answer::done(format!("tokens continue above {floor}, and {changed}")));
        }
        let locks = session.ask(&control::Locks { name: self.name.clone() }).await?;
        let text = match &self.name {
            Some(name) => one_lock_text(name, locks.names.first()),
            None => all_locks_text(&locks),
        };
        Ok(Answer::new(Document::new(&locks), text))
    }
}

/// The new voter receives the whole state in this time.
const REPLACED_WITHIN: Duration = Duration::from_secs(35);
/// A recovery waits for the longest lease, which can be an hour.
const RECOVERED_WITHIN: Duration = Duration::from_secs(3_800);

fn all_locks_text(locks: &LocksInfo) -> String {
    let mut voters = Table::new(["voter", "role", ">entries behind"]);
    for voter in &locks.voters {
        let role = match voter.behind {
            _ if voter.id == locks.leader => Cell::styled("leader", GOOD),
            Some(_) => "follower".into(),
            None => Cell::styled("silent", BAD),
        };
        let behind = voter.behind.map_or("-".to_owned(), count);
        voters.row([voter.id.as_str().into(), role, behind.into()]);
    }
    let mut names = Table::new(["lock", "held", "by (token)", ">waiting"]);
    for lock in &locks.names {
        let held = match lock.slots {
            Some(slots) => format!("{} of {slots}", lock.holders_total),
            None => lock.holders.first().map_or("-", |holder| holder.mode.as_str()).to_owned(),
        };
        let holders: Vec<String> = lock.holders.iter().map(holder).collect();
        let more = if lock.holders_total > lock.holders.len() as u64 { ", …" } else { "" };
        let holders = format!("{}{more}", holders.join(", "));
        names.row([lock.name.as_str().into(), held.into(), holders.into(), count(lock.waiting_total).into()]);
    }
    let sessions = counted(locks.sessions, "session");
    let mut text = format!("{voters}\n{sessions}, last token {}\n", locks.last_token);
    if !locks.names.is_empty() {
        text += &format!("\n{names}");
    }
    let left_out = locks.names_total - locks.names.len() as u64;
    if left_out > 0 {
        text += &format!("and {} more; `locks <name>` shows any\n", count(left_out));
    }
    text
}

fn holder(holder: &LockHolderInfo) -> String {
    format!("{} ({})", holder.id, holder.token)
}

fn one_lock_text(name: &str, lock: Option<&LockInfo>) -> String {
    let Some(lock) = lock else { return format!("{} is free\n", printable(name)) };
    let mut table = Table::new(["", "node", "mode", ">token"]);
    for holder in &lock.holders {
        let token = holder.token.to_string();
        table.row([
            Cell::styled("holds", GOOD),
            holder.id.as_str().into(),
            holder.mode.as_str().into(),
            token.into(),
        ]);
    }
    for waiter in &lock.waiting {
        table.row(["waits".into(), waiter.id.as_str().into(), waiter.mode.as_str().into(), "-".into()]);
    }
    table.to_string()
}

document! {
    struct Document(locks: &LocksInfo) {
        #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
        leader: String,
        voters: Vec<Voter> = each(&locks.voters, Voter::new),
        /// Processes that may hold locks.
        sessions: u64,
        /// The highest fencing token ever granted.
        last_token: u64,
        /// Locks with holders or waiters, at most 500.
        names: Vec<Lock> = each(&locks.names, Lock::new),
        /// The number of names; the list may be truncated.
        names_total: u64,
    }

    struct Voter(voter: &control::VoterInfo) {
        #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
        id: String,
        /// Log entries behind the leader; null: it does not answer, or is waiting for a full sync after losing its disk.
        behind: Option<u64>,
    }

    /// The lists may be truncated, and the totals are not.
    struct Lock(lock: &LockInfo) {
        #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
        name: String,
        /// The number of slots of a semaphore.
        #[cfg_attr(test, schemars(range(min = 1)))]
        slots: Option<u32>,
        holders: Vec<Holder> = each(&lock.holders, Holder::new),
        holders_total: u64,
        waiting: Vec<Waiter> = each(&lock.waiting, Waiter::new),
        waiting_total: u64,
    }

    struct Holder(holder: &LockHolderInfo) {
        #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
        id: String,
        mode: String as ["read", "write", "slot"],
        #[cfg_attr(test, schemars(range(min = 1)))]
        token: u64,
    }

    struct Waiter(waiter: &control::LockWaiterInfo) {
        #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
        id: String,
        mode: String as ["read", "write", "slot"],
    }
}
