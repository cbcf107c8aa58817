//! Stores a key in the current type, for a migration or a patch. No handler runs.
//!
//! The state is loaded and encoded as in a turn, by a server that no mailbox knows. So it gets the same form, and keeps the same
//! unknown fields.

use std::future::poll_fn;
use std::sync::Arc;

use bytes::Bytes;
use genserver::{Outcome, Tagged};
use keyed::Key;
use netkernel::{Responder, host};
use shards::rows::{Span, size};
use shards::{Broken, encode};
use values::cbor::{Form, same_items};
use values::signature::Structure;
use values::stored::unknown::Unknown;
use values::stored::{self, Place, Tree, Value, losses};

use super::key::Active;
use super::stored::{After, Codec, Stored};
use crate::collections::Handle;
use crate::collections::row_type::{RowType, UNKNOWN_ROWS};
use crate::error::Error;
use crate::foreign::Foreign;
use crate::format::encoding::{self, ordered};
use crate::format::given::nothing_dropped;
use crate::format::migration::{Convert, Converted, Rewrite};
use crate::format::rows::collections::{Header, elements};
use crate::format::rows::transactions::{StateFate, TurnRecord, Values};
use crate::format::rows::turns::state as state_row;
use crate::format::rows::{Expiring, Write};
use crate::format::schema::Sort;
use crate::format::wire::{TURN_BYTES_MAX, tagged, untagged};
use crate::kind::{AnyKind, TypedHeaders};
use crate::leader::Leader;
use crate::leader::receipts::{Answer, RequestId};
use crate::link::Link;
use crate::server::{Server, contain};

/// Converts one key.
pub(crate) struct Converter<'a> {
    pub(crate) leader: &'a Arc<Leader>,
    pub(crate) kind: &'a dyn AnyKind,
    pub(crate) key: &'a Key,
}

/// It stays valid while its key does not change.
pub(crate) struct Conversion {
    /// Empty if the key has the current type already.
    pub(crate) record: TurnRecord,
    pub(crate) converted: Converted,
    row: Expiring<Tagged>,
}

/// A state as a turn would store it.
pub(crate) struct Current {
    pub(crate) value: Tagged,
    /// Those of the collections that an upgrade has made or dropped.
    writes: Vec<Write>,
    indexed: Values,
    collections: TypedHeaders,
}

/// The kind, if its keys can be converted.
pub(crate) fn convertible(leader: &Leader, name: &str) -> Result<Arc<dyn AnyKind>, Error> {
    let kind = leader.node.kind(name)?;
    match kind.options().schema.as_ref().map(|schema| schema.sort) {
        Some(Sort::Server | Sort::Python) => Ok(kind),
        _ => Err(Error::invalid(format_args!(
            "only durable servers can be migrated or patched, and `{name}` is none"
        ))),
    }
}

