//! The faults that a test injects by hand, and their repairs.

use std::path::Path;
use std::time::Duration;

use storage::sim::{Damage, PageCache, Place, SyncMode};

use super::state::{Condition, Cut, Phase, Shape, State};
use super::timeline::Kind;
use super::{World, ms};

/// Processes and machines.
impl World {
    /// Cuts the machine's power. Its peers hear nothing, and each unsynced write is kept, torn or dropped.
    #[track_caller]
    pub fn crash(&self, name: &str) {
        self.with(name, State::crash);
    }

    /// Like [`crash`](Self::crash), in the middle of disk work: after `steps` more writes, syncs or renames.
    #[track_caller]
    pub fn crash_after_disk_steps(&self, name: &str, steps: u64) {
        self.with(name, |state, machine| state.machines[machine].disk.lose_power_after(Some(steps)));
    }

    /// Kills the process, as `kill -9` does. Its connections are closed, and all that it wrote is kept.
    #[track_caller]
    pub fn kill(&self, name: &str) {
        self.with(name, |state, machine| state.stop(machine, "is killed"));
    }

    /// Starts the program again, if the machine is down. Cancels a crash that is still waiting for disk steps.
    #[track_caller]
    pub fn restart(&self, name: &str) {
        self.with(name, |state, machine| state.boot(machine, 1));
    }

    /// Freezes the process, as `SIGSTOP` does. Its clock keeps running, and its sockets keep receiving.
    #[track_caller]
    pub fn pause(&self, name: &str) {
        self.with(name, State::pause);
    }

    /// Lets a paused process continue.
    #[track_caller]
    pub fn resume(&self, name: &str) {
        self.with(name, State::resume);
    }

    /// Makes half of the handlers on the machine hang at [`may_hang`](Self::may_hang), until they are
    /// [released](Self::release_handlers).
    #[track_caller]
    pub fn hang_handlers(&self, name: &str) {
        self.with(name, State::hang_handlers);
    }

    /// Lets the hanging handlers of a machine continue.
    #[track_caller]
    pub fn release_handlers(&self, name: &str) {
        self.with(name, State::release_handlers);
    }

    /// Marks a place where a handler waits for something outside the cluster, such as a database. It returns at once, unless the
    /// handlers of the caller's machine [hang](Self::hang_handlers).
    pub async fn may_hang(&self) {
        let Some(machine) = self.state().begin_hanging() else { return };
        while self.state().machines[machine].is(Condition::Hanging) {
            tokio::time::sleep(HANG_POLL_INTERVAL).await;
        }
    }

    #[track_caller]
    pub(super) fn with<T>(&self, name: &str, act: impl FnOnce(&mut State, usize) -> T) -> T {
        let mut state = self.state();
        let machine = state.index(name);
        act(&mut state, machine)
    }
}

/// The network.
impl World {
    /// Cuts these machines off from all others, including those that join later.
    #[track_caller]
    pub fn partition(&self, names: impl IntoIterator<Item: AsRef<str>>) {
        self.cut(Shape::Whole, names);
    }

    /// Holds back all that these machines send to the others. They still receive.
    #[track_caller]
    pub fn partition_one_way(&self, names: impl IntoIterator<Item: AsRef<str>>) {
        self.cut(Shape::OneWay, names);
    }

    /// Cuts these machines off from each other. Each still reaches all other machines.
    #[track_caller]
    pub fn partition_partly(&self, names: impl IntoIterator<Item: AsRef<str>>) {
        self.cut(Shape::Partial, names);
    }

    /// Resets the connections between two machines, and refuses new ones until the network [heals](Self::heal). Each still
    /// reaches all other machines. [`partition_partly`](Self::partition_partly) makes a link fall silent instead.
    #[track_caller]
    pub fn close_link(&self, one: &str, other: &str) {
        self.cut(Shape::Refusing, [one, other]);
    }

    /// Ends all partitions. What they held back arrives, on connections that are still open.
    pub fn heal(&self) {
        self.state().heal_all();
    }

    /// Resets all connections of a machine. The bytes in flight are lost.
    #[track_caller]
    pub fn reset_connections(&self, name: &str) {
        self.with(name, State::reset_connections);
    }

    #[track_caller]
    fn cut(&self, shape: Shape, names: impl IntoIterator<Item: AsRef<str>>) {
        let names: Vec<String> = names.into_iter().map(|name| name.as_ref().to_owned()).collect();
        let mut state = self.state();
        for name in &names {
            state.index(name);
        }
        state.cut(Cut { shape, names });
    }
}

