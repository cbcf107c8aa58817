//! The files of `table export` and `table backup`.
//!
//! An export has one JSON object for each key. `expires_at_ms` has a Unix time or `null` for each value, and is left out if no value
//! has a TTL. A name that is not UTF-8 is an array of bytes.
//!
//! ```text
//! {"row":"ada","field":"email","values":["ada@example.org"],"expires_at_ms":[1800000000000]}
//! ```
//!
//! A backup has the same lines between a header and a trailer, with the stored encoding of each value in base64. Each line ends with
//! a tab and an XXH3 checksum that is seeded with the checksum before it. So a changed, missing or moved line is found where it is.
//!
//! If a key's values have signatures, those follow as further values that have expired at time 0. Earlier releases skip such values,
//! and would reject a new field.

use std::io::{BufRead, Read, Write};

use anyhow::{Context, Result, anyhow, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clusterluck::control::{TableKey, TableRecord, TableValue};
use clusterluck::table::Json;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::encoding::Text;
use crate::render::json::for_terminal;
use crate::values::unmarked;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    /// An export.
    Json,
    /// A backup.
    Stored,
}

#[derive(Serialize, Deserialize)]
struct Header {
    clusterluck_backup: u32,
    table: String,
    #[serde(rename = "type")]
    tag: String,
    created_at_ms: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    row: Name,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    field: Option<Name>,
    values: Vec<Json>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    expires_at_ms: Vec<Option<u64>>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged, expecting = "a name must be a string or an array of bytes")]
enum Name {
    Text(String),
    Bytes(Vec<u8>),
}

impl From<Vec<u8>> for Name {
    fn from(bytes: Vec<u8>) -> Self {
        String::from_utf8(bytes).map_or_else(|error| Self::Bytes(error.into_bytes()), Self::Text)
    }
}

impl From<Name> for Vec<u8> {
    fn from(name: Name) -> Self {
        match name {
            Name::Text(text) => text.into_bytes(),
            Name::Bytes(bytes) => bytes,
        }
    }
}

pub(super) struct Writer<W> {
    out: W,
    encoding: Encoding,
    checksum: u64,
    /// Whether an export is shown on a terminal.
    pub(super) is_terminal: bool,
}

impl<W: Write> Writer<W> {
    pub(super) fn new(out: W, encoding: Encoding, table: &str, tag: &str, now_ms: u64) -> Result<Self> {
        let mut writer = Self { out, encoding, checksum: 0, is_terminal: false };
        if encoding == Encoding::Stored {
            let header = Header {
                clusterluck_backup: FORMAT,
                table: table.to_owned(),
                tag: tag.to_owned(),
                created_at_ms: now_ms,
            };
            writer.line(&serde_json::to_string(&header)?)?;
        }
        Ok(writer)
    }

    pub(super) fn record(&mut self, record: TableRecord, now_ms: u64) -> Result<()> {
        let expiry = |value: &TableValue| value.expires_ms.map(|left_ms| now_ms.saturating_add(left_ms));
        let mut expires_at_ms: Vec<_> = record.values.iter().map(expiry).collect();
        let value = |value: &TableValue| match self.encoding {
            Encoding::Json => Ok(str::from_utf8(&value.bytes)?.parse()?),
            Encoding::Stored => Ok(Json::text(&STANDARD.encode(&value.bytes))),
        };
        let mut values: Vec<Json> = record.values.iter().map(value).collect::<Result<_>>()?;
        if record.values.iter().any(|value| !value.signature.is_empty()) {
            values.extend(record.values.iter().map(|value| Json::text(&STANDARD.encode(&value.signature))));
            expires_at_ms.resize(values.len(), SIGNATURE_EXPIRY);
        }
        if expires_at_ms.iter().all(Option::is_none) {
            expires_at_ms.clear();
        }
        let line = Line {
            row: record.key.row.into(),
            field: record.key.field.map(Into::into),
            values,
            expires_at_ms,
        };
        self.line(&serde_json::to_string(&line)?)
    }

    pub(super) fn finish(mut self) -> Result<()> {
        if self.encoding == Encoding::Stored {
            self.line(TRAILER)?;
        }
        Ok(self.out.flush()?)
    }

    fn line(&mut self, json: &str) -> Result<()> {
        if self.encoding == Encoding::Json {
            let json = if self.is_terminal { &for_terminal(json) } else { json };
            return Ok(writeln!(self.out, "{json}")?);
        }
        self.checksum = xxh3_64_with_seed(json.as_bytes(), self.checksum);
        Ok(writeln!(self.out, "{json}\t{:016x}", self.checksum)?)
    }
}

/// Its errors name the line.
pub(super) struct Reader<R> {
    input: Text<R>,
    /// It is read ahead, because it tells a backup from an export.
    first_line: Vec<u8>,
    encoding: Encoding,
    checksum: u64,
    /// The number of the last line that was read.
    pub(super) line: u64,
    /// The tag of the type of a backup's values.
    pub(super) tag: Option<String>,
}

