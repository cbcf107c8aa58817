//! Faults as a list, made before any of them happens, so that a failing run can be repeated with fewer.

use std::collections::BTreeSet;
use std::fmt;

use crate::Random;

/// A kind of fault that the [nemesis](crate::World::nemesis) injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Fault {
    /// Machines lose power.
    Crash,
    /// Machines lose power in the middle of disk work.
    CrashDuringWrite,
    /// Processes are killed.
    Kill,
    /// Nodes shut down gracefully, and restart.
    Shutdown,
    /// Processes are frozen.
    Pause,
    /// Some machines are cut off from the others.
    Partition,
    /// Some machines hear the others, and are not heard.
    OneWayPartition,
    /// Some machines cannot reach each other, and reach all others.
    PartialPartition,
    /// Connections are reset.
    Reset,
    /// Wall clocks are off by up to a minute.
    ClockJump,
    /// Clocks run up to 0.45 % fast or slow. Locks tolerate a difference of 1 %.
    ClockDrift,
    /// Disks are full.
    FullDisk,
    /// `fsync` fails.
    FailedSync,
    /// One of several members restarts with an empty disk.
    LostDisk,
    /// One or two new members start.
    Join,
    /// A member leaves gracefully.
    Leave,
    /// A member dies for good, and is removed.
    Remove,
    /// The link between two members is cut. It falls silent, or closes and refuses new connections.
    LinkCut,
    /// Wall clocks leap ahead or back by seconds, hours, days or up to a year, and return.
    ClockLeap,
    /// Handlers hang at [`World::may_hang`](crate::World::may_hang).
    HungHandler,
    /// Disks stall, and their machines keep running.
    StalledDisk,
    /// A bit flips or a sector is ruined, in a file of one member's durable store. It needs three members.
    DamagedFile,
    /// One member is cut off, two others lose power, and a bit flips in the last write of one's durable store. That member restarts
    /// first, and meets the one that lags.
    DamagedLastWrite,
}

/// The kinds of faults that a nemesis may inject.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Faults {
    kinds: BTreeSet<Fault>,
    pub(super) kept: BTreeSet<String>,
    is_each_once: bool,
}

impl Faults {
    /// Every kind.
    pub fn all() -> Self {
        Self::only(Fault::KINDS.iter().copied())
    }

    /// Only these kinds.
    pub fn only(kinds: impl IntoIterator<Item = Fault>) -> Self {
        Self { kinds: kinds.into_iter().collect(), kept: BTreeSet::new(), is_each_once: false }
    }

    /// Leaves these kinds out. A damaged disk counts as lost, so [`Fault::LostDisk`] takes [`Fault::DAMAGE`] with it.
    pub fn without(mut self, kinds: impl IntoIterator<Item = Fault>) -> Self {
        let mut kinds: BTreeSet<Fault> = kinds.into_iter().collect();
        if kinds.contains(&Fault::LostDisk) {
            kinds.extend(Fault::DAMAGE);
        }
        self.kinds = &self.kinds - &kinds;
        self
    }

    /// These members never leave and are never removed. Name the voters of locks here.
    pub fn keep(mut self, names: impl IntoIterator<Item: Into<String>>) -> Self {
        self.kept.extend(names.into_iter().map(Into::into));
        self
    }

    /// Plans each kind once, in random order and at even intervals, instead of many faults of a few kinds. A few seeds then meet
    /// every kind. [`Summary::faults`](crate::Summary::faults) counts the faults that had an effect.
    pub fn each_once(mut self) -> Self {
        self.is_each_once = true;
        self
    }
}

impl Fault {
    /// Every kind.
    pub const KINDS: &[Self] = &[
        Self::Crash,
        Self::CrashDuringWrite,
        Self::Kill,
        Self::Shutdown,
        Self::Pause,
        Self::Partition,
        Self::OneWayPartition,
        Self::PartialPartition,
        Self::Reset,
        Self::ClockJump,
        Self::ClockDrift,
        Self::FullDisk,
        Self::FailedSync,
        Self::LostDisk,
        Self::Join,
        Self::Leave,
        Self::Remove,
        Self::LinkCut,
        Self::ClockLeap,
        Self::HungHandler,
        Self::StalledDisk,
        Self::DamagedFile,
        Self::DamagedLastWrite,
    ];

