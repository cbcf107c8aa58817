//! Follows the function through its sagas, races and failures. Sagas read that to pair their undo actions, and it ends as an [`Ending`].
//!
//! Each replay rebuilds it, so nothing is stored while the run goes on.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{History, Replay};
use crate::format::ending::{Cause, Dropped, EndedSaga, EndedUndo, Ending, Places, UNRECORDED};
use crate::format::failure::Failure;
use crate::format::journal::{Entry, Id, Sort};
use crate::format::mark::Uses;
use crate::format::rewind::DroppedInput;

#[derive(Default)]
pub(crate) struct Trace {
    /// How many results the function has taken. Unlike a place, this also orders the results that a resume has kept.
    round: usize,
    /// The place of the last of them.
    last: usize,
    /// For each of them, its place and the round in which its operation began.
    taken: Vec<(usize, usize)>,
    /// The place of the last `now` among them.
    pub(super) time: Option<usize>,
    /// The last round in which an operation or a saga has failed, or an operation was dropped.
    failed_round: usize,
    blocks: BTreeMap<u64, Block>,
    opened: u64,
    /// The failures that the function has got, and may yet wrap in others.
    failures: Vec<Failure>,
    causes: Vec<Cause>,
    /// For a failure, the last round in which the function got another while it held that one.
    held: BTreeMap<Cause, usize>,
    /// The failures of items with which their maps have failed.
    of_maps: BTreeSet<Cause>,
    /// The last round in which the function got a failure.
    blamed_round: usize,
    /// The calls that were refused. A refusal is a value, so nothing shows whether the function still holds it.
    refusals: Vec<Cause>,
    /// The last round in which it got one.
    refused_round: usize,
    /// As in [`Replay::received_signals`].
    pub(super) received: BTreeMap<usize, usize>,
    /// Each with the operations of its undo actions, and its causes.
    sagas: Vec<(Block, Vec<Member>, Vec<Cause>)>,
    /// By their blocks, which stay open.
    actions: BTreeMap<u64, Option<Vec<Uses>>>,
    /// By the place of a sleep that has won a race, the results that the losing branch had taken.
    timeouts: BTreeMap<usize, BTreeSet<usize>>,
    /// Likewise for a failure, as in `try_join!`.
    failed_joins: BTreeMap<usize, BTreeSet<usize>>,
    /// As [`Ending::lost_branches`].
    lost_branches: BTreeMap<usize, BTreeSet<usize>>,
    dropped_effects: Vec<Dropped>,
    dropped_inputs: VecDeque<DroppedInput>,
    /// By name. A loop may drop one in each round.
    dropped_deadlines: BTreeMap<String, VecDeque<Dropped>>,
    /// By name, how many uses had begun when its saga got the first undo action for one.
    pub(crate) first_actions: BTreeMap<String, u64>,
    /// By name, how many uses belong to sagas that have named it in `reverses`, and have ended.
    pub(crate) claimed: BTreeMap<String, u64>,
}

/// A part of the function whose operations are collected.
pub(crate) struct Block {
    role: Role,
    round: usize,
    /// The place of the latest result before it began.
    after: usize,
    pub(crate) members: Vec<Member>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// The body of a saga.
    Body,
    /// The first argument of `with_undo`.
    Paired,
    Undo,
}

/// An operation that has got its number inside a block.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) nth: u64,
    pub(crate) sort: Sort,
    pub(crate) round: usize,
    is_paired: bool,
}

impl Trace {
    pub(crate) fn round(&self) -> usize {
        self.round
    }

    pub(super) fn begin(&mut self, id: &Id, blocks: &[u64]) {
        let is_paired = self.is_paired(blocks);
        for number in blocks {
            if let Some(block) = self.blocks.get_mut(number) {
                if block.role == Role::Paired {
                    self.first_actions.insert(id.name.clone(), 0);
                }
                block.members.push(Member {
                    name: id.name.clone(),
                    nth: id.nth,
                    sort: id.sort,
                    round: self.round,
                    is_paired,
                });
            }
        }
    }

