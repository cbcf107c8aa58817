//! A seeded owner of files, compared with a `BTreeMap`. After each operation, a crash at each of its steps must leave the rows of
//! before or after it. Such a crash also tears writes. Meanwhile the disk fills, fails, and damages files.

use std::path::Path;
use std::sync::Arc;

use sim::{Random, Seeds};
use sorted::{Error, Folder, Merge, Order, SortedFile, Stack};
use storage::sim::{Damage, Disk, Place};

use crate::support::*;

const FOLDER: &str = "/files";
/// In another directory, so that its sync makes no name of a file durable.
const LIST: &str = "/list";
const KEYS: usize = 40;

/// What the owner does wrong, to show that the test notices.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Mistake {
    SkipsTheSyncOfTheFolder,
    RemovesBeforeItCommits,
}

struct Owner {
    folder: Folder,
    stack: Stack,
    merges: Vec<Merge>,
    replaced: Vec<Arc<SortedFile>>,
    mistake: Option<Mistake>,
}

impl Owner {
    /// The list has the ids of the files.
    fn start(mistake: Option<Mistake>) -> Result<Self, Error> {
        // A killed process may have left its last list unsynced.
        storage::sync_dir(Path::new("/"))?;
        let (list, folder) = (storage::read(Path::new(LIST))?, Folder::new(Path::new(FOLDER), tiny()));
        let ids = Vec::from_iter(list.as_chunks().0.iter().map(|id| u64::from_le_bytes(*id)));
        let files = ids.iter().map(|id| folder.open(*id)).collect::<Result<_, _>>()?;
        folder.remove_unlisted(|id| ids.contains(&id))?;
        Ok(Self { folder, stack: Stack::new(files), merges: Vec::new(), replaced: Vec::new(), mistake })
    }

    fn commit(&mut self, stack: Stack) -> Result<(), Error> {
        if self.mistake != Some(Mistake::SkipsTheSyncOfTheFolder) {
            self.folder.sync()?;
        }
        let is_kept = |old: &&Arc<SortedFile>| stack.files().iter().any(|new| new.id() == old.id());
        self.replaced.extend(self.stack.files().iter().filter(|old| !is_kept(old)).cloned());
        self.stack = stack;
        if self.mistake == Some(Mistake::RemovesBeforeItCommits) {
            self.folder.remove_unread(&mut self.replaced)?;
        }
        let ids = self.stack.files().iter().flat_map(|file| file.id().to_le_bytes());
        storage::replace(Path::new(LIST), &Vec::from_iter(ids))?;
        self.folder.remove_unread(&mut self.replaced)
    }

    fn write(&mut self, changes: &Changes, random: &mut Random) -> Result<(), Error> {
        self.commit(write(&self.stack, &self.folder, random.bits(), changes)?)
    }

    /// Merges may overlap here. The later of two is then outdated.
    fn merge(&mut self, random: &mut Random) -> Result<(), Error> {
        if self.merges.len() < 1 + random.index(3) {
            let writer = self.folder.create(random.bits());
            self.merges.push(match random.one_in(8) {
                true => Merge::of_all(&self.stack, writer),
                false => Merge::of_newest(&self.stack, 1 + random.index(4), writer),
            });
        }
        let mut merge = self.merges.swap_remove(random.index(self.merges.len()));
        match merge.step(&self.stack) {
            Ok(Some(merged)) => self.stack.with_merged(&merged).and_then(|stack| self.commit(stack)),
            Ok(None) => {
                self.merges.push(merge);
                Ok(())
            }
            Err(Error::Outdated) => merge.discard(),
            Err(error) => Err(error),
        }
    }
}

/// Runs of deletions make gaps, and later rows split them.
fn changes(random: &mut Random) -> Changes {
    let first = random.index(KEYS);
    let mut changes = delete(first..first + random.index(2) * random.index(16));
    for _ in 0..random.index(8) {
        let value = random.bits().to_string().repeat(random.index(2) * random.index(4));
        changes.insert(key(random.index(KEYS)), (!random.one_in(4)).then(|| value.into()));
    }
    changes
}

/// `Ok(false)` if a lookup or a scan differs from the model.
fn agrees(stack: &Stack, model: &Rows, random: &mut Random) -> Result<bool, Error> {
    let mut is_same = all(stack)? == *model;
    for _ in 0..3 {
        let (from, until) = (key(random.index(KEYS)), key(random.index(KEYS + 2)));
        let within = |from: &[u8], until: &[u8]| {
            let rows = model.iter().filter(|(key, _)| (from..until).contains(&&key[..]));
            Vec::from_iter(rows.map(|(key, value)| (key.clone(), value.clone())))
        };
        let mut expected = within(&from, &until);
        is_same &= scan(stack, &from, &until, Order::Ascending)? == expected;
        expected.reverse();
        is_same &= scan(stack, &from, &until, Order::Descending)? == expected;
        is_same &= stack.get(&from)?.as_ref() == model.get(&from);

        let mut around = stack.scan(&from, &until, Order::Ascending)?;
        around.try_for_each(|row| row.map(drop))?;
        let (lowest, highest) = (around.empty_from(), around.next_key().unwrap_or(END));
        is_same &= lowest <= from && within(&lowest, highest) == within(&from, &until);
    }
    Ok(is_same)
}

