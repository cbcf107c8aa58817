//! A voter's statistics and status.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use netcore::{NodeId, ServerName};

use super::voter::Voter;
use crate::proto::{Kind, Line, State, Token, Waiter};
use crate::status::{HolderStatus, NameStatus, Status, VoterStatus, WaiterStatus};
use crate::wire::{Message, Reply, encode, server_name};

/// A voter's statistics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Figures {
    /// Whether it leads.
    pub is_leader: bool,
    /// Processes with a session.
    pub sessions: usize,
    /// Names that are held or waited for.
    pub names: usize,
    /// Holders of all of them.
    pub holders: usize,
    /// Waiters for all of them.
    pub waiting: usize,
    /// The highest token that was ever granted.
    pub last_token: u64,
}

impl Voter {
    pub(crate) fn figures(&self) -> Figures {
        let is_leader = self.replica.leading().is_some();
        self.agreed(|agreed| {
            let mut figures = Figures {
                is_leader,
                sessions: agreed.locks.sessions().count(),
                last_token: agreed.locks.last_token().0,
                ..Figures::default()
            };
            for (_, line) in agreed.locks.lines() {
                figures.names += 1;
                figures.holders += line.holders.len();
                figures.waiting += line.waiting.len();
            }
            figures
        })
    }

    /// The voters, holders and waiters, confirmed by a quorum.
    pub(crate) async fn status(&self, name: Option<&ServerName>) -> Reply {
        if !self.confirms_leadership().await {
            return self.elsewhere();
        }
        let voters = self.voter_statuses().await;
        self.agreed(|agreed| {
            let locks = &agreed.locks;
            let (names, names_total) = match name {
                Some(name) => {
                    let of_one = |line| name_status(locks, name, line, OF_ONE_MAX);
                    let names: Vec<_> = locks.line(name).map(of_one).into_iter().collect();
                    let total = names.len();
                    (names, total)
                }
                None => {
                    let of_many = |(name, line)| name_status(locks, name, line, OF_MANY_MAX);
                    (locks.lines().take(NAMES_MAX).map(of_many).collect(), locks.lines().count())
                }
            };
            Reply::Status(Status {
                leader: self.node.clone(),
                voters,
                sessions: locks.sessions().count() as u64,
                last_token: locks.last_token().0,
                names,
                names_total: names_total as u64,
            })
        })
    }

    async fn voter_statuses(&self) -> Vec<VoterStatus> {
        let status = self.replica.status();
        let mut voters = status.membership.nodes.clone();
        voters.retain(|id, _| status.membership.is_voter(*id));
        let others: Vec<NodeId> = voters.values().filter(|node| **node != self.node).cloned().collect();
        let who = encode(&Message::Who);
        let answers = self.net.multicall(&others, &server_name(), &who, ANSWERED_WITHIN).await;
        // A voter that lost its disk answers with another id until it has rejoined.
        let number = |answer: Bytes| match postcard::from_bytes(&answer) {
            Ok(Reply::Standing(standing)) => Some(standing.voter),
            _ => None,
        };
        let answered: BTreeSet<u64> =
            answers.into_iter().filter_map(|(_, answer)| number(answer.ok()?)).collect();
        let mut statuses: Vec<VoterStatus> = voters
            .into_iter()
            .map(|(id, node)| {
                let stored = status.matched.get(&id).copied().flatten();
                let lacks = status.last_index.unwrap_or(0).saturating_sub(stored.unwrap_or(0));
                let behind = match node == self.node {
                    true => Some(0),
                    false => answered.contains(&id.0).then_some(lacks),
                };
                VoterStatus { node, behind }
            })
            .collect();
        statuses.sort_by(|one, other| one.node.cmp(&other.node));
        statuses
    }
}

/// A name with up to this many holders and waiters.
fn name_status(locks: &State, name: &ServerName, line: &Line, max: usize) -> NameStatus {
    let node = |waiter: &Waiter| locks.node(waiter.session).expect("only sessions hold and wait").clone();
    let holder = |(token, of): (&Token, &Waiter)| HolderStatus {
        node: node(of),
        mode: of.mode.to_string(),
        token: token.0,
    };
    let waiter = |of: &Waiter| WaiterStatus { node: node(of), mode: of.mode.to_string() };
    NameStatus {
        name: name.to_string(),
        slots: match line.kind {
            Kind::Lock => None,
            Kind::Semaphore(of) => Some(of),
        },
        holders: line.holders.iter().take(max).map(holder).collect(),
        holders_total: line.holders.len() as u64,
        waiting: line.waiting.iter().take(max).map(waiter).collect(),
        waiting_total: line.waiting.len() as u64,
    }
}

/// So that an answer fits into one message of 4 MiB, whatever the names.
const NAMES_MAX: usize = 500;
const OF_MANY_MAX: usize = 10;
const OF_ONE_MAX: usize = 5_000;
/// Far longer than a healthy voter takes.
const ANSWERED_WITHIN: Duration = Duration::from_millis(500);
