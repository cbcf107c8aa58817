//! The columns of one table, and their contents for a value.

use std::collections::BTreeMap;
use std::rc::Rc;

use ::values::signature::Structure;
use ::values::stored::Tree;
use anyhow::{Context, Result, bail, ensure};

use super::typing::Typed;
use crate::datafiles::columns::{self, Exported, quoted, spelt};
use crate::datafiles::draft::field;
use crate::datafiles::shape::{self, usual_defaults};
use crate::datafiles::{OTHER, VALUE, is_reserved, is_same_name};

pub(super) struct Layout<'a> {
    typed: Option<Rc<Typed<'a>>>,
    form: Form,
    is_of_rows: bool,
    /// Those of CSV.
    columns: Vec<Column>,
    /// By a column of no known type, whether that type would take the text of a time or of bytes for a string.
    takes_texts: BTreeMap<Option<String>, bool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// A column for each field of a struct.
    Fields,
    /// A column for each field of the first state, and one for all others.
    Flattened,
    /// The one column `value`.
    Whole,
    /// Without a type: a column for each field that a row has.
    Found,
}

struct Column {
    /// That which its type writes is the first one, once a row has shown it.
    names: Vec<String>,
    /// What it has if the type leaves its field out.
    default: Option<Exported>,
}

impl<'a> Layout<'a> {
    /// `found` are the columns that the rows have, if that is known and there is no type.
    pub(super) fn new(typed: Option<Rc<Typed<'a>>>, found: Option<Vec<String>>, is_of_rows: bool) -> Self {
        let (form, names) = match (typed.as_ref().map(|typed| &typed.shape), found) {
            (Some(shape), _) if !shape.fields().is_empty() => {
                let form = if shape.is_flattened() { Form::Flattened } else { Form::Fields };
                (form, Vec::from_iter(shape.fields().iter().map(|member| member.names.clone())))
            }
            (None, Some(found)) => (Form::Found, found.into_iter().map(|name| vec![name]).collect()),
            _ => (Form::Whole, vec![vec![VALUE.to_owned()]]),
        };
        let columns = names.into_iter().map(|names| Column { names, default: None }).collect();
        Self { typed, form, is_of_rows, columns, takes_texts: BTreeMap::new() }
    }

    /// The names of the columns of CSV.
    pub(super) fn header(&self) -> Vec<String> {
        let own = self.columns.iter().map(|column| self.shown(&column.names[0]));
        own.chain((self.form == Form::Flattened).then(|| OTHER.to_owned())).collect()
    }

    /// Whether the type of a column of CSV does not say if that has JSON or texts.
    pub(super) fn is_untyped(&self, column: usize) -> bool {
        let name = self.columns.get(column).map(|column| &*column.names[0]);
        name.is_some() && *self.type_of(name.filter(|_| self.form != Form::Whole)) == Structure::Any
    }

    /// Appends the contents of the columns of CSV.
    pub(super) fn cells(&mut self, key: &str, value: Tree, cells: &mut Vec<Exported>) -> Result<()> {
        let has_fields = match self.form {
            Form::Whole => false,
            Form::Found => columns::fields(&value).is_some(),
            Form::Fields | Form::Flattened => true,
        };
        let first = cells.len();
        cells.resize(first + self.columns.len(), Exported::Null);
        if !has_fields {
            let at = self.position(VALUE, 0).context("its value has no column")?;
            cells[first + at] = self.whole(key, value)?;
            return Ok(());
        }
        let Tree::Map(fields) = &value else { bail!("its type writes no fields: export JSON Lines") };
        let places =
            Vec::from_iter(fields.iter().enumerate().map(|(at, (name, _))| self.position(text(name)?, at)));
        if self.form != Form::Found && places.iter().flatten().count() < self.columns.len() {
            for at in (0..self.columns.len()).filter(|at| !places.contains(&Some(*at))) {
                cells[first + at] = self.default(key, &value, at)?;
            }
        }
        let mut others = Vec::new();
        for ((name, content), place) in self.fields(key, value)?.into_iter().zip(places) {
            match place {
                Some(at) => {
                    let names = &mut self.columns[at].names;
                    let written = names.iter().position(|own| *own == name).unwrap_or(0);
                    names.swap(0, written);
                    cells[first + at] = content;
                }
                None => others.push((self.shown(&name), content)),
            }
        }
        if self.form == Form::Flattened {
            cells.push(if others.is_empty() { Exported::Null } else { Exported::Json(object(&others)) });
        }
        Ok(())
    }

    /// Appends the entries of a line of JSON.
    pub(super) fn entries(
        &mut self,
        key: &str,
        value: Tree,
        entries: &mut Vec<(String, Exported)>,
    ) -> Result<()> {
        let has_fields = match (self.form, columns::fields(&value)) {
            (Form::Flattened, Some([(name, _)])) if name.name() == VALUE => self.position(VALUE, 0).is_some(),
            (Form::Fields | Form::Flattened, _) => matches!(value, Tree::Map(_)),
            (Form::Found, fields) => fields.is_some(),
            // An import would take such a field for the whole value, or for a column of another variant.
            (Form::Whole, fields) => {
                self.typed.is_some()
                    && fields.is_some_and(|fields| {
                        !matches!(fields, [(_, Tree::Null)])
                            && fields.iter().all(|(name, _)| !is_same_name(&name.name(), VALUE))
                    })
            }
        };
        if !has_fields {
            entries.push((VALUE.to_owned(), self.whole(key, value)?));
            return Ok(());
        }
        for (at, (name, content)) in self.fields(key, value)?.into_iter().enumerate() {
            // A field that the type writes and does not read has lost its stored value.
            if self.form != Form::Fields || self.position(&name, at).is_some() {
                entries.push((
                    if is_reserved(&name, self.is_of_rows) { self.shown(&name) } else { name },
                    content,
                ));
            }
        }
        Ok(())
    }

