//! Runs and steps, beside plain writes to the same store.

use std::path::PathBuf;

use clusterluck_bench_cluster::load::{self, Figures};
use clusterluck_bench_cluster::{CALLERS, Failure};

use crate::store::{Store, Work};
use crate::{Options, WARM_UP};

/// Returns the figures of the runs.
pub async fn runs(options: &Options) -> Result<Figures, Failure> {
    let rows = [
        ("  Clusterluck", Work::Run(3)),
        ("  runs without steps", Work::Run(0)),
        ("  plain writes", Work::Write),
    ];
    let [runs, _, writes] = alternate(&Store::start(options.shards).await?, rows, CALLERS, options).await?;
    println!(
        "  a run takes the time of {:.1} plain writes, and the CPU time of {:.1}",
        writes.per_second / runs.per_second,
        runs.cpu.div_duration_f64(writes.cpu)
    );
    Ok(runs)
}

/// A step begins on its leader, so it saves the round trip from the client that a plain write has.
pub async fn step(options: &Options) -> Result<(), Failure> {
    let (store, long) = (Store::start(options.shards).await?, format!("  runs of {STEPS} steps"));
    let rows =
        [(&*long, Work::Run(STEPS)), ("  runs of one step", Work::Run(1)), ("  plain writes", Work::Write)];
    for (title, callers) in [("one caller", 1), ("64 callers", CALLERS)] {
        println!("{title}, the cost of a step");
        let [long, short, writes] = alternate(&store, rows, callers, options).await?;
        println!(
            "  a step: {:.2} × the time of a plain write, {:.2} × its CPU time; a whole run of one step: {:.2} × the time",
            writes.per_second / (long.per_second * f64::from(STEPS)),
            (long.cpu / STEPS).div_duration_f64(writes.cpu),
            writes.per_second / short.per_second,
        );
    }
    Ok(())
}

/// Returns the figures of runs of one queued step. Long runs have no other work, so they show the whole cost of a permit.
pub async fn queue(options: &Options) -> Result<Figures, Failure> {
    let (store, mut first) = (Store::start(options.shards).await?, None);
    for steps in [1, STEPS] {
        println!("64 callers, runs of {steps} empty steps");
        let rows = [("  through one queue", Work::Queued(steps)), ("  without a queue", Work::Run(steps))];
        let [queued, plain] = alternate(&store, rows, CALLERS, options).await?;
        println!(
            "  {:.0} permits a second, {:.2} of the rate without",
            queued.per_second * f64::from(steps),
            queued.per_second / plain.per_second
        );
        first.get_or_insert(queued);
    }
    Ok(first.expect("it has measured some"))
}

pub async fn busy(options: &Options) -> Result<(), Failure> {
    println!("64 callers, runs that change one key");
    let rows = [
        ("  with `Workflow::call`", Work::Debit { is_call: true }),
        ("  with a plain call in a step", Work::Debit { is_call: false }),
    ];
    let [call, plain] = alternate(&Store::start(options.shards).await?, rows, CALLERS, options).await?;
    println!("  {:.2} × the time", plain.per_second / call.per_second);
    Ok(())
}

/// The ratios are the medians of those of paired rounds, because both stores grow and the machine's speed drifts.
pub async fn beside_release(program: PathBuf, options: &Options) -> Result<(), Failure> {
    let stores = [
        Store::start(options.shards).await?,
        Store::start_program(program, clusterluck_bench_cluster::nodes::RELEASED_SHARDS).await?,
    ];
    for steps in [3, STEPS] {
        println!("64 callers, runs of {steps} empty steps");
        let mut rounds = [Vec::new(), Vec::new()];
        for store in &stores {
            store.round(Work::Run(steps), CALLERS, WARM_UP).await?;
        }
        for round in 0..options.rounds {
            for at in [round % 2, 1 - round % 2] {
                rounds[at].push(stores[at].round(Work::Run(steps), CALLERS, options.round).await?);
            }
        }
        let [ours, theirs] = rounds;
        let ratios = |of: fn(&Figures) -> f64| {
            let mut ratios =
                Vec::from_iter(ours.iter().zip(&theirs).map(|(ours, theirs)| of(ours) / of(theirs)));
            ratios.sort_by(f64::total_cmp);
            format!("{:.2} ({:.2} to {:.2})", ratios[ratios.len() / 2], ratios[0], ratios[ratios.len() - 1])
        };
        let (cpu, rate) = (ratios(|round| round.cpu.as_secs_f64()), ratios(|round| round.per_second));
        load::print_median("  Clusterluck", ours);
        load::print_median("  the release", theirs);
        println!("  beside the release: {cpu} × its CPU time, {rate} × its rate");
    }
    Ok(())
}

/// Measures rows in alternating rounds, and prints them.
async fn alternate<const N: usize>(
    store: &Store,
    rows: [(&str, Work); N],
    callers: usize,
    options: &Options,
) -> Result<[Figures; N], Failure> {
    let mut rows = rows.map(|(name, work)| (name, work, Vec::new()));
    for (_, work, _) in &rows {
        store.round(*work, callers, WARM_UP / u32::try_from(N)?).await?;
    }
    for _ in 0..options.rounds {
        for (_, work, rounds) in &mut rows {
            rounds.push(store.round(*work, callers, options.round).await?);
        }
    }
    Ok(rows.map(|(name, _, rounds)| load::print_median(name, rounds)))
}

/// The start and the end of such a run add about 2 % to each step.
const STEPS: u32 = 100;
