//! Measures a store that is large and old: `cargo xtask bench scale [ROW]... [--released | --beside PROGRAM] [--plots FOLDER]`.
//!
//! Each row fills a new store of three nodes and two shards, and then has 64 callers work on it. A figure is that of the whole load,
//! which lasts through checkpoints and merges. `--released` repeats each row with the latest release. `--plots` draws the rates over time.
//!
//! | row | measures |
//! |---|---|
//! | `few-keys`, `hot-key` | writes to 4,096 keys, and to one |
//! | `keys` | writes to 1,000,000 keys and to 4,000,000. Then reads, memory, disk space, and the start after a crash |
//! | `million` | only the first figure of `keys` |
//! | `runs` | runs of three steps, after 150,000 of them |
//! | `transfers` | transfers among 1,000,000 accounts |
//! | `index` | pages of an index of 1,000,000 keys |
//! | `queue` | the permits of a queue, after 1,000,000 of them |
//! | `large-states` | writes to 5,000 states of 100 kB |
//! | `shards` | writes with two, three and four shards |
//! | `ten-million`, `forty-million` | like `keys`, with that many |
//! | `etcd`, `postgres`, `restate` | those peers, beside `million`, `transfers` and `runs` |
//!
//! The default is the rows from `few-keys` to `large-states`. They take about half an hour for each build, and need Linux.

mod peers;
mod program;
mod report;
mod rows;
mod store;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clusterluck_bench_cluster::{Failure, plot};

use crate::report::{Report, WINDOW};

#[derive(Default)]
struct Options {
    rows: Vec<String>,
    other: Option<PathBuf>,
    plots: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match &arguments[..] {
        [role, id, shards, folder, seeds @ ..] if role == "node" => {
            program::node(id, shards.parse()?, folder, seeds).await
        }
        [role, row] if role == "sample" => rows::sample(row).await,
        _ => {
            let options = Options::parse(arguments.into_iter())?;
            options.rows.iter().try_for_each(|row| compare(row, &options))
        }
    }
}

impl Options {
    fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self, Failure> {
        let (mut options, rows) = (Self::default(), [&DEFAULT_ROWS[..], &OTHER_ROWS, &PEERS].concat());
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().ok_or(format!("`{argument}` needs a value"));
            match argument.as_str() {
                "--beside" => options.other = Some(value()?.into()),
                "--plots" => options.plots = Some(value()?.into()),
                row if rows.contains(&row) => options.rows.push(argument),
                row => return Err(format!("no row is named `{row}`; there are: {}", rows.join(", ")).into()),
            }
        }
        if options.rows.is_empty() {
            options.rows = DEFAULT_ROWS.map(str::to_owned).to_vec();
        }
        Ok(options)
    }
}

fn compare(row: &str, options: &Options) -> Result<(), Failure> {
    let ours = sample_of(&std::env::current_exe()?, row)?;
    let other = options.other.as_ref().filter(|_| !PEERS.contains(&row));
    let theirs = other.map(|other| sample_of(other, row)).transpose()?.unwrap_or_default();
    ours.print_beside(&theirs);
    if let Some(folder) = &options.plots {
        std::fs::create_dir_all(folder)?;
        for (number, (title, rates)) in ours.timelines.iter().enumerate() {
            let mut lines = vec![("this build", &rates[..])];
            lines.extend(theirs.timelines.get(number).map(|(_, rates)| ("the other build", &rates[..])));
            std::fs::write(
                folder.join(format!("{row}-{number}.svg")),
                plot::draw(title, WINDOW, "/s", &lines),
            )?;
        }
    }
    Ok(())
}

fn sample_of(program: &Path, row: &str) -> Result<Report, Failure> {
    let output = Command::new(program).args(["sample", row]).stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("the row `{row}` has failed in {}", program.display()).into());
    }
    Report::parse(&String::from_utf8(output.stdout)?)
}

const DEFAULT_ROWS: [&str; 8] =
    ["few-keys", "hot-key", "keys", "runs", "transfers", "index", "queue", "large-states"];
const OTHER_ROWS: [&str; 4] = ["million", "shards", "ten-million", "forty-million"];
const PEERS: [&str; 3] = ["etcd", "postgres", "restate"];