    /// The kinds that change who is a member.
    pub const MEMBERSHIP: [Self; 3] = [Self::Join, Self::Leave, Self::Remove];

    /// The kinds that damage files.
    pub const DAMAGE: &[Self] = &[Self::DamagedFile, Self::DamagedLastWrite];

    fn destroys_disk(self) -> bool {
        matches!(self, Self::LostDisk | Self::Remove)
    }
}

/// One fault of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::world) struct Planned {
    pub(in crate::world) at_ms: u64,
    pub(in crate::world) for_ms: u64,
    pub(in crate::world) kind: Fault,
    pub(in crate::world) names: Vec<String>,
    /// Seeds its details, such as the error of a clock.
    pub(in crate::world) seed: u64,
}

/// The machines, as they will be if all faults planned so far happen.
pub(super) struct Cast<N> {
    pub(super) members: Vec<String>,
    pub(super) others: Vec<String>,
    pub(super) unused_names: N,
    /// Members do not leave below this number.
    pub(super) members_min: usize,
    /// The machine that an earlier plan has damaged. No other may lose its disk.
    pub(super) damaged: Option<String>,
}

/// The faults between two moments.
pub(super) fn plan(
    random: Random,
    faults: &Faults,
    cast: Cast<impl Iterator<Item = String>>,
    span_ms: (u64, u64),
) -> Vec<Planned> {
    let mut planner = Planner { random, faults, founders: cast.members.clone(), cast, planned: Vec::new() };
    let allowed: Vec<Fault> = faults.kinds.iter().copied().collect();
    if faults.is_each_once {
        planner.each_once(allowed, span_ms);
    } else {
        planner.in_layers(allowed, span_ms);
    }
    planner.confine_damage();
    planner.planned
}

struct Planner<'a, N> {
    random: Random,
    faults: &'a Faults,
    /// The members before the first fault.
    founders: Vec<String>,
    cast: Cast<N>,
    planned: Vec<Planned>,
}