impl Converter<'_> {
    /// The state, and some of its rows from this one on.
    pub(crate) async fn step(
        &self,
        stored: Expiring<Tagged>,
        from: &Bytes,
    ) -> Result<Result<Conversion, String>, Broken> {
        let current = match self.current(&stored.value, None).await {
            Ok(current) => current,
            Err(reason) => return Ok(Err(reason)),
        };
        let (mut rows, mut bytes, mut next) = (Vec::new(), 0, None);
        for (field, header, of) in self.stored_collections(&stored.value, &current) {
            let mut span = ordered::all();
            header.clamp(&mut span);
            let span = ordered::under(&elements(self.key, header.id()), &span);
            let span = Span::new(span.from.max(from.clone()), span.until);
            if bytes >= STEP_BYTES {
                next = Some(span.from);
            } else if !span.is_empty() {
                let reading = self.leader.state().gate.read(span, STEP_ROWS.get());
                let mut page = reading.page().await?;
                let fits = |(row, value): &&(Bytes, Bytes)| {
                    let had_room = bytes < STEP_BYTES;
                    bytes += row.len() + value.len();
                    had_room
                };
                let rest = page.rows.split_off(page.rows.iter().take_while(fits).count());
                next = rest.into_iter().next().map(|(row, _)| row).or(page.next);
                match self.rows((&stored.value, header), (&field, of), page.rows).await {
                    Ok(changed) => rows.extend(changed),
                    Err(reason) => return Ok(Err(format!("a row of `{field}`: {reason}"))),
                }
            }
            if next.is_some() {
                break;
            }
        }
        Ok(Ok(self.conversion(&stored, current, rows, next)))
    }

    async fn patch(&self, stored: Expiring<Tagged>, json: &str) -> Result<Conversion, String> {
        let patch =
            Value::parse_exact(json).map_err(|error| format!("the patch is no valid JSON: {error}"))?;
        let patched = if Foreign::of(self.kind).is_some() {
            self.current(&stored.value, Some(json)).await?
        } else {
            let current = self.current(&stored.value, None).await?;
            let merged = self.merged(&current.value, stored::decode(&stored::encode(&patch)?)?)?;
            let patched = self.current(&merged, None).await?;
            Current { writes: current.writes, ..patched }
        };
        Ok(self.conversion(&stored, patched, Vec::new(), None))
    }

    /// It loads the state, and encodes it again. Only a server in another language applies the patch itself.
    pub(crate) async fn current(&self, state: &Tagged, patch: Option<&str>) -> Result<Current, String> {
        let (system, kind) = (&self.leader.node.system, self.kind);
        let link = Link::new(self.leader, self.key.clone(), Arc::default());
        let (mut server, ignored) = kind.load_stored_state(system, &link, state)?;
        let row = Some(Expiring { expires_ms: None, value: state.clone() });
        let loaded = Stored::new(
            &mut Codec { system, kind, server: &mut *server },
            Arc::clone(&link),
            (row, &ignored),
        );
        let mut loaded = loaded.map_err(reason)?;
        if Foreign::of(kind).is_some() {
            finish_turn(&mut *server, &link, kind).await?;
            let rewrite = tagged(&Rewrite { patch: patch.map(str::to_owned) });
            server.stage_cast(&rewrite).map_err(|error| error.to_string())?;
            finish_turn(&mut *server, &link, kind).await?;
        }
        loaded.unsettle();
        let After { handles, change, .. } =
            loaded.after_turn(&mut Codec { system, kind, server: &mut *server }).map_err(reason)?;
        let change = change.expect("an unsettled state is stored");
        let bytes =
            (change.value.body.len() + size(&change.collections.writes)).saturating_sub(change.name_bytes);
        if bytes > TURN_BYTES_MAX {
            return Err(Error::TooLarge { bytes, max: TURN_BYTES_MAX }.to_string());
        }
        let collections = handles.iter().map(Handle::typed_header).collect();
        Ok(Current {
            value: change.value,
            writes: change.collections.writes,
            indexed: change.indexed,
            collections,
        })
    }

    /// The collections that have rows already, in the order of those rows.
    fn stored_collections(
        &self,
        stored: &Tagged,
        current: &Current,
    ) -> Vec<(String, Header, Option<RowType>)> {
        if current.collections.iter().all(|(header, _)| header.len() == 0) {
            return Vec::new();
        }
        let before = Header::all_of(stored);
        let typed = |(field, header): (String, Header)| {
            let (_, name) = current.collections.iter().find(|(typed, _)| *typed == header)?;
            let is_stored = header.len() > 0 && before.iter().any(|(_, old)| old.id() == header.id());
            is_stored.then(|| (field, header, self.kind.row_type(name)))
        };
        let mut collections = Vec::from_iter(Header::all_of(&current.value).into_iter().filter_map(typed));
        collections.sort_by_key(|(_, header, _)| header.id());
        collections
    }

    /// The writes of those rows that the current type stores differently.
    async fn rows(
        &self,
        (state, header): (&Tagged, Header),
        (field, of): (&str, Option<RowType>),
        rows: Vec<(Bytes, Bytes)>,
    ) -> Result<Vec<Write>, String> {
        let node = &self.leader.node;
        let later_names = self.leader.state().schemas.later_names(node, self.key.kind());
        if let Some(names) = later_names {
            rows.iter().try_for_each(|(_, value)| names.check_row(state, header.id(), value))?;
        }
        let values = if let Some(foreign) = Foreign::of(self.kind) {
            let values = Vec::from_iter(rows.iter().map(|(_, value)| value.clone()));
            foreign.convert_rows(field, &values).await.map_err(reason)?
        } else {
            let convert = of.ok_or(UNKNOWN_ROWS)?.convert;
            let each = || rows.iter().map(|(_, value)| convert(value)).collect();
            contain(|| node.system.scope(each)).map_err(reason)?
        };
        let mut writes = Vec::new();
        for ((row, old), new) in rows.into_iter().zip(values) {
            let new = new?;
            if new.len() > 2 * TURN_BYTES_MAX {
                return Err(Error::TooLarge { bytes: new.len(), max: TURN_BYTES_MAX }.to_string());
            }
            writes.extend((!same_items(&old, &new)).then_some((row, Some(new))));
        }
        Ok(writes)
    }

    /// A state of the current version with a patch, and with the fields that other builds have stored.
    fn merged(&self, state: &Tagged, patch: Tree) -> Result<Tagged, String> {
        let (system, kind) = (&self.leader.node.system, self.kind);
        let rewrite =
            |body: &[u8], form| kind.rewrite(system, &kind.tagged(None, Bytes::copy_from_slice(body))?, form);
        let (known, ignored) = kind.rewrite(system, state, Form::Readable)?;
        let mut tree: Tree = stored::decode(&known)?;
        let collections = Header::all_in(&tree);
        // A null would remove nothing, so no later check would see its name.
        let structure = kind.structure();
        if let Some((field, _)) =
            losses::unknown_fields(&structure, &patch).iter().find(|(_, has_value)| !has_value)
        {
            return Err(format!("`{field}`: its type has no such field"));
        }
        drop_replaced_variants(&structure, &mut tree, &patch);
        tree.merge(patch);
        let after = Header::all_in(&tree);
        let mut changed =
            collections.iter().chain(&after).filter(|one| !collections.contains(one) || !after.contains(one));
        if let Some((field, _)) = changed.next() {
            return Err(format!("`{field}`: only a handler can change a collection"));
        }
        parse_keys(&structure, &mut tree);
        let given = ordered::joined(Form::Readable.mark(), &tree.encode());
        let (readable, unread) = rewrite(&given, Form::Readable)?;
        nothing_dropped(&unread, &given, &rewrite)?;
        let Some(unknown) = Unknown::of(&state.body, &ignored, &rewrite)? else {
            return kind.tagged(None, readable);
        };
        let (changed, _) = rewrite(&readable, unknown.form())?;
        kind.tagged(None, unknown.carry_into(&changed, Place::State)?.encode())
    }

    fn conversion(
        &self,
        stored: &Expiring<Tagged>,
        current: Current,
        rows: Vec<Write>,
        next: Option<Bytes>,
    ) -> Conversion {
        let (old, new) = (&stored.value, &current.value);
        let is_same = (&old.tag, old.version) == (&new.tag, new.version)
            && (old.body == new.body || (encoding::is_named(old) && same_value(self, old, new)));
        let converted = Converted { is_state_changed: !is_same, rows: rows.len() as u64, next };
        let row = Expiring { value: current.value, ..*stored };
        let mut record = TurnRecord::default();
        if !is_same || !rows.is_empty() {
            // What an upgrade has written to a collection replaces the converted row.
            record.writes =
                [rows, current.writes, vec![(state_row(self.key.as_str()), Some(encode(&row)))]].concat();
            record.fate =
                StateFate::Written { is_new: false, version: self.kind.version(), indexed: current.indexed };
        }
        Conversion { record, converted, row }
    }
}