    pub(super) fn take(&mut self, place: usize, entry: &Entry, begun_round: usize) {
        self.round += 1;
        self.last = place;
        self.taken.push((place, begun_round));
        if entry.is_time() {
            self.time = Some(place);
        }
        if entry.is_refused() {
            self.refusals.push(Cause::Entry(place));
            self.refused_round = self.round;
            self.failed_round = self.round;
        }
    }

    /// `latest` is the highest place that the function has taken.
    pub(super) fn drop_operation(&mut self, id: &Id, begun_round: usize, latest: usize, entries: &[Entry]) {
        self.failed_round = self.round;
        if entries.get(self.last).is_some_and(|winner| winner.sort.is_timer() && winner.result.is_ok()) {
            let since = self.taken[self.round - 1].1;
            self.overtake(self.chain(since, begun_round));
        } else if entries.get(self.last).is_some_and(Entry::has_failed) {
            self.fail_join(begun_round);
        }
        self.lose_branch(begun_round);
        self.dropped_inputs.extend(DroppedInput::of(id));
        if self.dropped_inputs.len() > INPUTS_MAX {
            self.dropped_inputs.pop_front();
        }
        let dropped = || Dropped { entry: Entry::dropped(id), winner: self.last, latest };
        if id.sort.is_effect() {
            self.dropped_effects.push(dropped());
        } else if id.mark.until_ms.is_some() {
            add_deadline(self.dropped_deadlines.entry(id.name.clone()).or_default(), dropped());
        }
    }

    /// The rounds after `since` that have led to `round`. In each, the operation of the next one began.
    fn chain(&self, since: usize, mut round: usize) -> Vec<usize> {
        let mut rounds = Vec::new();
        while round > since {
            rounds.push(round);
            round = self.taken[round - 1].1;
        }
        rounds
    }

    /// The last result is a sleep. It has won against the branch that took the results of these rounds.
    pub(crate) fn overtake(&mut self, rounds: Vec<usize>) {
        let places = rounds.into_iter().map(|round| self.taken[round - 1].0);
        self.timeouts.entry(self.last).or_default().extend(places);
    }

    /// The last result is a failure, and has ended the branch of an operation that began in this round.
    fn fail_join(&mut self, begun_round: usize) {
        let Some(&(_, since)) = self.taken.last() else { return };
        let rounds = self.chain(since, begun_round);
        // A branch that began before the failed operation may have time to run again.
        if rounds.last().is_some_and(|first| self.taken[first - 1].1 == since) {
            let places = rounds.into_iter().map(|round| self.taken[round - 1].0);
            self.failed_joins.entry(self.last).or_default().extend(places);
        }
    }

    /// The last result has ended the branch of an operation that began in this round. Follows both branches back to their fork.
    fn lose_branch(&mut self, mut loser: usize) {
        let mut winner = self.round;
        while loser != winner {
            if winner > loser {
                winner = self.taken[winner - 1].1;
                continue;
            }
            let (place, begun_round) = self.taken[loser - 1];
            if !self.lost_branches.entry(self.last).or_default().insert(place) {
                return;
            }
            loser = begun_round;
        }
    }

    /// Whether the innermost of these blocks has an undo action of its own.
    pub(super) fn is_paired(&self, blocks: &[u64]) -> bool {
        blocks
            .last()
            .and_then(|number| self.blocks.get(number))
            .is_some_and(|block| block.role == Role::Paired)
    }

    pub(crate) fn close(&mut self, block: u64) -> Block {
        self.blocks.remove(&block).expect("a block is closed once")
    }

    /// Notes that a failure comes from the result that the function has just taken.
    pub(crate) fn blame_last_result(&mut self, failure: Failure) -> Failure {
        let held = self.failures.iter().rev().take(HELD_MAX).filter(|earlier| earlier.is_shared());
        self.held.extend(held.filter_map(Failure::causes).flatten().map(|cause| (*cause, self.round)));
        self.blamed_round = self.round;
        self.blame(failure, vec![Cause::Entry(self.last)])
    }