impl<N: Iterator<Item = String>> Planner<'_, N> {
    /// Later kinds are planned on top of the earlier ones, so that a seed keeps the faults that it had without them.
    fn in_layers(&mut self, mut allowed: Vec<Fault>, span_ms: (u64, u64)) {
        let mut split_off = |first: Fault| allowed.split_off(allowed.partition_point(|kind| *kind < first));
        let (third, second) = (split_off(Fault::StalledDisk), split_off(Fault::LinkCut));
        let mut is_needed = allowed.is_empty();
        self.swarm(allowed, span_ms);
        for layer in [second, third] {
            if is_needed || self.random.one_in(2) {
                is_needed &= layer.is_empty();
                self.cast.members.clone_from(&self.founders);
                self.swarm(layer, span_ms);
            }
        }
        self.planned.sort_by_key(|fault| fault.at_ms);
    }

    /// Aims all damage at one machine: that whose disk is destroyed anyway, if there is one.
    fn confine_damage(&mut self) {
        let first = |is: fn(Fault) -> bool| self.planned.iter().find(|fault| is(fault.kind));
        let first = first(Fault::destroys_disk).or(first(|kind| Fault::DAMAGE.contains(&kind)));
        let Some(target) = self.cast.damaged.clone().or(first.map(|fault| fault.names[0].clone())) else {
            return;
        };
        for fault in self.planned.iter_mut().filter(|fault| Fault::DAMAGE.contains(&fault.kind)) {
            match fault.names.iter().position(|name| *name == target) {
                Some(position) => fault.names.swap(0, position),
                None => fault.names[0].clone_from(&target),
            }
        }
    }

    /// Leaves some kinds out, so that the others go deeper (swarm testing).
    fn swarm(&mut self, allowed: Vec<Fault>, (mut at_ms, end_ms): (u64, u64)) {
        let count = 1 + self.random.index(allowed.len().min(KINDS_MAX));
        let mut kinds = self.random.sample(allowed, count);
        let gap_ms_max = 1_000 << self.random.below(4);
        loop {
            at_ms += 1 + self.random.below(gap_ms_max);
            let Some(&kind) = self.random.pick(&kinds).filter(|_| at_ms < end_ms) else { return };
            let names = self.victims(kind);
            if names.is_empty() {
                continue;
            }
            // Three replicas survive the loss of one disk. Nothing says when they could survive the next.
            if kind.destroys_disk() {
                kinds.retain(|kind| !kind.destroys_disk());
            }
            let for_ms_max = DURATIONS_MS_MAX[self.random.index(DURATIONS_MS_MAX.len())];
            let for_ms = self.random.below(for_ms_max).min(end_ms - at_ms);
            self.planned.push(Planned { at_ms, for_ms, kind, names, seed: self.random.bits() });
        }
    }

    /// Each fault overlaps the next one or two.
    fn each_once(&mut self, allowed: Vec<Fault>, (mut at_ms, end_ms): (u64, u64)) {
        let count = allowed.len();
        let gap_ms = (end_ms - at_ms) / (count as u64 + 2);
        for kind in self.random.sample(allowed, count) {
            at_ms += gap_ms;
            if kind.destroys_disk() && self.planned.iter().any(|fault| fault.kind.destroys_disk()) {
                continue;
            }
            let (names, for_ms) =
                (self.victims(kind), (gap_ms + self.random.below(2 * gap_ms)).min(end_ms - at_ms));
            if !names.is_empty() {
                self.planned.push(Planned { at_ms, for_ms, kind, names, seed: self.random.bits() });
            }
        }
    }

    fn victims(&mut self, kind: Fault) -> Vec<String> {
        let Self { random, faults, founders, cast, .. } = self;
        let has_pair = usize::from(cast.members.len() > 1);
        let has_three = usize::from(cast.members.len() > 2);
        let damaged = cast.damaged.clone();
        let may_lose = |name: &String| damaged.as_ref().is_none_or(|damaged| damaged == name);
        match kind {
            Fault::Join => cast.join(random, founders.len() + JOINS_MAX),
            Fault::Leave => cast.depart(random, |name| !faults.kept.contains(name)),
            // The others might hear of a newcomer only after its death.
            Fault::Remove => cast.depart(random, |name| {
                !faults.kept.contains(name) && founders.contains(name) && may_lose(name)
            }),
            // The only member's disk has the only replica.
            Fault::LostDisk => {
                random.sample(cast.members.iter().filter(|name| may_lose(name)).cloned().collect(), has_pair)
            }
            Fault::DamagedFile => random.sample(cast.members.clone(), has_three),
            Fault::DamagedLastWrite => random.sample(cast.members.clone(), 3 * has_three),
            Fault::LinkCut => random.sample(cast.members.clone(), 2 * has_pair),
            _ => cast.victims(random, kind),
        }
    }
}

impl<N: Iterator<Item = String>> Cast<N> {
    fn join(&mut self, random: &mut Random, members_max: usize) -> Vec<String> {
        let room = if self.members.is_empty() { 0 } else { members_max - self.members.len() };
        let names: Vec<String> = self.unused_names.by_ref().take(room.min(1 + random.index(2))).collect();
        self.members.extend(names.clone());
        names
    }

    fn depart(&mut self, random: &mut Random, may_go: impl Fn(&String) -> bool) -> Vec<String> {
        let free = self.members.iter().filter(|name| may_go(name)).cloned().collect();
        let names = random.sample(free, usize::from(self.members.len() > self.members_min));
        self.members.retain(|name| !names.contains(name));
        names
    }

    fn victims(&self, random: &mut Random, kind: Fault) -> Vec<String> {
        let all = [&self.members[..], &self.others[..]].concat();
        let count = match random.one_in(FAULTS_PER_OUTAGE) {
            true => all.len().saturating_sub(random.index(2)),
            false => 1 + random.index(2),
        };
        let count = match kind {
            Fault::Partition | Fault::OneWayPartition => count.min(all.len().saturating_sub(1)),
            Fault::PartialPartition => count.max(2),
            _ => count,
        };
        let mut names = random.sample(all, count);
        names.sort();
        names
    }
}

impl fmt::Display for Planned {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?} of {}", self.kind, self.names.join(", "))?;
        if matches!(self.kind, Fault::Reset | Fault::DamagedFile) || Fault::MEMBERSHIP.contains(&self.kind) {
            return Ok(());
        }
        write!(formatter, " for {}.{:03} s", self.for_ms / 1_000, self.for_ms % 1_000)
    }
}