/// Clocks and disks.
impl World {
    /// Sets the machine's wall clock ahead of the others. Zero corrects it.
    #[track_caller]
    pub fn set_clock_ahead(&self, name: &str, by: Duration) {
        self.with(name, |state, machine| state.set_clock_offset(machine, offset_ms(by)));
    }

    /// Sets the machine's wall clock behind the others. Zero corrects it.
    #[track_caller]
    pub fn set_clock_behind(&self, name: &str, by: Duration) {
        self.with(name, |state, machine| state.set_clock_offset(machine, -offset_ms(by)));
    }

    /// Lets all clocks and timers of the machine run at `rate` times the true speed.
    ///
    /// # Panics
    ///
    /// Unless the rate is between 0.1 and 100.
    #[track_caller]
    pub fn set_clock_rate(&self, name: &str, rate: f64) {
        assert!((0.1..=100.0).contains(&rate), "a clock's rate must be between 0.1 and 100, not {rate}");
        self.with(name, |state, machine| state.set_drift(machine, ((rate - 1.0) * 1e6).round() as i64));
    }

    /// Fills the disk: no file can grow until it is [repaired](Self::repair_disk).
    #[track_caller]
    pub fn fill_disk(&self, name: &str) {
        self.with(name, State::fill_disk);
    }

    /// Gives the disk a capacity of `bytes`, until it is filled or [repaired](Self::repair_disk).
    #[track_caller]
    pub fn limit_disk(&self, name: &str, bytes: u64) {
        self.with(name, |state, machine| {
            state.machines[machine].disk.set_capacity(Some(bytes));
            state.begin(machine, Condition::DiskFull, format!("its disk holds {bytes} bytes"));
        });
    }

    /// Lets each `fsync` fail until the disk is [repaired](Self::repair_disk). What it was to sync may never be stored.
    #[track_caller]
    pub fn fail_syncs(&self, name: &str) {
        self.with(name, |state, machine| state.break_syncs(machine, SyncMode::Failing));
    }

    /// Lets each `fsync` succeed without storing anything. No store survives that, so it shows that a check can fail.
    #[track_caller]
    pub fn ignore_syncs(&self, name: &str) {
        self.with(name, |state, machine| state.break_syncs(machine, SyncMode::Lying));
    }

    /// Stalls the disk until it is [repaired](Self::repair_disk). All [blocking](netkernel::host::blocking) work of the machine waits,
    /// also after a restart, and every read misses the page cache. Its tasks, timers and connections continue.
    #[track_caller]
    pub fn stall_disk(&self, name: &str) {
        self.with(name, State::stall_disk);
    }

    /// Makes room on the disk, lets `fsync` work again, and ends a stall. Damage stays.
    #[track_caller]
    pub fn repair_disk(&self, name: &str) {
        self.with(name, State::repair_disk);
        self.with(name, State::release_disk);
    }

    /// Silently damages a file, or one file of a folder. The machine may be up or down. A node's data directory is `/data`.
    ///
    /// Returns `false`, and damages nothing, if there is no such file or place.
    #[track_caller]
    #[must_use = "nothing is damaged if there is no such file or place"]
    pub fn damage_file(&self, name: &str, path: impl AsRef<Path>, damage: Damage, place: Place) -> bool {
        self.with(name, |state, machine| state.damage_file(machine, path.as_ref(), damage, place))
    }

    /// Whether the test or the nemesis has ever damaged a file of the machine.
    #[track_caller]
    #[must_use]
    pub fn was_damaged(&self, name: &str) -> bool {
        self.with(name, |state, machine| state.machines[machine].damaged_files > 0)
    }

    /// Crashes the machine and replaces its disk with an empty one. It stays down until it is restarted.
    #[track_caller]
    pub fn lose_disk(&self, name: &str) {
        self.with(name, State::lose_disk);
    }
}

/// A fault returns whether it had an effect.
impl State {
    pub(super) fn crash(&mut self, machine: usize) -> bool {
        let has_power = !self.machines[machine].is(Condition::Unpowered)
            && self.machines[machine].phase != Phase::Retired;
        if has_power {
            let loss = self.machines[machine].disk.lose_power();
            self.lose_power(machine, loss);
        }
        has_power
    }

    pub(super) fn pause(&mut self, machine: usize) -> bool {
        let can_run = self.machines[machine].can_run();
        if can_run {
            self.begin(machine, Condition::Paused, "is paused");
            self.machines[machine].was_paused = true;
        }
        can_run
    }

    pub(super) fn resume(&mut self, machine: usize) {
        self.repair(machine, Condition::Paused, "resumes");
    }

    pub(super) fn hang_handlers(&mut self, machine: usize) {
        self.begin(machine, Condition::Hanging, "its handlers hang");
    }

