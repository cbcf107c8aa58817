//! Runs the simulator of one protocol core over many seeds, and prints its statistics.

use std::fmt::{Debug, Display};
use std::num::NonZeroUsize;
use std::ops::AddAssign;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use sim::Seeds;

/// Runs the simulator of one protocol core over many seeds
#[derive(Parser)]
#[command(name = "cargo xtask sim")]
struct Arguments {
    /// Simulate membership (the default)
    #[arg(long, group = "core")]
    gossip: bool,
    /// Simulate keyed servers
    #[arg(long, group = "core")]
    keyed: bool,
    /// Simulate tables
    #[arg(long, group = "core")]
    table: bool,
    /// Simulate locks
    #[arg(long, group = "core")]
    locks: bool,
    /// How many seeds of each story to run
    #[arg(long, default_value = "1000")]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value = "0")]
    seed: u64,
    /// The number of nodes, for membership
    #[arg(long, default_value = "6", conflicts_with_all = ["keyed", "table", "locks"])]
    nodes: usize,
    /// Run only this story
    #[arg(long, conflicts_with = "locks")]
    story: Option<String>,
    /// Disable a rule of the protocol, and stop each story at its first failing seed
    #[arg(long, value_name = "RULE")]
    without: Option<String>,
    /// The number of threads [default: one per core]
    #[arg(long)]
    threads: Option<NonZeroUsize>,
    /// With 1, print every input and output of every node
    #[arg(long, default_value = "0")]
    trace: u8,
}

/// Applies `--without` and `--trace` to a scenario, and runs it. The four `Scenario` types share these methods but no trait.
macro_rules! run {
    ($scenario:expr, $arguments:expr, $rule:expr) => {{
        let scenario = $rule.into_iter().fold($scenario, |scenario, rule| scenario.without(rule));
        if $arguments.trace == 0 { scenario } else { scenario.traced(|at, what| println!("{at:>9} {what}")) }
            .run()
    }};
}

pub(crate) fn run() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    let failed = if arguments.keyed {
        use keyed::{proto::Rule, sim::Scenario, sim::Story};
        let rule = arguments.rule(&Rule::ALL)?;
        arguments.stories(&Story::ALL, |story, seed| run!(Scenario::new(story, seed), arguments, rule))?
    } else if arguments.table {
        use table::{proto::Rule, sim::Scenario, sim::Story};
        let rule = arguments.rule(&Rule::ALL)?;
        let resizing = |story, seed| run!(Scenario::new(story, seed).resizing(), arguments, rule);
        arguments.stories(&Story::ALL, |story, seed| run!(Scenario::new(story, seed), arguments, rule))?
            + arguments.variant("resizing", &[Story::Crashes], resizing)?
    } else if arguments.locks {
        use lock::{proto::Rule, sim::Scenario};
        let rule = arguments.rule(&Rule::ALL)?;
        arguments.story("Locks", |seed| run!(Scenario::new(seed), arguments, rule))?
    } else {
        use gossip::{proto::Rule, sim::Scenario, sim::Story};
        let (rule, nodes) = (arguments.rule(&Rule::ALL)?, arguments.nodes);
        let scenario = |story, seed| Scenario::new(story, nodes, seed);
        let rejoining = |story, seed| run!(scenario(story, seed).with_rejoining(), arguments, rule);
        arguments.stories(&Story::ALL, |story, seed| run!(scenario(story, seed), arguments, rule))?
            + arguments.variant("rejoining", &[Story::Storm, Story::LongStorm], rejoining)?
    };
    println!("{failed} failed");
    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl Arguments {
    fn rule<R: Copy + Debug>(&self, all: &[R]) -> Result<Option<R>> {
        self.without.as_deref().map(|name| named(all, name)).transpose()
    }

    /// Runs the selected stories, and returns the number of failed runs.
    fn stories<S: Copy + Debug + Sync, T: Default + AddAssign + Display + Send, E: Display>(
        &self,
        all: &[S],
        run: impl Fn(S, u64) -> Result<T, E> + Sync,
    ) -> Result<usize> {
        let stories = match &self.story {
            Some(name) => vec![named(all, name)?],
            None => all.to_vec(),
        };
        stories.into_iter().map(|story| self.story(&format!("{story:?}"), |seed| run(story, seed))).sum()
    }

    /// Runs the selected ones of these stories again in a variant, and returns the number of failed runs.
    fn variant<S: Copy + Debug + Sync, T: Default + AddAssign + Display + Send, E: Display>(
        &self,
        variant: &str,
        stories: &[S],
        run: impl Fn(S, u64) -> Result<T, E> + Sync,
    ) -> Result<usize> {
        let is_selected = |story: &&S| self.story.as_ref().is_none_or(|name| named(&[**story], name).is_ok());
        let selected = stories.iter().filter(is_selected);
        selected.map(|story| self.story(&format!("{story:?}, {variant}"), |seed| run(*story, seed))).sum()
    }

    /// Runs all seeds of one story, and returns the number of failed runs.
    fn story<T: Default + AddAssign + Display + Send, E: Display>(
        &self,
        name: &str,
        run: impl Fn(u64) -> Result<T, E> + Sync,
    ) -> Result<usize> {
        ensure!(
            self.seed.checked_add(self.seeds).is_some(),
            "--seed and --seeds add up to more than 64 bits"
        );
        let mut seeds = Seeds::new(self.seed..self.seed + self.seeds);
        // The traces of parallel runs would interleave.
        if let Some(threads) = if self.trace == 0 { self.threads } else { Some(NonZeroUsize::MIN) } {
            seeds = seeds.threads(threads);
        }
        let runs = if self.without.is_some() { seeds } else { seeds.keep_going() }.run(run);
        let failed = runs.failed.len();
        runs.failed.iter().for_each(|failure| println!("{name}, {failure}"));
        println!("{name}: {}\n", runs.total());
        Ok(failed)
    }
}

fn named<T: Copy + Debug>(all: &[T], name: &str) -> Result<T> {
    let found = all.iter().find(|item| format!("{item:?}").eq_ignore_ascii_case(name));
    found.copied().with_context(|| format!("`{name}` is not one of {all:?}"))
}
