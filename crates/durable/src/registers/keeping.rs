//! Keeps the fields of a register's value that its writer does not know. A node need not have the type of either.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use genserver::Cx;
use genserver::cbor::outline::Outline;
use genserver::cbor::{self, Form};
use keyed::Key;

use super::merging;
use crate::effects::Effects;
use crate::format::encoding::identity::Place;
use crate::format::encoding::outlined::untyped_fields;
use crate::format::encoding::unknown::Unknown;
use crate::format::encoding::unknown::classes::{Classes, FieldsByClass};
use crate::format::encoding::{Tree, decode};
use crate::format::registers::{KIND_PREFIX, Keep, Put, Register, Writer};

#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("the writer has to merge its value with that of the register")]
    NeedsWriter,
    #[error("{0}")]
    Doubt(String),
    #[error("the write is malformed")]
    Malformed,
}

/// Also records the [`Writer`] of the new value.
pub(super) async fn with_unknown_fields(
    mut put: Put,
    register: &Register,
    cx: &mut Cx<Register>,
) -> Result<Put, Obstacle> {
    let recorded = register.names.writer();
    if put.keep.is_empty() {
        // A `dict` may be a copy of the stored object.
        if let Some(classes @ Writer::Classes(_)) = recorded.filter(|_| has_same_tag(&put, register)) {
            put.names.set_writer(&classes);
        }
        return Ok(put);
    }
    let keep = postcard::from_bytes(&put.keep).map_err(|_| Obstacle::Malformed)?;
    let writer = match keep {
        Keep::ByOutline(_, writer, _) | Keep::OrAsk(_, writer) | Keep::Merged(.., writer) => {
            Writer::Type(writer)
        }
        Keep::ByClasses(classes) => return by_classes(put, register, recorded, &classes),
        Keep::Nothing(writer) => return Ok(with_writer(put, &writer)),
    };
    // Equal layouts have the same fields.
    let knows_all_fields = recorded.as_ref() == Some(&writer) || put.names.has_layout_of(&register.names);
    if knows_all_fields || !has_same_tag(&put, register) {
        return Ok(with_writer(put, &writer));
    }
    let Some(old) = register.named_by_signature() else { return Ok(with_writer(put, &writer)) };
    let merged = match keep {
        Keep::ByOutline(outline, writer, sender) => {
            of_handler(put.clone(), (register, &old), &outline, (writer, &sender), cx)
                .await
                .map_err(Obstacle::Doubt)?
        }
        Keep::OrAsk(outline, _) => of_caller(put.clone(), &old, &outline).ok_or(Obstacle::NeedsWriter)?,
        Keep::Merged(version, merged, _) if version == register.version => with_value(put.clone(), merged),
        _ => return Err(Obstacle::NeedsWriter),
    };
    let writer = if merged.named() == put.named() { writer } else { Writer::Several };
    Ok(with_writer(merged, &writer))
}

/// `None` if the outline is not enough.
fn of_caller(put: Put, old: &[u8], outline: &Outline) -> Option<Put> {
    let tree = decode(old).ok().filter(|tree| dropped_untyped_fields(tree, &put, outline).is_empty())?;
    by_outline(put, (tree, Form::of(old)), outline).ok()
}

