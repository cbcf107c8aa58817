//! Walks over the objects of a group, a page at a time, while others merge them.
//!
//! A listing is not atomic. It may pass the place of a merged segment before that is uploaded, and reach the parts after they are
//! deleted. The next listing then has the merged segment. So a hole in the log, and its end, count only when they are seen twice.

use std::collections::BTreeSet;

use netkernel::host;

use super::layout::{GroupId, Mark, Object, Segment};
use super::{Archive, ArchiveError};

/// It gives the parts, then the images, and then the segments by their last entries.
pub(super) struct Listing<'a> {
    archive: &'a Archive,
    folder: String,
    files: std::vec::IntoIter<String>,
    /// Where the next page begins. `None` after the last.
    after: Option<String>,
    /// The last entry of the segments so far.
    index: u64,
    /// Those of the previous page, each as the entries on both sides.
    holes: BTreeSet<(u64, u64)>,
    /// The last entry of the log, when a page last reached its end.
    end: Option<u64>,
    /// How many pages in a row have given nothing.
    repeats: u32,
    /// The names of its largest page.
    pub(super) page_max: usize,
}

/// The first entry and the end of each run of segments without a hole.
#[derive(Debug, Clone, Default)]
pub(super) struct Runs(pub(super) Vec<(u64, Mark)>);

impl<'a> Listing<'a> {
    pub(super) fn new(archive: &'a Archive, group: GroupId) -> Self {
        Self {
            archive,
            folder: group.folder(),
            files: Vec::new().into_iter(),
            after: Some(String::new()),
            index: 0,
            holes: BTreeSet::new(),
            end: None,
            repeats: 0,
            page_max: 0,
        }
    }

    /// Only the segments that end after this entry.
    pub(super) fn after(archive: &'a Archive, group: GroupId, index: u64) -> Self {
        Self { after: Some(Segment::prefix(index + 1)), index, ..Self::new(archive, group) }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Object>, ArchiveError> {
        loop {
            // A page may be large.
            tokio::task::coop::consume_budget().await;
            if let Some(object) = self.files.find_map(|file| Object::parse(&file)) {
                if let Object::Segment(segment) = object {
                    self.index = segment.last.index;
                }
                return Ok(Some(object));
            }
            self.files = Vec::new().into_iter();
            let Some(after) = self.after.clone() else { return Ok(None) };
            self.turn_page(after).await?;
        }
    }

    pub(super) async fn next_segment(&mut self) -> Result<Option<Segment>, ArchiveError> {
        while let Some(object) = self.next().await? {
            if let Object::Segment(segment) = object {
                return Ok(Some(segment));
            }
        }
        Ok(None)
    }

    /// Takes the next names, as far as the first hole that is new.
    async fn turn_page(&mut self, after: String) -> Result<(), ArchiveError> {
        let page = self.archive.list_page(&self.folder, &after).await?;
        let mut files = page.files;
        self.page_max = self.page_max.max(files.len());
        let (holes, end) = self.holes_and_end(&files).await;
        let mut is_last = false;
        if !page.has_more {
            is_last = self.end.is_some_and(|seen| seen <= end);
            self.end = Some(end);
        }
        if let Some((index, _)) = holes.difference(&self.holes).next().filter(|_| self.repeats < REPEATS_MAX)
        {
            host::reached("a hole in the archive is listed again");
            let beyond = Segment::prefix(index + 1);
            files.truncate(files.partition_point(|file| *file < beyond));
            is_last = false;
        }
        self.holes = holes;
        self.repeats = if files.is_empty() { self.repeats + 1 } else { 0 };
        self.after = (!is_last).then(|| files.last().cloned().unwrap_or(after));
        self.files = files.into_iter();
        Ok(())
    }

    async fn holes_and_end(&self, files: &[String]) -> (BTreeSet<(u64, u64)>, u64) {
        let mut runs = Runs::default();
        for file in files {
            tokio::task::coop::consume_budget().await;
            if let Some(Object::Segment(segment)) = Object::parse(file) {
                runs.add(segment);
            }
        }
        let mut holes = BTreeSet::new();
        let mut index = self.index;
        for (first, end) in runs.0 {
            if first > index + 1 {
                holes.insert((index, first));
            }
            index = end.index;
        }
        (holes, index)
    }
}

impl Runs {
    /// Takes segments in the order of a listing. A merged one follows its parts, and closes the holes between them.
    pub(super) fn add(&mut self, Segment { mut first, mut last, .. }: Segment) {
        while let Some((earlier, end)) = self.0.pop_if(|(_, end)| first <= end.index + 1) {
            first = first.min(earlier);
            last = last.max(end);
        }
        self.0.push((first, last));
    }
}

/// While a log is pruned, the hole at its beginning is a new one each time.
const REPEATS_MAX: u32 = 8;
