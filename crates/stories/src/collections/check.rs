//! What collections, indexes and streams promise, as a check of one key's history.
//!
//! The last read of the stream proposes an order of the key's turns. That order must explain every reply, and the model's states
//! along it must explain everything else that anybody has seen. A read has several pages and is not a snapshot, so each of its rows may
//! be of any state that was current during it.

use std::collections::{BTreeMap, BTreeSet};

use clusterluck::sim::history::{Operation, Promise, Violation};

use super::shelf::{End, Model, Turn};

pub enum Shelves {}

#[derive(Debug, Clone)]
pub enum Ask {
    Turn(Turn),
    /// The turn of the constructor.
    Open(Turn),
    /// All rows, from outside a turn.
    Map,
    Log,
    /// The whole index. This key has this number in its rows.
    Index(u64),
    /// The key's entries in the index, each with the id of the last turn in its state.
    IndexWithStates,
    /// The key in a scan: no row, or the row 0 with the id of its last turn.
    State,
    CountOfMap,
    /// The next entry, for the follower with this unique number. It begins at 0.
    Follow(u64),
    /// The next event, for the outside reader with this unique number.
    Read(u64),
    /// The key's events in a batch that this consumer acknowledges.
    Consume(&'static str),
    /// All events, after everything else.
    Audit,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seen {
    Reply(Vec<u64>),
    /// A turn was rejected because its key exists, or because it does not.
    Exists(bool),
    Count(u64),
    Rows(Vec<(u64, u64)>),
    Entry(u64, u64),
    Gap(u64),
    Events(Vec<u64>),
    /// Nothing more has arrived, although the cluster has settled.
    End,
}

pub type Op = Operation<Ask, Seen>;

impl Promise for Shelves {
    type Input = Ask;
    type Output = Seen;

    fn check(operations: &[Op]) -> Result<(), Violation> {
        let audit = operations.iter().rposition(|operation| matches!(operation.input, Ask::Audit));
        // Without an audit the run has failed already.
        let Some((audit, Some(Seen::Events(ids)))) = audit.map(|audit| (audit, operations[audit].output()))
        else {
            return Ok(());
        };
        let mut replay = Replay::of(operations, audit, ids)?;
        for (index, operation) in operations.iter().enumerate() {
            let Some(seen) = operation.output() else { continue };
            replay
                .explain(operation, seen)
                .map_err(|(rule, message)| Violation::new(rule, index, message))?;
        }
        Ok(())
    }
}

/// A rule, and how it was broken.
type Verdict = Result<(), (&'static str, String)>;

struct Replay<'a> {
    /// The turns that took effect, in order, and their ids.
    turns: Vec<&'a Op>,
    ids: &'a [u64],
    /// The state after each number of turns.
    states: Vec<Model>,
    /// How far each follower, reader and consumer has come.
    followers: BTreeMap<u64, u64>,
    readers: BTreeMap<u64, usize>,
    consumers: BTreeMap<&'static str, usize>,
}

impl<'a> Replay<'a> {
    fn of(operations: &'a [Op], audit: usize, ids: &'a [u64]) -> Result<Self, Violation> {
        let turn = |(index, operation): (usize, &'a Op)| match &operation.input {
            Ask::Turn(turn) | Ask::Open(turn) => Some((turn.id, (index, turn))),
            _ => None,
        };
        let mut unplaced: BTreeMap<u64, _> = operations.iter().enumerate().filter_map(turn).collect();
        let (mut turns, mut states, mut model) =
            (Vec::<&Op>::new(), vec![Model::default()], Model::default());
        let mut wrong_reply = None;
        for id in ids {
            let Some((index, turn)) = unplaced.remove(id) else {
                return Err(Violation::new(
                    "stray event",
                    audit,
                    format!("event {id} is there twice, or of no turn"),
                ));
            };
            let operation = &operations[index];
            if operation.is_refused()
                || matches!(operation.output(), Some(Seen::Exists(_)))
                || turn.end == End::Fail
            {
                return Err(Violation::new("failed turn took effect", index, "the stream has its event"));
            }
            if turns.iter().any(|earlier| operation.precedes(earlier)) {
                return Err(Violation::new(
                    "turns out of order",
                    index,
                    "its event follows that of a later turn",
                ));
            }
            if matches!(operation.input, Ask::Open(_)) == model.exists() {
                let fault = if model.exists() {
                    "it creates a key that exists"
                } else {
                    "no constructor has created its key"
                };
                wrong_reply.get_or_insert(Violation::new("wrong creation", index, fault));
            }
            let expected = Seen::Reply(model.apply(turn));
            if operation.output().is_some_and(|reply| *reply != expected) {
                wrong_reply.get_or_insert(Violation::new(
                    "wrong reply",
                    index,
                    format!("expected {expected:?}"),
                ));
            }
            turns.push(operation);
            states.push(model.clone());
        }
        // It comes first, because a lost turn also makes later replies wrong.
        let is_acknowledged = |index: &usize| matches!(operations[*index].output(), Some(Seen::Reply(_)));
        if let Some((index, _)) = unplaced.values().find(|(index, _)| is_acknowledged(index)) {
            return Err(Violation::new("acknowledged turn lost", *index, "the stream lacks its event"));
        }
        let (followers, readers, consumers) = Default::default();
        wrong_reply.map_or(Ok(Self { turns, ids, states, followers, readers, consumers }), Err)
    }

    fn explain(&mut self, operation: &Op, seen: &Seen) -> Verdict {
        // It must see the first `least` turns, and cannot see more than `most`.
        let least = self.turns.iter().rposition(|turn| turn.precedes(operation)).map_or(0, |last| last + 1);
        let most = self.turns.iter().take_while(|turn| !operation.precedes(turn)).count();
        let states = &self.states[least..=most];
        match (&operation.input, seen) {
            (ask @ (Ask::Turn(_) | Ask::Open(_)), Seen::Exists(exists)) => {
                let is_right = matches!(ask, Ask::Open(_)) == *exists
                    && states.iter().any(|state| state.exists() == *exists);
                require(is_right, "wrong rejection", || "the key was never so during the call".to_owned())
            }
            (Ask::Turn(_) | Ask::Open(_), _) => Ok(()),
            (Ask::State, Seen::Rows(rows)) => same_rows("wrong scan", rows, states, |state| {
                state.exists().then_some((0, state.last)).into_iter().collect()
            }),
            (Ask::IndexWithStates, Seen::Rows(rows)) => same_rows("wrong state", rows, states, |state| {
                state.indexed().into_iter().map(|value| (value, state.last)).collect()
            }),
            (Ask::CountOfMap, Seen::Count(count)) => same_count(*count, states),
            (Ask::Map, Seen::Rows(rows)) => same_rows("wrong map", rows, states, |state| state.map.clone()),
            (Ask::Log, Seen::Rows(rows)) => same_rows("wrong log", rows, states, |state| state.log.clone()),
            (Ask::Index(key), Seen::Rows(rows)) => {
                require(rows.is_sorted(), "wrong index", || "its rows are not sorted".to_owned())?;
                let own: Vec<_> = rows.iter().copied().filter(|(_, other)| other == key).collect();
                let indexed =
                    |state: &Model| state.indexed().into_iter().map(|value| (value, *key)).collect();
                same_rows("wrong index", &own, states, indexed)
            }
            (Ask::Follow(follower), _) => {
                follow(self.followers.entry(*follower).or_default(), seen, &self.states[..=most], least)
            }
            (Ask::Read(reader), _) => read(self.readers.entry(*reader).or_default(), seen, self.ids, least),
            (Ask::Consume(consumer), Seen::Events(batch)) => {
                consume(self.consumers.entry(consumer).or_default(), batch, self.ids)
            }
            (Ask::Audit, _) => CONSUMERS.into_iter().try_for_each(|consumer| {
                let missed = &self.ids[self.consumers.get(consumer).map_or(0, |count| *count)..];
                require(missed.is_empty(), "consumer misses events", || {
                    format!("{consumer} lacks {missed:?}")
                })
            }),
            (ask, seen) => unreachable!("{ask:?} is never recorded with {seen:?}"),
        }
    }
}

fn same_rows(
    rule: &'static str,
    rows: &[(u64, u64)],
    states: &[Model],
    of: impl Fn(&Model) -> BTreeMap<u64, u64>,
) -> Verdict {
    require(rows.is_sorted_by(|a, b| a.0 < b.0), rule, || "a row is repeated or out of order".to_owned())?;
    let (seen, states): (BTreeMap<_, _>, Vec<_>) =
        (rows.iter().copied().collect(), states.iter().map(of).collect());
    let keys: BTreeSet<_> = seen.keys().chain(states[0].keys()).collect();
    keys.into_iter().try_for_each(|key| {
        let is_explained = states.iter().any(|state| state.get(key) == seen.get(key));
        require(is_explained, rule, || format!("row {key} is as in none of {states:?}"))
    })
}

/// It has each row that was there all the time, and none that never was.
fn same_count(count: u64, states: &[Model]) -> Verdict {
    let ever: BTreeSet<_> = states.iter().flat_map(|state| state.map.keys()).collect();
    let always = ever.iter().filter(|key| states.iter().all(|state| state.map.contains_key(key))).count();
    require((always as u64..=ever.len() as u64).contains(&count), "wrong count", || {
        format!("expected {always} to {}", ever.len())
    })
}

/// A follower buffers entries, so they may be of any earlier state.
fn follow(position: &mut u64, seen: &Seen, states: &[Model], least: usize) -> Verdict {
    let (before, mut states_so_far) = (*position, states.iter());
    let is_right = match *seen {
        Seen::Entry(number, id) => {
            *position += 1;
            number == before && states_so_far.any(|state| state.log.get(&number) == Some(&id))
        }
        Seen::Gap(first) => {
            *position = first;
            first > before && states_so_far.any(|state| state.numbers.start == first)
        }
        _ => before >= states[least].numbers.end,
    };
    require(is_right, "follower misled", || format!("its position was {before}"))
}

fn read(position: &mut usize, seen: &Seen, ids: &[u64], least: usize) -> Verdict {
    let before = *position;
    let is_right = if let Seen::Events(events) = seen {
        *position += events.len();
        ids[before..].starts_with(events)
    } else {
        before >= least
    };
    require(is_right, "reader misled", || format!("its next events are {:?}", &ids[before..]))
}

/// Delivery is at least once, so a batch may begin with any event that the consumer has had.
fn consume(count: &mut usize, batch: &[u64], ids: &[u64]) -> Verdict {
    let start = (0..=*count).find(|start| ids[*start..].starts_with(batch));
    require(start.is_some(), "consumer misled", || format!("its next events are {:?}", &ids[*count..]))?;
    *count = (*count).max(start.unwrap_or(0) + batch.len());
    Ok(())
}

fn require(holds: bool, rule: &'static str, message: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err((rule, message())) }
}

pub const CONSUMERS: [&str; 2] = ["steady", "flaky"];
