//! Keeps the fields of a register's value that its writer does not know. A node need not have the type of either.

use genserver::cbor::Form;
use genserver::cbor::outline::Outline;

use crate::format::encoding::identity::Place;
use crate::format::encoding::outlined::untyped_fields;
use crate::format::encoding::unknown::Unknown;
use crate::format::encoding::{Tree, decode};
use crate::format::registers::{Keep, Put, Register};

#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("the writer has to merge its value with that of the register")]
    NeedsWriter,
    #[error("{0}")]
    Doubt(String),
    #[error("the write is malformed")]
    Malformed,
}

pub(super) fn with_unknown_fields(mut put: Put, register: &Register) -> Result<Put, Obstacle> {
    let values = put.value.as_ref().zip(register.value.as_ref());
    let is_same_type = values.is_some_and(|(new, old)| new.tag == old.tag && new.version == old.version);
    let Some(old) = register.named().filter(|_| is_same_type && !put.keep.is_empty()) else { return Ok(put) };
    let (outline, can_ask) = match postcard::from_bytes(&put.keep).map_err(|_| Obstacle::Malformed)? {
        Keep::ByOutline(outline) => (outline, false),
        Keep::OrAsk(outline) => (outline, true),
        Keep::Merged(version, _) if version != register.version => return Err(Obstacle::NeedsWriter),
        Keep::Merged(_, merged) => {
            if let Some(merged) = merged {
                put.set_named(merged);
            }
            return Ok(put);
        }
    };
    // It is nested too deeply to be read without its type.
    let Ok(tree) = decode::<Tree>(old) else {
        return if can_ask { Err(Obstacle::NeedsWriter) } else { Ok(put) };
    };
    if can_ask && drops_untyped_field(&tree, &put, &outline) {
        return Err(Obstacle::NeedsWriter);
    }
    let new_form = put.named().map(Form::of);
    let form = new_form.filter(|form| *form == Form::Readable).unwrap_or(Form::of(old));
    let Some(unknown) = Unknown::outlined(tree, &outline, form) else { return Ok(put) };
    let doubt = |reason| if can_ask { Obstacle::NeedsWriter } else { Obstacle::Doubt(reason) };
    if let Some(new) = put.named().filter(|_| new_form == Some(form) || !outline.depends_on_form) {
        put.set_named(unknown.carry_into(new, Place::Value).map_err(doubt)?.encode());
    } else if let Some(name) = unknown.field_with_value() {
        return Err(doubt(format!(
            "another build has stored the field `{name}`, which a value of this size or form cannot keep: use a build that has the field"
        )));
    }
    Ok(put)
}

fn drops_untyped_field(old: &Tree, put: &Put, outline: &Outline) -> bool {
    let old = untyped_fields(old, outline.whole());
    let new = || Some(untyped_fields(&decode(put.named()?).ok()?, outline.whole()));
    !old.is_empty() && new().is_none_or(|new| !old.is_subset(&new))
}
