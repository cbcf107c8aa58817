//! Checks objects against their names and checksums: all at once for an operator, and slowly in a node.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use netkernel::host;

use super::history::{History, Period};
use super::layout::{GroupId, Image, Object, Part, Segment, is_sound};
use super::listing::Listing;
use super::merging::DAMAGED_MAX;
use super::reading::Transfer;
use super::{Archive, ArchiveError, REQUESTS_AT_ONCE};

/// What [`History::verify`] has found.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verified {
    /// How many objects were read.
    pub objects: u64,
    /// The names of those that fail their checksum.
    pub damaged: Vec<String>,
    /// What can be restored without them.
    pub periods: Vec<Period>,
}

/// Reads one object after another, and remembers the damaged ones until they are gone.
#[derive(Default)]
pub(crate) struct Scrub {
    /// The groups that are left of this pass, each with the name after which it goes on.
    groups: VecDeque<(GroupId, String)>,
    objects: VecDeque<(GroupId, Object)>,
    damaged: BTreeSet<String>,
    /// The first object that could not be read although the archive answered, and the error.
    unreadable: Option<(String, String)>,
}

impl History {
    /// Reads every object, and checks it against its name and checksum.
    ///
    /// # Errors
    ///
    /// [`ArchiveError::Unusable`]
    pub async fn verify(&self, mut progress: impl FnMut(Transfer) + Send) -> Result<Verified, ArchiveError> {
        let bytes_total = self.groups.values().map(|group| group.bytes).fold(0, u64::saturating_add);
        let mut transfer = Transfer { bytes: 0, bytes_total };
        let mut verified = Verified { objects: 0, damaged: Vec::new(), periods: Vec::new() };
        let mut sound = self.clone();
        for &group in self.groups.keys() {
            let mut count = |bytes: usize, damaged: Option<String>| {
                verified.objects += 1;
                verified.damaged.extend(damaged);
                transfer.bytes = bytes_total.min(transfer.bytes + bytes as u64);
                progress(transfer);
            };
            let unreadable = self.verify_group(group, &mut count).await?;
            sound.list_without(group, unreadable).await?;
        }
        // What was uploaded meanwhile may not have been read.
        let until = self.periods().last().map(|period| period.until);
        let read = |period: Period| Some(Period { until: period.until.min(until?), ..period });
        verified
            .periods
            .extend(sound.periods().into_iter().filter_map(read).filter(|it| it.from <= it.until));
        Ok(verified)
    }

    /// Returns the objects that are damaged or have vanished.
    async fn verify_group(
        &self,
        group: GroupId,
        count: &mut (dyn FnMut(usize, Option<String>) + Send),
    ) -> Result<BTreeSet<Object>, ArchiveError> {
        let end = self.groups[&group].segment_ends().map_or(0, |(_, last)| last);
        let mut listing = Listing::new(&self.archive, group);
        let mut unreadable = BTreeSet::new();
        loop {
            let mut objects = Vec::new();
            while objects.len() < OBJECTS_MAX
                && let Some(object) = listing.next().await?
            {
                let is_new = matches!(object, Object::Segment(segment) if segment.first > end);
                if !is_new && !unreadable.contains(&object) {
                    objects.push(object);
                }
            }
            if objects.is_empty() {
                return Ok(unreadable);
            }
            let fetch = |object| async move { (object, self.archive.fetch(group, object).await) };
            let mut reads = stream::iter(objects).map(fetch).buffered(REQUESTS_AT_ONCE).boxed();
            while let Some((object, content)) = reads.next().await {
                let Some(content) = content? else {
                    unreadable.insert(object);
                    let Object::Segment(segment) = object else { continue };
                    // A merged segment may have replaced it.
                    listing = Listing::after(&self.archive, group, segment.last.index.saturating_sub(1));
                    break;
                };
                let damaged = Some(group.name(object)).filter(|name| !is_sound(name, &content));
                if damaged.is_some() {
                    unreadable.insert(object);
                }
                count(content.len(), damaged);
            }
        }
    }
}