/// Whether two states differ only in the order of their hash maps and sets.
fn same_value(Converter { leader, kind, .. }: &Converter<'_>, old: &Tagged, new: &Tagged) -> bool {
    let sorted = |state| kind.rewrite(&leader.node.system, state, Form::Readable).map(|(body, _)| body);
    same_items(&old.body, &new.body) && sorted(old) == sorted(new)
}

async fn finish_turn(server: &mut dyn Server, link: &Link, kind: &dyn AnyKind) -> Result<(), String> {
    let turn = poll_fn(|context| server.poll_turn(context));
    match link.activity.run(kind.options().turn_timeout, false, turn).await.map_err(reason)? {
        Ok(Outcome::Fail(reason)) => Err(reason.clone()),
        Ok(Outcome::Continue | Outcome::Stop) => Ok(()),
        Err(exit) => Err(exit.to_string()),
    }
}

/// A variant with data is a map with one entry, so a merge would put another variant beside it.
fn drop_replaced_variants(of: &Structure, value: &mut Tree, patch: &Tree) {
    if let Structure::Option(of) = of {
        return drop_replaced_variants(of, value, patch);
    }
    let (Tree::Map(entries), Tree::Map(changes)) = (value, patch) else { return };
    entries.retain_mut(|(name, value)| {
        let Some((_, change)) = changes.iter().find(|(changed, _)| changed.name() == name.name()) else {
            return changes.is_empty() || !matches!(of, Structure::Enum(_));
        };
        let within = match of.opened() {
            Structure::Map(_, of) => Some(&**of),
            Structure::Struct(members) | Structure::Enum(members) => {
                members.iter().find(|member| member.names.contains(&name.name())).map(|member| &member.of)
            }
            _ => None,
        };
        within.into_iter().for_each(|of| drop_replaced_variants(of, value, change));
        true
    });
}

