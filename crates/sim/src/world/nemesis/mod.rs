//! The nemesis: it injects the faults of a plan, and repairs each when its time is over.

mod plan;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use storage::sim::{Damage, Place, SyncMode};
use tokio::task::JoinSet;

pub(super) use plan::Planned;
pub use plan::{Fault, Faults};

use super::state::{Cut, Phase, Shape, State};
use super::timeline::digest;
use super::{World, ms};
use crate::Random;
use plan::Cast;

/// Which call of the nemesis planned a fault, and the fault's index in that plan.
pub(super) type FaultId = (u64, usize);

/// The faults of a run, over all calls of the nemesis.
pub(super) struct Schedule {
    skipped: BTreeSet<FaultId>,
    calls: u64,
    /// The only machine whose files are damaged.
    damaged: Option<String>,
    planned: Vec<(FaultId, Planned)>,
}

impl Schedule {
    pub(super) fn without(skipped: BTreeSet<FaultId>) -> Self {
        Self { skipped, calls: 0, damaged: None, planned: Vec::new() }
    }

    /// The faults that were planned and not skipped.
    pub(super) fn injected(&self) -> Vec<(FaultId, Planned)> {
        self.planned.clone()
    }
}

impl World {
    /// Injects random faults for `duration`. It returns when each of them is repaired, and each change of members has ended.
    ///
    /// Faults overlap, and one in eight hits nearly all machines. One call destroys at most one disk, by
    /// [`LostDisk`](Fault::LostDisk) or [`Remove`](Fault::Remove), and leaves at least three members. Damage may stay
    /// unnoticed for any time, so a damaged disk counts as destroyed for the rest of the run.
    pub async fn nemesis(&self, faults: Faults, duration: Duration) {
        let mut tasks = JoinSet::new();
        let (now_ms, planned) = {
            let mut state = self.state();
            (state.now_ms, state.plan(&faults, duration))
        };
        for fault in planned {
            let world = self.clone();
            tasks.spawn(async move {
                world.run_for(Duration::from_millis(fault.at_ms - now_ms)).await;
                let has_fired = world.inject(&fault).await;
                world.state().summary.count_fault(fault.kind, has_fired);
            });
        }
        self.run_for(duration).await;
        while tasks.join_next().await.is_some() {}
    }

    /// Returns whether the fault had an effect. It has none on a machine that is down already, for example.
    async fn inject(&self, fault: &Planned) -> bool {
        let shape = match fault.kind {
            Fault::Partition => Shape::Whole,
            Fault::OneWayPartition => Shape::OneWay,
            Fault::PartialPartition => Shape::Partial,
            Fault::LinkCut if fault.seed.is_multiple_of(2) => Shape::Partial,
            Fault::LinkCut => Shape::Refusing,
            Fault::DamagedLastWrite => return self.damage_last_write(fault).await,
            _ => {
                let (mut tasks, mut random) = (JoinSet::new(), Random::new(fault.seed));
                for name in fault.names.clone() {
                    let (world, kind, lasts) =
                        (self.clone(), fault.kind, Duration::from_millis(fault.for_ms));
                    let random = random.fork();
                    tasks.spawn(async move { world.afflict(&name, kind, lasts, random).await });
                }
                return tasks.join_all().await.contains(&true);
            }
        };
        let cut = self.state().cut(Cut { shape, names: fault.names.clone() });
        self.run_for(Duration::from_millis(fault.for_ms)).await;
        self.state().heal(cut);
        true
    }

    async fn afflict(&self, name: &str, kind: Fault, lasts: Duration, mut random: Random) -> bool {
        if kind == Fault::Join {
            self.join_as(name.to_owned());
            return true;
        }
        // Shrinking may have left out the fault that adds this machine.
        let Some(machine) = self.state().find_in_service(name) else { return false };
        let process = self.state().process(machine);
        let hung_before = self.state().machines[machine].hung_handlers;
        let has_begun = match kind {
            Fault::Leave | Fault::Remove => return self.depart(name, machine, kind).await,
            Fault::Shutdown if self.state().machines[machine].is_up() => {
                self.shutdown(name).await;
                true
            }
            _ => self.state().begin_fault(machine, kind, &mut random),
        };
        if !has_begun {
            return false;
        }
        self.run_for(lasts).await;
        let mut state = self.state();
        let has_crashed = !state.is_alive(process);
        state.end_fault(machine, kind);
        match kind {
            Fault::CrashDuringWrite => has_crashed,
            Fault::HungHandler => state.machines[machine].hung_handlers > hung_before,
            _ => true,
        }
    }

    /// The damaged disk and a lagging replica make a quorum. They must wait for the third, which alone has the last write.
    async fn damage_last_write(&self, fault: &Planned) -> bool {
        let [damaged, healthy, lagging] = &fault.names[..] else { return false };
        let lag_ms = (fault.for_ms / 4).min(LAG_MS_MAX);
        let cut = self.state().cut(Cut { shape: Shape::Whole, names: vec![lagging.clone()] });
        self.run_for(Duration::from_millis(lag_ms)).await;
        let (healthy, is_damaged) = {
            let mut state = self.state();
            let [damaged, healthy] = [damaged, healthy].map(|name| state.find_in_service(name));
            healthy.into_iter().for_each(|machine| _ = state.crash(machine));
            let is_damaged = damaged.is_some_and(|machine| {
                state.crash(machine);
                state.boot(machine, 1);
                state.damage_rebuilt_folder(machine, Damage::Bit, Place::LastWrite)
            });
            state.heal(cut);
            (healthy, is_damaged)
        };
        self.run_for(Duration::from_millis(fault.for_ms - lag_ms)).await;
        healthy.into_iter().for_each(|machine| self.state().boot(machine, 1));
        is_damaged
    }

