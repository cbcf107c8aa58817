//! A leader's pass over the keys of a kind: it counts them by version, or stores each in the current type.
//!
//! A key without a task is written at once, with others, unless it has changed since its page was read. Any other key converts
//! itself between two turns.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use genserver::Tagged;
use keyed::Key;
use netkernel::host::{self, Limit};
use netkernel::{NodeId, Responder};
use shards::Broken;
use shards::rows::{Span, size};
use tokio::time::Instant;

use crate::books::Cached;
use crate::books::migrations::PassId;
use crate::error::Error;
use crate::foreign;
use crate::format::migration::{Convert, Converted, Migrate, Migration};
use crate::format::rows::turns::{parse_state, state as state_row};
use crate::format::rows::{Expiring, end_of, indexes};
use crate::format::schema::{Encoded, SCHEMAS_VERSION};
use crate::format::wire::{self, Reply, tagged};
use crate::kind::AnyKind;
use crate::leader::{Leader, State};
use crate::turns::converting::{Conversion, Converter, convertible};

/// Begins or continues a pass, and answers with its progress at its end or after a moment.
pub(crate) async fn answer(
    leader: Arc<Leader>,
    migrate: Migrate,
    responder: Responder,
) -> Result<(), Broken> {
    let (kind, schema) = match admit(&leader, &migrate) {
        Ok(admitted) => admitted,
        Err(error) => {
            wire::reply(Err(error)).send(responder);
            return Ok(());
        }
    };
    let (id, is_new) = leader.state().migrations.poll(migrate);
    if is_new {
        leader.spawn(Pass { leader: Arc::clone(&leader), kind, id: id.clone() }.run(schema.clone()));
    }
    let (changed, until) = (leader.state().migrations.changed(), Instant::now() + POLL);
    let progress = |state: &mut State| state.migrations.get(&id).map_or_default(|pass| pass.progress.clone());
    loop {
        let notified = changed.notified();
        if progress(&mut leader.state()).is_done || tokio::time::timeout_at(until, notified).await.is_err() {
            break;
        }
    }
    let state = &mut *leader.state();
    let mut progress = progress(state);
    let is_only_writer = state
        .schemas
        .get(&id.kind)
        .is_some_and(|known| !known.has_earlier && known.writers().all(|writer| *writer == schema));
    progress.is_current = progress.is_done && (is_only_writer || progress.keys == 0);
    leader.reply(state, responder, Reply::done(&progress));
    Ok(())
}

fn admit(
    leader: &Leader,
    Migrate { kind: name, only_counts, .. }: &Migrate,
) -> Result<(Arc<dyn AnyKind>, Encoded), Error> {
    let kind = convertible(leader, name)?;
    let schema = leader.node.schema(name).expect("a convertible kind has one");
    let is_other =
        |state: &State| state.schemas.get(name).is_some_and(|known| known.latest() != Some(&schema));
    if *only_counts {
        Ok((kind, schema))
    } else if !leader.term.health.has_room(leader.term.shard) {
        Err(Error::disk_full())
    } else if is_other(&leader.state()) {
        Err(Error::invalid(format_args!(
            "`{}` has other types for `{name}` than the node that has started last: finish the deploy, or restart one of its nodes",
            leader.node.system.node()
        )))
    } else if let Some(member) = member_behind(leader, name) {
        Err(Error::invalid(format_args!(
            "`{member}` cannot read the current type of `{name}`: finish the deploy"
        )))
    } else {
        Ok((kind, schema))
    }
}

/// A member that runs the kind without one of this node's versions or aliases.
fn member_behind(leader: &Leader, name: &str) -> Option<NodeId> {
    let (node, prefix) = (&leader.node, format!("{name}/"));
    let host = node.client.host.get()?.upgrade()?;
    let versions = node.kind_versions().into_iter().filter(|version| version.starts_with(&prefix));
    let able = Vec::from_iter(versions.map(|version| host.members_with(&version)));
    let mut others = host.members_with(name).into_iter().filter(|member| member != node.system.node());
    others.find(|member| able.iter().any(|able| !able.contains(member)))
}

struct Pass {
    leader: Arc<Leader>,
    kind: Arc<dyn AnyKind>,
    id: PassId,
}

/// A key that its task has to convert, from this row on.
type Remainder = (Key, Bytes);

