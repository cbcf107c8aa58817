//! A file to which each attempt appends a line, so that the counts do not depend on the store.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clusterluck_bench_cluster::Failure;

/// Where and when an attempt began.
pub struct Note {
    pub run: String,
    pub process: u32,
    pub time: SystemTime,
}

pub fn append(file: &Path, run: &str) -> io::Result<()> {
    let micros = UNIX_EPOCH.elapsed().map_err(io::Error::other)?.as_micros();
    let line = format!("{micros} {} {run}\n", std::process::id());
    File::options().append(true).open(file)?.write_all(line.as_bytes())
}

pub fn read(file: &Path) -> Result<Vec<Note>, Failure> {
    let parse = |line: &str| match Vec::from_iter(line.splitn(3, ' '))[..] {
        [micros, process, run] => Ok(Note {
            run: run.to_owned(),
            process: process.parse()?,
            time: UNIX_EPOCH + Duration::from_micros(micros.parse()?),
        }),
        _ => Err(format!("`{line}` is not a note").into()),
    };
    fs::read_to_string(file)?.lines().map(parse).collect()
}

/// How many attempts were not the first of their run.
pub fn repeated(notes: &[Note]) -> usize {
    notes.len() - BTreeSet::from_iter(notes.iter().map(|note| &note.run)).len()
}