    async fn depart(&self, name: &str, machine: usize, kind: Fault) -> bool {
        {
            // The plan counted on joins that shrinking may have left out.
            let mut state = self.state();
            let members = state.members();
            let staying = members.iter().filter(|member| !state.machines[**member].is_departing).count();
            if staying <= MEMBERS_MIN {
                return false;
            }
            state.machines[machine].is_departing = true;
        }
        let departed = if kind == Fault::Leave { self.leave(name).await } else { self.remove(name).await };
        self.state().machines[machine].is_departing = false;
        departed.is_ok()
    }
}

impl State {
    fn plan(&mut self, faults: &Faults, duration: Duration) -> Vec<Planned> {
        // A misspelt name would protect nobody.
        faults.kept.iter().for_each(|name| _ = self.index(name));
        let (members, others): (Vec<_>, Vec<_>) =
            self.in_service().into_iter().partition(|machine| self.is_member(*machine));
        let cast = Cast {
            members: self.names(members),
            others: self.names(others),
            unused_names: self.unused_names(true),
            members_min: MEMBERS_MIN,
            damaged: self.schedule.damaged.clone(),
        };
        self.schedule.calls += 1;
        let call = self.schedule.calls;
        let random = Random::new(digest(self.seed, ("nemesis", call)));
        let planned =
            plan::plan(random, faults, cast, (self.now_ms, self.now_ms.saturating_add(ms(duration))));
        let damage = planned.iter().find(|fault| Fault::DAMAGE.contains(&fault.kind));
        self.schedule.damaged = damage.map(|fault| fault.names[0].clone()).or(self.schedule.damaged.take());
        let numbered = planned.into_iter().enumerate().map(|(index, fault)| ((call, index), fault));
        let kept: Vec<_> = numbered.filter(|(id, _)| !self.schedule.skipped.contains(id)).collect();
        self.schedule.planned.extend(kept.clone());
        kept.into_iter().map(|(_, fault)| fault).collect()
    }

    fn find_in_service(&self, name: &str) -> Option<usize> {
        self.find(name).filter(|machine| self.machines[*machine].phase != Phase::Retired)
    }

    fn damage_rebuilt_folder(&mut self, machine: usize, damage: Damage, place: Place) -> bool {
        let folder = self.machines[machine].group.and_then(|group| self.groups[group].rebuilt_folder);
        folder.is_some_and(|folder| self.damage_file(machine, Path::new(folder), damage, place))
    }

    /// Returns whether there is something to repair.
    fn begin_fault(&mut self, machine: usize, kind: Fault, random: &mut Random) -> bool {
        let mut signed = |most: u64| random.below(2 * most + 1) as i64 - most as i64;
        match kind {
            Fault::Crash => return self.crash(machine),
            Fault::Kill => return self.stop(machine, "is killed"),
            Fault::Pause => return self.pause(machine),
            Fault::CrashDuringWrite if self.machines[machine].is_up() => {
                self.machines[machine].disk.lose_power_after(Some(random.below(DISK_STEPS_MAX)));
            }
            Fault::Reset => self.reset_connections(machine),
            Fault::ClockJump => self.set_clock_offset(machine, signed(CLOCK_JUMP_MS_MAX)),
            Fault::ClockLeap => self.set_clock_offset(machine, leap_ms(random)),
            Fault::HungHandler => self.hang_handlers(machine),
            Fault::ClockDrift => self.set_drift(machine, signed(DRIFT_PPM_MAX)),
            Fault::FullDisk => self.fill_disk(machine),
            Fault::FailedSync => self.break_syncs(machine, SyncMode::Failing),
            Fault::LostDisk => self.lose_disk(machine),
            Fault::StalledDisk => self.stall_disk(machine),
            Fault::DamagedFile => {
                let damage = [Damage::Bit, Damage::Sector, Damage::Unreadable][random.index(3)];
                return self.damage_rebuilt_folder(machine, damage, Place::Random);
            }
            _ => return false,
        }
        true
    }

    fn end_fault(&mut self, machine: usize, kind: Fault) {
        if self.machines[machine].phase == Phase::Retired {
            return;
        }
        match kind {
            Fault::Pause => self.resume(machine),
            Fault::Reset | Fault::DamagedFile => {}
            Fault::ClockJump | Fault::ClockLeap => self.set_clock_offset(machine, 0),
            Fault::HungHandler => self.release_handlers(machine),
            Fault::ClockDrift => self.set_drift(machine, 0),
            Fault::FullDisk | Fault::FailedSync => self.repair_disk(machine),
            Fault::StalledDisk => self.release_disk(machine),
            _ => self.boot(machine, 1),
        }
    }
}

/// The error of a wall clock. Each order of magnitude is as likely as the others.
fn leap_ms(random: &mut Random) -> i64 {
    let most_ms = CLOCK_LEAPS_MS_MAX[random.index(CLOCK_LEAPS_MS_MAX.len())];
    let leap_ms = (most_ms - random.below(most_ms * 9 / 10)).cast_signed();
    if random.one_in(2) { leap_ms } else { -leap_ms }
}

/// The default number of a table's replicas.
const MEMBERS_MIN: usize = 3;
/// Some writes, and too short for the replica to be replaced.
const LAG_MS_MAX: u64 = 1_000;
/// A few commits.
const DISK_STEPS_MAX: u64 = 30;
const CLOCK_JUMP_MS_MAX: u64 = 60_000;
/// Twenty seconds, an hour, a week and a year.
const CLOCK_LEAPS_MS_MAX: [u64; 4] = [20_000, 3_600_000, 7 * 86_400_000, 365 * 86_400_000];
const DRIFT_PPM_MAX: u64 = 4_500;