    fn blame(&mut self, failure: Failure, causes: Vec<Cause>) -> Failure {
        let failure = failure.caused_by(causes);
        self.failed_round = self.round;
        self.failures.push(failure.clone());
        failure
    }

    /// The first failure stands for all items that have failed.
    pub(crate) fn fail_map(&mut self, first: Failure, causes: Vec<Cause>) -> Failure {
        self.of_maps.extend(&causes);
        self.blame(first, causes)
    }

    /// A saga, an item of a `map` or the function has returned this failure.
    pub(crate) fn causes_of(&mut self, failure: &Failure) -> Vec<Cause> {
        let is_source = |known: &Failure| match failure.causes() {
            Some(causes) => known.causes() == Some(causes),
            None => failure.wraps(known),
        };
        let sources = Vec::from_iter(self.failures.extract_if(.., |known| is_source(known)));
        let wrapped = if let [source] = &sources[..] { source.causes() } else { None };
        failure.causes().or(wrapped).map_or_else(|| vec![Cause::Function], <[Cause]>::to_vec)
    }

    /// The places of the results behind these causes.
    fn origins(&self, causes: &[Cause]) -> BTreeSet<usize> {
        let origins = causes.iter().flat_map(|cause| match cause {
            Cause::Entry(place) => BTreeSet::from([*place]),
            Cause::Saga(saga) => self.origins(&self.sagas[*saga].2),
            Cause::Function => BTreeSet::new(),
        });
        origins.collect()
    }

    /// The failures that the function held when it got its cause or a later failure, and those of them that have not led to the cause.
    fn held_failures(&self, history: &History) -> (Vec<Cause>, Vec<Cause>) {
        let origins = self.origins(&self.causes);
        let first = self.taken.iter().position(|(place, _)| origins.contains(place));
        let round = first.map_or(self.blamed_round, |index| index + 1);
        let held = self.held_since(round);
        // A failure that the function has created may stand for a refusal.
        let end = if first.is_some() { round } else { round.max(self.refused_round) };
        let chain = BTreeSet::from_iter(self.chain(0, end).into_iter().map(|round| self.taken[round - 1].0));
        let has_led = |own: &Member| history.result(&own.name, own.nth).is_some_and(|at| chain.contains(&at));
        let is_beside = |cause: &Cause| match cause {
            Cause::Saga(saga) => !self.sagas[*saga].0.members.iter().any(has_led),
            _ => self.origins(&[*cause]).is_disjoint(&chain),
        };
        // A timeout in a `select!` is a value too.
        let timeouts = self.timeouts.keys().map(|sleep| Cause::Entry(*sleep));
        let beside = held.iter().chain(&self.refusals).copied().chain(timeouts).filter(is_beside).collect();
        (held, beside)
    }

    /// The failures that the function held in this round, and those that it may have dropped for one of them.
    /// A join returns its first failure, and the next one once that is retried.
    fn held_since(&self, mut round: usize) -> Vec<Cause> {
        let rounds = BTreeMap::from_iter(self.taken.iter().map(|(place, _)| *place).zip(1..));
        let mut latest_first = Vec::from_iter(self.held.iter().map(|(cause, last)| (*last, *cause)));
        latest_first.sort_unstable_by(|one, other| other.cmp(one));
        let mut held = Vec::new();
        for (last, cause) in latest_first {
            if last < round {
                break;
            }
            let arrivals = self.origins(&[cause]).into_iter().filter_map(|place| rounds.get(&place).copied());
            round = arrivals.fold(round, usize::min);
            held.push(cause);
        }
        held.sort_unstable();
        held
    }