/// JSON has only texts as the keys of a map.
fn parse_keys(of: &Structure, value: &mut Tree) {
    match (of, value) {
        (Structure::Option(of), value) => parse_keys(of, value),
        (Structure::List(of), Tree::List(items)) => items.iter_mut().for_each(|item| parse_keys(of, item)),
        (Structure::Map(keys, of), Tree::Map(entries)) => {
            for (key, value) in entries {
                if let (Structure::Integer { .. } | Structure::Bool, Tree::Text(text)) = (&**keys, &*key) {
                    *key = serde_json::from_str(text).unwrap_or_else(|_| key.clone());
                }
                parse_keys(of, value);
            }
        }
        (Structure::Struct(members) | Structure::Enum(members), Tree::Map(entries)) => {
            for (name, value) in entries {
                if let Some(member) = members.iter().find(|member| member.names.contains(&name.name())) {
                    parse_keys(&member.of, value);
                }
            }
        }
        _ => {}
    }
}

fn reason(error: Error) -> String {
    if let Error::RolledBack { reason } = error { reason } else { error.to_string() }
}

impl Active {
    pub(super) async fn convert(
        &mut self,
        message: &Tagged,
        request: RequestId,
        responder: Responder,
    ) -> Result<(), Broken> {
        let message = untagged::<Convert>(message);
        let is_patch = matches!(message, Some(Convert::Patch(_)));
        let Conversion { record, converted, row } = match self.plan_conversion(message).await? {
            Ok(Some(conversion)) => conversion,
            unchanged => {
                self.refuse(responder, unchanged.map(|_| encode(&Converted::default())));
                return Ok(());
            }
        };
        if record.changes_rows() {
            host::reached("a migration converts a key in its task");
            let is_awaited = self.is_needed();
            match &mut self.loaded {
                // It has converted its state when it was loaded. It keeps its timers and its deferred replies.
                Some(loaded) if !is_patch && (is_awaited || loaded.server.has_background()) => {
                    loaded.stored.row = Some(row);
                }
                _ => self.unload(Vec::new()),
            }
            self.leader.state().unreadable.forget(&self.key);
        }
        let answer = Answer { request, responder: Some(responder), reply: Ok(encode(&converted)) };
        self.commit_record(record, Some(answer)).await
    }

    /// `None` if a migration finds the key deleted.
    async fn plan_conversion(
        &mut self,
        message: Option<Convert>,
    ) -> Result<Result<Option<Conversion>, Error>, Broken> {
        let (leader, key) = (&self.leader, &self.key);
        let kind = match convertible(leader, key.kind()) {
            Ok(_) if !leader.term.health.has_room(leader.term.shard) => return Ok(Err(Error::disk_full())),
            Ok(kind) => kind,
            Err(error) => return Ok(Err(error)),
        };
        let converter = Converter { leader, kind: &*kind, key };
        let stored = leader.get::<Expiring<Tagged>>(&state_row(key.as_str())).await?;
        Ok(match (message, stored) {
            (None, _) => Err(Error::invalid("the request is malformed")),
            (Some(Convert::Rows(_)), None) => Ok(None),
            (Some(Convert::Rows(from)), Some(stored)) => {
                converter.step(stored, &from).await?.map(Some).map_err(Error::invalid)
            }
            (Some(Convert::Patch(_)), None) if !kind.options().constructors.is_empty() => {
                Err(Error::NotFound { key: key.to_string() })
            }
            (Some(Convert::Patch(_)), None) => {
                Err(Error::invalid(format_args!("`{key}` has no stored state")))
            }
            (Some(Convert::Patch(json)), Some(stored)) => {
                let unfit = |reason| Error::invalid(format_args!("`{key}` is unchanged: {reason}"));
                converter.patch(stored, &json).await.map(Some).map_err(unfit)
            }
        })
    }
}

/// The key takes no turn meanwhile.
const STEP_ROWS: host::Limit = host::Limit::new("rows of a step of a migration", 256, 1);
const STEP_BYTES: usize = 128 << 10;
