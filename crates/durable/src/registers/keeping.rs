//! Keeps the fields of a register's value that its writer does not know. A node need not have the type of either.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use genserver::{Cx, System};
use values::cbor::outline::{Outline, Part, Reading};
use values::cbor::{self, Form};
use values::stored::unknown::Unknown;
use values::stored::unknown::classes::Classes;
use values::stored::{Place, Tree, decode, encode_as, is_within_outline, untyped_fields};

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
    let Some(old) = old.as_ref().filter(|old| !is_within_outline(old, &outline)) else { return Ok(put) };
    // It may be nested too deeply to be read without its type.
    let tree = decode::<Tree>(old).ok();
    let dropped = tree.as_ref().map_or_else(Vec::new, |tree| dropped_untyped_fields(tree, &put, &outline));
    if tree.is_none() || !dropped.is_empty() {
        let (writer, sender) = handler.ok_or(Obstacle::NeedsWriter)?;
        let link = Arc::clone(&Effects::of(cx).link);
        if let Some(merged) = merging::merge((&link, cx.system()), writer, &sender, register, &put).await {
            return Ok(with_value(put, merged.map_err(Obstacle::Doubt)?));
        }
    }
    // From here on, a write that has dropped a field is that of a build that no longer runs.
    let Some(tree) = tree else {
        let field = cbor::field_beyond(&outline, old).map_err(|error| Obstacle::Doubt(error.to_string()))?;
        return Err(Obstacle::Doubt(field.map_or_else(|| TOO_DEEP.to_owned(), cannot_keep)));
    };
    let declared = declared_type(cx);
    for path in &dropped {
        let is_removed = match declared {
            Some(of) => has_no_place(path, (cx.system(), of), (register, &tree), (&put, &outline))?,
            None => false,
        };
        if !is_removed {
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
    let link = &Effects::of(cx).link;
    link.register_type(link.key.kind().strip_prefix(KIND_PREFIX)?)
}

/// Whether the declared type has no place for a stored field in the new value, as after a change of variant. Only then has
/// another type certainly removed it on purpose.
fn has_no_place(
    path: &str,
    (system, declared): (&System, ValueType),
    (register, old): (&Register, &Tree),
    (put, outline): (&Put, &Outline),
) -> Result<bool, Obstacle> {
    let Some((named, mut new)) = put.named().and_then(|named| Some((named, decode::<Tree>(named).ok()?)))
    else {
        return Ok(false);
    };
    let has_field = |value: Option<Bytes>| Some(fields_of(value.as_deref(), outline)?.contains_key(path));
    let merged = declared.merge(system, register, put).map_err(Obstacle::Doubt)?;
    if has_field(merged.or_else(|| declared.rewrite(system, named))) != Some(false) {
        return Ok(false);
    }
    // A field with `skip_serializing_if` shows only when it has a value.
    copy_field(path, (old, &mut new), outline.whole(), "");
    let with_field = encode_as(&new, Form::of(named)).map_err(Obstacle::Doubt)?;
    Ok(has_field(declared.rewrite(system, &with_field)) != Some(true))
}

/// Copies the field that [`untyped_fields`] calls `path`, wherever the new value still has its parent.
fn copy_field(path: &str, (old, new): (&Tree, &mut Tree), part: Option<Part<'_>>, parent: &str) {
    let Some(part) = part else { return };
    let untyped = Some(part).filter(|part| part.reading() == Reading::Untyped);
    match (old, new) {
        (Tree::List(old), Tree::List(new)) => {
            for (at, items) in old.iter().zip(new).enumerate() {
                copy_field(path, items, untyped.or_else(|| part.element(at)), parent);
            }
        }
        (Tree::Map(old), Tree::Map(new)) => {
            for (key, value) in old {
                let name = key.name();
                if let Some((_, kept)) = new.iter_mut().find(|(other, _)| other == key) {
                    copy_field(path, (value, kept), untyped.or_else(|| part.entry(&name)), &name);
                } else if untyped.is_some() && format!("{parent:.64}.{name}") == path {
                    new.push((key.clone(), value.clone()));
                }
            }
        }
        _ => {}
    }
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

const TOO_DEEP: &str = "the stored value is too deep to be compared with the write of another build: use the writer's build, or a plain `set`";