    pub(crate) fn complete_saga(&mut self, body: Block) {
        if self.failed_round > body.round {
            self.sagas.push((body, Vec::new(), Vec::new()));
        }
    }

    /// Returns the failure, whose cause is now the saga.
    pub(crate) fn fail_saga(
        &mut self,
        body: Block,
        undo: Block,
        failure: Failure,
        causes: Vec<Cause>,
    ) -> Failure {
        self.sagas.push((body, undo.members, causes));
        self.blame(failure, vec![Cause::Saga(self.sagas.len() - 1)])
    }

    /// An undo action has reversed nothing until it [completes](Self::complete_action).
    pub(crate) fn begin_action(&mut self, block: u64) {
        self.actions.insert(block, None);
    }

    /// `unmarked` is what it has reversed, if that did not fit into its marks.
    pub(crate) fn complete_action(&mut self, block: u64, unmarked: Option<Vec<Uses>>) {
        if unmarked.is_some() {
            self.actions.insert(block, unmarked);
        } else {
            self.actions.remove(&block);
            self.close(block);
        }
    }
}

impl Replay {
    /// Returns its number, for the scope of its operations.
    pub(crate) fn open_block(&mut self, role: Role) -> u64 {
        let trace = &mut self.trace;
        trace.opened += 1;
        let block = Block { role, round: trace.round, after: self.cursor.latest, members: Vec::new() };
        trace.blocks.insert(trace.opened, block);
        trace.opened
    }

    /// A block has returned this failure. If it has created that upon the refusal of one of its calls, that call is the cause.
    pub(crate) fn blame_refusal(&mut self, block: u64, failure: Failure) -> Failure {
        let trace = &mut self.trace;
        let last = &self.history.entries()[trace.last];
        let mut members = trace.blocks.get(&block).into_iter().flat_map(|block| &block.members);
        let is_own_refusal =
            last.is_refused() && members.any(|call| call.name == last.name && call.nth == last.nth);
        let has_source =
            || failure.causes().is_some() || trace.failures.iter().any(|known| failure.wraps(known));
        if is_own_refusal && !has_source() { trace.blame_last_result(failure) } else { failure }
    }

    pub(crate) fn fail_function(&mut self, failure: &Failure) {
        let causes = self.trace.causes_of(failure);
        self.note_failure(&causes);
        self.trace.causes = causes;
    }

    /// A step or child may take effect and still fail. Any other effect commits together with its entry.
    pub(crate) fn may_have_effect(&self, member: &Member) -> bool {
        let entry = self.history.result(&member.name, member.nth).map(|place| &self.history.entries()[place]);
        (member.sort.has_effect_before_entry() && !self.needs_no_undo(&member.name, member.nth))
            || entry.is_some_and(Entry::may_have_effect)
    }

    /// Whether this step was refused. An older journal keeps the undo action that it may have begun for it.
    pub(crate) fn needs_no_undo(&self, name: &str, nth: u64) -> bool {
        let entry = self.history.result(name, nth).map(|place| &self.history.entries()[place]);
        self.setup.policy.skips_undo_of_refusals && entry.is_some_and(|entry| entry.mark.is_refused)
    }

    /// Whether the function still keeps this operation.
    pub(crate) fn is_waiting(&self, member: &Member) -> bool {
        self.waits.get(&member.name).is_some_and(|wait| wait.id.nth == member.nth)
    }

    /// By the place of each signal that the function has received, that of the latest result before its wait began.
    pub(crate) fn received_signals(&self) -> &BTreeMap<usize, usize> {
        &self.trace.received
    }

    fn late_sleeps(&self) -> Vec<usize> {
        let taken = BTreeSet::from_iter(self.trace.taken.iter().map(|(place, _)| *place));
        let late = self.history.operations().filter(|(place, entry)| {
            entry.sort.is_timer() && !taken.contains(place) && self.history.is_reached(&entry.name, entry.nth)
        });
        late.map(|(place, _)| place).collect()
    }

