//! Converts cells into the values of a type. The type's [`Structure`] decides how a cell is read, so `007` stays a text in a `String`.

use std::collections::HashSet;
use std::sync::Arc;

use ::values::json::exact;
use ::values::signature::{Member, Structure, TimeKind};
use ::values::stored::Tree;
use clusterluck::netkernel::input::quote::shortened;

use super::columns::{self, SOME, is_header, unhex};
use super::draft::{Doubt, Draft, Form, Gaps, NOT_BYTES, Part, Readings};
use super::numbers::{self, Mark};
use super::records::{self, Cell, Column, ROUNDED, Record};
use super::shape::{self, Shape};
use super::times::{Calendar, DateOrder};
use super::{Fault, Misfit, VALUE, is_same_name, position_of};

/// What the options say about the cells of a file.
#[derive(Debug, Clone, Default)]
pub(crate) struct Declared {
    pub(crate) calendar: Calendar,
    pub(crate) decimal_mark: Option<char>,
    /// A null gives a field that is no `Option` its default, or else the empty text.
    pub(crate) fills_nulls: bool,
    /// An option has named the cells that are null.
    pub(crate) has_nulls: bool,
    /// The columns whose cells are JSON, and those whose cells are texts, where their type takes both.
    pub(crate) json: Vec<String>,
    pub(crate) text: Vec<String>,
}

/// Reads the rows of one file.
pub(crate) struct Converter {
    declared: Declared,
    mark: Mark,
    /// Of the row that it is reading.
    line: u64,
    /// The column that it is reading is a cell of CSV.
    is_in_csv: bool,
    /// The first date that shows its order, and its line.
    order: Option<(DateOrder, u64)>,
    /// The first number with a decimal comma, and the first with a decimal point, each with its line.
    comma: Option<(u64, String)>,
    point: Option<(u64, String)>,
}

/// Where a cell is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Column,
    /// The key of a collection's row.
    Entry,
    Nested,
}

impl Converter {
    pub(crate) fn new(declared: Declared, has_decimal_points: bool) -> Self {
        let otherwise = if has_decimal_points { Mark::LikelyPoint } else { Mark::Unknown };
        let mark = declared.decimal_mark.map_or(otherwise, Mark::Given);
        Self { declared, mark, line: 0, is_in_csv: false, order: None, comma: None, point: None }
    }

    /// After the last row: a number that may be misread, because its file has both decimal marks.
    pub(crate) fn doubt(&self) -> Option<Fault> {
        let ((line, number), (other_line, other)) = self.point.as_ref().zip(self.comma.as_ref())?;
        Some(Fault::new(
            *line,
            format!(
                "`{number}` and `{other}` in line {other_line} have different decimal marks: give --decimal-mark"
            ),
        ))
    }

    /// The value whose fields are the columns of a row, or that is its only column.
    pub(crate) fn record(&mut self, record: &Record, shape: &Shape) -> Result<Draft, Vec<Fault>> {
        let (line, of) = (record.line, shape::inner(&shape.structure));
        self.line = line;
        let fault =
            |column: &Column, reason: String| Fault::new(line, shortened(&reason)).in_column(&column.name);
        let may_be_whole = !shape.is_flattened()
            || (record.columns.len() == 1 && member(&shape.first_fields, VALUE).is_none());
        if let Some(whole) = whole_value(&record.columns, of).filter(|_| may_be_whole) {
            let part = self.part(whole, &Tree::Text(VALUE.to_owned()), &shape.structure);
            let part = part.map_err(|reason| vec![fault(whole, reason)])?;
            return Ok(Draft { line, parts: vec![part], form: Form::Whole, gaps: Gaps::Null });
        }
        let (mut parts, mut faults) = (Vec::<Part>::with_capacity(record.columns.len()), Vec::new());
        let mut seen = HashSet::new();
        for column in &record.columns {
            let own = member(&shape.first_fields, &column.name).map(|(own, _)| own);
            let is_gap = column.cell == Cell::Empty && own.is_none() && shape.is_open();
            let own = own.filter(|own| record.columns.iter().all(|other| *other.name != **own));
            let part = self
                .field(own.unwrap_or(&column.name), &column.cell, of, Place::Column)
                .and_then(|field| field.map(|(name, of)| self.part(column, &name, of)).transpose());
            match part {
                Ok(Some(part)) if record.columns.len() > 1 && !seen.insert(part.name.clone()) => {
                    faults.push(fault(column, "the row has this field twice".to_owned()));
                }
                Ok(part) => parts.extend(part.map(|part| Part { is_gap, ..part })),
                Err(reason) => faults.push(fault(column, reason)),
            }
        }
        let form = if *of == Structure::Unit { Form::Unit } else { Form::Fields };
        let gaps = match self.declared {
            Declared { fills_nulls: true, .. } => Gaps::LeftOut,
            Declared { has_nulls: true, .. } => Gaps::Null,
            _ => Gaps::Unknown,
        };
        if faults.is_empty() { Ok(Draft { line, parts, form, gaps }) } else { Err(faults) }
    }

