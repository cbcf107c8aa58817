//! A journal in memory, indexed by name, with how far the function has got in it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use super::items::Repetition;
use crate::format::concern::Concern;
use crate::format::journal::{Entry, Past};
use crate::format::mark::{Note, Omissions, Uses};
use crate::format::rewind::{Resume, Rewind};

/// A *place* is an index into its entries.
#[derive(Default)]
pub(crate) struct History {
    /// With the entries of turns that are not committed yet.
    entries: Vec<Entry>,
    bytes: usize,
    /// The place of the input. Before it there may be unread signals from before a restart.
    input: usize,
    /// The places and the size of the signals that the function has not taken.
    unread: BTreeSet<usize>,
    unread_bytes: usize,
    names: BTreeMap<String, Name>,
    patches: BTreeMap<String, Patch>,
    /// The place of the latest note that accepts another path, or else of the input.
    accepted: usize,
    acceptance: Acceptance,
    /// The names and numbers of the operations that every build may leave out.
    omissions: BTreeSet<(String, u64)>,
    /// The place of the latest note of a second cancellation or a resume, or else of the input.
    cancelled_again: usize,
    /// The places of the notes of its resumes.
    resumes: Vec<usize>,
    /// Those of the resumes that have voided something.
    gaps: Vec<Gap>,
    /// The places of the notes of its acceptances.
    acceptances: Vec<usize>,
    /// The places of the undo actions that the last resume has kept, and that the function may not have reached yet.
    kept_undos: Vec<usize>,
}

#[derive(Default)]
struct Name {
    /// How many operations of this name have got their numbers.
    begun: u64,
    /// The place of each one's result.
    results: BTreeMap<u64, usize>,
    /// The places of the signals that the function has not taken.
    unread: VecDeque<usize>,
    /// What resumes have left of its operations.
    pasts: BTreeMap<u64, Past>,
    /// The steps that were dropped, and have kept their idempotency keys. Each has the last place before its resume.
    dropped: BTreeMap<u64, (usize, Entry)>,
    repetition: Repetition,
}

/// The state of the latest acceptance of another path.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Acceptance {
    /// It covers the omissions, which a replay has noted. A run without an acceptance has none.
    #[default]
    Narrowed,
    /// It covers all that was stored before it, but only for its own build.
    Open,
    /// The same, after an open acceptance of another build.
    Renewed,
}

/// The part of a journal from the first entry that a resume has voided up to its note. A replay passes it in another order.
pub(super) struct Gap {
    pub(super) voided: BTreeSet<usize>,
    pub(super) places: Range<usize>,
    /// From the earliest voided result up to the resume.
    times_ms: Range<u64>,
}

pub(super) struct Patch {
    pub(super) answer: bool,
    /// The place of the last result before the question.
    pub(super) asked: usize,
    pub(super) place: usize,
}

impl History {
    pub(super) fn push(&mut self, entry: Entry) {
        let place = self.entries.len();
        match entry.mark.note {
            Some((note, distance)) => self.follow(note, &entry, place.checked_sub(distance)),
            None if entry.sort.begins_journal() => self.begin_again(&entry),
            None if entry.sort.is_arrival() => {
                self.name(&entry.name).unread.push_back(place);
                self.unread.insert(place);
                self.unread_bytes += entry.bytes();
            }
            None => {
                self.name(&entry.name).results.entry(entry.nth).or_insert(place);
            }
        }
        self.bytes += entry.bytes();
        self.entries.push(entry);
    }

    /// `about` is `None` if a restart has dropped the entry that the note refers to.
    fn follow(&mut self, note: Note, entry: &Entry, about: Option<usize>) {
        let place = self.entries.len();
        match note {
            Note::Patch => {
                let answer = entry.result.as_ref().is_ok_and(|answer| answer.decode() == Ok(true));
                self.patches.insert(entry.name.clone(), Patch { answer, asked: about.unwrap_or(0), place });
            }
            Note::SetAside => {
                if let Some(signal) = about.filter(|about| *about < place) {
                    self.remove_signal(signal);
                }
            }
            Note::Accepted => match &entry.mark.omissions {
                // An operator may have accepted more since the replay wrote it.
                Some(omissions) if about == Some(self.accepted) => self.narrow(omissions),
                Some(_) => {}
                None => {
                    self.acceptances.push(place);
                    if entry.accepts_path() {
                        self.acceptance = match self.acceptance {
                            Acceptance::Narrowed => Acceptance::Open,
                            same if self.entries[self.accepted].build() == entry.build() => same,
                            _ => Acceptance::Renewed,
                        };
                        self.accepted = place;
                    }
                }
            },
            Note::CancelledAgain => self.cancelled_again = place,
            Note::Resumed => {
                if let Some(rewind) = &entry.mark.rewind {
                    self.rewind(rewind);
                    self.add_gap(rewind.voided.places(place).collect(), entry.ended_ms);
                }
            }
        }
    }

