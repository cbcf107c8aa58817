//! Keeps the fields of a register's value that its writer does not know. A node need not have the type of either.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use genserver::Cx;
use values::cbor::outline::Outline;
use values::cbor::{self, Form};
use values::stored::unknown::Unknown;
use values::stored::unknown::classes::Classes;
use values::stored::{Place, Tree, decode, untyped_fields};

use super::merging;
use crate::effects::Effects;
use crate::format::registers::{KIND_PREFIX, Keep, Put, Register};
use crate::format::value_type::ValueType;

#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("the writer has to merge its value with that of the register")]
    NeedsWriter,
    #[error("{0}")]
    Doubt(String),
    #[error("the write is malformed")]
    Malformed,
}

pub(super) async fn with_unknown_fields(
    mut put: Put,
    register: &Register,
    cx: &mut Cx<Register>,
) -> Result<Put, Obstacle> {
    let values = put.value.as_ref().zip(register.value.as_ref());
    let is_same_type = values.is_some_and(|(new, old)| new.tag == old.tag && new.version == old.version);
    // Equal layouts have the same fields.
    if !is_same_type || put.keep.is_empty() || put.names.has_layout_of(&register.names) {
        return Ok(put);
    }
    let old = register.named_by_signature();
    let (outline, handler) = match postcard::from_bytes(&put.keep).map_err(|_| Obstacle::Malformed)? {
        Keep::ByOutline(outline, writer, sender) => (outline, Some((writer, sender))),
        Keep::OrAsk(outline) => (outline, None),
        Keep::ByClasses(classes) => return by_classes(put, register, &classes),
        Keep::Merged(..) if old.is_none() => return Ok(put),
        Keep::Merged(version, _) if version != register.version => return Err(Obstacle::NeedsWriter),
        Keep::Merged(_, merged) => return Ok(with_value(put, merged)),
    };
    let can_ask = handler.is_none();
    let Some(old) = &old else { return Ok(put) };
    // It is nested too deeply to be read without its type.
    let Ok(tree) = decode::<Tree>(old) else {
        if can_ask {
            return Err(Obstacle::NeedsWriter);
        }
        let field = cbor::field_beyond(&outline, old).map_err(|error| Obstacle::Doubt(error.to_string()))?;
        return field.map_or(Ok(put), |name| Err(Obstacle::Doubt(cannot_keep(name))));
    };
    let dropped = dropped_untyped_fields(&tree, &put, &outline);
    if !dropped.is_empty() {
        let (writer, sender) = handler.ok_or(Obstacle::NeedsWriter)?;
        let node = Effects::of(cx).leader.upgrade().map(|leader| Arc::clone(&leader.node));
        let node = node.ok_or_else(|| Obstacle::Doubt("the leader has stepped down".to_owned()))?;
        if let Some(merged) = merging::merge(&node, writer, &sender, register, &put).await {
            return Ok(with_value(put, merged.map_err(Obstacle::Doubt)?));
        }
    }
    if !dropped.is_empty()
        && let Some(declared) = declared_type(cx)
    {
        let merged = declared.merge(cx.system(), register, &put).map_err(Obstacle::Doubt)?;
        // Another type may have removed a field on purpose only if this node's type would be without it too.
        let own = merged.or_else(|| declared.rewrite(cx.system(), put.named()?));
        let own = fields_of(own.as_deref(), &outline);
        if let Some(path) = dropped.iter().find(|path| own.as_ref().is_none_or(|own| own.contains_key(*path)))
        {
            return Err(Obstacle::Doubt(format!(
                "another build has stored the field `{}`, which this write may erase: use a build that has the field, or a plain `set`",
                path.trim_start_matches('.')
            )));
        }
    }
    let new_form = put.named().map(Form::of);
    let form = new_form.filter(|form| *form == Form::Readable).unwrap_or(Form::of(old));
    let Some(unknown) = Unknown::outlined(tree, &outline, form) else { return Ok(put) };
    let doubt = |reason| if can_ask { Obstacle::NeedsWriter } else { Obstacle::Doubt(reason) };
    if let Some(new) = put.named().filter(|_| new_form == Some(form) || !outline.depends_on_form) {
        put.set_named(unknown.carry_into(new, Place::Register).map_err(doubt)?.encode());
    } else if let Some(name) = unknown.field_with_value() {
        return Err(doubt(cannot_keep(&name)));
    }
    Ok(put)
}

fn by_classes(mut put: Put, register: &Register, classes: &str) -> Result<Put, Obstacle> {
    let classes: Classes = serde_json::from_str(classes).map_err(|_| Obstacle::Malformed)?;
    if classes.read != Some(register.version.0)
        && let (Some(old), Some(new)) = (&register.value, &mut put.value)
        && let Some(merged) = classes.merge(text(&old.body)?, text(&new.body)?).map_err(Obstacle::Doubt)?
    {
        new.body = shards::encode(&merged);
    }
    Ok(put)
}

fn text(body: &[u8]) -> Result<&str, Obstacle> {
    postcard::from_bytes(body).map_err(|_| Obstacle::Malformed)
}

fn cannot_keep(field: &str) -> String {
    format!(
        "another build has stored the field `{field}`, which a value of this size, depth or form cannot keep: use a build that has the field"
    )
}

fn with_value(mut put: Put, merged: Option<Bytes>) -> Put {
    if let Some(merged) = merged {
        put.set_named(merged);
    }
    put
}

fn declared_type(cx: &mut Cx<Register>) -> Option<ValueType> {
    let effects = Effects::of(cx);
    effects.leader.upgrade()?.node.register_type(effects.key.kind().strip_prefix(KIND_PREFIX)?)
}

fn dropped_untyped_fields(old: &Tree, put: &Put, outline: &Outline) -> Vec<String> {
    let mut old = untyped_fields(old, outline.whole());
    if !old.is_empty() {
        let new = fields_of(put.named(), outline).unwrap_or_default();
        old.retain(|path, has_value| *has_value && !new.contains_key(path));
    }
    old.into_keys().collect()
}

fn fields_of(named: Option<&[u8]>, outline: &Outline) -> Option<BTreeMap<String, bool>> {
    Some(untyped_fields(&decode(named?).ok()?, outline.whole()))
}