    /// The key of a collection's row, or a version.
    pub(crate) fn entry(&mut self, column: &Column, line: u64, of: &Structure) -> Result<Tree, Fault> {
        self.line = line;
        let value = self.cell(&column.cell, of, Place::Entry);
        value.map_err(|misfit| Fault::new(line, shortened(&misfit.reason)).in_column(&column.name))
    }

    /// What else a cell may mean, whose first reading a type without a description has rejected.
    pub(crate) fn other_readings(&mut self, cell: &Cell, line: u64) -> Readings {
        self.line = line;
        if cell.is_null() {
            return match self.declared.fills_nulls {
                true => Readings { values: vec![Some(Tree::Text(String::new())), None], reason: None },
                false => Readings { values: Vec::new(), reason: Some(NULL.to_owned()) },
            };
        }
        let (mut readings, first) =
            (Readings::default(), self.cell(cell, &Structure::Any, Place::Column).ok());
        if cell.text().contains(SOME)
            && let Ok(literal) = literal_json(cell.text())
            && first.as_ref().is_some_and(|first| *first != literal && !matches!(first, Tree::Text(_)))
        {
            readings.values.push(Some(literal));
        }
        let times =
            [TimeKind::Date, TimeKind::Local, TimeKind::Instant, TimeKind::SystemTime].map(Structure::Time);
        let integer = Structure::Integer { min: i128::MIN, max: u128::MAX };
        let scalars =
            [Structure::Text, integer, Structure::Decimal, Structure::F64, Structure::Bool, Structure::Bytes];
        for of in scalars.iter().chain(&times).filter(|_| !matches!(cell, Cell::Json(_))) {
            match self.cell(cell, of, Place::Column) {
                Ok(tree)
                    if Some(&tree) == first.as_ref() && columns::of_untyped_time(cell.text()).is_none() => {}
                Ok(tree) => readings.values.insert(0, Some(tree)),
                Err(misfit) if misfit.needs_option => readings.reason = Some(shortened(&misfit.reason)),
                Err(_) => {}
            }
        }
        readings
    }

    /// Whether a decimal would read a text otherwise than the file means it.
    pub(crate) fn may_misread(&self, text: &str) -> bool {
        let is_plain = |mark| numbers::read(text, mark).is_ok_and(|number| number.plain == text);
        text.contains('.') && is_plain(Mark::Given('.')) && !is_plain(self.mark)
    }

    /// A cell whose type has turned out to be a decimal.
    pub(crate) fn as_decimal(&mut self, cell: &Cell, line: u64) -> Result<Tree, String> {
        self.line = line;
        Ok(self.cell(cell, &Structure::Decimal, Place::Column)?)
    }