const KINDS_MAX: usize = 8;
const JOINS_MAX: usize = 3;
/// One fault in so many hits all machines, or all but one.
const FAULTS_PER_OUTAGE: u64 = 8;
/// A fault ends before it is noticed, while it is being noticed, or long after.
const DURATIONS_MS_MAX: [u64; 3] = [200, 3_000, 15_000];

#[cfg(test)]
mod tests {
    use super::*;

    fn plans(faults: &Faults) -> impl Iterator<Item = Vec<Planned>> {
        plans_after_damage(faults, None)
    }

    fn plans_after_damage(faults: &Faults, damaged: Option<&str>) -> impl Iterator<Item = Vec<Planned>> {
        (0..500).map(move |seed| {
            let mut unused_names = (1..).map(|number| format!("n{number}"));
            let members = unused_names.by_ref().take(4).collect();
            let cast = Cast {
                members,
                others: Vec::new(),
                unused_names,
                members_min: 3,
                damaged: damaged.map(str::to_owned),
            };
            plan(Random::new(seed), faults, cast, (1_000, 31_000))
        })
    }

    #[test]
    fn every_allowed_kind_is_planned_and_ends_in_time() {
        let faults: Vec<Planned> = plans(&Faults::all().without([Fault::Kill])).flatten().collect();
        let kinds: BTreeSet<Fault> = faults.iter().map(|fault| fault.kind).collect();
        assert!(kinds.len() == Fault::KINDS.len() - 1 && !kinds.contains(&Fault::Kill));
        assert!(faults.iter().all(|fault| fault.at_ms > 1_000 && fault.at_ms + fault.for_ms <= 31_000));
        assert!(plans(&Faults::only([])).all(|plan| plan.is_empty()));
    }

    #[test]
    fn later_kinds_leave_the_faults_of_a_seed_in_place() {
        for first in [Fault::LinkCut, Fault::StalledDisk] {
            let earlier = Faults::only(Fault::KINDS.iter().copied().filter(|kind| *kind < first));
            for (mut with, without) in plans(&Faults::all()).zip(plans(&earlier)) {
                with.retain(|fault| fault.kind < first);
                assert_eq!(with, without);
            }
        }
    }

    #[test]
    fn only_one_machine_has_its_disk_damaged_or_destroyed_even_over_several_plans() {
        for (faults, damaged) in
            [(Faults::all(), None), (Faults::all().each_once(), None), (Faults::all(), Some("n2"))]
        {
            for plan in plans_after_damage(&faults, damaged) {
                let harmful = plan
                    .iter()
                    .filter(|fault| fault.kind.destroys_disk() || Fault::DAMAGE.contains(&fault.kind));
                let harmed: BTreeSet<&str> =
                    harmful.map(|fault| fault.names[0].as_str()).chain(damaged).collect();
                assert!(harmed.len() <= 1, "{plan:?}");
            }
        }
        let keeping_disks = Faults::all().without([Fault::LostDisk]);
        assert!(plans(&keeping_disks).flatten().all(|fault| !Fault::DAMAGE.contains(&fault.kind)));
    }

    #[test]
    fn each_kind_is_planned_once_unless_it_would_destroy_a_second_disk_or_leave_too_few_members() {
        for plan in plans(&Faults::all().each_once()) {
            for kind in Fault::KINDS {
                let count = plan.iter().filter(|fault| fault.kind == *kind).count();
                assert!(
                    count == 1 || (count == 0 && (kind.destroys_disk() || *kind == Fault::Leave)),
                    "{kind:?}"
                );
            }
            assert_eq!(plan.iter().filter(|fault| fault.kind.destroys_disk()).count(), 1);
            assert!(plan.iter().all(|fault| fault.at_ms + fault.for_ms <= 31_000));
        }
    }

    #[test]
    fn a_plan_destroys_one_disk_at_most_and_keeps_enough_members() {
        for plan in plans(&Faults::all().keep(["n1"])) {
            let (mut members, mut destroyed) = (4, 0);
            for Planned { kind, names, .. } in plan {
                destroyed += usize::from(matches!(kind, Fault::LostDisk | Fault::Remove));
                match kind {
                    Fault::Join => members += names.len(),
                    Fault::Leave | Fault::Remove => members -= usize::from(names != ["n1"]),
                    _ => continue,
                }
                assert!(members >= 3 && destroyed <= 1 && names != ["n1"]);
            }
        }
    }
}
