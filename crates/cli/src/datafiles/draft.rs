//! A converted row, and the search for the meaning of its cells where no description of its type tells.
//!
//! serde does not describe a flattened struct or a tagged enum, and names no field in their errors. So the type itself is asked.
//! A row that it rejects is built up a field at a time, first those that it reports as missing. Each new error is then that of the
//! last field, whose next reading is tried.

use std::sync::Arc;

use ::values::stored::Tree;
use clusterluck::netkernel::input::quote::shortened;

use super::Fault;
use super::records::{Cell, ROUNDED};

pub(crate) struct Draft {
    pub(super) line: u64,
    pub(super) parts: Vec<Part>,
    pub(super) form: Form,
    pub(super) gaps: Gaps,
}

/// What an empty cell of CSV is, if its type may have no such field.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Gaps {
    Unknown,
    Null,
    LeftOut,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// Its parts are the fields of a struct or a map.
    Fields,
    /// Its only part is the value.
    Whole,
    Unit,
}

pub(super) struct Part {
    pub(super) column: Arc<str>,
    pub(super) name: Tree,
    /// `None` leaves the field out.
    pub(super) value: Option<Tree>,
    pub(super) doubt: Option<Doubt>,
    /// It is an empty cell of CSV, and its type may have no such field.
    pub(super) is_gap: bool,
}

pub(super) enum Doubt {
    /// The value is the first reading of this cell.
    Cell(Cell),
    Others(Readings),
}

/// What else a cell may mean.
#[derive(Default)]
pub(crate) struct Readings {
    /// The last one is tried first.
    pub(super) values: Vec<Option<Tree>>,
    /// What to report if the type takes none.
    pub(super) reason: Option<String>,
}

/// The type that a row is for.
pub(crate) trait Judge {
    /// What the type writes for a value, or why it rejects that. A method writes null.
    async fn read(&self, value: Tree) -> Result<Tree, Cause>;

    fn other_readings(&self, cell: &Cell, line: u64) -> Readings;

    /// Whether a decimal would read a text otherwise than the file means it, as `1.500` in a file with decimal commas.
    fn may_misread(&self, text: &str) -> bool;

    fn as_decimal(&self, cell: &Cell, line: u64) -> Result<Tree, String>;
}

/// Why a type has rejected a value.
#[derive(Debug, Clone)]
pub(crate) struct Cause {
    field: Option<String>,
    problem: Problem,
    reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Problem {
    Missing,
    Unknown,
    Wrong,
}

impl Cause {
    /// A type names a field before its reason, or in serde's words for a missing or unknown one.
    pub(crate) fn of(reason: &str) -> Self {
        let cause = |field: Option<&str>, problem, reason: &str| Self {
            field: field.map(str::to_owned),
            problem,
            reason: reason.to_owned(),
        };
        if let Some((path, rest)) = reason.strip_prefix('`').and_then(|reason| reason.split_once("`: ")) {
            let field = path.split(['.', '[']).next().unwrap_or(path);
            return cause(Some(field), Problem::Wrong, if field == path { rest } else { reason });
        }
        let named = |words: &str| Some(reason.split_once(words)?.1.split_once('`')?.0);
        match (named("missing field `"), named("unknown field `")) {
            (Some(field), _) => cause(Some(field), Problem::Missing, reason),
            (_, Some(field)) => cause(Some(field), Problem::Unknown, reason),
            _ => cause(None, Problem::Wrong, reason),
        }
    }

    pub(crate) fn fault(self, line: u64) -> Fault {
        let reason = match self.problem {
            Problem::Missing => "it is missing or empty, and has no default".to_owned(),
            Problem::Unknown => format!("{}: give --rename or --ignore", self.reason),
            Problem::Wrong => self.reason,
        };
        Fault { line, column: self.field, reason }
    }
}

impl Draft {
    /// Whether a cell may have another meaning.
    pub(crate) fn has_doubt(&self) -> bool {
        self.parts.iter().any(|part| part.doubt.is_some())
    }

    /// With the first reading of each cell.
    pub(crate) fn into_tree(self) -> Tree {
        self.form.tree(self.parts.into_iter().filter_map(|part| Some((part.name, part.value?))))
    }

    /// The value that the type accepts.
    pub(crate) async fn settle(mut self, judge: &impl Judge) -> Result<Tree, Fault> {
        let all = vec![true; self.parts.len()];
        let mut is_built = false;
        let written = loop {
            let cause = match self.read(judge, &all).await {
                Ok(written) => break written,
                Err(cause) => cause,
            };
            match (self.place_of(&cause), cause.problem) {
                (Some(at), Problem::Wrong | Problem::Missing) => self.try_next(at, cause, judge)?,
                (Some(at), Problem::Unknown) => {
                    return Err(cause.fault(self.line).in_column(&self.parts[at].column));
                }
                (None, _) if is_built => return Err(cause.fault(self.line)),
                (None, _) => {
                    self.build_up(judge).await?;
                    is_built = true;
                }
            }
        };
        for at in 0..self.parts.len() {
            self.settle_decimals(at, judge, &written).await?;
        }
        self.settle_gaps(judge, &written).await?;
        self.check_json_is_no_text(judge).await?;
        Ok(self.into_tree())
    }