    fn part(
        &mut self,
        Column { name: column, cell }: &Column,
        name: &Tree,
        of: &Structure,
    ) -> Result<Part, String> {
        let part = |value, doubt| Part {
            column: Arc::clone(column),
            name: name.clone(),
            value,
            doubt,
            is_gap: false,
        };
        let is_listed = |names: &[String]| names.iter().any(|name| is_same_name(name, column));
        let is_untyped = *shape::inner(of) == Structure::Any;
        let takes_null = is_untyped || matches!(of, Structure::Option(_) | Structure::Unit);
        let time = is_untyped.then(|| columns::of_untyped_time(cell.text())).flatten();
        let declared = match cell {
            Cell::Blank if *of == Structure::Text => Some(Cell::Text(String::new())),
            Cell::Blank if is_untyped || *shape::inner(of) == Structure::Text => return Err(BLANK.to_owned()),
            _ if cell.is_null() && !takes_null && !self.declared.fills_nulls => return Err(NULL.to_owned()),
            // The type gives the field its default, or reports it.
            _ if cell.is_null() && !takes_null => {
                let empty = Readings { values: vec![Some(Tree::Text(String::new()))], reason: None };
                return Ok(part(None, (*of == Structure::Text).then_some(Doubt::Others(empty))));
            }
            Cell::Csv(text, _) | Cell::Text(text) if is_untyped && is_listed(&self.declared.text) => {
                return Ok(part(Some(Tree::Text(text.clone())), None));
            }
            _ if time.is_some() => {
                return Ok(part(time, (!is_listed(&self.declared.json)).then(|| Doubt::Cell(cell.clone()))));
            }
            Cell::Csv(text, _) if is_untyped && is_listed(&self.declared.json) => Some(
                records::parse(text).and_then(Cell::of_json).unwrap_or_else(|_| Cell::Text(text.clone())),
            ),
            _ => None,
        };
        let cell = declared.as_ref().unwrap_or(cell);
        let value = self.cell(cell, of, Place::Column)?;
        let doubt = (is_untyped && !is_header(&value)).then(|| Doubt::Cell(cell.clone()));
        Ok(part(Some(value), doubt))
    }

