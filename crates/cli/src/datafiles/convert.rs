//! Converts cells into the values of a type. The type's [`Structure`] decides how a cell is read, so `007` stays a text in a `String`.

use std::collections::BTreeSet;

use ::values::json::exact;
use ::values::signature::{Member, Structure, TimeKind};
use ::values::stored::Tree;
use clusterluck::netkernel::input::quote::shortened;

use super::columns::unhex;
use super::numbers::{self, Mark};
use super::records::{self, Cell, Column, ROUNDED, Record};
use super::times::{self, Calendar, DateOrder};
use super::{Fault, VALUE, is_same_name, position_of};

/// Reads the rows of one file.
pub(crate) struct Converter {
    calendar: Calendar,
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

impl Converter {
    pub(crate) fn new(calendar: Calendar, decimal_mark: Option<char>, has_decimal_points: bool) -> Self {
        let otherwise = if has_decimal_points { Mark::LikelyPoint } else { Mark::Unknown };
        Self {
            calendar,
            mark: decimal_mark.map_or(otherwise, Mark::Given),
            line: 0,
            is_in_csv: false,
            order: None,
            comma: None,
            point: None,
        }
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
    pub(crate) fn record(&mut self, record: &Record, of: &Structure) -> Result<Tree, Vec<Fault>> {
        self.line = record.line;
        let inner = if let Structure::Option(inner) = of { inner } else { of };
        if let Some(whole) = whole_value(&record.columns, inner) {
            return self.column(whole, record.line, of).map_err(|fault| vec![fault]);
        }
        let (mut entries, mut faults, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
        for Column { name, cell } in &record.columns {
            match self.entry(name, cell, inner, true) {
                Ok(Some((field, _))) if !seen.insert(field.name()) => {
                    faults.push(Fault::new(record.line, "the row has this field twice").in_column(name));
                }
                Ok(entry) => entries.extend(entry),
                Err(reason) => faults.push(Fault::new(record.line, shortened(&reason)).in_column(name)),
            }
        }
        match inner {
            _ if !faults.is_empty() => Err(faults),
            Structure::Unit => Ok(Tree::Null),
            _ => Ok(Tree::Map(entries)),
        }
    }

    pub(crate) fn column(&mut self, column: &Column, line: u64, of: &Structure) -> Result<Tree, Fault> {
        self.line = line;
        let value = self.cell(&column.cell, of, true);
        value.map_err(|reason| Fault::new(line, shortened(&reason)).in_column(&column.name))
    }

    /// A field of a struct, a variant or an entry of a map. `None` if it is left out.
    fn entry(
        &mut self,
        name: &str,
        cell: &Cell,
        of: &Structure,
        is_column: bool,
    ) -> Result<Option<(Tree, Tree)>, String> {
        let (name, of) = match of {
            Structure::Struct(members) | Structure::Enum(members) => match member(members, name) {
                Some(_) if cell.is_null() && is_column && matches!(of, Structure::Enum(_)) => {
                    return Ok(None);
                }
                Some((name, of)) => (Tree::Text(name.to_owned()), of),
                None if cell.is_null() => return Ok(None),
                None => return Err(format!("there is no `{name}`, only {}", names(members))),
            },
            // The rows of CSV have the columns of all others too.
            _ if *cell == Cell::Empty => return Ok(None),
            Structure::Map(keys, values) => (self.map_key(name, keys)?, &**values),
            Structure::Any => (Tree::Text(name.to_owned()), of),
            _ if cell.is_null() => return Ok(None),
            Structure::Unit => return Err("there are no fields".to_owned()),
            _ => return Err(format!("the value has no fields: give it in the one column `{VALUE}`")),
        };
        let takes_null = matches!(of, Structure::Option(_) | Structure::Unit | Structure::Any);
        let is_missing = match cell {
            Cell::Empty => !takes_null && !matches!(of, Structure::Text),
            Cell::CsvNull => !takes_null,
            _ => false,
        };
        // The type gives the field its default, or reports it.
        if is_missing {
            return Ok(None);
        }
        Ok(Some((name, self.cell(cell, of, is_column)?)))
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
        self.cell(&cell, of, false)
    }

    fn cell(&mut self, cell: &Cell, of: &Structure, is_column: bool) -> Result<Tree, String> {
        let (text, trimmed) = (cell.text(), cell.text().trim());
        let is_compound = !matches!(cell, Cell::Text(_)) && trimmed.starts_with(['[', '{']);
        let wrong = |reason: &str| format!("`{text}` {reason}");
        if is_column {
            self.is_in_csv = matches!(cell, Cell::Csv(..));
        }
        match of {
            Structure::Text if cell.is_rounded() => Err(wrong(ROUNDED)),
            Structure::Option(_) | Structure::Unit | Structure::Any if cell.is_null() => Ok(Tree::Null),
            Structure::Option(inner) => match (cell, &**inner) {
                (Cell::Csv(..), Structure::Text | Structure::Any) => self.cell(cell, inner, is_column),
                (Cell::Csv(..), _) if trimmed.is_empty() => Ok(Tree::Null),
                _ => self.cell(cell, inner, is_column),
            },
            Structure::Text if !matches!(cell, Cell::Json(_) | Cell::CsvNull | Cell::Null) => {
                Ok(Tree::Text(text.to_owned()))
            }
            _ if cell.is_null() => Err("it is empty or null, and the field needs a value".to_owned()),
            Structure::Any => untyped(cell, is_column),
            Structure::Text if !is_compound => Err(wrong("is not a text: put it in quotes")),
            Structure::Unit => Err(wrong("is not null")),
            Structure::Struct(_) | Structure::Map(..) | Structure::Enum(_)
                if is_compound && trimmed.starts_with('{') =>
            {
                self.object(trimmed, of)
            }
            Structure::List(_) | Structure::Tuple(_) if is_compound && trimmed.starts_with('{') => {
                Err(wrong("is not a list in JSON: convert an array of PostgreSQL with `to_json`"))
            }
            Structure::List(_) | Structure::Tuple(_) if is_compound => self.list(trimmed, of),
            // Such as bytes in a list, or a time in a struct. The type itself judges them.
            _ if is_compound => json(trimmed),
            Structure::Bool => {
                boolean(trimmed).map(Tree::Bool).ok_or_else(|| wrong("is not `true` or `false`"))
            }
            Structure::Integer { min, max } => {
                self.integer(cell, *min, *max).map_err(|reason| wrong(&reason))
            }
            Structure::F32 | Structure::F64 => self.float(cell, of).map_err(wrong),
            Structure::Decimal => self.decimal(cell).map_err(wrong),
            Structure::Time(kind) => self.time(text, *kind).map_err(|reason| wrong(&reason)),
            Structure::Bytes => {
                bytes(trimmed).map(Tree::Bytes).ok_or_else(|| wrong(r"is not bytes such as \x01ff"))
            }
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

    fn object(&mut self, json: &str, of: &Structure) -> Result<Tree, String> {
        let (mut entries, mut seen) = (Vec::new(), BTreeSet::new());
        for (name, cell) in records::object(json)? {
            let entry =
                self.entry(&name, &cell, of, false).map_err(|reason| format!("in `{name}`: {reason}"))?;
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
            items.push(self.cell(cell, of, false).map_err(|reason| format!("in item {}: {reason}", at + 1))?);
        }
        Ok(Tree::List(items))
    }

    fn number(&mut self, cell: &Cell, mark: Mark) -> Result<String, &'static str> {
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

    fn decimal(&mut self, cell: &Cell) -> Result<Tree, &'static str> {
        let number = self.number(cell, self.mark)?;
        // An export puts a decimal in quotes, and Python's may have an exponent.
        if matches!(cell, Cell::Csv(_, false)) && number.contains(['e', 'E']) {
            return Err(ROUNDED);
        }
        Ok(Tree::Text(number))
    }

    fn time(&mut self, text: &str, kind: TimeKind) -> Result<Tree, String> {
        let time = self.calendar.read(text, kind)?;
        if let Some(order) = Calendar::order_of(text) {
            let (first, line) = *self.order.get_or_insert((order, self.line));
            if first != order {
                return Err(format!("has its day and month in another order than line {line}"));
            }
        }
        Ok(time)
    }

    fn integer(&mut self, cell: &Cell, min: i128, max: u128) -> Result<Tree, String> {
        // Nobody writes the integer 1 as `1.000`.
        let number =
            self.number(cell, if self.mark == Mark::LikelyPoint { Mark::Unknown } else { self.mark })?;
        if number.contains(['e', 'E']) {
            return Err("has an exponent, so it may have lost digits: write all of them".to_owned());
        }
        let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
        match (whole.parse::<u128>(), whole.parse::<i128>()) {
            _ if fraction.bytes().any(|digit| digit != b'0') => Err("is not a whole number".to_owned()),
            (Ok(number), _) if number <= max => Ok(Tree::Unsigned(number)),
            (_, Ok(0)) => Ok(Tree::Unsigned(0)),
            (_, Ok(number)) if (min..0).contains(&number) => Ok(Tree::Negative(number)),
            _ => Err(format!("is not between {min} and {max}")),
        }
    }

    fn float(&mut self, cell: &Cell, of: &Structure) -> Result<Tree, &'static str> {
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
        float.ok_or("would be rounded: give only the digits that its float holds")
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

/// A cell of a type that looks at the data first, as a flattened struct or a tagged enum does. Only its own spelling tells what it is.
fn untyped(cell: &Cell, is_column: bool) -> Result<Tree, String> {
    let is_json = match cell {
        Cell::Csv(text, is_quoted) => {
            (!is_quoted || text.starts_with(['[', '{']))
                && records::parse::<serde::de::IgnoredAny>(text).is_ok()
        }
        _ => matches!(cell, Cell::Json(_)),
    };
    if is_json {
        return json(cell.text());
    }
    let restored =
        is_column.then(|| times::imported(cell.text()).or_else(|| unhex(cell.text()).map(Tree::Bytes)));
    Ok(restored.flatten().unwrap_or_else(|| Tree::Text(cell.text().to_owned())))
}

fn json(text: &str) -> Result<Tree, String> {
    // This one limits the depth.
    records::parse::<Tree>(text)?;
    exact::check_untyped(text)?;
    Tree::of_json(records::parse(text)?).ok_or_else(|| "an integer has more than 128 bits".to_owned())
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
