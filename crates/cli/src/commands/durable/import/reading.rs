//! The first pass of an import: converts the rows of its files, and sorts them by key.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Seek;
use std::sync::Arc;

use ::values::signature::Structure;
use ::values::stored::{self, Tree};
use anyhow::Result;
use bytes::Bytes;
use clusterluck::durable::seams::import::{Action, CollectionTarget, ImportRow, Subject};
use serde::{Deserialize, Serialize};

use super::Plan;
use super::batches::hash;
use super::files::{Opened, Reading};
use super::headers::take_headers;
use super::report::Report;
use super::row::{Rejected, Role, Row, RowReader, RowType, Versions};
use super::settling::{Doubtful, settle};
use crate::commands::durable::types::{CHUNK_BYTES, CHUNK_ROWS, Reader, Types, has_versions};
use crate::datafiles::convert::Converter;
use crate::datafiles::draft::Draft;
use crate::datafiles::records::{Aside, Item, Record};
use crate::datafiles::shape::Shape;
use crate::datafiles::spill::{Entry, Sorted, Spill};
use crate::datafiles::{Fault, canonical};
use crate::output::Format;
use crate::progress_bar::ProgressBar;
use crate::render::text::{counted, printable};

/// The value of an [`Entry`]. Its part is the position of its file, and for a collection's row what orders it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Converted {
    pub(super) file: u16,
    pub(super) line: u64,
    pub(super) version: Option<u32>,
    /// The key or the number of a collection's row. It is empty if the file has no such column.
    pub(super) entry: Bytes,
    pub(super) value: Bytes,
    /// The hash of the value, however it was spelt. That of a call covers its ignored columns too.
    pub(super) content: u128,
}

/// Reads all files of an import.
pub(super) struct FirstPass<'a> {
    plan: &'a Plan,
    reading: &'a Reading,
    types: &'a Types,
    report: &'a mut Report,
    spill: Spill,
    /// The collections with a file that a first state lacks, and their types once a state has had them.
    others: BTreeMap<&'a str, Option<(CollectionTarget, Reader)>>,
}

/// The rows of one file that are not sorted yet.
#[derive(Default)]
struct Chunk<'a> {
    rows: Vec<(Row<'a>, Draft)>,
    bytes: usize,
    /// The columns that the report has as ignored.
    ignored: BTreeSet<Arc<str>>,
}

impl<'a> FirstPass<'a> {
    pub(super) fn new(
        plan: &'a Plan,
        reading: &'a Reading,
        types: &'a Types,
        report: &'a mut Report,
    ) -> Self {
        let fields = plan.files.iter().filter_map(|file| file.field.as_deref());
        let is_other = |field: &&str| plan.target.collections.iter().all(|known| known.field != *field);
        let others = fields.filter(is_other).map(|field| (field, None)).collect();
        Self { plan, reading, types, report, spill: Spill::default(), others }
    }

    /// `None` if a file cannot be read to its end.
    pub(super) fn run(mut self, first: Opened, format: Format) -> Result<Option<Sorted>> {
        let mut first = Some(first);
        for (place, input) in (0..).zip(&self.plan.files) {
            let opened =
                first.take().map_or_else(|| Opened::new(input, self.reading), |first| Ok(Ok(first)))?;
            let is_whole = match opened {
                Ok(opened) => self.read_file(place, opened, format)?,
                Err(fault) => {
                    self.report.reject(place, vec![fault]);
                    false
                }
            };
            if !is_whole {
                return Ok(None);
            }
        }
        Ok(Some(self.spill.finish()?))
    }

