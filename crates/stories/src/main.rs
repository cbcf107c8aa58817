//! Many seeds of a whole cluster under faults. `cargo xtask deep world` runs it.
//!
//! ```text
//! cargo run --profile deep -p clusterluck-stories -- --seeds 100 --without Join,Leave
//! ```

use std::fmt::Debug;
use std::process::ExitCode;

use clusterluck::sim::{Error, Fault, Faults, SECOND};
use clusterluck::table::proto::Rule;
use stories::harness::STORIES;
use stories::layers::Story;

const USAGE: &str = "\
--story NAME      everything, table, sessions, voters, durable, factor, upgrade, collections, transactions, upkeep,
                  workflows, operations, workers, fleet, changes, migration or archive (everything)
--seed N          the first seed (1)
--seeds N         how many to run; a single one is shrunk and reported in full (100)
                  50 or more with all faults must reach each rare branch of the story
--only A,B        only these kinds of faults, or `none`
--without A,B     all kinds but these
--each-once       one fault of each kind in 12 s, as in the test suite; after --only and --without
--disable RULE    break one rule of tables, to see that the checkers notice
--twice           run each seed twice, and compare
--whole           report a single seed as it is, without the minutes that shrinking takes
--html FILE       write the timeline of a single failing seed as a page";

fn main() -> ExitCode {
    match run(std::env::args().skip(1)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}\n\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

/// Returns whether all seeds have passed.
fn run(mut arguments: impl Iterator<Item = String>) -> Result<bool, Error> {
    let (mut first, mut count, mut faults, mut repeated, mut html) = (1_u64, 100, Faults::all(), 0, None);
    let (mut story, mut disabled) = ("everything".to_owned(), None);
    let (mut is_short, mut is_whole) = (false, false);
    let mut has_all_faults = true;
    while let Some(flag) = arguments.next() {
        let mut value = || arguments.next().ok_or_else(|| format!("{flag} needs a value"));
        has_all_faults &= !matches!(flag.as_str(), "--only" | "--without" | "--each-once");
        match flag.as_str() {
            "--story" => story = value()?,
            "--seed" => first = value()?.parse()?,
            "--seeds" => count = value()?.parse()?,
            "--only" => faults = Faults::only(kinds(&value()?)?),
            "--without" => faults = faults.without(kinds(&value()?)?),
            "--each-once" => (faults, is_short) = (faults.each_once(), true),
            "--disable" => disabled = Some(named(&Rule::ALL, &value()?)?),
            "--twice" => repeated = u64::MAX,
            "--whole" => is_whole = true,
            "--html" => html = Some(value()?),
            _ => return Err(format!("unknown argument `{flag}`").into()),
        }
    }
    let simulation = match STORIES.into_iter().find(|known| known.name == story) {
        Some(mut story) => {
            if count == 1 {
                story.branches = &[];
            }
            if is_short { story.short() } else { story }.simulation(faults)
        }
        None => {
            let story = named(&[Story::Everything, Story::Table, Story::Sessions, Story::Voters], &story)?;
            let [storm, recovery] = if is_short { [12, 10] } else { [30, 20] };
            story.simulation(faults, storm * SECOND, recovery * SECOND, disabled)
        }
    };
    let simulation = simulation.self_check(repeated);
    let simulation = if is_whole { simulation.shrinking_runs(0) } else { simulation };
    let seeds = first..first.saturating_add(count);
    if count == 1 {
        let result = simulation.try_run(seeds);
        match &result {
            Ok(summary) => println!("{summary}"),
            Err(report) => {
                println!("{report}");
                html.map(|path| std::fs::write(path, report.to_html())).transpose()?;
            }
        }
        return Ok(result.is_ok());
    }
    let (summary, failures) = simulation.survey(seeds);
    failures.iter().for_each(|failure| println!("{failure}"));
    println!("{:?}\n{:?}\n{summary}; {} seeds failed", summary.claims, summary.faults, failures.len());
    let unreached = summary.unreached();
    if !unreached.is_empty() {
        println!("no seed has reached {unreached:?}");
    }
    let must_reach_all = has_all_faults && count >= 50;
    Ok(failures.is_empty() && (unreached.is_empty() || !must_reach_all))
}

fn kinds(list: &str) -> Result<Vec<Fault>, String> {
    list.split(',').filter(|name| *name != "none").map(|name| named(Fault::KINDS, name)).collect()
}

fn named<T: Debug + Copy>(choices: &[T], name: &str) -> Result<T, String> {
    let known = choices.iter().find(|choice| format!("{choice:?}").eq_ignore_ascii_case(name));
    known.copied().ok_or_else(|| format!("`{name}` is none of {choices:?}"))
}
