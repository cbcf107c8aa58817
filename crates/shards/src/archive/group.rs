//! What a listing shows about one Raft group, and the stamps at which its objects give its rows.
//!
//! Committed entries are the same on every replica. So it does not matter which leader has uploaded a segment, or whether segments
//! overlap, and a deposed leader needs no fence.

use std::collections::{BTreeMap, BTreeSet};

use super::layout::{Image, Mark, Object, Part, Segment};
use super::listing::{Listing, Runs};
use super::timeline::Timeline;
use super::{Archive, ArchiveError};

/// It has no list of segments, which may be millions, and which merges replace.
#[derive(Debug, Clone, Default)]
pub(super) struct Group {
    images: BTreeSet<Image>,
    /// The numbers of the parts, by the base and the id of their image.
    parts: BTreeMap<(u64, u64), BTreeSet<u64>>,
    runs: Runs,
    first_segment: Option<Segment>,
    chains: Vec<Chain>,
    /// The first stamp at which it is known to have each depth.
    pub(super) depths: BTreeMap<u8, u64>,
    /// Its first and last mark that have a stamp.
    pub(super) oldest: Option<Mark>,
    pub(super) newest: Option<Mark>,
    pub(super) timeline: Timeline,
    pub(super) bytes: u64,
}

/// An image, and the end of the unbroken segments that follow it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Chain {
    pub(super) image: Image,
    /// Its first stamp. The empty image of a child counts from the split that has made this generation.
    pub(super) from: u64,
    pub(super) end: Mark,
}

impl Chain {
    /// A child that is not open may be that of an abandoned split.
    pub(super) fn covers(self, stamp: u64) -> bool {
        self.end.depth.is_some() && (self.from..=self.end.stamp).contains(&stamp)
    }
}

impl Archive {
    pub(super) async fn summarize(
        &self,
        listing: &mut Listing<'_>,
        unreadable: &BTreeSet<Object>,
    ) -> Result<Group, ArchiveError> {
        let mut group = Group { timeline: Timeline::new(self.merged_step_max_ms()), ..Group::default() };
        while let Some(object) = listing.next().await? {
            if !unreadable.contains(&object) {
                group.add(object);
            }
        }
        group.chains = group.images.iter().filter_map(|image| group.chain(*image)).collect();
        Ok(group)
    }
}

impl Group {
    fn add(&mut self, object: Object) {
        match object {
            Object::Part(Part { base, image, number }) => {
                self.parts.entry((base, image)).or_default().insert(number);
            }
            Object::Image(image) => {
                self.images.insert(image);
                self.note(image.last, image.bytes);
            }
            Object::Segment(segment) => {
                self.first_segment.get_or_insert(segment);
                self.runs.add(segment);
                self.timeline.add(segment);
                self.note(segment.last, segment.bytes);
            }
        }
    }

    fn note(&mut self, mark: Mark, bytes: u64) {
        self.bytes = self.bytes.saturating_add(bytes);
        if let Some(depth) = mark.depth {
            let since = self.depths.entry(depth).or_insert(mark.stamp);
            *since = mark.stamp.min(*since);
        }
        if mark.stamp > 0 {
            self.oldest = self.oldest.filter(|oldest| oldest.stamp <= mark.stamp).or(Some(mark));
            self.newest = self.newest.filter(|newest| newest.stamp > mark.stamp).or(Some(mark));
        }
    }

    fn chain(&self, image: Image) -> Option<Chain> {
        let &(_, end) = self.runs.0.iter().rfind(|(first, _)| *first <= image.base + 1)?;
        let parts = self.parts.get(&(image.base, image.id));
        let has_parts = (0..image.parts).all(|number| parts.is_some_and(|parts| parts.contains(&number)));
        let born = self.depths.values().copied().chain(self.oldest.map(|mark| mark.stamp)).min();
        let from = image.last.stamp.max(born.unwrap_or(0));
        (has_parts && end.index >= image.last.index).then_some(Chain { image, from, end })
    }

    /// The chain of each complete image whose segments reach its last entry, the oldest first.
    pub(super) fn chains(&self) -> &[Chain] {
        &self.chains
    }

    /// The marks at which a period may begin or end.
    pub(super) fn edges(&self) -> impl Iterator<Item = Mark> {
        self.images.iter().map(|image| image.last).chain(self.runs.0.iter().map(|(_, end)| *end))
    }

    /// Whether a segment lies beyond the end of a chain, so that entries are missing between them.
    pub(super) fn continues_after(&self, end: Mark) -> bool {
        self.runs.0.last().is_some_and(|(first, _)| *first > end.index)
    }

    /// Whether it has owned the keys of a child that is born at this depth.
    pub(super) fn was_below(&self, depth: u8) -> bool {
        self.depths.range(..depth).next().is_some()
    }

    pub(super) fn images(&self) -> impl Iterator<Item = Image> {
        self.images.iter().copied()
    }

    pub(super) fn parts(&self) -> impl Iterator<Item = Part> {
        self.parts.iter().flat_map(|(&(base, image), numbers)| {
            numbers.iter().map(move |&number| Part { base, image, number })
        })
    }

    /// The entries with which its first and its last segment end.
    pub(super) fn segment_ends(&self) -> Option<(u64, u64)> {
        Some((self.first_segment?.last.index, self.runs.0.last()?.1.index))
    }
}