impl Scrub {
    /// Begins a pass, unless one is running. It begins anywhere, because a leader may never last for a whole one.
    pub(crate) fn plan(&mut self, history: &History) {
        if !self.groups.is_empty() || !self.objects.is_empty() || history.groups.is_empty() {
            return;
        }
        self.groups.extend(history.groups.keys().map(|group| (*group, String::new())));
        self.groups.rotate_left((host::random() % self.groups.len() as u64) as usize);
        let (group, _) = self.groups[self.groups.len() - 1];
        if let Some((first, last)) = history.groups[&group].segment_ends() {
            let index = first + host::random() % (last - first + 1);
            let prefix = if host::random().is_multiple_of(2) { Part::prefix } else { Segment::prefix };
            self.groups.push_front((group, prefix(index)));
        }
    }

    /// Reads one object or one page of names, and returns how long to rest. After an error it goes on with the next object or group.
    pub(crate) async fn step(&mut self, archive: &Archive) -> Result<Duration, ArchiveError> {
        if let Some((group, object)) = self.objects.pop_front() {
            let name = group.name(object);
            let content = match archive.patient().fetch(group, object).await {
                Ok(Some(content)) => content,
                Ok(None) => return Ok(REST),
                Err(error) => {
                    // The uploads report an archive that fails as a whole.
                    archive.list_top().await?;
                    self.unreadable.get_or_insert((name, error.to_string()));
                    return Err(error);
                }
            };
            host::reached("a node verifies an object of the archive");
            if !is_sound(&name, &content) {
                self.note_damage(&name);
            }
            return Ok(REST + Duration::from_secs(content.len() as u64 / BYTES_PER_SECOND));
        }
        if let Some((group, after)) = self.groups.pop_front() {
            let page = archive.list_page(&group.folder(), &after).await?;
            let files = &page.files[..page.files.len().min(OBJECTS_MAX)];
            self.objects.extend(files.iter().filter_map(|file| Some((group, Object::parse(file)?))));
            if let Some(last) = files.last().filter(|_| page.has_more || files.len() < page.files.len()) {
                self.groups.push_front((group, last.clone()));
            }
        }
        Ok(REST)
    }

    pub(crate) fn note_damage(&mut self, object: &str) {
        if self.damaged.len() < DAMAGED_MAX && self.damaged.insert(object.to_owned()) {
            tracing::warn!(object, "an object of the archive is damaged");
        }
    }

    /// For each damaged object: its group, and the first base of an image that does not need it.
    pub(crate) fn sound_bases(&self) -> Vec<(GroupId, u64)> {
        let sound_base = |name: &String| {
            let (folder, file) = name.split_once('/')?;
            let base = match Object::parse(file)? {
                Object::Segment(segment) => segment.last.index,
                Object::Image(Image { base, .. }) | Object::Part(Part { base, .. }) => base.saturating_add(1),
            };
            Some((GroupId::parse(folder)?, base))
        };
        self.damaged.iter().filter_map(sound_base).collect()
    }

    /// What is wrong with one object.
    pub(crate) fn failure(&self) -> Option<String> {
        if let Some(object) = self.damaged.first() {
            return Some(format!("the object {object} is damaged: {REMEDY}"));
        }
        self.unreadable.as_ref().map(|(object, error)| format!("the object {object} cannot be read: {error}"))
    }

    /// Forgets the objects that were deleted or repaired, up to the first that was not.
    pub(crate) async fn recheck(&mut self, archive: &Archive) -> Result<(), ArchiveError> {
        if let Some((name, _)) = &self.unreadable
            && archive.get_large(name).await.is_ok()
        {
            self.unreadable = None;
        }
        while let Some(name) = self.damaged.first() {
            if archive.get_large(name).await?.is_some_and(|content| !is_sound(name, &content)) {
                break;
            }
            self.damaged.pop_first();
        }
        Ok(())
    }
}

const REMEDY: &str = "delete it, and the others that `durable archive --verify` names";
/// A page of a bucket.
const OBJECTS_MAX: usize = 1_000;
/// Requests and traffic cost money: this is 1.3 million requests a month at most, or 170 GB.
const REST: Duration = Duration::from_secs(2);
const BYTES_PER_SECOND: u64 = 64 << 10;