    /// The name and the type of a field of a struct, a variant or an entry of a map. `None` if it is left out.
    fn field<'a>(
        &mut self,
        name: &str,
        cell: &Cell,
        of: &'a Structure,
        place: Place,
    ) -> Result<Option<(Tree, &'a Structure)>, String> {
        Ok(Some(match of {
            Structure::Struct(members) | Structure::Enum(members) => match member(members, name) {
                // The rows of CSV have the columns of all others too.
                Some(_) if cell.is_null() && place == Place::Column && matches!(of, Structure::Enum(_)) => {
                    return Ok(None);
                }
                Some((name, of)) => (Tree::Text(name.to_owned()), of),
                None if cell.is_null() => return Ok(None),
                None => return Err(format!("there is no `{name}`, only {}", names(members))),
            },
            Structure::Map(_, values) if *cell == Cell::Empty && **values != Structure::Any => {
                return Ok(None);
            }
            Structure::Map(keys, values) => (self.map_key(name, keys)?, &**values),
            Structure::Any => (Tree::Text(name.to_owned()), of),
            _ if cell.is_null() => return Ok(None),
            Structure::Unit => return Err("there are no fields".to_owned()),
            _ => return Err(format!("the value has no fields: give it in the one column `{VALUE}`")),
        }))
    }

    /// A key that is no text is written as its JSON.
    fn map_key(&mut self, name: &str, of: &Structure) -> Result<Tree, String> {
        let is_json = records::parse::<serde::de::IgnoredAny>(name).is_ok() && !name.starts_with('"');
        let cell = match of {
            Structure::Option(_) if name == "null" => Cell::Null,
            Structure::Option(inner) => return self.map_key(name, inner),
            Structure::Text | Structure::Decimal | Structure::Any => Cell::Text(name.to_owned()),
            _ if is_json => Cell::Json(name.to_owned()),
            _ => Cell::Text(name.to_owned()),
        };
        Ok(self.cell(&cell, of, Place::Nested)?)
    }

    fn cell(&mut self, cell: &Cell, of: &Structure, place: Place) -> Result<Tree, Misfit> {
        let (text, trimmed) = (cell.text(), cell.text().trim());
        let is_compound = !matches!(cell, Cell::Text(_)) && trimmed.starts_with(['[', '{']);
        let wrong = |reason: &str| Misfit::from(reason.to_owned()).of_cell(text);
        if place != Place::Nested {
            self.is_in_csv = matches!(cell, Cell::Csv(..));
        }
        match of {
            Structure::Text if cell.is_rounded() => Err(wrong(ROUNDED)),
            Structure::Option(_) | Structure::Unit | Structure::Any if cell.is_null() => Ok(Tree::Null),
            Structure::Option(inner) => match (cell, &**inner) {
                (_, Structure::Option(_) | Structure::Unit) if is_compound && is_some(trimmed) => {
                    Ok(json(trimmed)?)
                }
                (Cell::Csv(..), Structure::Text | Structure::Any | Structure::Option(_)) => {
                    self.cell(cell, inner, place)
                }
                (Cell::Csv(..), _) if trimmed.is_empty() => Ok(Tree::Null),
                _ => self.cell(cell, inner, place),
            },
            _ if cell.is_null() => Err("it is empty or null, and needs a value".into()),
            Structure::Text if !matches!(cell, Cell::Json(_)) => Ok(Tree::Text(text.to_owned())),
            Structure::Any
            | Structure::Log(_)
            | Structure::Rows(..)
            | Structure::Closed(_)
            | Structure::Set(_)
            | Structure::Ignored => Ok(self.untyped(cell)?),
            Structure::Text if !is_compound => Err(wrong("is not a text: put it in quotes")),
            Structure::Unit => Err(wrong("is not null")),
            Structure::Struct(_) | Structure::Map(..) | Structure::Enum(_)
                if is_compound && trimmed.starts_with('{') =>
            {
                Ok(self.object(trimmed, of)?)
            }
            Structure::List(_) | Structure::Tuple(_) if is_compound && trimmed.starts_with('{') => {
                Err(wrong("is not a list in JSON: convert an array of PostgreSQL with `to_json`"))
            }
            Structure::List(_) | Structure::Tuple(_) if is_compound => Ok(self.list(trimmed, of)?),
            Structure::Bytes if place == Place::Column => {
                unhex(trimmed).map(Tree::Bytes).ok_or_else(|| wrong(NOT_BYTES))
            }
            // Such as bytes in a list, or a time in a struct. The type itself judges them.
            _ if is_compound => Ok(json(trimmed)?),
            Structure::Bool => {
                boolean(trimmed).map(Tree::Bool).ok_or_else(|| wrong("is not `true` or `false`"))
            }
            Structure::Integer { min, max } => {
                self.integer(cell, *min, *max).map_err(|misfit| misfit.of_cell(text))
            }
            Structure::F32 | Structure::F64 => self.float(cell, of).map_err(|misfit| misfit.of_cell(text)),
            Structure::Decimal => self.decimal(cell).map_err(|misfit| misfit.of_cell(text)),
            Structure::Time(kind) => self.time(text, *kind).map_err(|misfit| misfit.of_cell(text)),
            Structure::Bytes => bytes(trimmed).map(Tree::Bytes).ok_or_else(|| wrong(NOT_BYTES)),
            Structure::List(items)
                if matches!(**items, Structure::Integer { max: 255, .. }) && unhex(trimmed).is_some() =>
            {
                Ok(Tree::List(
                    unhex(trimmed).into_iter().flatten().map(|byte| Tree::Unsigned(byte.into())).collect(),
                ))
            }
            Structure::Enum(variants) => match member(variants, text) {
                Some((name, _)) => Ok(Tree::Text(name.to_owned())),
                None => Err(wrong(&format!("is none of {}", names(variants)))),
            },
            Structure::List(_) | Structure::Tuple(_) => Err(wrong("is not a list in JSON")),
            Structure::Struct(_) | Structure::Map(..) | Structure::Text => {
                Err(wrong("is not an object in JSON"))
            }
        }
    }

    /// The first reading of a cell whose type looks at the data first. A text stays a text, and only JSON is anything else.
    fn untyped(&mut self, cell: &Cell) -> Result<Tree, String> {
        let text = || Tree::Text(cell.text().to_owned());
        let Cell::Csv(content, is_quoted) = cell else {
            return if let Cell::Json(content) = cell { json(content) } else { Ok(text()) };
        };
        let is_compound = content.starts_with(['[', '{']);
        if (*is_quoted && !is_compound) || records::parse::<serde::de::IgnoredAny>(content).is_err() {
            return Ok(text());
        }
        if is_compound {
            return json(content);
        }
        if content.contains('.')
            && self.number(cell, self.mark).map_err(|misfit| misfit.of_cell(content))? != content.trim()
        {
            return Ok(text());
        }
        let is_scalar = |tree: &Tree| !cell.is_rounded() && *tree != Tree::Null;
        Ok(json(content).ok().filter(is_scalar).unwrap_or_else(text))
    }

    fn object(&mut self, json: &str, of: &Structure) -> Result<Tree, String> {
        let (mut entries, mut seen) = (Vec::new(), HashSet::new());
        for (name, cell) in records::object(json)? {
            let entry = self.field(&name, &cell, of, Place::Nested).and_then(|field| {
                field.map(|(key, of)| Ok((key, self.cell(&cell, of, Place::Nested)?))).transpose()
            });
            let entry = entry.map_err(|reason| format!("in `{name}`: {reason}"))?;
            if entry.as_ref().is_some_and(|(key, _)| !seen.insert(key.to_string())) {
                return Err(format!("it has `{name}` twice"));
            }
            entries.extend(entry);
        }
        Ok(Tree::Map(entries))
    }

    fn list(&mut self, json: &str, of: &Structure) -> Result<Tree, String> {
        let mut items = Vec::new();
        for (at, cell) in records::list(json)?.iter().enumerate() {
            let of = match of {
                Structure::Tuple(parts) => {
                    parts.get(at).ok_or(format!("it has more than {} items", parts.len()))?
                }
                Structure::List(item) => item,
                _ => unreachable!("it is a list or a tuple"),
            };
            items.push(
                self.cell(cell, of, Place::Nested)
                    .map_err(|misfit| format!("in item {}: {}", at + 1, misfit.reason))?,
            );
        }
        Ok(Tree::List(items))
    }

    fn number(&mut self, cell: &Cell, mark: Mark) -> Result<String, Misfit> {
        let text = cell.text();
        // A program has written a number of JSON, or the JSON in a cell of CSV, whatever the cells around it have.
        if matches!(cell, Cell::Json(_)) || (self.is_in_csv && matches!(cell, Cell::Text(_))) {
            let is_given =
                matches!(cell, Cell::Text(_)) && matches!(mark, Mark::Given(_)) && cell.text().contains(',');
            return Ok(numbers::read(cell.text(), if is_given { mark } else { Mark::LikelyPoint })?.plain);
        }
        let number = numbers::read(text, mark)?;
        for (is_seen, first) in
            [(number.has_decimal_comma, &mut self.comma), (number.has_decimal_point, &mut self.point)]
        {
            if is_seen && first.is_none() {
                *first = Some((self.line, shortened(text)));
            }
        }
        Ok(number.plain)
    }

    fn decimal(&mut self, cell: &Cell) -> Result<Tree, Misfit> {
        let number = self.number(cell, self.mark)?;
        // An export puts a decimal in quotes, and Python's may have an exponent.
        if matches!(cell, Cell::Csv(_, false)) && number.contains(['e', 'E']) {
            return Err(ROUNDED.into());
        }
        Ok(Tree::Text(number))
    }

    fn time(&mut self, text: &str, kind: TimeKind) -> Result<Tree, Misfit> {
        let time = self.declared.calendar.read(text, kind)?;
        if let Some(order) = Calendar::order_of(text) {
            let (first, line) = *self.order.get_or_insert((order, self.line));
            if first != order {
                return Err(format!("has its day and month in another order than line {line}").into());
            }
        }
        Ok(time)
    }

    fn integer(&mut self, cell: &Cell, min: i128, max: u128) -> Result<Tree, Misfit> {
        // Nobody writes the integer 1 as `1.000`.
        let number =
            self.number(cell, if self.mark == Mark::LikelyPoint { Mark::Unknown } else { self.mark })?;
        if number.contains(['e', 'E']) {
            return Err("has an exponent, so it may have lost digits: write all of them".into());
        }
        let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
        match (whole.parse::<u128>(), whole.parse::<i128>()) {
            _ if fraction.bytes().any(|digit| digit != b'0') => Err("is not a whole number".into()),
            (Ok(number), _) if number <= max => Ok(Tree::Unsigned(number)),
            (_, Ok(0)) => Ok(Tree::Unsigned(0)),
            (_, Ok(number)) if (min..0).contains(&number) => Ok(Tree::Negative(number)),
            _ => Err(format!("is not between {min} and {max}").into()),
        }
    }

    fn float(&mut self, cell: &Cell, of: &Structure) -> Result<Tree, Misfit> {
        let special = cell.text().trim().parse::<f32>().ok();
        let special = special.filter(|_| !cell.text().contains(|letter: char| letter.is_ascii_digit()));
        let float = match (special, of) {
            (Some(float), Structure::F32) => Some(Tree::F32(float.to_bits())),
            (Some(float), _) => Some(Tree::F64(f64::from(float).to_bits())),
            (None, Structure::F32) => {
                exact_float(&self.number(cell, self.mark)?).map(f32::to_bits).map(Tree::F32)
            }
            (None, _) => exact_float(&self.number(cell, self.mark)?).map(f64::to_bits).map(Tree::F64),
        };
        float.ok_or_else(|| "would be rounded: give only the digits that its float holds".into())
    }
}