    fn narrow(&mut self, Omissions { recorded, open }: &Omissions) {
        let recorded = recorded.places(self.accepted).map(|place| &self.entries[place]);
        let recorded = recorded.map(|entry| (entry.name.clone(), entry.nth));
        self.omissions = recorded.chain(open.iter().map(|one| (one.name.clone(), one.from))).collect();
        self.acceptance = Acceptance::Narrowed;
    }

    fn rewind(&mut self, Rewind { voided, renewed, unrecorded, inputs, .. }: &Rewind) {
        let note = self.entries.len();
        self.resumes.push(note);
        let renewal = Past { generation: self.resumes.len() as u64, ..Past::default() };
        for place in voided.places(note) {
            let entry = &self.entries[place];
            if entry.sort.is_arrival() {
                self.remove_signal(place);
                continue;
            }
            let Some(name) = self.names.get_mut(&entry.name) else { continue };
            name.results.remove(&entry.nth);
            let past = name.pasts.entry(entry.nth).or_default();
            past.has_failed_child |= has_started_child(entry);
            if entry.sort.runs_work() || has_started_child(entry) {
                past.voided = Some(place);
            }
        }
        for input in inputs {
            self.name(&input.name).dropped.insert(input.nth, (note - 1, input.to_entry()));
        }
        for place in renewed.places(note) {
            let (name, nth) = (self.entries[place].name.clone(), self.entries[place].nth);
            self.name(&name).pasts.insert(nth, renewal);
            self.name(&name).dropped.remove(&nth);
        }
        for Uses { name, from, until } in unrecorded {
            self.name(name).pasts.extend((*from..*until).map(|nth| (nth, renewal)));
            self.name(name).dropped.retain(|nth, _| !(from..until).contains(&nth));
        }
        let undos = self.operations().filter(|(_, entry)| entry.mark.undoes.is_some());
        self.kept_undos = undos.map(|(place, _)| place).collect();
        self.cancelled_again = note;
    }

    fn add_gap(&mut self, voided: BTreeSet<usize>, resumed_ms: u64) {
        let earliest_ms = voided.iter().map(|place| self.entries[*place].ended_ms).min();
        let Some((&first, earliest_ms)) = voided.first().zip(earliest_ms) else { return };
        self.gaps.push(Gap { voided, places: first..self.entries.len(), times_ms: earliest_ms..resumed_ms });
    }

    fn begin_again(&mut self, input: &Entry) {
        for (text, name) in &mut self.names {
            let read = name.unread.len().saturating_sub(input.unread.get(text).copied().unwrap_or(0));
            for place in name.unread.drain(..read) {
                self.unread.remove(&place);
                self.unread_bytes -= self.entries[place].bytes();
            }
            name.results.clear();
            name.pasts.clear();
            name.dropped.clear();
        }
        self.resumes.clear();
        self.gaps.clear();
        self.acceptances.clear();
        self.kept_undos.clear();
        self.patches.clear();
        self.acceptance = Acceptance::Narrowed;
        self.omissions.clear();
        self.input = self.entries.len();
        self.accepted = self.input;
        self.cancelled_again = self.input;
    }

    fn name(&mut self, name: &str) -> &mut Name {
        self.names.entry(name.to_owned()).or_default()
    }

    /// The signal at this place was read, or is set aside.
    pub(super) fn remove_signal(&mut self, place: usize) {
        let entry = &self.entries[place];
        if let Some(name) = self.names.get_mut(&entry.name)
            && let Ok(at) = name.unread.binary_search(&place)
        {
            name.unread.remove(at);
            self.unread.remove(&place);
            self.unread_bytes -= entry.bytes();
        }
    }

