//! Holders of a lock, which append to a guarded key. Some are paused, and resume after the next one has claimed it.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::clients::CallId;
use super::fencing::{AppendId, Fencing, Operation};
use super::world::{Happening, Ix, QUIET_AT_US, World};
use crate::key::Key;
use crate::proto::{Answer, Claimed, Copies, Failure, Found, Input, Request, Select};

/// A current or former holder of the lock.
pub(super) struct Holder {
    /// The coordinator of its last request.
    at: Ix,
    /// The value as it last wrote it, once it has claimed the key.
    claimed: Option<Written>,
    /// Its request in flight.
    doing: Option<(Doing, Operation)>,
    /// Whether a later holder has fenced it off.
    is_fenced: bool,
}

struct Written {
    by: Operation,
    count: u64,
    appends: BTreeSet<AppendId>,
}

enum Doing {
    Claiming,
    Appending(AppendId),
    Reading,
}

/// The holders of the claimed key, and its checker.
#[derive(Default)]
pub(super) struct Guarded {
    holders: Vec<Holder>,
    appends: AppendId,
    pub(super) fencing: Fencing,
}

impl World {
    pub(super) fn begin_holders(&mut self) {
        for _ in 0..ACTS {
            self.env.within(0, QUIET_AT_US, Happening::Act);
        }
    }

    /// Runs a step of a holder: usually the latest, sometimes a paused one, and sometimes a new one.
    pub(super) fn act(&mut self) {
        let count = self.guarded.holders.len();
        let holder = match self.env.random.below(12) {
            0 => count,
            1 | 2 => self.env.random.index(count),
            _ => count.saturating_sub(1),
        };
        if holder == count {
            self.hold();
        }
        self.go_on(holder);
    }

    fn hold(&mut self) {
        self.guarded.holders.push(Holder { at: 0, claimed: None, doing: None, is_fenced: false });
    }

    fn go_on(&mut self, number: usize) {
        // Like a client, it sends each request to a replica of the ring that its own node knows.
        let ring = if self.is_quiet { self.rings.len() - 1 } else { self.known[number % self.known.len()] };
        let replicas: Vec<Ix> =
            self.rings[ring][0].iter().copied().filter(|node| self.dead != Some(*node)).collect();
        let at = replicas[self.env.random.index(replicas.len())];
        let holder = &self.guarded.holders[number];
        if holder.doing.is_some() || holder.is_fenced || self.hosts[at].is_none() || self.alone.contains(&at)
        {
            return;
        }
        let (key, token) = (guarded_key(), number as u64 + 1);
        let operation = Operation { token, origin: self.origin(at, 0) };
        let Guarded { holders, appends, fencing } = &mut self.guarded;
        let holder = &mut holders[number];
        let (doing, request) = match &holder.claimed {
            Some(_) if self.env.random.one_in(3) => {
                (Doing::Reading, Request::Read { what: Select::Key(key), copies: Copies::Majority })
            }
            Some(written) => {
                *appends += 1;
                let value =
                    written.appends.iter().chain([&*appends]).flat_map(|id| id.to_le_bytes()).collect();
                (
                    Doing::Appending(*appends),
                    Request::Put { key, token, count: written.count + 1, value: Some(value) },
                )
            }
            None => {
                fencing.begin_claim(operation);
                (Doing::Claiming, Request::Claim { key, token })
            }
        };
        (holder.at, holder.doing) = (at, Some((doing, operation)));
        self.input(at, Input::Request(request, HOLDERS + number));
    }

    /// A holder receives its answer.
    pub(super) fn holder_replied(&mut self, number: usize, outcome: Result<Answer, Failure>) {
        let Guarded { holders, fencing, .. } = &mut self.guarded;
        let (holder, rebalancing) = (&mut holders[number], &self.oracle.rebalancing);
        let Some((doing, by)) = holder.doing.take() else {
            return self.oracle.violated(format!("a request of token {} was answered twice", number + 1));
        };
        let verdict = match (doing, outcome, &mut holder.claimed) {
            (Doing::Claiming, Ok(Answer::Claimed(Claimed { value, count })), claimed) => {
                let appends = numbers_of(&value.unwrap_or_default());
                fencing.claimed(
                    by.token,
                    &claimed.insert(Written { by, count, appends }).appends,
                    rebalancing,
                )
            }
            (Doing::Appending(id), Ok(_), Some(written)) => {
                (written.by, written.count) = (by, written.count + 1);
                written.appends.insert(id);
                fencing.appended(id, by, rebalancing)
            }
            (Doing::Reading, Ok(Answer::Found(Found { entries, .. })), Some(written)) => {
                let values = entries.iter().flat_map(|entry| &entry.values);
                let found = values.flat_map(|timed| numbers_of(&timed.value)).collect();
                fencing.read((by, &found), (written.by, &written.appends), rebalancing)
            }
            (Doing::Reading, Err(_), _) => Ok(()),
            // The write may have been executed, so the holder claims again.
            (_, outcome, claimed) => {
                (holder.is_fenced, *claimed) = (matches!(outcome, Err(Failure::Fenced { .. })), None);
                Ok(())
            }
        };
        if let Err(what) = verdict {
            self.oracle.violated(what);
        }
    }

    /// The requests in flight at a node get no answer.
    pub(super) fn lose_holders(&mut self, node: Ix) {
        for holder in
            self.guarded.holders.iter_mut().filter(|holder| holder.at == node && holder.doing.is_some())
        {
            (holder.doing, holder.claimed) = (None, None);
        }
    }

    /// One more holder claims the key at the end of the run.
    pub(super) fn last_claim(&mut self) {
        self.hold();
        self.go_on(self.guarded.holders.len() - 1);
    }

    /// Whether no holder waits for an answer.
    pub(super) fn are_holders_answered(&self) -> bool {
        self.guarded.holders.iter().all(|holder| holder.doing.is_none())
    }
}

fn guarded_key() -> Key {
    Key::row(super::clients::ROWS[0]).expect("well-formed")
}

fn numbers_of(value: &Bytes) -> BTreeSet<AppendId> {
    value.as_chunks().0.iter().map(|id| AppendId::from_le_bytes(*id)).collect()
}

/// The calls of holders have numbers from here on.
pub(super) const HOLDERS: CallId = 1 << 24;
const ACTS: usize = 80;
