//! The effects of a merged record on events, links, rumours and storage.

use netcore::NodeId;

use super::HOT_MAX;
use crate::event::{Cause, Event};
use crate::proto::machine::Machine;
use crate::proto::ports::Now;
use crate::proto::roster::{Context, Entry, Fact, Floor, Record, Unmerged};

/// The result of merging a frame's records.
pub(crate) struct Merged {
    /// Whether anything was new.
    pub(crate) has_news: bool,
    /// Whether all of them could be merged.
    pub(crate) is_whole: bool,
}

impl Machine {
    /// Merges a record that this node wrote, and spreads it.
    pub(crate) fn merge_own(&mut self, record: &Record, now: Now) -> Vec<Fact> {
        let news = self.merge(record, &Cause::Local, now).unwrap_or_default();
        news.iter().for_each(|fact| self.spreading.rumours.add(fact.clone(), None));
        news
    }

    /// Merges records that `from` sent, and spreads what was new.
    pub(crate) fn merge_records(&mut self, from: &NodeId, records: &[Record], now: Now) -> Merged {
        let was_alone = self.is_alone();
        let (mut news, mut is_whole) = (Vec::new(), true);
        for record in records {
            let own;
            let record = if record.id == self.settings.id {
                self.check_own_record(record);
                // Only this node writes its own record. A newer one comes from an earlier incarnation, or from a duplicate.
                own = Record { own: None, ..record.clone() };
                let leaves_nothing = |entry: Entry| entry.versions().is_empty();
                if self.roster.trial(&own).is_ok_and(|(entry, _)| entry.is_some_and(leaves_nothing)) {
                    // It answers with its own record until a tombstone or a floor shows that it was removed.
                    continue;
                }
                &own
            } else {
                record
            };
            match self.merge(record, &Cause::Peer(from.clone()), now) {
                Some(facts) => news.extend(facts),
                None => is_whole = false,
            }
        }
        if was_alone && !self.is_alone() {
            // After a crash now, it would know no member to rejoin.
            self.writer.mark_dirty(None);
        }
        let has_news = !news.is_empty();
        self.pass_on(from, news, now);
        Merged { has_news, is_whole }
    }

    /// Propagates changes from `from` as rumours, or by immediate anti-entropy if there are many.
    fn pass_on(&mut self, from: &NodeId, news: Vec<Fact>, now: Now) {
        if news.len() <= HOT_MAX / 4 {
            return news.into_iter().for_each(|fact| self.spreading.rumours.add(fact, Some(from)));
        }
        let partners = self.random.choose(self.links.partners(), BULK_FAN_OUT + 1).into_iter();
        for partner in partners.filter(|id| id != from).take(BULK_FAN_OUT).collect::<Vec<_>>() {
            self.compare_with(&partner, now);
        }
    }

    /// Merges one record, and returns what was new. `None` if it could not be merged.
    fn merge(&mut self, record: &Record, cause: &Cause, now: Now) -> Option<Vec<Fact>> {
        let before = self.roster.get(&record.id).cloned();
        let news = match self.roster.merge(record) {
            Ok(news) => news,
            Err(unmerged) => {
                self.count_unmerged(record, unmerged);
                return None;
            }
        };
        let after = self.roster.get(&record.id).cloned();
        if before.as_ref().map(Entry::record) != after.as_ref().map(Entry::record) {
            self.record_changed(&record.id, cause.clone(), now);
            for (_, version) in record.versions.siblings() {
                self.identity.stamps.observe(version.stamp);
                let ahead_ms = version.stamp.wall_ms().saturating_sub(now.wall_ms);
                if ahead_ms > self.settings.skew_ms && *cause != Cause::Local {
                    self.out.emit(Event::Skew { id: version.by.clone(), ahead_ms });
                }
            }
            if let Some(after) = after {
                self.emit_change(before.as_ref(), &after);
                let is_own = record.id == self.settings.id;
                self.retire(&record.id, after.ended(), is_own, now);
            } else if let Cause::Peer(from) = cause {
                self.emit_removed(before.as_ref(), &record.id, None, from);
            }
        }
        Some(news)
    }

    pub(crate) fn count_unmerged(&mut self, record: &Record, unmerged: Unmerged) {
        match unmerged {
            Unmerged::Reused => {
                self.out.stats.reused_dots += 1;
                tracing::error!(node = %record.id, "two writes have the same event id: the record was not merged");
            }
            Unmerged::TooLarge => {
                self.out.stats.large_records += 1;
                tracing::error!(node = %record.id, "the node's record is over the size limit: it was not merged");
            }
        }
    }