    /// Gives out the next number of a name.
    pub(super) fn number(&mut self, name: &str) -> u64 {
        let name = self.name(name);
        name.begun += 1;
        name.begun - 1
    }

    pub(crate) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The place of the input.
    pub(crate) fn input(&self) -> usize {
        self.input
    }

    pub(super) fn repetition(&mut self, name: &str) -> &mut Repetition {
        &mut self.names.get_mut(name).expect("it has a number").repetition
    }

    pub(super) fn accepted(&self) -> usize {
        self.accepted
    }

    pub(super) fn acceptance(&self) -> Acceptance {
        self.acceptance
    }

    pub(super) fn omissions(&self) -> &BTreeSet<(String, u64)> {
        &self.omissions
    }

    /// The acceptances with their places. One without a concern fits any.
    pub(super) fn acceptances(&self) -> impl Iterator<Item = (usize, Option<&Concern>)> {
        self.acceptances.iter().map(|place| (*place, self.entries[*place].mark.concern.as_ref()))
    }

    /// Those that may be for a difference between the function and its journal.
    pub(super) fn accepted_differences(&self) -> impl Iterator<Item = (usize, Option<&Concern>)> {
        self.acceptances().filter(|(place, _)| !self.entries[*place].accepts_unfinished_saga())
    }

    pub(super) fn gaps(&self) -> &[Gap] {
        &self.gaps
    }

    /// The places of the notes of its resumes.
    pub(super) fn resumes(&self) -> &[usize] {
        &self.resumes
    }

    /// Whether a resume has voided an operation, or a result that may have led to it. A replay then reaches it later, or never.
    /// A pending operation has no place.
    pub(super) fn is_displaced(&self, place: Option<usize>, began_ms: u64) -> bool {
        self.gaps.iter().any(|gap| match place {
            Some(place) if place < gap.places.start => false,
            Some(place) if place < gap.places.end => {
                began_ms >= gap.times_ms.start || gap.voided.contains(&place)
            }
            _ => gap.times_ms.contains(&began_ms),
        })
    }

    /// Whether a resume after this place has voided a value from before it.
    pub(super) fn has_new_values_since(&self, place: usize) -> bool {
        let later = self.gaps.iter().filter(|gap| gap.places.contains(&place));
        let mut voided = later.flat_map(|gap| gap.voided.range(..place)).map(|place| &self.entries[*place]);
        voided.any(|entry| entry.result.is_ok() && !entry.sort.is_timer())
    }

    pub(super) fn past(&self, name: &str, nth: u64) -> Past {
        let past = self.names.get(name).and_then(|name| name.pasts.get(&nth)).copied().unwrap_or_default();
        Past { is_used: past.generation < self.resumes.len() as u64, ..past }
    }

    /// A step that was dropped with its present idempotency key, and the last place before the resume that followed.
    pub(super) fn dropped_step(&self, name: &str, nth: u64) -> Option<&(usize, Entry)> {
        self.names.get(name)?.dropped.get(&nth)
    }

    /// All such steps that still have no result.
    pub(crate) fn dropped_steps(&self) -> impl Iterator<Item = &Entry> {
        let steps = self.names.values().flat_map(|name| name.dropped.values()).map(|(_, step)| step);
        steps.filter(|step| self.result(&step.name, step.nth).is_none())
    }

    /// The place of the last resume that has checked deadlines, and those that it has waived.
    pub(crate) fn waived_deadlines(&self) -> Option<(usize, &BTreeSet<String>)> {
        let waived = |note: usize| self.entries[note].mark.rewind.as_ref()?.waived_deadlines.as_ref();
        self.resumes.iter().rev().find_map(|note| Some((*note, waived(*note)?)))
    }

    /// Whether the operation at this place has since got a new idempotency key.
    pub(crate) fn is_renewed(&self, place: usize) -> bool {
        let Entry { name, nth, .. } = &self.entries[place];
        self.past(name, *nth).generation > self.resumes_before(place) as u64
    }

    pub(crate) fn resumes_before(&self, place: usize) -> usize {
        self.resumes.partition_point(|note| *note < place)
    }

    /// Whether a resume follows this place.
    pub(crate) fn is_before_resume(&self, place: usize) -> bool {
        self.resumes.last().is_some_and(|note| place < *note)
    }