    fn whole(&mut self, key: &str, value: Tree) -> Result<Exported> {
        let keeps_form = self.keeps_form(key, &value, None)?;
        Ok(self.exported(value, keeps_form))
    }

    fn exported(&self, value: Tree, keeps_form: bool) -> Exported {
        match self.typed.is_none().then(|| columns::untyped_time(&value)).flatten() {
            Some(time) => Exported::Text(time),
            None if keeps_form => Exported::as_nested(value),
            None => Exported::of(value),
        }
    }

    fn fields(&mut self, key: &str, value: Tree) -> Result<Vec<(String, Exported)>> {
        let mut keep_form = Vec::new();
        if let Tree::Map(fields) = &value {
            for (at, _) in fields.iter().enumerate() {
                if self.keeps_form(key, &value, Some(at))? {
                    keep_form.push(at);
                }
            }
        }
        let Tree::Map(fields) = value else { return Ok(Vec::new()) };
        let field = |(at, (name, tree))| {
            let name = if let Tree::Text(name) = name { name } else { Tree::name(&name) };
            (name, self.exported(tree, keep_form.contains(&at)))
        };
        Ok(fields.into_iter().enumerate().map(field).collect())
    }

    /// Whether a time or bytes must be written as serde does, because an import would take their text for a string.
    fn keeps_form(&mut self, key: &str, value: &Tree, field_at: Option<usize>) -> Result<bool> {
        let (name, content) = match (value, field_at) {
            (Tree::Map(fields), Some(at)) => (Some(&fields[at].0), &fields[at].1),
            _ => (None, value),
        };
        if !matches!(content, Tree::Map(_) | Tree::Bytes(_) | Tree::F32(_) | Tree::F64(_)) {
            return Ok(false);
        }
        let is_untyped = *self.type_of(name.and_then(text)) == Structure::Any;
        let (Some(typed), Some(spelt)) = (&self.typed, is_untyped.then(|| spelt(content)).flatten()) else {
            return Ok(false);
        };
        let column = name.map(Tree::name);
        let takes_text = match self.takes_texts.get(&column) {
            Some(known) => *known,
            None => {
                let trial = name.map_or_else(
                    || Tree::Text(spelt.clone()),
                    |name| with_field(value, name, Tree::Text(spelt.clone())),
                );
                let written = typed.written(key, &trial)?;
                let written = written
                    .as_ref()
                    .and_then(|written| name.map_or(Some(written), |name| field(written, name)));
                matches!(written, Some(Tree::Text(_)))
            }
        };
        ensure!(
            !takes_text || matches!(content, Tree::Map(_) | Tree::Bytes(_)),
            "its type would read `{spelt}` back as a text, and JSON has no such number"
        );
        if self.takes_texts.len() < ANSWERS_MAX {
            self.takes_texts.insert(column, takes_text);
        }
        Ok(takes_text)
    }

    /// A value of this column that the type leaves out too. So it is stored as the missing one is.
    fn default(&mut self, key: &str, value: &Tree, at: usize) -> Result<Exported> {
        if let Some(known) = &self.columns[at].default {
            return Ok(known.clone());
        }
        let (typed, names) =
            (self.typed.as_ref().expect("only a type leaves fields out"), &self.columns[at].names);
        let is_left_out =
            |written: Tree| names.iter().all(|name| field(&written, &Tree::Text(name.clone())).is_none());
        for default in usual_defaults(shape::part(&typed.shape.structure, &names[0])) {
            let trial = with_field(value, &Tree::Text(names[0].clone()), default.clone());
            if typed.written(key, &trial)?.is_some_and(is_left_out) {
                return Ok(self.columns[at].default.insert(Exported::of(default)).clone());
            }
        }
        bail!("its type leaves `{}` out, so that has no value for its column: export JSON Lines", names[0])
    }

    fn type_of(&self, name: Option<&str>) -> &Structure {
        let whole = self.typed.as_ref().map_or(&Structure::Any, |typed| &typed.shape.structure);
        shape::inner(name.map_or(whole, |name| shape::part(whole, name)))
    }

    /// It begins its search at `likely`.
    fn position(&self, name: &str, likely: usize) -> Option<usize> {
        let count = self.columns.len();
        let mut order = (likely.min(count)..count).chain(0..likely.min(count));
        order.find(|at| self.columns[*at].names.iter().any(|own| own == name))
    }

    fn shown(&self, name: &str) -> String {
        if is_reserved(name, self.is_of_rows) { format!("_{name}") } else { name.to_owned() }
    }
}

pub(super) fn object(entries: &[(String, Exported)]) -> String {
    let mut json = String::from("{");
    for (name, content) in entries {
        if json.len() > 1 {
            json.push(',');
        }
        json.push_str(&quoted(name));
        json.push(':');
        content.write_json(&mut json);
    }
    json + "}"
}

fn text(name: &Tree) -> Option<&str> {
    if let Tree::Text(name) = name { Some(name) } else { None }
}

fn with_field(value: &Tree, name: &Tree, content: Tree) -> Tree {
    let Tree::Map(fields) = value else { return content };
    let others = fields.iter().filter(|(own, _)| own != name).cloned();
    Tree::Map(others.chain([(name.clone(), content)]).collect())
}

/// The entries of a map may have any number of names.
const ANSWERS_MAX: usize = 10_000;