impl Pass {
    async fn run(self, schema: Encoded) -> Result<(), Broken> {
        let first = state_row(&format!("{}/", self.id.kind));
        let mut span = Span::new(first.clone(), end_of(&first));
        while !span.is_empty() {
            if !self.is_wanted().await {
                return Ok(());
            }
            let mut counted = Migration::default();
            let remainders = self.page(&mut span, &mut counted).await?;
            let mut converted =
                stream::iter(remainders).map(|rest| self.in_its_task(rest)).buffer_unordered(KEYS_AT_ONCE);
            while let Some(more) = converted.next().await {
                counted.add(more);
            }
            if !self.id.only_counts {
                self.leader.write(Vec::new()).await;
            }
            if let Some(pass) = self.leader.state().migrations.get(&self.id) {
                pass.progress.add(counted);
            }
        }
        let keeps_schemas = self.leader.version()? >= SCHEMAS_VERSION;
        let state = &mut *self.leader.state();
        let Some(pass) = state.migrations.get(&self.id) else { return Ok(()) };
        pass.progress.is_done = true;
        if pass.progress.failed == 0 && !self.id.only_counts && keeps_schemas {
            let write = state.schemas.change(&self.id.kind, |known| known.end_migration(&schema));
            self.leader.submit(state, vec![write], []);
        }
        state.migrations.changed().notify_waiters();
        Ok(())
    }

    /// Waits while no command polls it. `false` if it was replaced.
    async fn is_wanted(&self) -> bool {
        let changed = self.leader.state().migrations.changed();
        loop {
            let notified = changed.notified();
            let polled = self.leader.state().migrations.get(&self.id).map(|pass| pass.polled);
            match polled {
                Some(polled) if polled.elapsed() > PAUSED_AFTER => notified.await,
                polled => return polled.is_some(),
            }
        }
    }

    /// Reads the first keys of a span, advances it, and converts those that it can.
    async fn page(&self, span: &mut Span, counted: &mut Migration) -> Result<Vec<Remainder>, Broken> {
        let (leader, node) = (&self.leader, &self.leader.node);
        leader.room().await;
        let _one_for_each_node = node.migrating.lock().await;
        let (began, turns) = (Instant::now(), node.turns.load(Ordering::Relaxed));
        let reading = {
            let state = &mut *leader.state();
            self.watch_changes(state, !self.id.only_counts);
            state.gate.read(span.clone(), if self.id.only_counts { COUNTED_KEYS } else { PAGE_KEYS.get() })
        };
        let page = reading.page().await?;
        span.advance(page.next);
        let mut states = Vec::new();
        for (row, value) in page.rows {
            let (key, stored) = (
                leader.term.health.parsed(parse_state(&row))?,
                leader.term.health.decode::<Expiring<Tagged>>(&value)?,
            );
            counted.keys += 1;
            *counted.versions.entry(foreign::version_of(&stored.value)).or_default() += 1;
            states.push((key, stored));
        }
        if self.id.only_counts {
            return Ok(Vec::new());
        }
        let remainders = self.convert(states, counted).await;
        self.watch_changes(&mut leader.state(), false);
        if node.turns.load(Ordering::Relaxed) != turns {
            tokio::time::sleep(began.elapsed() * YIELD).await;
        }
        remainders
    }

    fn watch_changes(&self, state: &mut State, watches: bool) {
        if let Some(pass) = state.migrations.get(&self.id) {
            pass.changed_keys = watches.then(Default::default);
        }
    }