    /// Returns whether it has read the whole file.
    fn read_file(&mut self, place: u16, opened: Opened, format: Format) -> Result<bool> {
        let (Opened { first, mut records, mut file }, input) = (opened, &self.plan.files[usize::from(place)]);
        let of = input
            .field
            .as_deref()
            .map_or_else(|| self.type_of_first_file(), |field| self.type_of_rows(field));
        let converter = Converter::new(self.reading.declared(), records.has_decimal_points()).into();
        let mut reader = RowReader {
            input,
            reading: self.reading,
            of: &of,
            converter,
            header_line: records.header_line(),
        };
        let bytes = file.as_ref().and_then(|file| file.metadata().ok()).map_or(0, |metadata| metadata.len());
        let (mut bar, name) = (ProgressBar::new(format), printable(&input.path.display().to_string()));
        let mut chunk = Chunk::default();
        for (done, item) in (0_u64..).zip(first.into_iter().chain(&mut records)) {
            if done.is_multiple_of(PROGRESS_ROWS) {
                let position = file.as_mut().and_then(|file| file.stream_position().ok()).unwrap_or(0);
                bar.show(position, bytes, || format!("read {} of {name}", counted(done, "row")));
            }
            let row = match item {
                Ok(Item::Aside { line, what, row }) => {
                    self.set_aside(place, (line, what), row, &mut reader);
                    continue;
                }
                Ok(Item::Row(record)) => {
                    chunk.bytes +=
                        record.columns.iter().map(|column| column.cell.text().len()).sum::<usize>();
                    reader.read(record)
                }
                Err(fault) => Err(fault.into()),
            };
            self.report.count_row();
            match row {
                Ok(row) => chunk.rows.push(row),
                Err(Rejected::Row(faults)) => self.report.reject(place, faults),
                Err(Rejected::File(faults)) => {
                    self.report.reject(place, faults);
                    return Ok(false);
                }
            }
            if chunk.rows.len() >= CHUNK_ROWS || chunk.bytes >= CHUNK_BYTES {
                self.flush(place, &mut chunk, &reader)?;
            }
        }
        self.flush(place, &mut chunk, &reader)?;
        if let Some(doubt) = reader.converter.get_mut().doubt() {
            self.report.reject(place, vec![doubt]);
        }
        Ok(!records.is_cut_short())
    }

    /// Skips a line, unless it may be a row.
    fn set_aside(
        &mut self,
        place: u16,
        (line, what): (u64, Aside),
        row: Option<Record>,
        reader: &mut RowReader<'_>,
    ) {
        let is_row = what == Aside::FullTitle || row.is_some_and(|row| reader.read(row).is_ok());
        let reason = match (what, is_row) {
            (Aside::Header, true) => {
                "it repeats the header, and may be a row: remove it, or put its key in quotes"
            }
            (Aside::Header, false) => "it repeats the header",
            (_, true) => {
                "it is above the header, and may be a row: move it below, or give --header-line to skip it"
            }
            (_, false) => "it is above the header",
        };
        match is_row {
            true => self.report.reject(place, vec![Fault::new(line, reason)]),
            false => self.report.skip(place, Fault::new(line, reason)),
        }
    }

    /// Has the type settle the doubtful rows, and sorts all.
    fn flush(&mut self, place: u16, chunk: &mut Chunk<'_>, reader: &RowReader<'_>) -> Result<()> {
        let (rows, drafts): (Vec<_>, Vec<_>) = chunk.rows.drain(..).unzip();
        chunk.bytes = 0;
        let (mut values, mut doubtful) = (Vec::with_capacity(rows.len()), Vec::new());
        for (row, draft) in rows.iter().zip(drafts) {
            // The errors of a method and of an open type name no field.
            let needs_type = draft.has_doubt() || row.shape.is_open() || matches!(reader.of.role, Role::Call);
            if needs_type && reader.of.reader.is_some() {
                doubtful.push(Doubtful { key: &row.key, version: row.version, draft });
                values.push(None);
            } else {
                values.push(Some(Ok(draft.into_tree())));
            }
        }
        let settled =
            reader.of.reader.as_ref().map(|of| settle(doubtful, (self.types, of), &reader.converter));
        let mut settled = settled.transpose()?.into_iter().flatten();
        for (row, value) in rows.into_iter().zip(values) {
            for column in row.ignored.iter().filter(|column| !column.cell.is_null()) {
                if chunk.ignored.len() < IGNORED_MAX && chunk.ignored.insert(Arc::clone(&column.name)) {
                    let what = Fault::new(row.line, "--ignore leaves it out, also in the lines below");
                    self.report.skip(place, what.in_column(&column.name));
                }
            }
            let value = value.or_else(|| settled.next()).expect("each doubtful row is settled");
            if let (Ok(state), Role::State(_)) = (&value, &reader.of.role) {
                self.find_other_collections(&row, state)?;
            }
            match value.and_then(|value| self.entry(place, row, value)) {
                Ok(entry) => self.spill.push(entry)?,
                Err(fault) => self.report.reject(place, vec![fault]),
            }
        }
        Ok(())
    }