/// The float with all digits of a number. Printers differ in the last digit if two are equally near.
fn exact_float<F>(number: &str) -> Option<F>
where
    F: std::str::FromStr + std::fmt::LowerExp + serde::Serialize,
{
    let is_printed = |float: &F| serde_json::to_string(float).is_ok_and(|printed| printed == number);
    number.parse().ok().filter(is_printed).or_else(|| exact::float(number))
}

/// The column that is the whole value of a row, and not one of its fields.
fn whole_value<'a>(columns: &'a [Column], of: &Structure) -> Option<&'a Column> {
    let has_fields =
        matches!(of, Structure::Struct(_) | Structure::Map(..) | Structure::Any | Structure::Unit);
    let whole = match columns {
        [only]
            if !has_fields
                && !matches!(of, Structure::Enum(variants) if member(variants, &only.name).is_some()) =>
        {
            only
        }
        _ => columns
            .iter()
            .find(|column| *column.name == *VALUE || (!has_fields && is_same_name(&column.name, VALUE)))?,
    };
    let is_field = match of {
        Structure::Struct(fields) => member(fields, VALUE).is_some(),
        Structure::Map(..) => !whole.cell.is_null() && !whole.cell.text().starts_with('{'),
        _ => false,
    };
    let is_alone = columns.iter().all(|column| std::ptr::eq(column, whole) || column.cell.is_null());
    (is_alone && !is_field).then_some(whole)
}