    /// Finds a reading of each cell that the type accepts beside those before it.
    async fn build_up(&mut self, judge: &impl Judge) -> Result<(), Fault> {
        let (mut given, mut last) = (vec![false; self.parts.len()], None);
        loop {
            let mut next = given.iter().position(|is_given| !is_given);
            if let Err(cause) = self.read(judge, &given).await {
                match (cause.problem, self.place_of(&cause), last) {
                    (Problem::Missing, Some(at), _) if !given[at] => next = Some(at),
                    (Problem::Missing, None, _) | (Problem::Unknown, Some(_), _) => {}
                    (.., Some(at)) => {
                        self.try_next(at, cause, judge)?;
                        continue;
                    }
                    // An untagged enum rejects each part of a row alike.
                    (.., None) => {
                        self.read_as_exported();
                        return Ok(());
                    }
                }
            }
            let Some(next) = next else { return Ok(()) };
            given[next] = true;
            last = Some(next);
        }
    }

    /// Takes each text that an export writes for a time or for bytes as that.
    fn read_as_exported(&mut self) {
        for part in self.parts.iter_mut().filter(|part| part.doubt.is_some()) {
            if let Some(Tree::Text(text)) = &part.value
                && let Some(value) = super::columns::unspelt(text)
            {
                part.value = Some(value);
            }
        }
    }

    /// Gives a part its next reading, or fails if it has none.
    fn try_next(&mut self, at: usize, cause: Cause, judge: &impl Judge) -> Result<(), Fault> {
        let part = &mut self.parts[at];
        let mut readings = match part.doubt.take() {
            Some(Doubt::Cell(cell)) => judge.other_readings(&cell, self.line),
            Some(Doubt::Others(readings)) => readings,
            None => Readings::default(),
        };
        let is_own = cause.field.as_ref().is_none_or(|field| *field == part.name.name());
        let reason = if is_own { cause.fault(self.line).reason } else { cause.reason };
        let reason = readings.reason.get_or_insert(reason);
        part.value =
            readings.values.pop().ok_or_else(|| Fault::new(self.line, &*reason).in_column(&part.column))?;
        part.doubt = Some(Doubt::Others(readings));
        Ok(())
    }

    /// A decimal takes the first reading of a cell too: a text with any point, or a float that has lost its scale.
    async fn settle_decimals(&mut self, at: usize, judge: &impl Judge, written: &Tree) -> Result<(), Fault> {
        let Part { doubt: Some(Doubt::Cell(cell)), value: Some(value), column, .. } = &self.parts[at] else {
            return Ok(());
        };
        let (cell, value, column, line) = (cell.clone(), value.clone(), Arc::clone(column), self.line);
        let fault = |reason: String| Fault::new(line, shortened(&reason)).in_column(&column);
        match &value {
            Tree::Text(text) if cell.is_rounded() => return Err(fault(format!("`{text}` {ROUNDED}"))),
            Tree::F64(_) if matches!(self.written_part(at, written), Some(Tree::Text(_))) => {
                self.parts[at].value = Some(judge.as_decimal(&cell, line).map_err(fault)?);
            }
            // A program has written the JSON in a cell of CSV.
            Tree::List(_) | Tree::Map(_) if matches!(cell, Cell::Csv(..)) => {}
            _ => {
                let mut settled = value.clone();
                for (place, text) in texts(&mut settled).into_iter().enumerate() {
                    if judge.may_misread(text) && self.is_decimal((at, place), judge, written).await {
                        let own =
                            if matches!(cell, Cell::Json(_)) { &Cell::Text(text.clone()) } else { &cell };
                        *text = judge.as_decimal(own, line).map_err(fault)?.name();
                    }
                }
                self.parts[at].value = Some(settled);
            }
        }
        Ok(())
    }

    /// Whether the type takes one of a part's [`texts`] for a number: a leading zero makes no difference to it, and a letter does.
    async fn is_decimal(&mut self, (at, place): (usize, usize), judge: &impl Judge, written: &Tree) -> bool {
        let mut with = async |change: fn(&str) -> String| {
            let given = self.parts[at].value.clone();
            let text =
                self.parts[at].value.iter_mut().flat_map(texts).nth(place).expect("the caller has found it");
            *text = change(text);
            let read = self.read(judge, &vec![true; self.parts.len()]).await;
            self.parts[at].value = given;
            read.ok()
        };
        let padded =
            with(|text| text.strip_prefix('-').map_or(format!("0{text}"), |rest| format!("-0{rest}"))).await;
        let rejects_letters = with(|text| format!("{text}x")).await.is_none();
        rejects_letters
            && padded.is_some_and(|padded| self.written_part(at, &padded) == self.written_part(at, written))
    }