async fn of_handler(
    put: Put,
    (register, old): (&Register, &[u8]),
    outline: &Outline,
    (writer, sender): (u64, &Key),
    cx: &mut Cx<Register>,
) -> Result<Put, String> {
    let effects = Effects::of(cx);
    let node = Arc::clone(&effects.leader.upgrade().ok_or("the leader has stepped down")?.node);
    // The value of an earlier release is replaced as that release has done it.
    let is_protected = register.names.writer().is_some();
    // It is nested too deeply to be read without its type.
    let Ok(tree) = decode::<Tree>(old) else {
        if let Some(name) = cbor::field_beyond(outline, old).map_err(|error| error.to_string())? {
            return Err(cannot_keep(name));
        }
        if !is_protected {
            return Ok(put);
        }
        let merged = merging::merge(&node, writer, sender, register, &put).await;
        let merged = merged
            .ok_or("another build has stored a value that is too deep to compare: remove the register")?;
        return Ok(with_value(put, merged?));
    };
    let dropped = dropped_untyped_fields(&tree, &put, outline);
    if let Some(first) = dropped.first() {
        if let Some(merged) = merging::merge(&node, writer, sender, register, &put).await {
            return Ok(with_value(put, merged?));
        }
        if let Some(declared) =
            effects.key.kind().strip_prefix(KIND_PREFIX).and_then(|name| node.register_type(name))
        {
            // Another type may have removed a field on purpose only if this node's type would be without it too.
            let merged = declared.merge(&node.system, register, &put)?;
            let own = merged.or_else(|| declared.rewrite(&node.system, put.named()?));
            let own = fields_of(own.as_deref(), outline);
            if let Some(path) =
                dropped.iter().find(|path| own.as_ref().is_none_or(|own| own.contains_key(*path)))
            {
                return Err(may_erase(path, "use a build that has the field, or a plain `set`"));
            }
        } else if is_protected {
            return Err(may_erase(first, "declare the registers with `App::register`, or remove this one"));
        }
    }
    by_outline(put, (tree, Form::of(old)), outline)
}

fn by_outline(mut put: Put, (old, old_form): (Tree, Form), outline: &Outline) -> Result<Put, String> {
    let new_form = put.named().map(Form::of);
    let form = new_form.filter(|form| *form == Form::Readable).unwrap_or(old_form);
    let Some(unknown) = Unknown::outlined(old, outline, form) else { return Ok(put) };
    if let Some(new) = put.named().filter(|_| new_form == Some(form) || !outline.depends_on_form) {
        put.set_named(unknown.carry_into(new, Place::Register)?.encode());
    } else if let Some(name) = unknown.field_with_value() {
        return Err(cannot_keep(&name));
    }
    Ok(put)
}

fn by_classes(
    mut put: Put,
    register: &Register,
    recorded: Option<Writer>,
    classes: &str,
) -> Result<Put, Obstacle> {
    let classes: Classes = serde_json::from_str(classes).map_err(|_| Obstacle::Malformed)?;
    let recorded = match recorded {
        Some(Writer::Classes(fields)) => fields,
        _ => FieldsByClass::new(),
    };
    let old = register.value.as_ref().filter(|_| has_same_tag(&put, register));
    let new = put.value.as_mut().ok_or(Obstacle::Malformed)?;
    if classes.read != Some(register.version)
        && let Some(old) = old
        && let Some(merged) =
            classes.merge(text(&old.body)?, text(&new.body)?, &recorded).map_err(Obstacle::Doubt)?
    {
        new.body = shards::encode(&merged);
    }
    let fields = classes.into_record(text(&new.body)?, recorded);
    Ok(with_writer(put, &Writer::Classes(fields)))
}

fn has_same_tag(put: &Put, register: &Register) -> bool {
    let values = put.value.as_ref().zip(register.value.as_ref());
    values.is_some_and(|(new, old)| new.tag == old.tag && new.version == old.version)
}

fn text(body: &[u8]) -> Result<&str, Obstacle> {
    postcard::from_bytes(body).map_err(|_| Obstacle::Malformed)
}

fn cannot_keep(field: &str) -> String {
    format!(
        "another build has stored the field `{field}`, which a value of this size, depth or form cannot keep: use a build that has the field"
    )
}

fn may_erase(path: &str, remedy: &str) -> String {
    format!(
        "another build has stored the field `{}`, which this write may erase: {remedy}",
        path.trim_start_matches('.')
    )
}

fn with_value(mut put: Put, merged: Option<Bytes>) -> Put {
    if let Some(merged) = merged {
        put.set_named(merged);
    }
    put
}

fn with_writer(mut put: Put, writer: &Writer) -> Put {
    put.names.set_writer(writer);
    put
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