    fn entry(&self, place: u16, row: Row<'_>, value: Tree) -> Result<Entry, Fault> {
        let Row { line, key, version, entry, shape, ignored } = row;
        let encode = |tree: &Tree| encode(tree).map_err(|reason| Fault::new(line, reason));
        let (encoded_entry, encoded) = (entry.as_ref().map_or(Ok(Bytes::new()), encode)?, encode(&value)?);
        let mut part = place.to_be_bytes().to_vec();
        match entry {
            Some(Tree::Unsigned(number)) => part.extend([0].into_iter().chain(number.to_be_bytes())),
            _ => part.extend(&encoded_entry),
        }
        // A column such as the number of a payment tells two calls with equal arguments apart.
        let ignored = if matches!(self.plan.action, Action::Call { .. }) {
            canonical::texts(&ignored)
        } else {
            Vec::new()
        };
        let content = hash(&(&canonical::value(value, &shape.structure).encode()[..], ignored));
        let converted =
            Converted { file: place, line, version, entry: encoded_entry, value: encoded, content };
        Ok(Entry { key, part, value: postcard::to_vec(&converted).expect("it has only numbers and bytes") })
    }

    fn find_other_collections(&mut self, row: &Row<'_>, state: &Tree) -> Result<()> {
        if row.version.is_some() || self.others.values().all(Option::is_some) {
            return Ok(());
        }
        let (mut state, mut headers) = (state.clone(), Vec::new());
        take_headers(&mut state, "", &mut headers);
        for (field, _) in headers {
            if let Some(other) = self.others.get_mut(&*field).filter(|other| other.is_none())
                && let Ok(state) = encode(&state)
            {
                *other = self.types.collection((&self.plan.kind, &row.key, state), &field)?;
            }
        }
        Ok(())
    }

    fn type_of_first_file(&self) -> RowType {
        let Plan { kind, action, target, .. } = self.plan;
        let (subject, role) = match action.clone() {
            Action::Call { method, is_cast } => (Subject::Call { method, is_cast }, Role::Call),
            action => {
                let older = target.written.iter().flat_map(|written| &written.older);
                let older = older.map(|(version, of)| (*version, Shape::new(of.clone(), &[]))).collect();
                let versions = Versions { current: target.version, are_needed: has_versions(target), older };
                let value_type =
                    if let Action::SetRegister { value_type, .. } = action { value_type } else { None };
                (Subject::Value { value_type }, Role::State(versions))
            }
        };
        let shape = Shape::new(
            target.structure.clone(),
            target.written.as_ref().map_or(&[], |written| &written.fields),
        );
        RowType { shape, reader: Some(Reader { kind: kind.clone(), subject }), role }
    }

    fn type_of_rows(&self, field: &str) -> RowType {
        let of_first_state =
            self.plan.target.collections.iter().find(|known| known.field == field).map(|known| {
                let subject = Subject::Row { field: field.to_owned(), owner: None };
                (known.clone(), Reader { kind: self.plan.kind.clone(), subject })
            });
        let (collection, reader) = of_first_state.or_else(|| self.others.get(field)?.clone()).unzip();
        let (key, value) =
            collection.map_or((Structure::Any, Structure::Any), |known| (known.key, known.value));
        RowType { shape: Shape::new(value, &[]), reader, role: Role::Element(key) }
    }
}

pub(super) fn encode(value: &Tree) -> Result<Bytes, String> {
    match stored::encode(value)? {
        cbor if cbor.len() <= ImportRow::BYTES_MAX => Ok(cbor),
        cbor => {
            Err(format!("it has {} bytes, and the limit is about {}", cbor.len(), ImportRow::BYTES_MAX / 2))
        }
    }
}

const PROGRESS_ROWS: u64 = 4_096;
/// JSON Lines may spell one column in many ways.
const IGNORED_MAX: usize = 100;
