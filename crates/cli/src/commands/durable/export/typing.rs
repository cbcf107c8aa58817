//! The types of an export's tables, and the values as those write them now.

use std::collections::BTreeMap;
use std::rc::Rc;

use ::values::stored::{self, Tree};
use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use clusterluck::durable::seams::export::State;
use clusterluck::durable::seams::import::{CollectionTarget, ImportRow, Subject, Target};

use crate::commands::durable::types::{Reader, Types, has_versions};
use crate::datafiles::shape::Shape;

/// The type of one table.
pub(super) struct Typed<'a> {
    types: &'a Types,
    reader: Reader,
    pub(super) shape: Shape,
    /// Of a state.
    pub(super) tag: String,
    pub(super) version: u32,
    pub(super) has_versions: bool,
    collections: Vec<CollectionTarget>,
}

/// Asks for the type of each table once. Without nodes no table has one.
pub(super) struct Typing<'a> {
    types: Option<&'a Types>,
    tables: BTreeMap<String, Option<Rc<Typed<'a>>>>,
}

impl<'a> Typing<'a> {
    pub(super) fn new(types: Option<&'a Types>) -> Self {
        Self { types, tables: BTreeMap::new() }
    }

    /// `key` is one of its keys.
    pub(super) fn of_kind(&mut self, kind: &str, key: &str) -> Result<Option<Rc<Typed<'a>>>> {
        let Some(types) = self.types else { return Ok(None) };
        if !self.tables.contains_key(kind) {
            let typed = types
                .describe(kind, key)
                .and_then(|target| target.map(|target| Typed::of_kind(types, kind, target)).transpose());
            let typed = typed.with_context(|| {
                format!("cannot get the type of `{kind}`, which --as-stored does without")
            })?;
            self.tables.insert(kind.to_owned(), typed.map(Rc::new));
        }
        Ok(self.tables[kind].clone())
    }

    /// `owner` is a state that has this collection.
    pub(super) fn of_collection(
        &mut self,
        (kind, field): (&str, &str),
        key: &str,
        owner: Option<&State>,
    ) -> Result<Option<Rc<Typed<'a>>>> {
        let (table, of_kind) = (format!("{kind}/{field}"), self.of_kind(kind, key)?);
        let Some(Typed { types, collections, .. }) = of_kind.as_deref() else { return Ok(None) };
        if !self.tables.contains_key(&table) {
            let found = match (collections.iter().find(|known| known.field == field), owner) {
                (Some(known), _) => {
                    let subject = Subject::Row { field: field.to_owned(), owner: None };
                    Some((known.clone(), Reader { kind: kind.to_owned(), subject }))
                }
                (None, Some(owner)) => types.collection((kind, key, owner.cbor.clone()), field)?,
                (None, None) => None,
            };
            let typed = found.map(|(collection, reader)| Typed {
                types,
                reader,
                shape: Shape::new(collection.value, &[]),
                tag: String::new(),
                version: 1,
                has_versions: false,
                collections: Vec::new(),
            });
            self.tables.insert(table.clone(), typed.map(Rc::new));
        }
        Ok(self.tables[&table].clone())
    }
}

impl<'a> Typed<'a> {
    fn of_kind(types: &'a Types, kind: &str, target: Target) -> Result<Self> {
        let has_versions = has_versions(&target);
        let written = target.written.context("a node of an earlier release has answered")?;
        Ok(Self {
            types,
            reader: Reader { kind: kind.to_owned(), subject: Subject::Value { value_type: None } },
            shape: Shape::new(target.structure, &written.fields).without_aliases(&written.fields),
            tag: written.tag,
            version: target.version,
            has_versions,
            collections: target.collections,
        })
    }

    pub(super) fn collections(&self) -> impl Iterator<Item = &str> {
        self.collections.iter().map(|known| known.field.as_str())
    }

    /// What the type writes for some stored values, each of which has a key.
    pub(super) fn current(&self, stored: &[(&str, &[u8])]) -> Result<Vec<Bytes>> {
        let row = |(key, value): &(&str, &[u8])| ImportRow {
            key: (*key).to_owned(),
            value: Bytes::copy_from_slice(value),
            ..ImportRow::default()
        };
        let written = self.types.read(&self.reader, true, stored.iter().map(row).collect())?;
        let kind = &self.reader.kind;
        let named = |(written, (key, _)): (Result<Bytes, String>, &(&str, _))| {
            written.map_err(|reason| {
                anyhow!("the type cannot read `{kind}/{key}`, which --as-stored exports without it: {reason}")
            })
        };
        written.into_iter().zip(stored).map(named).collect()
    }

    /// What the type writes for a value, unless it rejects that.
    pub(super) fn written(&self, key: &str, value: &Tree) -> Result<Option<Tree>> {
        let written = self.types.read_one(&self.reader, key, value.encode())?;
        Ok(written.and_then(|cbor| stored::decode(&cbor)).ok())
    }
}
