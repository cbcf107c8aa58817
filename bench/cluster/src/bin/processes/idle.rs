//! What nodes cost while nothing happens.

use std::time::Duration;

use crate::place::{Failed, Process};

/// Watches them for a while, and prints it.
pub(crate) async fn measure(processes: &[Process]) -> Result<(), Failed> {
    // What was said to form the ring dies down, and what was stored is on disk.
    tokio::time::sleep(SETTLED).await;
    let before = ran(processes);
    tokio::time::sleep(WATCHED).await;
    let after = ran(processes);
    // Threads that end take their share with them; an idle node starts none.
    let share = after.0.saturating_sub(before.0).div_duration_f64(WATCHED) * 100.0;
    let wakes = after.1.saturating_sub(before.1) as f64 / WATCHED.as_secs_f64();
    let nodes = processes.len() as f64;
    println!(
        "idle: {share:.2} % of one core in total, {:.3} % and {:.1} wake-ups a second a node",
        share / nodes,
        wakes / nodes
    );
    for (what, field) in [("", "VmRSS"), (", of its own", "RssAnon"), (", of files", "RssFile")] {
        let mut memory: Vec<f64> =
            processes.iter().map(|process| process.child.memory_kb(field) as f64 / 1_024.0).collect();
        memory.sort_by(f64::total_cmp);
        let (median, most) = (memory[memory.len() / 2], memory[memory.len() - 1]);
        println!("memory{what}: {median:.1} MB a process (median), {most:.1} at most");
    }
    Ok(())
}

/// How long the processes have run, and how often one of their threads was given a processor. The clock ticks of
/// `/proc/…/stat` would count every short run that meets a tick as a whole one.
fn ran(processes: &[Process]) -> (Duration, u64) {
    let children = || processes.iter().map(|process| &process.child);
    (children().map(testkit::Process::exact_cpu).sum(), children().map(testkit::Process::wake_ups).sum())
}

/// How long nodes are left alone before they are watched.
const SETTLED: Duration = Duration::from_secs(15);
/// How long the idle nodes are watched.
const WATCHED: Duration = Duration::from_secs(30);