    /// A row of CSV has a cell in each column. A map would keep an empty one as an entry, which the row may not have.
    async fn settle_gaps(&mut self, judge: &impl Judge, written: &Tree) -> Result<(), Fault> {
        let is_kept = |part: &Part| part.is_gap && field(written, &part.name) == Some(&Tree::Null);
        let others = Vec::from_iter(self.parts.iter().map(|part| !is_kept(part)));
        if self.gaps == Gaps::Null || !others.contains(&false) {
            return Ok(());
        }
        let Ok(without) = self.read(judge, &others).await else { return Ok(()) };
        for part in
            self.parts.iter_mut().filter(|part| is_kept(part) && field(&without, &part.name).is_none())
        {
            if self.gaps == Gaps::Unknown {
                return Err(Fault::new(self.line, GAP).in_column(&part.column));
            }
            part.value = None;
        }
        Ok(())
    }

    /// CSV has a list or an object in quotes, as it has a text. An export without types has a time as a text in both formats.
    async fn check_json_is_no_text(&mut self, judge: &impl Judge) -> Result<(), Fault> {
        let all = vec![true; self.parts.len()];
        for at in 0..self.parts.len() {
            let part = &mut self.parts[at];
            let (
                Some(Doubt::Cell(Cell::Csv(text, _) | Cell::Text(text))),
                Some(Tree::List(_) | Tree::Map(_)),
            ) = (&part.doubt, &part.value)
            else {
                continue;
            };
            let json = part.value.replace(Tree::Text(text.clone()));
            if self.read(judge, &all).await.is_ok() {
                let column = &self.parts[at].column;
                let reason = format!(
                    "its field takes JSON and texts: give `--json-column {column}` or `--text-column {column}`"
                );
                return Err(Fault::new(self.line, reason).in_column(column));
            }
            self.parts[at].value = json;
        }
        Ok(())
    }

    /// Has the type read some of the parts.
    async fn read(&self, judge: &impl Judge, given: &[bool]) -> Result<Tree, Cause> {
        let parts = self.parts.iter().zip(given).filter(|(_, is_given)| **is_given).map(|(part, _)| part);
        let fields = parts.filter_map(|part| Some((part.name.clone(), part.value.clone()?)));
        let written = judge.read(self.form.tree(fields)).await?;
        for (at, part) in self.parts.iter().enumerate().filter(|(at, _)| given[*at]) {
            let both = part.value.as_ref().zip(self.written_part(at, &written));
            if let Some(reason) = both.and_then(|(given, written)| misreading(given, written)) {
                let reason = format!("it {reason}");
                return Err(Cause { field: Some(part.name.name()), problem: Problem::Wrong, reason });
            }
        }
        Ok(written)
    }

    fn written_part<'a>(&self, at: usize, written: &'a Tree) -> Option<&'a Tree> {
        if self.form == Form::Whole { Some(written) } else { field(written, &self.parts[at].name) }
    }

    fn place_of(&self, cause: &Cause) -> Option<usize> {
        let is_named = |part: &Part| cause.field.as_ref().is_some_and(|field| *field == part.name.name());
        match self.form {
            Form::Whole => Some(0),
            _ if self.parts.len() == 1 && cause.problem == Problem::Wrong => Some(0),
            _ => self.parts.iter().position(is_named),
        }
    }
}

impl Form {
    fn tree(self, mut fields: impl Iterator<Item = (Tree, Tree)>) -> Tree {
        match self {
            Self::Fields => Tree::Map(fields.collect()),
            Self::Whole => fields.next().map_or(Tree::Null, |(_, value)| value),
            Self::Unit => Tree::Null,
        }
    }
}

pub(crate) fn field<'a>(tree: &'a Tree, name: &Tree) -> Option<&'a Tree> {
    let Tree::Map(fields) = tree else { return None };
    fields.iter().find(|(own, _)| own == name).map(|(_, value)| value)
}

/// The texts in a value, without the keys of its maps.
fn texts(tree: &mut Tree) -> Vec<&mut String> {
    match tree {
        Tree::Text(text) => vec![text],
        Tree::List(items) => items.iter_mut().flat_map(texts).collect(),
        Tree::Map(entries) => entries.iter_mut().flat_map(|(_, value)| texts(value)).collect(),
        _ => Vec::new(),
    }
}

/// serde's bytes take the letters of any text, and a `serde_json::Value` takes `Some(None)` for null.
fn misreading(given: &Tree, written: &Tree) -> Option<&'static str> {
    match (given, written) {
        (Tree::Text(_), Tree::Bytes(_)) => Some(NOT_BYTES),
        (Tree::Some(_), Tree::Null) => Some("has a `$some` for a value that is no `Option` of an `Option`"),
        (Tree::List(given), Tree::List(written)) => {
            given.iter().zip(written).find_map(|(given, written)| misreading(given, written))
        }
        (Tree::Map(given), _) => {
            given.iter().find_map(|(name, given)| misreading(given, field(written, name)?))
        }
        _ => None,
    }
}

const GAP: &str = "it may be null, or an entry that the row lacks: give `--null ''` to store null, or --fill-nulls to leave it out";
pub(super) const NOT_BYTES: &str = r"is not bytes such as \x01ff";
