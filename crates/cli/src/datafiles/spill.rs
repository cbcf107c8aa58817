//! An external merge sort. Its files have no names, so even a killed process leaves none behind.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};

/// Entries sort by key and part. Equal ones stay in the order in which they were pushed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    pub(crate) key: String,
    pub(crate) part: Vec<u8>,
    pub(crate) value: Vec<u8>,
}

pub(crate) struct Spill {
    buffer: Vec<Entry>,
    buffer_bytes: usize,
    buffer_bytes_max: usize,
    /// Sorted files, the oldest first, each with how often its entries have been merged.
    runs: Vec<(u32, File)>,
    entries: u64,
}

/// All entries of a [`Spill`].
pub(crate) struct Sorted {
    runs: Vec<(u32, File)>,
    pub(crate) entries: u64,
}

/// Reads several runs in order.
pub(crate) struct Merge<'a> {
    readers: Vec<BufReader<&'a File>>,
    /// The next entry of each reader.
    heads: BinaryHeap<Reverse<Head>>,
}

/// The key, the part, the position of the run, and the value.
type Head = (String, Vec<u8>, usize, Vec<u8>);

impl Default for Spill {
    fn default() -> Self {
        Self::with_buffer(BUFFER_BYTES)
    }
}

impl Spill {
    fn with_buffer(buffer_bytes_max: usize) -> Self {
        Self { buffer: Vec::new(), buffer_bytes: 0, buffer_bytes_max, runs: Vec::new(), entries: 0 }
    }

    pub(crate) fn push(&mut self, entry: Entry) -> io::Result<()> {
        self.buffer_bytes += ENTRY_BYTES + entry.key.len() + entry.part.len() + entry.value.len();
        self.buffer.push(entry);
        self.entries += 1;
        if self.buffer_bytes >= self.buffer_bytes_max { self.flush().map_err(explained) } else { Ok(()) }
    }

    pub(crate) fn finish(mut self) -> io::Result<Sorted> {
        self.flush().map_err(explained)?;
        Ok(Sorted { runs: self.runs, entries: self.entries })
    }

    fn flush(&mut self) -> io::Result<()> {
        self.buffer.sort_by(|one, other| (&one.key, &one.part).cmp(&(&other.key, &other.part)));
        self.runs.push((0, write_run(self.buffer.drain(..).map(Ok))?));
        self.buffer_bytes = 0;
        // So the open files grow only with the logarithm of the entries.
        while let Some(first) = self.runs.len().checked_sub(FAN_IN)
            && self.runs[first].0 == self.runs[first + FAN_IN - 1].0
        {
            let parts = self.runs.split_off(first);
            self.runs.push((parts[0].0 + 1, write_run(Merge::new(&parts)?)?));
        }
        Ok(())
    }
}

impl Sorted {
    /// Reads the entries from their beginning.
    pub(crate) fn read(&mut self) -> io::Result<Merge<'_>> {
        Merge::new(&self.runs)
    }
}

impl<'a> Merge<'a> {
    fn new(runs: &'a [(u32, File)]) -> io::Result<Self> {
        let mut merge = Self { readers: Vec::new(), heads: BinaryHeap::new() };
        for (run, (_, file)) in runs.iter().enumerate() {
            let mut reader = BufReader::with_capacity(FILE_BUFFER_BYTES, file);
            reader.rewind()?;
            merge.readers.push(reader);
            merge.advance(run)?;
        }
        Ok(merge)
    }

    fn advance(&mut self, run: usize) -> io::Result<()> {
        let reader = &mut self.readers[run];
        if !reader.fill_buf()?.is_empty() {
            let key = String::from_utf8(read_field(reader)?).map_err(io::Error::other)?;
            self.heads.push(Reverse((key, read_field(reader)?, run, read_field(reader)?)));
        }
        Ok(())
    }
}

impl Iterator for Merge<'_> {
    type Item = io::Result<Entry>;

    fn next(&mut self) -> Option<io::Result<Entry>> {
        let Reverse((key, part, run, value)) = self.heads.pop()?;
        Some(self.advance(run).map(|()| Entry { key, part, value }))
    }
}

fn write_run(entries: impl Iterator<Item = io::Result<Entry>>) -> io::Result<File> {
    let mut out = BufWriter::with_capacity(FILE_BUFFER_BYTES, tempfile::tempfile()?);
    for entry in entries {
        let Entry { key, part, value } = entry?;
        for field in [key.as_bytes(), &part, &value] {
            out.write_all(&u32::try_from(field.len()).map_err(io::Error::other)?.to_le_bytes())?;
            out.write_all(field)?;
        }
    }
    out.into_inner().map_err(io::IntoInnerError::into_error)
}

fn read_field(reader: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    reader.read_exact(&mut length)?;
    let mut field = vec![0; u32::from_le_bytes(length) as usize];
    reader.read_exact(&mut field)?;
    Ok(field)
}

#[expect(clippy::needless_pass_by_value, reason = "it is for `map_err`")]
pub(crate) fn explained(error: io::Error) -> io::Error {
    let folder = std::env::temp_dir();
    io::Error::other(format!(
        "cannot keep the rows in {}: {error}; TMPDIR chooses another folder",
        folder.display()
    ))
}

const BUFFER_BYTES: usize = 16 << 20;
/// What an entry takes in memory besides its bytes.
const ENTRY_BYTES: usize = 128;
const FAN_IN: usize = 16;
const FILE_BUFFER_BYTES: usize = 32 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_sorted_stably_in_a_bounded_buffer_and_few_files() {
        let entry = |number: u32| Entry {
            key: (number * 7 % 10).to_string(),
            part: vec![u8::from(number.is_multiple_of(3))],
            value: (!number).to_be_bytes().to_vec(),
        };
        let (mut spill, mut expected) =
            (Spill::with_buffer(2 * ENTRY_BYTES), Vec::from_iter((0..601).map(entry)));
        for entry in &expected {
            spill.push(entry.clone()).unwrap();
            assert!(spill.buffer.len() < 2 && spill.runs.len() < 2 * FAN_IN);
        }
        expected.sort_by_key(|entry| (entry.key.clone(), entry.part.clone()));
        let mut sorted = spill.finish().unwrap();
        for _ in 0..2 {
            assert_eq!(sorted.read().unwrap().collect::<io::Result<Vec<_>>>().unwrap(), expected);
        }
    }
}
