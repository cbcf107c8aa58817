//! The objects of one Raft group, and the stamps at which they give its rows.
//!
//! Committed entries are the same on every replica. So it does not matter which leader has uploaded a segment, or whether segments
//! overlap, and a deposed leader needs no fence.

use std::collections::{BTreeMap, BTreeSet};

use super::layout::{Image, Mark, Object, Part, Segment};

#[derive(Debug, Clone, Default)]
pub(crate) struct Group {
    segments: BTreeSet<Segment>,
    images: BTreeSet<Image>,
    parts: BTreeSet<Part>,
}

/// An image, and the end of the unbroken segments that follow it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Chain {
    pub(crate) image: Image,
    pub(crate) end: Mark,
}

impl Chain {
    /// A child that is not open may be that of an abandoned split.
    pub(super) fn covers(self, stamp: u64) -> bool {
        self.end.depth.is_some() && (self.image.last.stamp..=self.end.stamp).contains(&stamp)
    }
}

impl Group {
    pub(crate) fn of(files: &[String]) -> Self {
        let mut group = Self::default();
        for object in files.iter().filter_map(|file| Object::parse(file)) {
            match object {
                Object::Segment(segment) => group.segments.insert(segment),
                Object::Image(image) => group.images.insert(image),
                Object::Part(part) => group.parts.insert(part),
            };
        }
        group
    }

    pub(super) fn remove(&mut self, object: Object) {
        match object {
            Object::Segment(segment) => self.segments.remove(&segment),
            Object::Image(image) => self.images.remove(&image),
            Object::Part(part) => self.parts.remove(&part),
        };
    }

    /// Images come first, so that deleting in this order never leaves one without its parts.
    pub(super) fn objects(&self) -> impl Iterator<Item = Object> {
        let images = self.images.iter().copied().map(Object::Image);
        let parts = self.parts.iter().copied().map(Object::Part);
        images.chain(parts).chain(self.segments.iter().copied().map(Object::Segment))
    }

    pub(super) fn marks(&self) -> impl Iterator<Item = Mark> {
        self.images.iter().map(|image| image.last).chain(self.segments.iter().map(|segment| segment.last))
    }

    /// The chain of each complete image whose segments reach its last entry, the oldest first.
    pub(crate) fn chains(&self) -> Vec<Chain> {
        let runs = self.runs();
        let chain = |image: &Image| {
            let (_, end) = runs.range(..=image.base + 1).next_back()?;
            let has_parts = (0..image.parts).all(|number| self.parts.contains(&image.part(number)));
            (has_parts && end.index >= image.last.index).then_some(Chain { image: *image, end: *end })
        };
        self.images.iter().filter_map(chain).collect()
    }

    /// The first index and the end of each run of segments without a gap.
    fn runs(&self) -> BTreeMap<u64, Mark> {
        let mut runs = BTreeMap::<u64, Mark>::new();
        for segment in &self.segments {
            match runs.last_entry() {
                Some(mut run) if segment.first <= run.get().index + 1 => {
                    run.insert(segment.last.max(*run.get()));
                }
                _ => drop(runs.insert(segment.first, segment.last)),
            }
        }
        runs
    }

    /// The segments that bring an image up to a stamp that its chain covers.
    pub(crate) fn segments_after(&self, image: Image, stamp: u64) -> Vec<Segment> {
        let (mut next, mut needed) = (image.base + 1, Vec::new());
        for segment in &self.segments {
            if segment.first > next {
                break;
            }
            if segment.last.index >= next {
                next = segment.last.index + 1;
                needed.push(*segment);
                if segment.last.stamp > stamp {
                    break;
                }
            }
        }
        needed
    }

    /// The first stamp at which it is known to have each depth.
    pub(super) fn depths(&self) -> BTreeMap<u8, u64> {
        let mut depths = BTreeMap::new();
        for (depth, stamp) in self.marks().filter_map(|mark| Some((mark.depth?, mark.stamp))) {
            let first = depths.entry(depth).or_insert(stamp);
            *first = stamp.min(*first);
        }
        depths
    }

    /// Whether a segment lies beyond the end of a chain, so that entries are missing between them.
    pub(super) fn continues_after(&self, end: Mark) -> bool {
        self.segments.last().is_some_and(|segment| segment.first > end.index)
    }

    /// The objects that no point needs once it begins with this image.
    pub(super) fn replaced_by(&self, image: Image) -> impl Iterator<Item = Object> {
        self.objects().filter(move |object| match object {
            Object::Segment(segment) => {
                segment.last.index <= image.base && segment.last.index < image.last.index
            }
            Object::Image(Image { base, .. }) | Object::Part(Part { base, .. }) => *base < image.base,
        })
    }
}