    async fn convert(
        &self,
        states: Vec<(Key, Expiring<Tagged>)>,
        counted: &mut Migration,
    ) -> Result<Vec<Remainder>, Broken> {
        let (leader, kind) = (&self.leader, &*self.kind);
        if !kind.indexes().is_empty() {
            leader.prefetch(states.iter().map(|(key, _)| indexes::of_key(key)).collect()).await?;
        }
        let step = async |(key, stored): (Key, Expiring<Tagged>)| {
            tokio::task::coop::consume_budget().await;
            let conversion = Converter { leader, kind, key: &key }.step(stored, &Bytes::new()).await;
            (key, conversion)
        };
        let mut conversions =
            stream::iter(Vec::from_iter(states.into_iter().map(step))).buffered(KEYS_AT_ONCE);
        let (mut group, mut bytes, mut remainders) = (Vec::new(), 0, Vec::new());
        while let Some((key, conversion)) = conversions.next().await {
            match conversion? {
                // A turn may have changed it while its rows were read, so its task decides.
                Err(_) => remainders.push((key, Bytes::new())),
                Ok(conversion) if !conversion.record.changes_rows() => {
                    remainders.extend(conversion.converted.next.map(|next| (key, next)));
                }
                Ok(conversion) => {
                    bytes += size(&conversion.record.writes);
                    group.push((key, conversion));
                }
            }
            if group.len() >= GROUP_KEYS || bytes >= GROUP_BYTES {
                remainders.extend(self.commit(std::mem::take(&mut group), counted).await?);
                bytes = 0;
            }
        }
        remainders.extend(self.commit(group, counted).await?);
        Ok(remainders)
    }

    /// Submits the conversions that are still valid.
    async fn commit(
        &self,
        group: Vec<(Key, Conversion)>,
        counted: &mut Migration,
    ) -> Result<Vec<Remainder>, Broken> {
        let leader = &self.leader;
        leader.room().await;
        let read = |state: &State, cached: &Cached<'_>| {
            let replaced =
                group.iter().map(|(key, conversion)| conversion.record.read_replaced(state, cached, key));
            replaced.collect::<Result<Vec<_>, _>>()
        };
        let (mut state, replaced) = leader.lock_with(read).await?;
        let (state, mut remainders) = (&mut *state, Vec::new());
        for ((key, Conversion { record, converted, .. }), replaced) in group.into_iter().zip(replaced) {
            let changed = state.migrations.get(&self.id).and_then(|pass| pass.changed_keys.as_ref());
            let is_stale = changed.is_none_or(|changed| changed.contains(&key));
            if is_stale || state.mailboxes.activity(&key).is_some() || state.locks.contains(&key) {
                remainders.push((key, Bytes::new()));
                continue;
            }
            let (mut writes, mut releases) = (Vec::new(), Vec::new());
            record.apply_admitted(leader, state, (&key, &replaced), (&mut writes, &mut releases));
            leader.submit(state, writes, releases);
            count(counted, &converted);
            remainders.extend(converted.next.map(|next| (key, next)));
        }
        Ok(remainders)
    }

    async fn in_its_task(&self, (key, from): Remainder) -> Migration {
        let (mut counted, mut next, mut attempts) = (Migration::default(), Some(from), 0);
        while let Some(from) = next.clone() {
            if !self.is_wanted().await {
                break;
            }
            let reply = self.leader.node.client.repair(&key, tagged(&Convert::Rows(from))).await;
            let decode =
                |reply: Bytes| postcard::from_bytes::<Converted>(&reply).map_err(|_| Error::UnreadableReply);
            let reason = match reply.and_then(decode) {
                Ok(converted) => {
                    count(&mut counted, &converted);
                    (next, attempts) = (converted.next, 0);
                    continue;
                }
                Err(Error::Invalid { reason }) => reason,
                Err(error) if attempts == ATTEMPTS_MAX => error.to_string(),
                Err(_) => {
                    attempts += 1;
                    tokio::time::sleep(POLL).await;
                    continue;
                }
            };
            host::reached("a migration passes a key that does not fit");
            counted.failed += 1;
            counted.failures.push((key.to_string(), reason));
            break;
        }
        counted
    }
}

fn count(counted: &mut Migration, converted: &Converted) {
    counted.converted += u64::from(converted.is_state_changed);
    counted.rows += converted.rows;
}

const PAGE_KEYS: Limit = Limit::new("keys of a page of a migration", 512, 2);
const COUNTED_KEYS: usize = 4_096;
/// The leader's lock is held for all of them.
const GROUP_KEYS: usize = 64;
const GROUP_BYTES: usize = 64 << 10;
const KEYS_AT_ONCE: usize = 16;
/// While its node runs turns, a migration rests for this many times as long as it has worked.
const YIELD: u32 = 2;
const POLL: Duration = Duration::from_millis(250);
/// Above the time that a poll may wait for another shard's election.
const PAUSED_AFTER: Duration = Duration::from_secs(3);
/// Each waits for the default timeout of a call. A key that is stuck for longer counts as failed.
const ATTEMPTS_MAX: u32 = 5;
