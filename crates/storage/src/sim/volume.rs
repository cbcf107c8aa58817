//! The directories, files and open handles of a simulated disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

use super::PowerLoss;
use super::content::Content;
use super::random::{Random, Survival};
use crate::file_system::{Kind, Open};

#[derive(Debug, Clone, Default)]
pub(super) struct Volume {
    /// What a process sees. The root has no entry.
    entries: Entries,
    /// The entries that are certain to survive a power loss, if their ancestors do.
    durable: Entries,
    unsynced: Vec<EntryChange>,
    files: BTreeMap<Inode, Content>,
    handles: BTreeMap<HandleId, Handle>,
    /// The last number given to an inode or a handle.
    last_number: u64,
}

type Entries = BTreeMap<PathBuf, Entry>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Inode(u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HandleId(u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MountId(pub(super) u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Entry {
    Directory,
    File(Inode),
}

/// An atomic change within one directory. A rename both removes and adds.
#[derive(Debug, Clone)]
struct EntryChange {
    removed: Option<PathBuf>,
    added: Option<(PathBuf, Entry)>,
}

#[derive(Debug, Clone)]
struct Handle {
    mount: MountId,
    inode: Inode,
    has_lock: bool,
}

impl Volume {
    pub(super) fn kind(&self, path: &Path) -> io::Result<Kind> {
        Ok(match self.entry(&normalize(path))? {
            Entry::Directory => Kind::Directory,
            Entry::File(_) => Kind::File,
        })
    }

    pub(super) fn open(&mut self, mount: MountId, path: &Path, mode: Open) -> io::Result<HandleId> {
        let inode = match self.inode(path) {
            Ok(_) if mode == Open::CreateNew => return Err(ErrorKind::AlreadyExists.into()),
            Err(_) if matches!(mode, Open::Create | Open::CreateNew) => {
                let inode = Inode(self.next_number());
                self.add(path, Entry::File(inode))?;
                self.files.insert(inode, Content::default());
                inode
            }
            found => found?,
        };
        let id = HandleId(self.next_number());
        self.handles.insert(id, Handle { mount, inode, has_lock: false });
        Ok(id)
    }

    pub(super) fn close(&mut self, id: HandleId) {
        self.handles.remove(&id);
    }

    pub(super) fn close_all(&mut self, mount: MountId) {
        self.handles.retain(|_, handle| handle.mount != mount);
    }

    pub(super) fn try_lock(&mut self, id: HandleId) -> bool {
        let is_taken = self.is_locked_by_another(id);
        self.handles.entry(id).and_modify(|handle| handle.has_lock = !is_taken);
        !is_taken
    }

    pub(super) fn unlock(&mut self, id: HandleId) {
        self.handles.entry(id).and_modify(|handle| handle.has_lock = false);
    }

    pub(super) fn is_locked_by_another(&self, id: HandleId) -> bool {
        let inode = self.handles[&id].inode;
        self.handles.iter().any(|(other, handle)| *other != id && handle.inode == inode && handle.has_lock)
    }

    pub(super) fn content(&mut self, id: HandleId) -> &mut Content {
        self.files.get_mut(&self.handles[&id].inode).expect("an open file is never collected")
    }

    pub(super) fn content_at(&mut self, path: &Path) -> io::Result<&mut Content> {
        let inode = self.inode(path)?;
        Ok(self.files.get_mut(&inode).expect("a named file is never collected"))
    }

    pub(super) fn create_dir(&mut self, path: &Path) -> io::Result<()> {
        self.add(path, Entry::Directory)
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let (entry, from, to) = (Entry::File(self.inode(from)?), normalize(from), normalize(to));
        assert_eq!(from.parent(), to.parent(), "this crate renames within one directory");
        if self.entries.get(&to) == Some(&Entry::Directory) {
            return Err(ErrorKind::IsADirectory.into());
        }
        self.change(EntryChange { removed: Some(from), added: Some((to, entry)) });
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.inode(path)?;
        self.change(EntryChange { removed: Some(normalize(path)), added: None });
        Ok(())
    }

    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<std::ffi::OsString>> {
        let directory = normalize(path);
        self.entry(&directory)?;
        let children = self.entries.keys().filter(|entry| entry.parent() == Some(&directory));
        Ok(children.filter_map(|entry| Some(entry.file_name()?.to_owned())).collect())
    }

    pub(super) fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        let directory = normalize(path);
        self.entry(&directory)?;
        for change in self.unsynced.extract_if(.., |change| change.is_in(&directory)) {
            change.apply(&mut self.durable);
        }
        self.collect_garbage();
        Ok(())
    }

    /// The space taken by all files that have a name or are open.
    pub(super) fn used_bytes(&self) -> u64 {
        let open = self.handles.values().map(|handle| handle.inode);
        let live: BTreeSet<Inode> =
            self.entries.values().filter_map(|entry| entry.inode()).chain(open).collect();
        live.iter().map(|inode| self.files[inode].used_bytes() as u64).sum()
    }

    /// Closes all files, and decides the fate of each unsynced change.
    pub(super) fn lose_power(&mut self, data: Survival, entries: Survival, random: &mut Random) -> PowerLoss {
        let mut loss = PowerLoss::default();
        for change in self.unsynced.drain(..) {
            if entries.keeps(random) {
                change.apply(&mut self.durable);
                loss.kept += 1;
            } else {
                loss.dropped += 1;
            }
        }
        // A parent sorts before its children, so one pass drops everything below a lost directory.
        self.entries.clear();
        for (path, entry) in std::mem::take(&mut self.durable) {
            if self.check_parent(&path).is_ok() {
                self.entries.insert(path, entry);
            }
        }
        self.durable.clone_from(&self.entries);
        self.handles.clear();
        self.collect_garbage();
        self.files.values_mut().for_each(|content| content.lose_power(data, random, &mut loss));
        loss
    }

    pub(super) fn wipe(&mut self) {
        // Numbers are not reused: a process that was cut off may still close its handles.
        *self = Self { last_number: self.last_number, ..Self::default() };
    }

    fn entry(&self, normalized: &Path) -> io::Result<Entry> {
        if normalized.parent().is_none() {
            return Ok(Entry::Directory);
        }
        self.entries.get(normalized).copied().ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn inode(&self, path: &Path) -> io::Result<Inode> {
        self.entry(&normalize(path))?.inode().ok_or_else(|| ErrorKind::IsADirectory.into())
    }

    fn check_parent(&self, normalized: &Path) -> io::Result<()> {
        match self.entry(normalized.parent().unwrap_or(normalized))? {
            Entry::Directory => Ok(()),
            Entry::File(_) => Err(ErrorKind::NotADirectory.into()),
        }
    }

    fn add(&mut self, path: &Path, entry: Entry) -> io::Result<()> {
        let path = normalize(path);
        if self.entry(&path).is_ok() {
            return Err(ErrorKind::AlreadyExists.into());
        }
        self.check_parent(&path)?;
        self.change(EntryChange { removed: None, added: Some((path, entry)) });
        Ok(())
    }

    fn change(&mut self, change: EntryChange) {
        change.apply(&mut self.entries);
        self.unsynced.push(change);
    }

    /// Frees the files that are closed, and that no power loss can bring back.
    fn collect_garbage(&mut self) {
        let added = self.unsynced.iter().filter_map(|change| change.added.as_ref().map(|(_, entry)| entry));
        let named = self.durable.values().chain(added).filter_map(|entry| entry.inode());
        let reachable: BTreeSet<Inode> =
            named.chain(self.handles.values().map(|handle| handle.inode)).collect();
        self.files.retain(|inode, _| reachable.contains(inode));
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

impl Entry {
    fn inode(self) -> Option<Inode> {
        match self {
            Self::Directory => None,
            Self::File(inode) => Some(inode),
        }
    }
}

impl EntryChange {
    fn is_in(&self, directory: &Path) -> bool {
        let path = self.removed.as_ref().or(self.added.as_ref().map(|(path, _)| path));
        path.and_then(|path| path.parent()) == Some(directory)
    }

    fn apply(&self, entries: &mut Entries) {
        if let Some(path) = &self.removed {
            entries.remove(path);
        }
        entries.extend(self.added.clone());
    }
}

/// The path relative to the root, without `.` and `..`.
fn normalize(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => normalized.push(name),
            Component::ParentDir => _ = normalized.pop(),
            Component::Prefix(_) | Component::RootDir | Component::CurDir => {}
        }
    }
    normalized
}