    pub(super) fn release_handlers(&mut self, machine: usize) {
        self.repair(machine, Condition::Hanging, "its handlers continue");
    }

    /// The machine of the running handler, if that is to hang.
    fn begin_hanging(&mut self) -> Option<usize> {
        let index = self.live_process()?.machine;
        let machine = &mut self.machines[index];
        let hangs = machine.is(Condition::Hanging) && machine.random.one_in(2);
        machine.hung_handlers += u64::from(hangs);
        hangs.then_some(index)
    }

    pub(super) fn reset_connections(&mut self, machine: usize) {
        let entry = self.record(machine, Kind::Fault, "its connections are reset");
        self.timeline.close(entry, self.now_ms);
        self.network.reset(machine);
        self.settled = None;
    }

    pub(super) fn set_clock_offset(&mut self, machine: usize, offset_ms: i64) {
        self.machines[machine].clock.offset_ms = offset_ms;
        match offset_ms {
            0 => self.repair(machine, Condition::WrongTime, "its wall clock is corrected"),
            _ => self.begin(
                machine,
                Condition::WrongTime,
                format!("its wall clock is off by {offset_ms:+} ms"),
            ),
        }
    }

    pub(super) fn set_drift(&mut self, machine: usize, drift_ppm: i64) {
        self.machines[machine].clock.set_drift(self.now_ms, drift_ppm);
        match drift_ppm {
            0 => self.repair(machine, Condition::Drifting, "its clock stops drifting"),
            _ => self.begin(machine, Condition::Drifting, format!("its clock drifts by {drift_ppm:+} ppm")),
        }
    }

    pub(super) fn fill_disk(&mut self, machine: usize) {
        self.machines[machine].disk.set_capacity(Some(0));
        self.begin(machine, Condition::DiskFull, "its disk is full");
    }

    pub(super) fn break_syncs(&mut self, machine: usize, mode: SyncMode) {
        self.machines[machine].disk.set_sync_mode(mode);
        let text = if mode == SyncMode::Lying { "its disk ignores syncs" } else { "its disk fails syncs" };
        self.begin(machine, Condition::BadSync, text);
    }

    pub(super) fn repair_disk(&mut self, machine: usize) {
        self.machines[machine].disk.set_capacity(None);
        self.machines[machine].disk.set_sync_mode(SyncMode::Honest);
        self.repair(machine, Condition::DiskFull, "its disk has room again");
        self.repair(machine, Condition::BadSync, "its disk syncs again");
    }

    pub(super) fn stall_disk(&mut self, machine: usize) {
        self.machines[machine].disk.set_page_cache(PageCache::Cold);
        self.begin(machine, Condition::DiskStalled, "its disk stalls");
    }

    pub(super) fn release_disk(&mut self, machine: usize) {
        self.machines[machine].disk.set_page_cache(PageCache::Seeded);
        self.repair(machine, Condition::DiskStalled, "its disk continues");
    }

    pub(super) fn damage_file(&mut self, machine: usize, path: &Path, damage: Damage, place: Place) -> bool {
        let Some((file, offset)) = self.machines[machine].disk.damage(path, damage, place) else {
            return false;
        };
        self.machines[machine].damaged_files += 1;
        let unit = if damage == Damage::Bit { "a bit" } else { "a sector" };
        let fault = if damage == Damage::Unreadable { "unreadable" } else { "damaged" };
        let text = format!("{unit} of {} is {fault}, at byte {offset}", file.display());
        let entry = self.record(machine, Kind::Fault, text);
        self.timeline.close(entry, self.now_ms);
        self.settled = None;
        true
    }

    pub(super) fn lose_disk(&mut self, machine: usize) {
        self.crash(machine);
        self.machines[machine].disk.wipe();
        self.record(machine, Kind::Event, "its disk is lost");
    }

    /// Ends every fault, and restarts every machine that is down.
    pub(super) fn repair_all(&mut self) {
        self.heal_all();
        for machine in self.in_service() {
            self.resume(machine);
            self.release_handlers(machine);
            self.set_clock_offset(machine, 0);
            self.set_drift(machine, 0);
            self.repair_disk(machine);
            self.release_disk(machine);
            self.boot(machine, 1);
        }
    }

    fn repair(&mut self, machine: usize, condition: Condition, text: &str) {
        if self.end(machine, condition) {
            self.record(machine, Kind::Event, text);
        }
    }
}

fn offset_ms(by: Duration) -> i64 {
    ms(by.min(OFFSET_MAX)) as i64
}

const HANG_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Some fifty years, which keeps every clock after 1970.
const OFFSET_MAX: Duration = Duration::from_secs(50 * 365 * 24 * 3_600);