impl<R: BufRead> Reader<R> {
    pub(super) fn new(input: R, encoding: Encoding) -> Result<Self> {
        let mut input = Text::new(input)?;
        let mut first_line = Vec::new();
        input.bytes.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut first_line)?;
        match (first_line.starts_with(MAGIC), encoding) {
            (true, Encoding::Json) => bail!("line 1: this is a backup, which `restore` reads"),
            (false, Encoding::Stored) => bail!("line 1: this is not a backup; `import` reads JSON Lines"),
            _ => {}
        }
        let mut reader = Self { input, first_line, encoding, checksum: 0, line: 0, tag: None };
        if encoding == Encoding::Stored {
            reader.tag = Some(reader.header().context("line 1")?.tag);
        }
        Ok(reader)
    }

    /// The next key; `None` after the last. A value that has expired has a TTL of zero.
    pub(super) fn next(&mut self, now_ms: u64) -> Result<Option<TableRecord>> {
        self.record(now_ms).with_context(|| format!("line {}", self.line))
    }

    fn header(&mut self) -> Result<Header> {
        let header: Header = parse(&self.json()?.unwrap_or_default())?;
        let format = header.clusterluck_backup;
        ensure!(format == FORMAT, "the backup has format {format}, and this release reads format {FORMAT}");
        Ok(header)
    }

    fn record(&mut self, now_ms: u64) -> Result<Option<TableRecord>> {
        let Some(json) = self.json()? else { return Ok(None) };
        if self.encoding == Encoding::Stored && json == TRAILER {
            ensure!(self.input.bytes.fill_buf()?.is_empty(), "data follows the end of the backup");
            return Ok(None);
        }
        // serde would also take an array of the fields.
        ensure!(json.trim_start().starts_with('{'), "expected a JSON object");
        let Line { row, field, values, expires_at_ms } = parse(&json)?;
        ensure!(!values.is_empty(), "`values` is empty");
        ensure!(
            [0, values.len()].contains(&expires_at_ms.len()),
            "`expires_at_ms` and `values` differ in length"
        );
        let value = |(index, value): (usize, &Json)| {
            let bytes = match self.encoding {
                Encoding::Json => value.as_str().into(),
                Encoding::Stored => STANDARD.decode(value.as_str().trim_matches('"'))?,
            };
            let expires_at_ms = expires_at_ms.get(index).copied().flatten();
            Ok(TableValue::new(bytes, expires_at_ms.map(|at_ms| at_ms.saturating_sub(now_ms))))
        };
        let mut values: Vec<TableValue> = values.iter().enumerate().map(value).collect::<Result<_>>()?;
        if self.encoding == Encoding::Stored && expires_at_ms.last() == Some(&SIGNATURE_EXPIRY) {
            let signatures = values.split_off(values.len() / 2);
            for (value, signature) in values.iter_mut().zip(signatures) {
                value.signature = signature.bytes;
            }
        }
        Ok(Some(TableRecord::new(TableKey { row: row.into(), field: field.map(Into::into) }, values)))
    }

    /// The next line without its checksum. An export may have blank lines, and may end anywhere.
    fn json(&mut self) -> Result<Option<String>> {
        let line = loop {
            let mut line = std::mem::take(&mut self.first_line);
            self.line += 1;
            if self.line > 1 {
                self.input.bytes.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
            }
            let bytes = line.len();
            ensure!((bytes as u64) < LINE_BYTES_MAX, "the line is longer than {LINE_BYTES_MAX} bytes");
            let line = self.input.checked(line)?;
            match self.encoding {
                Encoding::Json if bytes == 0 => return Ok(None),
                Encoding::Json if line.trim().is_empty() => {}
                // Files get concatenated, with their marks.
                Encoding::Json => return Ok(Some(unmarked(&line).to_owned())),
                Encoding::Stored => break line,
            }
        };
        let line = line.strip_suffix('\n').context("the backup is truncated")?;
        let line = line.strip_suffix('\r').unwrap_or(line);
        let (json, checksum) = line.rsplit_once('\t').unwrap_or_default();
        self.checksum = xxh3_64_with_seed(json.as_bytes(), self.checksum);
        ensure!(
            checksum == format!("{:016x}", self.checksum),
            "the backup is damaged: the checksum does not match"
        );
        Ok(Some(json.to_owned()))
    }
}

/// serde would call every line "line 1".
fn parse<T: DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json.trim_end())
        .map_err(|error| anyhow!(error.to_string().replace(" at line 1 column", " at column")))
}