    /// The function has returned. `None` if that has left nothing which a rewind needs.
    pub(crate) fn ending(&self) -> Option<Ending> {
        let Trace { causes, sagas, actions, blocks, timeouts, dropped_effects, dropped_deadlines, .. } =
            &self.trace;
        let has_failed = !causes.is_empty();
        let lacks_entry = |input: &&DroppedInput| self.history.result(&input.name, input.nth).is_none();
        let inputs = Vec::from_iter(self.trace.dropped_inputs.iter().filter(lacks_entry).cloned());
        if !has_failed && inputs.is_empty() && actions.is_empty() && dropped_deadlines.is_empty() {
            return None;
        }
        let effects = dropped_effects.iter().filter(|_| has_failed);
        let dropped = Vec::from_iter(effects.chain(dropped_deadlines.values().flatten()).cloned());
        let unrecorded = dropped.iter().map(|Dropped { entry, .. }| (&entry.name, entry.nth));
        let unrecorded = BTreeMap::from_iter(unrecorded.zip(UNRECORDED..));
        let places = |members: &[Member]| -> Places {
            let place = |Member { name, nth, .. }: &Member| {
                self.history.result(name, *nth).or_else(|| unrecorded.get(&(name, *nth)).copied())
            };
            members.iter().filter_map(place).collect()
        };
        let members = sagas.iter().flat_map(|(body, ..)| &body.members);
        let paired = members.filter(|member| has_failed && member.is_paired);
        let paired =
            BTreeSet::from_iter(paired.filter_map(|member| self.history.result(&member.name, member.nth)));
        let sagas = sagas.iter().filter(|_| has_failed).map(|(body, undo, causes)| EndedSaga {
            after: body.after,
            body: places(&body.members),
            undo: places(undo),
            causes: causes.clone(),
        });
        let actions = actions.iter().map(|(block, reversed)| EndedUndo {
            operations: places(&blocks[block].members),
            reversed: reversed.clone(),
        });
        let winners = timeouts.iter().chain(&self.trace.failed_joins);
        let overtaken = winners.filter(|(_, results)| has_failed && !results.is_empty());
        let lost_branches = self.trace.lost_branches.iter().filter(|_| has_failed);
        let stored =
            |(winner, results): (&usize, &BTreeSet<usize>)| (*winner, results.iter().copied().collect());
        let (held, beside) = self.trace.held_failures(&self.history);
        Some(Ending {
            entries: self.history.entries().len(),
            causes: causes.clone(),
            of_maps: held.iter().copied().filter(|cause| self.trace.of_maps.contains(cause)).collect(),
            held,
            beside,
            late_sleeps: self.late_sleeps(),
            sagas: sagas.collect(),
            timeouts: timeouts.keys().copied().collect(),
            overtaken: overtaken.map(stored).collect(),
            lost_branches: lost_branches.map(stored).collect(),
            actions: actions.collect(),
            dropped,
            inputs,
            paired: paired.into_iter().collect(),
        })
    }
}

/// Consecutive uses with one time count as one long race. So do the oldest uses of a long loop.
fn add_deadline(uses: &mut VecDeque<Dropped>, mut dropped: Dropped) {
    if let Some(last) = uses.back_mut().filter(|last| last.entry.mark.until_ms == dropped.entry.mark.until_ms)
    {
        dropped.entry.mark = last.entry.mark.clone();
        *last = dropped;
        return;
    }
    uses.push_back(dropped);
    if uses.len() > DEADLINES_MAX
        && let Some(oldest) = uses.pop_front()
    {
        uses[0].entry.mark = oldest.entry.mark;
    }
}

/// Of one name. They take about a sixth of the largest ending.
const DEADLINES_MAX: usize = 256;
/// The latest count. They must fit into an ending, and into the note of a resume.
const INPUTS_MAX: usize = 256;
/// Older failures count as handled, which is the safe answer. Searching all at each failure would take quadratic time.
const HELD_MAX: usize = 256;
