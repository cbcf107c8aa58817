//! Columns for any type with `Serialize`.
//!
//! They use the store's data model. serde_json would reject a map whose keys are tuples, and turn NaN into null.

use serde::Serialize;
use values::cbor::Form;
use values::stored::{self, Tree};

use super::sealed::Sealed;
use super::{Cell, Column, Element, without_nul};

/// A value of a `jsonb` column, from [`json`].
#[derive(Debug, Clone)]
pub struct Json(Cell);

/// A value of a `text` column, from [`text`].
#[derive(Debug, Clone)]
pub struct Text(Cell);

/// A struct, a map or any other value as `jsonb`: `.column("address", |customer| json(&customer.address))`.
///
/// `None` is NULL. NaN and the infinities are strings, and so is each key of a map.
pub fn json<T: Serialize + ?Sized>(value: &T) -> Json {
    Json(tree(value).map(|tree| tree.map(|tree| storable(tree).to_string())))
}

/// An enum as the name that serde gives its variant: `.column("rating", |film| text(&film.rating))`.
///
/// It also suits other types that serialise as a string. `None` is NULL, and any other value is its JSON.
pub fn text<T: Serialize + ?Sized>(value: &T) -> Text {
    Text(tree(value).map(|tree| tree.map(|tree| storable(tree).name())))
}

impl Sealed for Json {}
impl Element for Json {}

impl Column for Json {
    fn sql_type() -> String {
        "jsonb".to_owned()
    }

    fn into_cell(self) -> Cell {
        self.0
    }
}

impl Sealed for Text {}
impl Element for Text {}

impl Column for Text {
    fn sql_type() -> String {
        "text".to_owned()
    }

    fn into_cell(self) -> Cell {
        self.0
    }
}

/// `None` for a null.
fn tree<T: Serialize + ?Sized>(value: &T) -> Result<Option<Tree>, String> {
    let tree = stored::decode(&stored::encode_as(value, Form::Readable)?)?;
    Ok(Some(tree).filter(|tree| *tree != Tree::Null))
}

/// Replaces what `jsonb` cannot have.
fn storable(tree: Tree) -> Tree {
    if let Some(raw) = tree.raw_json() {
        // Nothing has checked its escapes and numbers.
        return storable(Tree::of_json(raw).unwrap_or_else(|| Tree::Text(raw.get().to_owned())));
    }
    match tree {
        Tree::Text(text) => Tree::Text(without_nul(text)),
        Tree::F32(bits) => non_finite(f32::from_bits(bits).into()).unwrap_or(tree),
        Tree::F64(bits) => non_finite(f64::from_bits(bits)).unwrap_or(tree),
        Tree::List(items) => Tree::List(items.into_iter().map(storable).collect()),
        Tree::Map(entries) => {
            Tree::Map(entries.into_iter().map(|(key, value)| (storable(key), storable(value))).collect())
        }
        Tree::Null
        | Tree::Some(_)
        | Tree::Bool(_)
        | Tree::Unsigned(_)
        | Tree::Negative(_)
        | Tree::Bytes(_) => tree,
    }
}

/// As PostgreSQL's `to_jsonb` writes it.
fn non_finite(number: f64) -> Option<Tree> {
    let name = match number {
        f64::INFINITY => "Infinity",
        f64::NEG_INFINITY => "-Infinity",
        _ if number.is_nan() => "NaN",
        _ => return None,
    };
    Some(Tree::Text(name.to_owned()))
}