    /// The undo actions that the last resume has kept, and that the function has not reached.
    pub(super) fn kept_undos(&self) -> impl Iterator<Item = (usize, &Entry)> {
        let undos = self.kept_undos.iter().map(|place| (*place, &self.entries[*place]));
        undos.filter(|(_, entry)| !self.is_reached(&entry.name, entry.nth))
    }

    pub(super) fn forget_reached_undos(&mut self) {
        self.kept_undos = self.kept_undos().map(|(place, _)| place).collect();
    }

    /// When the run was last resumed, and with which choices.
    pub(crate) fn last_resume(&self) -> Option<(u64, &Resume)> {
        let note = &self.entries[*self.resumes.last()?];
        Some((note.ended_ms, &note.mark.rewind.as_ref()?.choices))
    }

    /// The entries of all operations since the input, with their places.
    pub(crate) fn recorded(&self) -> impl Iterator<Item = (usize, &Entry)> {
        let entries = self.entries.iter().enumerate().skip(self.input + 1);
        entries.filter(|(_, entry)| !entry.sort.is_arrival() && entry.mark.note.is_none())
    }

    /// Those whose results count.
    pub(crate) fn operations(&self) -> impl Iterator<Item = (usize, &Entry)> {
        self.recorded().filter(|(place, entry)| self.result(&entry.name, entry.nth) == Some(*place))
    }

    /// How many operations of this name the function has begun.
    pub(crate) fn uses(&self, name: &str) -> u64 {
        self.names.get(name).map_or(0, |name| name.begun)
    }

    /// The signals that the function has yet to read, with their places.
    pub(crate) fn signals(&self) -> impl Iterator<Item = (usize, &Entry)> {
        self.unread.iter().map(|place| (*place, &self.entries[*place]))
    }

    pub(super) fn cancelled_again(&self) -> usize {
        self.cancelled_again
    }

    pub(super) fn patches(&self) -> &BTreeMap<String, Patch> {
        &self.patches
    }

    /// The place of an operation's result.
    pub(crate) fn result(&self, name: &str, nth: u64) -> Option<usize> {
        self.names.get(name)?.results.get(&nth).copied()
    }

    /// The place of the first unread signal.
    pub(super) fn signal(&self, name: &str) -> Option<usize> {
        self.names.get(name)?.unread.front().copied()
    }

    pub(crate) fn is_reached(&self, name: &str, nth: u64) -> bool {
        self.names.get(name).is_some_and(|name| name.begun > nth)
    }

    /// How many operations of each name the function has begun.
    pub(crate) fn begun(&self) -> BTreeMap<String, u64> {
        self.names.iter().map(|(text, name)| (text.clone(), name.begun)).collect()
    }

    pub(crate) fn unread_bytes(&self) -> usize {
        self.unread_bytes
    }

    /// Its entries and bytes, without unread signals, which have a limit of their own.
    pub(crate) fn size(&self) -> (usize, usize) {
        (self.entries.len() - self.unread.len(), self.bytes - self.unread_bytes)
    }

    /// The journal after a restart, and how many of its entries the old one ends with. Few unread signals are copied, so that
    /// they do not keep the old entries. The turn also writes `other_bytes`.
    pub(crate) fn restart(&self, mut input: Entry, other_bytes: usize) -> (Vec<Entry>, usize) {
        let places = Vec::from_iter(self.unread.iter().copied());
        if self.unread_bytes + other_bytes <= UNREAD_BYTES_MAX {
            let signals = places.into_iter().map(|place| self.entries[place].clone());
            return ([input].into_iter().chain(signals).collect(), 0);
        }
        let unread = self.names.iter().filter(|(_, name)| !name.unread.is_empty());
        input.unread = unread.map(|(text, name)| (text.clone(), name.unread.len())).collect();
        let kept = &self.entries[places[0]..];
        ([kept, &[input]].concat(), kept.len())
    }
}

/// Release 0.1.3 has not recorded the key. There a cancellation may have come before the start.
fn has_started_child(entry: &Entry) -> bool {
    entry.child().is_some()
        || (entry.sort.starts_child() && entry.build().is_none() && !entry.is_cancellation())
}

/// One turn can copy this much.
pub(crate) const UNREAD_BYTES_MAX: usize = 512 << 10;
