//! Today's build opens a store of each release with 1,000,000 keys, and is killed while it copies their rows into sorted files.
//! The rows of a store of version 5 are there already. Then two of three nodes open a replicated store of that release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use testkit::{Port, Process, until};

use super::Verdict;
use crate::cargo::{self, cargo};
use crate::released::{RELEASES, write_package};
use crate::stopwatch::Stopwatch;

/// Takes the releases whose version contains `only`.
pub(super) fn run(root: &Path, only: &str) -> Result<Verdict> {
    let releases =
        RELEASES.iter().filter(|release| release.store_version.is_some() && release.version.contains(only));
    let (today, mut opened) = (build(root, root, "today")?, Vec::new());
    for release in releases {
        let (released, folder) =
            (build(root, &release.tree(root)?, release.version)?, root.join(FOLDER).join("store"));
        // The log of 0.1.2 does not mark its end. After a kill it may look damaged, and its replicas then wait for all others.
        let is_killed = release.store_version > Some(1);
        let checked = open(&released, &today, &folder, release.store_version < Some(SORTED_VERSION))
            .and_then(|figures| open_two_of_three(&released, &today, &folder, is_killed).map(|()| figures));
        match checked {
            Ok((kills, took)) => {
                opened.push(format!("{} in {took:.1?} after {kills} kills", release.version));
            }
            Err(error) => {
                return Ok(Verdict::Failed(format!(
                    "{}: {error:#} (in {})",
                    release.version,
                    folder.display()
                )));
            }
        }
    }
    ensure!(!opened.is_empty(), "no release with a durable store is named `{only}`");
    Ok(Verdict::Passed(format!(
        "stores of {KEYS} keys are whole, and two of three nodes serve: {}",
        opened.join(", ")
    )))
}

/// Builds `examples/many-keys.rs` against the crates of a tree.
fn build(root: &Path, tree: &Path, name: &str) -> Result<PathBuf> {
    let (package, target) = (root.join(FOLDER).join(name), root.join(FOLDER).join("target"));
    let mut text = fs::read_to_string(root.join("xtask/examples/many-keys.rs"))?;
    if !["app", "app.rs"].iter().any(|app| tree.join("crates/clusterluck/src").join(app).exists()) {
        let (rest, _) = text.split_once("async fn open(").context("many-keys.rs must end with `open`")?;
        text = [rest, OPEN_WITHOUT_APP].concat();
    }
    let source = package.join("many-keys.rs");
    fs::create_dir_all(&package)?;
    fs::write(&source, text).with_context(|| format!("writing {}", source.display()))?;
    write_package(&package, PROGRAM, &source, tree, &["durable"])?;
    cargo::run(
        cargo(&package).args(["build", "--target-dir"]).arg(&target).env("CARGO_PROFILE_DEV_OPT_LEVEL", "1"),
    )?;
    let program = package.join(PROGRAM);
    fs::copy(target.join("debug").join(PROGRAM), &program)
        .with_context(|| format!("creating {}", program.display()))?;
    Ok(program)
}

/// Returns how often today's build was killed before it had copied all rows, and how long its first whole start has taken.
fn open(released: &Path, today: &Path, folder: &Path, is_copied: bool) -> Result<(usize, Duration)> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    fs::create_dir_all(folder)?;
    let start = |program: &Path| start(program, folder, ("alone", "ash"), KEYS, &["127.0.0.1:0".to_owned()]);
    let store = folder.join("alone/durable");
    let has_moved =
        || Ok::<_, anyhow::Error>(fs::metadata(store.join("state.redb"))?.len() < EMPTY_STATE_BYTES_MAX);

    let mut node = start(released)?;
    perform(&mut node, "fill")?;
    node.kill();

    let mut kills = 0;
    for mib in KILLED_AT_MIB.into_iter().filter(|_| is_copied) {
        let mut node = start(today)?;
        let stopwatch = Stopwatch::start();
        while sorted_bytes(&store)? < mib << 20 && !has_moved()? {
            ensure!(
                node.status().is_none() && stopwatch.passed() < PATIENCE,
                "no rows were copied: {}",
                node.log()
            );
            sleep(POLL);
        }
        node.kill();
        ensure!(!has_moved()?, "the kill at {mib} MiB has not interrupted the copy");
        kills += 1;
    }

    let stopwatch = Stopwatch::start();
    let mut node = start(today)?;
    perform(&mut node, "ready")?;
    let took = stopwatch.passed();
    ensure!(has_moved()?, "state.redb has not shrunk");
    node.kill();
    perform(&mut start(today)?, "check")?;
    Ok((kills, took))
}

