//! The end of one group's archived log, and the listings that find and check it. They keep one page of names in memory.

use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};

use super::layout::{GroupId, Image, Mark, Object, Part, Segment};
use super::{Archive, ArchiveError};

/// How far a group is archived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tail {
    pub(crate) end: Mark,
    /// The newest image that the segments follow.
    pub(crate) image: Option<Image>,
    /// The count and size of the segments since.
    pub(crate) segments: u64,
    pub(crate) bytes: u64,
}

/// The row [`UPLOADED`](crate::rows::UPLOADED). A forced recovery keeps the row, and begins another log.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Uploaded {
    pub(crate) store: u64,
    pub(crate) generation: u64,
    pub(crate) tail: Tail,
}

impl Tail {
    pub(crate) fn new(end: Mark, image: Option<Image>) -> Self {
        Self { end, image, segments: 0, bytes: 0 }
    }

    pub(crate) fn add_segment(&mut self, last: Mark, bytes: u64) {
        self.end = last;
        self.segments = self.segments.saturating_add(1);
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

impl Archive {
    pub(crate) async fn newest_image(&self, group: GroupId) -> Result<Option<Image>, ArchiveError> {
        let mut newest = None;
        let visit = |object| {
            let Object::Image(image) = object else { return ControlFlow::Break(()) };
            newest = newest.max(Some(image));
            ControlFlow::Continue(())
        };
        self.visit_from(group, "image-".to_owned(), visit).await?;
        Ok(newest)
    }

    pub(crate) async fn has_parts(&self, group: GroupId, image: Image) -> Result<bool, ArchiveError> {
        let mut parts = 0;
        let visit = |object| match object {
            Object::Part(part) if part == image.part(part.number) => {
                parts += 1;
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(()),
        };
        self.visit_from(group, format!("{}-{:x}-", Part::prefix(image.base), image.id), visit).await?;
        Ok(parts >= image.parts)
    }

    /// The end of the unbroken segments from an entry on, without an image. `None` if none has that entry or the next.
    ///
    /// It may be too early: a listing beside a merge can miss both the merged segment and its parts.
    pub(crate) async fn tail_from(&self, group: GroupId, index: u64) -> Result<Option<Tail>, ArchiveError> {
        let mut tail = None::<Tail>;
        // Names sort by their last entry, so a segment that bridges a hole also covers all that were skipped.
        let visit = |object| {
            if let Object::Segment(segment) = object
                && segment.first <= tail.map_or(index, |tail| tail.end.index) + 1
            {
                tail.get_or_insert(Tail::new(segment.last, None)).add_segment(segment.last, segment.bytes);
            }
            ControlFlow::Continue(())
        };
        self.visit_from(group, Segment::prefix(index), visit).await?;
        Ok(tail)
    }

    /// Unlike a `Listing` it asks for no page twice, because a leader may wait for it.
    async fn visit_from(
        &self,
        group: GroupId,
        mut after: String,
        mut visit: impl FnMut(Object) -> ControlFlow<()>,
    ) -> Result<(), ArchiveError> {
        let folder = group.folder();
        loop {
            let mut page = self.list_page(&folder, &after).await?;
            let flow = page.files.iter().filter_map(|file| Object::parse(file)).try_for_each(&mut visit);
            match page.files.pop() {
                Some(last) if page.has_more && flow.is_continue() => after = last,
                _ => return Ok(()),
            }
        }
    }
}

/// Under which number `wire.lock` keeps the shape of [`Uploaded`].
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const FORMAT: u32 = 1;