/// The field or variant that a name means, with its own spelling of that name.
pub(crate) fn member<'a>(members: &'a [Member], name: &str) -> Option<(&'a str, &'a Structure)> {
    let found =
        &members[position_of(members, name, |member, is_it| member.names.iter().any(|own| is_it(own)))?];
    let exact = found.names.iter().find(|own| *own == name);
    Some((exact.or_else(|| found.names.iter().find(|own| is_same_name(own, name)))?, &found.of))
}

pub(crate) fn names(members: &[Member]) -> String {
    let names = members.iter().flat_map(|member| &member.names).map(|name| format!("`{name}`"));
    Some(Vec::from_iter(names).join(", ")).filter(|names| !names.is_empty()).unwrap_or("none".to_owned())
}

fn json(text: &str) -> Result<Tree, String> {
    let mut tree = literal_json(text)?;
    columns::restore_some(&mut tree);
    Ok(tree)
}

fn literal_json(text: &str) -> Result<Tree, String> {
    // This one limits the depth.
    records::parse::<Tree>(text)?;
    exact::check_untyped(text)?;
    Tree::of_json(records::parse(text)?).ok_or_else(|| "an integer has more than 128 bits".to_owned())
}

/// Whether it is what an export writes for `Some(None)`.
fn is_some(json: &str) -> bool {
    records::object(json).is_ok_and(|entries| matches!(&entries[..], [(name, _)] if name == SOME))
}

/// An export shows the key of a map as a UUID if it has sixteen bytes.
fn bytes(text: &str) -> Option<Vec<u8>> {
    let is_uuid = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    if is_uuid { unhex(&format!("\\x{}", text.replace('-', ""))) } else { unhex(text) }
}

fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "1" => Some(true),
        "false" | "f" | "no" | "n" | "0" => Some(false),
        _ => None,
    }
}

const NULL: &str = "it is null, and its field is no `Option`: --fill-nulls gives the field its default, or else the empty text";
const BLANK: &str = "it may be null or the empty text: give `--null ''` or `--not-null ''`";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cell_that_an_option_would_make_readable_asks_for_it() {
        let reason = |text: &str| {
            let cell = Cell::Csv(text.to_owned(), false);
            Converter::new(Declared::default(), false).other_readings(&cell, 1).reason
        };
        for (text, option) in
            [("1,234", "--decimal-mark"), ("01/02/2026", "--date-order"), ("2026-01-31 09:00", "--time-zone")]
        {
            assert!(reason(text).is_some_and(|reason| reason.contains(option)), "{text}");
        }
        assert_eq!(reason("we give -- you take"), None);
    }
}