/// The founder stays away.
fn open_two_of_three(released: &Path, today: &Path, folder: &Path, is_killed: bool) -> Result<()> {
    let ports = [Port::reserve()?, Port::reserve()?, Port::reserve()?];
    let start = |program: &Path, number: usize| {
        let mut addresses = Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{}", port.number)));
        addresses.rotate_left(number);
        let id = ["ash", "birch", "cedar"][number];
        start(program, folder, (id, id), REPLICATED_KEYS, &addresses)
    };
    let mut nodes = [start(released, 0)?, start(released, 1)?, start(released, 2)?];
    perform(&mut nodes[0], "fill").context("on three nodes")?;
    if is_killed {
        nodes.iter_mut().for_each(Process::kill);
    } else {
        nodes.iter_mut().for_each(Process::end_input);
        nodes.iter_mut().try_for_each(Process::wait)?;
    }
    let mut nodes = [start(today, 1)?, start(today, 2)?];
    perform(&mut nodes[0], "check").context("on two of three nodes")?;
    perform(&mut nodes[1], "fill").context("on two of three nodes")
}

/// The first address is its own, and the others are its seeds.
fn start(
    program: &Path,
    folder: &Path,
    (name, id): (&str, &str),
    keys: usize,
    addresses: &[String],
) -> Result<Process> {
    let mut command = Command::new(program);
    command.args([folder.join("cookie"), folder.join(name)]).args([id, &keys.to_string()]).args(addresses);
    Process::node(&mut command, &folder.join(format!("{name}.log")))
}

fn perform(node: &mut Process, command: &str) -> Result<()> {
    node.send(command)?;
    // Each attempt waits for a line for a while. A node that has ended is not waited for.
    let outcome = until(PATIENCE, || match node.line() {
        Err(error) if node.status().is_none() => Err(error),
        line => Ok(line),
    });
    outcome?.map(drop).with_context(|| format!("`{command}` has failed: {}", node.log()))
}

/// A start may remove a file meanwhile.
fn sorted_bytes(store: &Path) -> Result<u64> {
    let files = fs::read_dir(store)?
        .flatten()
        .filter(|file| file.path().extension().is_some_and(|it| it == "sorted"));
    Ok(files.flat_map(|file| file.metadata()).map(|file| file.len()).sum())
}

/// The first version of the store with sorted files.
const SORTED_VERSION: u64 = 5;
const KEYS: usize = 1_000_000;
const REPLICATED_KEYS: usize = 10_000;
/// The sizes of all sorted files. Their rows take about 120 MiB, in two shards.
const KILLED_AT_MIB: [u64; 4] = [8, 35, 60, 85];
const EMPTY_STATE_BYTES_MAX: u64 = 16 << 20;
const PATIENCE: Duration = Duration::from_secs(900);
/// The whole copy may take less than a second.
const POLL: Duration = Duration::from_millis(1);
const PROGRAM: &str = "many-keys";
const FOLDER: &str = "target/old-stores";
/// How a program of release 0.1.2 or 0.1.3 opens its store.
const OPEN_WITHOUT_APP: &str = r#"async fn open(builder: clusterluck::Builder) -> Result<(Cluster, Store), Failed> {
    let cluster = builder.start().await?;
    let store = cluster.durable().founder("ash").settings(|settings| settings.shards(2)).open().await?;
    store.spawn("notes", |_: &str| Note::default())?;
    Ok((cluster, store))
}
"#;