const FORMAT: u32 = 1;
const SIGNATURE_EXPIRY: Option<u64> = Some(0);
const MAGIC: &[u8] = br#"{"clusterluck_backup":"#;
const TRAILER: &str = r#"{"end":true}"#;
/// The JSON of a value of 4 MiB can be several times as large.
const LINE_BYTES_MAX: u64 = 48 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn records() -> Vec<TableRecord> {
        let key =
            |row: &[u8], field: Option<&[u8]>| TableKey { row: row.into(), field: field.map(Into::into) };
        let value = |json: &str, expires_ms| TableValue::new(json.into(), expires_ms);
        vec![
            TableRecord::new(key(b"ada", None), vec![value("123456789012345678901234567890", None)]),
            TableRecord::new(
                key(b"\xff\n", Some(b"\t")),
                vec![value("null", None), value(r#""a\tb""#, Some(500))],
            ),
        ]
    }

    fn written(encoding: Encoding) -> Vec<u8> {
        let mut file = Vec::new();
        let mut writer = Writer::new(&mut file, encoding, "people", "json", 1_000).unwrap();
        records().into_iter().for_each(|record| writer.record(record, 1_000).unwrap());
        writer.finish().unwrap();
        file
    }

    fn read(file: &[u8], encoding: Encoding, now_ms: u64) -> Result<Vec<TableRecord>, String> {
        let read = || {
            let mut reader = Reader::new(file, encoding)?;
            std::iter::from_fn(|| reader.next(now_ms).transpose()).collect::<Result<_>>()
        };
        read().map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn keys_values_and_ttls_come_back_and_ttls_run_on() {
        for encoding in [Encoding::Json, Encoding::Stored] {
            assert_eq!(read(&written(encoding), encoding, 1_000), Ok(records()));
            assert_eq!(read(&written(encoding), encoding, 9_000).unwrap()[1].values[1].expires_ms, Some(0));
        }
    }

    #[test]
    fn a_backup_keeps_signatures_as_expired_values() {
        let mut record = records().remove(1);
        record.values[0].signature = b"s".to_vec();
        let mut file = Vec::new();
        let mut writer = Writer::new(&mut file, Encoding::Stored, "people", "person", 1_000).unwrap();
        writer.record(record.clone(), 1_000).unwrap();
        writer.finish().unwrap();
        assert!(String::from_utf8_lossy(&file).contains(r#""cw==",""],"expires_at_ms":[null,1500,0,0]}"#));
        assert_eq!(read(&file, Encoding::Stored, 1_000), Ok(vec![record]));
    }

    #[test]
    fn a_file_is_read_after_windows_has_converted_it() {
        for encoding in [Encoding::Json, Encoding::Stored] {
            let text =
                format!("\u{feff}{}", String::from_utf8(written(encoding)).unwrap().replace('\n', "\r\n"));
            for file in [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()] {
                assert_eq!(read(&file, encoding, 1_000), Ok(records()));
            }
        }
    }

    #[test]
    fn any_truncation_or_changed_byte_of_a_backup_is_rejected_with_its_line() {
        let backup = written(Encoding::Stored);
        for at in 0..backup.len() {
            let line = format!("line {}: ", 1 + backup[..at].iter().filter(|byte| **byte == b'\n').count());
            let mut damaged = backup.clone();
            damaged[at] ^= 1;
            for file in [&backup[..at], &damaged] {
                let error = read(file, Encoding::Stored, 0).unwrap_err();
                assert!(error.starts_with(&line), "byte {at}: {error}");
            }
        }
    }

    #[test]
    fn a_backup_with_a_missing_line_or_a_second_backup_is_rejected() {
        let backup = written(Encoding::Stored);
        let mut lines: Vec<_> = backup.split_inclusive(|byte| *byte == b'\n').collect();
        lines.remove(1);
        assert!(
            read(&lines.concat(), Encoding::Stored, 0)
                .unwrap_err()
                .starts_with("line 2: the backup is damaged")
        );
        assert!(
            read(&backup.repeat(2), Encoding::Stored, 0).unwrap_err().starts_with("line 4: data follows")
        );
    }

    #[test]
    fn a_bad_line_of_an_import_is_rejected_with_its_cause() {
        for (line, cause) in [
            (r#"{"row":"a","value":1}"#, "unknown field `value`"),
            (r#"{"row":1,"values":[1]}"#, "a name must be a string"),
            (r#"["a",null,[1]]"#, "expected a JSON object"),
            (r#"{"row":"a","values":[]}"#, "`values` is empty"),
            (r#"{"row":"a","values":[1],"expires_at_ms":[1,2]}"#, "differ in length"),
            (r#"{"row":"a","values":[1"#, "at column 22"),
        ] {
            let error = read(format!("\n{line}\n").as_bytes(), Encoding::Json, 0).unwrap_err();
            assert!(error.starts_with("line 2: ") && error.contains(cause), "{error}");
        }
    }
}
