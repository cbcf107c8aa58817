//! Simulated clients, which remember their reads.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use netcore::Executed;

use super::oracle::{Outcome, Read, Replaces, ValueId, Write};
use super::rebalancing::Origin;
use super::world::{Happening, Ix, NODES, QUIET_AT_US, World};
use crate::key::Key;
use crate::proto::{Answer, Context, Copies, Failure, Found, Input, Request, Select};

/// A call, by its number.
pub(super) type CallId = usize;

pub(super) struct Call {
    client: usize,
    /// The keys that it reads or writes.
    keys: Vec<Key>,
    copies: Copies,
    /// Its writes, as the oracle knows them.
    writes: Vec<usize>,
    at: Ix,
    origin: Origin,
    /// Whether it is one of the reads at the end of the run.
    is_final: bool,
    is_over: bool,
}

/// Each client's last read of each key.
pub(super) type Memory = BTreeMap<(usize, Key), (Context, BTreeSet<ValueId>)>;

impl World {
    pub(super) fn begin_calls(&mut self) {
        for _ in 0..CALLS {
            self.env.within(0, QUIET_AT_US, Happening::Call);
        }
    }

    /// A client sends a request.
    pub(super) fn call(&mut self) {
        let client = self.env.random.index(CLIENTS);
        let row = self.env.random.index(ROWS.len());
        let key = self.keys[row][self.env.random.index(FIELDS.len())].clone();
        let holders = self.rings.last().expect("there is a ring")[row].clone();
        let at = if self.env.random.one_in(20) {
            self.env.random.index(NODES)
        } else {
            holders[self.env.random.index(holders.len())]
        };
        let copies = match self.env.random.below(16) {
            0 => Copies::One,
            // A node that is alone guarantees only one replica, even if it counts that as a quorum.
            _ if self.alone.contains(&at) => Copies::One,
            1 | 2 => Copies::All,
            _ => Copies::Majority,
        };
        let memory = self.memory.get(&(client, key.clone())).cloned().filter(|_| self.env.random.one_in(2));
        let (replaces, replaced) = memory.unzip();
        let row_key = Select::Row { from: self.keys[row][0].to_row(), is_next: false };
        let (request, keys) = match self.env.random.below(20) {
            0..8 => (Request::Read { what: Select::Key(key.clone()), copies }, vec![key.clone()]),
            8 => (Request::Read { what: row_key, copies }, self.keys[row].clone()),
            9..16 => {
                let value = ValueId::try_from(self.oracle.writes.len()).expect("few writes");
                let expires_in = self
                    .env
                    .random
                    .one_in(6)
                    .then(|| Duration::from_millis(100 + self.env.random.below(1_000)));
                let value = Bytes::copy_from_slice(&value.to_le_bytes());
                (Request::Set { key: key.clone(), value, expires_in, replaces, copies }, vec![key.clone()])
            }
            16..19 => {
                (Request::Remove { what: Select::Key(key.clone()), replaces, copies }, vec![key.clone()])
            }
            _ => {
                // From its first field on: the row itself may be claimed.
                let what = Select::Row { from: self.keys[row][0].clone(), is_next: false };
                (Request::Remove { what, replaces: None, copies }, self.keys[row].clone())
            }
        };
        let origin = self.origin(at, row);
        let writes = self.note(&request, &keys, replaced.as_ref(), origin);
        self.calls.push(Call { client, keys, copies, writes, at, origin, is_final: false, is_over: false });
        let call = self.calls.len() - 1;
        if self.hosts[at].is_some() {
            self.input(at, Input::Request(request, call));
        } else {
            self.replied(call, Err(Failure::Starting));
        }
    }

    /// Records a request's possible writes in the oracle.
    fn note(
        &mut self,
        request: &Request,
        keys: &[Key],
        replaced: Option<&BTreeSet<ValueId>>,
        origin: Origin,
    ) -> Vec<usize> {
        let first = self.oracle.writes.len();
        let (value, expires_us) = match request {
            Request::Read { .. } => return Vec::new(),
            Request::Set { expires_in, .. } => {
                let left_us = expires_in.map(|left| u64::try_from(left.as_micros()).expect("a short time"));
                (
                    ValueId::try_from(first).ok(),
                    left_us.map(|left_us| self.env.now + left_us.saturating_sub(ROUNDED_US)),
                )
            }
            Request::Remove { .. } | Request::Claim { .. } | Request::Put { .. } => (None, None),
        };
        self.oracle.writes.extend(keys.iter().enumerate().map(|(at, key)| {
            let replaces = match (replaced, at) {
                (Some(values), _) if keys.len() == 1 => Replaces::Read(values.clone()),
                (_, 0) => Replaces::Quorum,
                _ => Replaces::WithRow,
            };
            Write {
                key: key.clone(),
                value,
                replaces,
                origin,
                ended_us: None,
                expires_us,
                outcome: Outcome::Unsure,
            }
        }));
        (first..self.oracle.writes.len()).collect()
    }

