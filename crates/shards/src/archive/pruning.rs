//! Deletes the objects that no point within `keep` needs.
//!
//! Each deletion rests on objects that the listing has shown, and never on the lack of one that may have been merged. So a listing
//! that is incomplete or old only keeps more.

use std::time::Duration;

use netkernel::host;

use super::ArchiveError;
use super::history::{History, Source};
use super::layout::{GroupId, Object};
use super::listing::Listing;
use super::replay::{NODE_BYTES, ReadFailure, Replay, Unread};

/// What is obsolete in a group: the images that begin before one entry, and the segments that end before another.
#[derive(Clone, Copy)]
struct Obsolete {
    group: GroupId,
    images_before: u64,
    segments_before: u64,
}

impl History {
    /// The latest time after which the archive has `keep` of history. A long time without uploads hardly counts, so neither an outage
    /// nor a clock that leaps ahead uses that up.
    pub(crate) fn kept_since_ms(&self, keep: Duration) -> u64 {
        let mut kept = Duration::ZERO;
        for stretch in self.generations(0).flat_map(|(_, group)| &group.timeline.stretches).rev() {
            kept += Duration::from_millis(stretch.kept_ms);
            if kept >= keep {
                return stretch.since_ms;
            }
        }
        0
    }

    /// Deletes the objects that no point from `horizon_ms` on needs. It first reads those that replace them.
    pub(crate) async fn prune(&self, horizon_ms: u64) -> Result<(), ArchiveError> {
        // Only a point that can be restored replaces older objects. So the last one stays, however long uploads have failed.
        let horizon = self.stamp_at(horizon_ms);
        let point =
            self.spans().into_iter().rfind(|(from, _)| *from <= horizon).map(|(_, until)| until.min(horizon));
        let sources = point.and_then(|point| self.sources(point)).unwrap_or_default();
        let obsolete = Vec::from_iter(self.groups.keys().filter_map(|group| self.obsolete(*group, &sources)));
        for &source in &sources {
            let replaces = |it: &Obsolete| {
                self.successor(it.group, &sources).is_some_and(|successor| successor.group == source.group)
            };
            if !obsolete.iter().any(replaces) {
                continue;
            }
            match self.check_image(source).await {
                Ok(()) => {}
                Err(ReadFailure::Final(error)) => return Err(error),
                Err(ReadFailure::Object(group, object, Unread::Damaged)) => {
                    let mut sound = self.clone();
                    sound.list_without(group, [object]).await?;
                    let nearest = sound.nearest(source.chain.from);
                    return Err(ArchiveError::Damaged { object: group.name(object), nearest });
                }
                // Another node has pruned further. Or else the next survey finds a gap.
                Err(ReadFailure::Object(_, _, Unread::Missing) | ReadFailure::Entry(..)) => return Ok(()),
            }
        }
        for obsolete in obsolete {
            self.delete(obsolete).await?;
            host::reached("an object of the archive is pruned");
        }
        Ok(())
    }

    /// What these sources replace of a group. `None` if that is nothing.
    fn obsolete(&self, id: GroupId, sources: &[Source]) -> Option<Obsolete> {
        let group = &self.groups[&id];
        // The segment with which a child opens is never merged, so no listing misses it.
        let is_abandoned = group.depths.is_empty()
            && self.generations(id.shard).any(|(other, _)| other.generation > id.generation);
        let is_replaced_by = |successor: Source| {
            // A child whose split a recovery has undone may be needed by another recovery, and then goes on.
            let has_ended = group.newest.is_none_or(|newest| newest.stamp < successor.chain.from);
            successor.group.generation > id.generation && (successor.group.shard == id.shard || has_ended)
        };
        let (images_before, segments_before) = match self.successor(id, sources) {
            Some(Source { group, chain, .. }) if group == id => {
                (chain.image.base, chain.image.last.index.min(chain.image.base + 1))
            }
            successor if is_abandoned || successor.is_some_and(is_replaced_by) => {
                (u64::MAX, group.segment_ends().map_or(0, |(_, last)| last + 1))
            }
            _ => return None,
        };
        let mut bases = group.images().map(|image| image.base).chain(group.parts().map(|part| part.base));
        let has_any = bases.any(|base| base < images_before)
            || group.segment_ends().is_some_and(|(first, _)| first < segments_before);
        has_any.then_some(Obsolete { group: id, images_before, segments_before })
    }

    /// The source that has the keys of a group: that of its shard, or else of the nearest ancestor.
    fn successor(&self, group: GroupId, sources: &[Source]) -> Option<Source> {
        let mut line = std::iter::successors(Some(group.shard), |shard| self.store.parent(*shard));
        line.find_map(|shard| sources.iter().find(|source| source.group.shard == shard).copied())
    }

    /// Reads a shard's image, and the entries that make it exact.
    async fn check_image(&self, source: Source) -> Result<(), ReadFailure> {
        let parts = Vec::from_iter(0..source.chain.image.parts);
        let mut replay = Replay::begin(self, (source, source.chain.from), parts, NODE_BYTES).await?;
        while replay.next().await?.is_some() {}
        Ok(())
    }

    /// Images go first, so that none is left without its parts.
    async fn delete(
        &self,
        Obsolete { group: id, images_before, segments_before }: Obsolete,
    ) -> Result<(), ArchiveError> {
        let group = &self.groups[&id];
        let images =
            Vec::from_iter(group.images().filter(|image| image.base < images_before).map(Object::Image));
        self.delete_objects(id, &images).await?;
        let parts = Vec::from_iter(group.parts().filter(|part| part.base < images_before).map(Object::Part));
        self.delete_objects(id, &parts).await?;
        let mut listing = Listing::after(&self.archive, id, 0);
        let mut segments = Vec::new();
        while let Some(segment) = listing.next_segment().await?.filter(|it| it.last.index < segments_before) {
            segments.push(Object::Segment(segment));
            if segments.len() == DELETIONS_MAX {
                self.delete_objects(id, &std::mem::take(&mut segments)).await?;
            }
        }
        self.delete_objects(id, &segments).await
    }

    async fn delete_objects(&self, group: GroupId, objects: &[Object]) -> Result<(), ArchiveError> {
        for objects in objects.chunks(DELETIONS_MAX) {
            let names = Vec::from_iter(objects.iter().map(|object| group.name(*object)));
            self.archive.delete_all(&names).await?;
        }
        Ok(())
    }
}

/// One request to a bucket.
const DELETIONS_MAX: usize = 1_000;