fn recovered(image: &Disk) -> Result<Rows, Error> {
    let _process = image.mount().enter();
    all(&Owner::start(None)?.stack)
}

fn simulate(seed: u64, mistake: Option<Mistake>) -> Result<(), String> {
    let (disk, mut random, mut model) = (Disk::new(seed), Random::new(seed), Rows::new());
    let process = disk.mount().enter();
    storage::create_dir_all(Path::new(FOLDER)).and_then(|()| storage::replace(Path::new(LIST), &[])).unwrap();
    drop(process);
    for _ in 0..4 {
        let mount = disk.mount();
        let _process = mount.enter();
        let mut owner = Owner::start(mistake).map_err(|error| format!("a start fails: {error}"))?;
        let mut snapshot = (owner.stack.clone(), model.clone());
        for _ in 0..16 {
            if random.one_in(8) {
                snapshot = (owner.stack.clone(), model.clone());
            }
            let is_running = operate(&disk, &mut owner, &mut model, &mut random)?;
            if !is_running {
                break;
            }
            for (stack, rows) in [(&owner.stack, &model), (&snapshot.0, &snapshot.1)] {
                if !agrees(stack, rows, &mut random).map_err(|error| format!("a read fails: {error}"))? {
                    return Err(format!("{stack:?} differs from its model"));
                }
            }
        }
        damage_is_never_read(&disk.copy(), &model, &mut random)?;
        // The operation that has failed may have committed all the same.
        mount.cut_off();
        if random.one_in(2) {
            disk.lose_power();
        }
        model = recovered(&disk.copy()).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Performs one operation, perhaps on a bad disk. Returns whether it has succeeded.
fn operate(disk: &Disk, owner: &mut Owner, model: &mut Rows, random: &mut Random) -> Result<bool, String> {
    let (before, changes) = (model.clone(), random.one_in(3).then(|| changes(random)));
    for (key, value) in changes.clone().unwrap_or_default() {
        match value {
            Some(value) => model.insert(key, value),
            None => model.remove(&key),
        };
    }
    let fault = random.index(24);
    match fault {
        0 => disk.set_capacity(Some(disk.used_bytes() + random.below(200))),
        1 => disk.fail_after(Some(random.below(8))),
        _ => {}
    }
    let recording = disk.record();
    let outcome = match &changes {
        Some(changes) => owner.write(changes, random),
        None => owner.merge(random),
    };
    disk.set_capacity(None);
    disk.fail_after(None);
    match &outcome {
        Err(Error::File(_)) if fault < 2 => {}
        Err(error) => return Err(format!("an operation fails: {error}")),
        Ok(()) => {}
    }
    let during = recording.crash_images(5).map(|image| (image, true));
    for (image, may_be_before) in during.chain(disk.crash_images(5).map(|image| (image, outcome.is_err()))) {
        let rows = recovered(&image).map_err(|error| format!("after a crash: {error}"))?;
        if rows != *model && !(may_be_before && rows == before) {
            return Err(format!("after a crash the rows are {rows:?}"));
        }
    }
    if outcome.is_err() {
        *model = recovered(&disk.copy()).map_err(|error| error.to_string())?;
    }
    Ok(outcome.is_ok())
}

fn damage_is_never_read(copy: &Disk, model: &Rows, random: &mut Random) -> Result<(), String> {
    let _process = copy.mount().enter();
    let damage = *random.pick(&[Damage::Bit, Damage::Sector, Damage::Unreadable]).unwrap();
    let _if_it_has_a_file = copy.damage(Path::new(FOLDER), damage, Place::Random);
    match Owner::start(None).and_then(|owner| agrees(&owner.stack, model, random)) {
        Ok(true) | Err(Error::Damaged { .. }) => Ok(()),
        other => Err(format!("after {damage:?}: {other:?}")),
    }
}

#[test]
fn the_rows_are_those_of_the_model_through_crashes_and_bad_disks() {
    Seeds::new(0..tier::pick!(4, 200)).check(|seed| simulate(seed, None));
}

#[test]
fn the_model_finds_each_mistake_of_an_owner() {
    for mistake in [Mistake::SkipsTheSyncOfTheFolder, Mistake::RemovesBeforeItCommits] {
        assert!((0..50).any(|seed| simulate(seed, Some(mistake)).is_err()), "{mistake:?}");
    }
}