    pub(super) fn replied(&mut self, number: CallId, outcome: Result<Answer, Failure>) {
        let now_us = self.env.now;
        let call = &mut self.calls[number];
        if std::mem::replace(&mut call.is_over, true) {
            return self.oracle.violated(format!("call {number} was answered twice"));
        }
        let writes = std::mem::take(&mut call.writes);
        writes.iter().for_each(|write| self.oracle.writes[*write].ended_us = Some(now_us));
        match outcome {
            // The last link may only just have healed. The next check repeats the final reads.
            Err(_) if call.is_final => self.is_settled = false,
            Ok(Answer::Found(found)) => self.have_read(number, found),
            Ok(Answer::Done { next }) => {
                self.report.acknowledged += 1;
                let done =
                    if call.copies == Copies::One { Outcome::OnOneReplica } else { Outcome::Acknowledged };
                for write in writes {
                    let write = &mut self.oracle.writes[write];
                    let is_beyond_page = next.as_ref().is_some_and(|next| write.key > *next);
                    write.outcome = if is_beyond_page { Outcome::Refused } else { done };
                }
            }
            Ok(Answer::Claimed(_)) => self.oracle.violated(format!("call {number} has claimed a key")),
            Err(failure) if failure.executed() == Executed::No => {
                self.report.refused += 1;
                for write in writes {
                    self.oracle.writes[write].outcome = Outcome::Refused;
                }
            }
            Err(_) => self.report.unsure += 1,
        }
    }

    fn have_read(&mut self, number: CallId, Found { entries, next }: Found) {
        self.report.reads += 1;
        let ended_us = self.env.now;
        let Call { client, copies, origin, is_final, .. } = self.calls[number];
        let keys = std::mem::take(&mut self.calls[number].keys);
        let last = next.as_ref().map_or(Bound::Unbounded, Bound::Included);
        let mut entries: BTreeMap<Key, _> =
            entries.into_iter().map(|entry| (entry.key.clone(), entry)).collect();
        for key in keys {
            let is_within = match last {
                Bound::Included(last) => key <= *last,
                _ => true,
            };
            let entry = entries.remove(&key);
            let values = entry.iter().flat_map(|entry| &entry.values);
            let values: BTreeSet<ValueId> = values.map(|timed| number_of(&timed.value)).collect();
            self.report.concurrent += u64::from(values.len() > 1);
            if copies != Copies::One && is_within {
                self.oracle.read(&Read { key: &key, values: &values, origin, ended_us, is_final });
            }
            if let Some(entry) = entry {
                self.memory.insert((client, key), (entry.context, values));
            }
        }
    }

    /// The calls in flight at a node get no answer.
    pub(super) fn lose_calls(&mut self, node: Ix) {
        for call in self.calls.iter_mut().filter(|call| call.at == node) {
            call.is_over = true;
            for write in std::mem::take(&mut call.writes) {
                self.oracle.writes[write].ended_us = Some(self.env.now);
            }
        }
    }

    /// Reads every key from all existing replicas.
    pub(super) fn read_all(&mut self) {
        let copies = if self.dead.is_some() { Copies::Majority } else { Copies::All };
        for row in 0..ROWS.len() {
            let at = self.living_replicas(row)[0];
            for key in self.keys[row].clone() {
                let (keys, origin) =
                    (vec![key.clone()], Origin { is_rebalancing: false, ..self.origin(at, row) });
                self.calls.push(Call {
                    client: 0,
                    keys,
                    copies,
                    writes: vec![],
                    at,
                    origin,
                    is_final: true,
                    is_over: false,
                });
                let call = self.calls.len() - 1;
                self.input(at, Input::Request(Request::Read { what: Select::Key(key), copies }, call));
            }
        }
    }

    /// Whether all calls have ended.
    pub(super) fn are_answered(&self) -> bool {
        self.calls.iter().all(|call| call.is_over) && self.are_holders_answered()
    }
}

fn number_of(value: &Bytes) -> ValueId {
    ValueId::from_le_bytes(value.as_ref().try_into().expect("clients write numbers"))
}

const CALLS: usize = 500;
const CLIENTS: usize = 4;
/// They lie in two partitions.
pub(super) const ROWS: [&str; 2] = ["ash", "birch"];
pub(super) const FIELDS: [&str; 3] = ["1", "2", "3"];

/// Nodes count time in whole milliseconds, and a value loses up to one at each node in transit.
const ROUNDED_US: u64 = 5_000;