    /// Merges the floors of removed nodes. Returns whether anything was new.
    pub(crate) fn merge_floors(&mut self, from: &NodeId, floors: &[Floor], now: Now) -> bool {
        let mut any = false;
        for floor in floors {
            let before = self.roster.get(&floor.id).cloned();
            if self.roster.merge_floor(floor) {
                any = true;
                self.forgetting.keep_floor(floor.id.clone(), self.settings.floor_ms, now);
                self.writer.mark_dirty(Some(now.mono_ms + self.settings.flush_ms));
                self.after_drop(before.as_ref(), &floor.id, Some(&floor.by), from, now);
            }
        }
        any
    }

    /// Drops the versions that `from` has seen and does not have any more. `theirs` is all that it has.
    pub(crate) fn drop_replaced(&mut self, from: &NodeId, theirs: &[Record], context: &Context, now: Now) {
        let before = self.roster.clone();
        for id in self.roster.drop_replaced(&self.settings.id, theirs, context) {
            self.after_drop(before.get(&id), &id, None, from, now);
        }
    }

    /// A record lost versions that were replaced elsewhere. `by`: who removed the node, if that is known.
    pub(crate) fn after_drop(
        &mut self,
        before: Option<&Entry>,
        id: &NodeId,
        by: Option<&NodeId>,
        from: &NodeId,
        now: Now,
    ) {
        let after = self.roster.get(id).cloned();
        let standing =
            |entry: Option<&Entry>| entry.map(|entry| (entry.record().clone(), entry.removal().is_some()));
        if standing(before) == standing(after.as_ref()) {
            return;
        }
        self.record_changed(id, Cause::Peer(from.clone()), now);
        match after {
            Some(after) => self.emit_change(before, &after),
            None => self.emit_removed(before, id, by, from),
        }
    }

    /// Nothing is left of a record, so the node was removed. Its floor names the remover. Without one, the event names `from`.
    fn emit_removed(&mut self, before: Option<&Entry>, id: &NodeId, by: Option<&NodeId>, from: &NodeId) {
        if before.is_some_and(|before| before.membership().is_some()) {
            let by = by.or_else(|| self.roster.floor(id).map(|floor| &floor.by)).unwrap_or(from).clone();
            self.out.emit(Event::Removed { id: id.clone(), by });
        }
    }

    /// Emits the events that follow from the change of one record.
    fn emit_change(&mut self, before: Option<&Entry>, after: &Entry) {
        let id = after.record().id.clone();
        let was_member = before.is_some_and(|entry| entry.membership().is_some());
        match (before.and_then(Entry::address), after.removal()) {
            (Some(address), Some((by, _))) if *by != id => {
                self.meetings.uninformed.insert(id.clone(), address.clone());
            }
            (_, None) => {
                self.meetings.uninformed.remove(&id);
            }
            _ => {}
        }
        match (after.removal(), after.own(), after.address()) {
            // This node emits its own leave once enough members have acknowledged it.
            (Some((by, _)), ..) if *by == id && id == self.settings.id => {}
            (Some((by, _)), ..) if was_member && *by == id => self.out.emit(Event::Left { id: id.clone() }),
            (Some((by, _)), ..) if was_member => {
                self.out.emit(Event::Removed { id: id.clone(), by: by.clone() });
            }
            (_, Some(own), Some(address)) => {
                let known = before.and_then(Entry::own).map(|own| own.incarnation);
                if known < Some(own.incarnation) {
                    let (address, incarnation) = (address.clone(), own.incarnation);
                    self.out.emit(Event::MemberUp { id: id.clone(), address, incarnation });
                }
            }
            _ => {}
        }
        let siblings = |entry: &Entry| entry.versions().siblings().map(|(dot, _)| *dot).collect::<Vec<_>>();
        if after.is_conflicting() && before.map(siblings) != Some(siblings(after)) {
            let chosen = after.chosen().map(|(dot, _)| *dot);
            let chosen = after.versions().siblings().position(|(dot, _)| Some(*dot) == chosen).unwrap_or(0);
            let written = after.versions().values();
            let siblings = written.map(|version| (version.by.clone(), version.standing.clone())).collect();
            self.out.emit(Event::Conflict { id, siblings, chosen });
        }
    }

    /// A record changed.
    pub(crate) fn record_changed(&mut self, id: &NodeId, cause: Cause, now: Now) {
        self.links.touch(id.clone());
        self.links.forget_agreement();
        self.out.changed = Some(cause);
        self.forgetting.record_changed(id, self.roster.get(id), now);
        self.writer.mark_dirty(Some(now.mono_ms + self.settings.flush_ms));
    }

    /// Marks every link for reconciliation, because this node entered or left a ring.
    pub(crate) fn affiliation_changed(&mut self) {
        let wanted: Vec<_> = self.links.wanted().map(|(id, _)| id.clone()).collect();
        let known = self.roster.iter().map(|(id, _)| id.clone());
        wanted.into_iter().chain(known).for_each(|id| self.links.touch(id));
        self.links.forget_agreement();
        self.out.changed.get_or_insert(Cause::Local);
        self.writer.mark_dirty(None);
    }
}

/// Members compared with at once after many records changed.
const BULK_FAN_OUT: usize = 3;
