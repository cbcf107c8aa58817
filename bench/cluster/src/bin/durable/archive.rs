//! Continuous backup to a folder on the store's own disk, or to an S3 server on this machine. These rows need Linux.

use std::path::Path;
use std::time::Duration;

use clusterluck::durable::{Archive, Settings};
use clusterluck::host::time_of_day;
use clusterluck_bench_cluster::counter::Command;
use clusterluck_bench_cluster::nodes::{BUCKET, Layer, Nodes};
use clusterluck_bench_cluster::{CALLERS, Failure, PATIENCE, load};
use testkit::{Process, S3Server};
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep, timeout};

use crate::growth::fill;
use crate::store::{Load, Store};
use crate::{KEYS, Options, SHARDS};

/// The rate of writes beside a store without an archive, what the loss of all disks would lose meanwhile, and the idle uploads.
pub async fn cost(options: &Options) -> Result<(), Failure> {
    let (archived, plain) = tokio::try_join!(start(Layer::Archived), Store::start(3, SHARDS))?;
    compare(&archived, &plain, &Archive::folder(archived.nodes.archive()), options).await?;

    sleep(Duration::from_secs(10)).await;
    let before = objects(&archived.nodes.archive())?;
    sleep(Duration::from_secs(120)).await;
    println!(
        "two idle shards upload {} objects in two minutes",
        objects(&archived.nodes.archive())? - before
    );
    Ok(())
}

/// The S3 client takes its settings from the environment, so this row starts itself again with them.
pub async fn cost_of_s3(options: &Options) -> Result<(), Failure> {
    if std::env::var_os(HAS_SERVER).is_some() {
        let (archived, plain) = tokio::try_join!(start(Layer::ArchivedToS3), Store::start(3, SHARDS))?;
        return compare(&archived, &plain, &BUCKET.parse::<Archive>()?, options).await;
    }
    let folder = tempfile::tempdir()?;
    let weed = std::env::var_os("WEED").unwrap_or_else(|| INSTALLED_WEED.into());
    let server = block_in_place(|| S3Server::start(Path::new(&weed), folder.path()))?;
    let mut command = std::process::Command::new(std::env::current_exe()?);
    server.configure(&mut command);
    command.env(HAS_SERVER, "true").arg("archive-s3");
    command.arg("--rounds").arg(options.rounds.to_string());
    command.arg("--seconds").arg(options.round.as_secs_f64().to_string());
    match block_in_place(|| command.status())?.success() {
        true => Ok(()),
        false => Err("the row `archive-s3` has failed".into()),
    }
}

async fn compare(
    archived: &Store,
    plain: &Store,
    archive: &Archive,
    options: &Options,
) -> Result<(), Failure> {
    let (load, mut rounds) =
        (Load { callers: CALLERS, keys: KEYS, command: Command::Add }, [Vec::new(), Vec::new()]);
    let mut loss = Duration::ZERO;
    // Each round has whole uploads.
    let time = options.round.max(Duration::from_secs(8));
    for store in [archived, plain] {
        store.create(0..KEYS).await?;
    }
    let first_point = async {
        while archive.history().await?.periods().is_empty() {
            sleep(Duration::from_millis(200)).await;
        }
        Ok::<_, Failure>(())
    };
    timeout(PATIENCE, first_point).await??;
    for _ in 0..options.rounds {
        let (figures, lost) = tokio::try_join!(archived.round(load, time), largest_loss(archive, time))?;
        loss = loss.max(lost);
        rounds[0].push(figures);
        rounds[1].push(plain.round(load, time).await?);
    }
    let [with, without] = rounds;
    let mut ratios =
        Vec::from_iter(with.iter().zip(&without).map(|(with, without)| with.per_second / without.per_second));
    ratios.sort_by(f64::total_cmp);
    load::print_median("64 callers, with an archive", with);
    load::print_median("without", without);
    println!(
        "  {:.2} × the rate; the loss of all disks would have lost {loss:.1?} at most",
        ratios[ratios.len() / 2]
    );
    Ok(())
}

/// How far the latest point is behind the writes, which begin now.
async fn largest_loss(archive: &Archive, time: Duration) -> Result<Duration, Failure> {
    let (began, mut largest) = (time_of_day(), Duration::ZERO);
    while time_of_day() < began + time {
        let until = archive.history().await?.periods().last().ok_or("the archive has no point")?.until;
        largest = largest.max(time_of_day().duration_since(until.max(began)).unwrap_or_default());
        sleep(Duration::from_millis(200)).await;
    }
    Ok(largest)
}

/// Each restore has a process of its own, so that its memory is measured alone.
pub async fn restore() -> Result<(), Failure> {
    let store = start(Layer::Archived).await?;
    for megabytes in [0..250, 250..1_000] {
        fill(&store, megabytes.clone()).await?;
        sleep(Duration::from_secs(30)).await;
        let mut command = std::process::Command::new(std::env::current_exe()?);
        let mut process = Process::spawn(command.arg(RESTORER).arg(store.nodes.archive()))?;
        let figures = block_in_place(|| process.line())?;
        println!(
            "restoring {} MB: {figures}, and at most {} MB resident",
            megabytes.end,
            process.peak_resident_mb()
        );
        block_in_place(|| process.stop())?;
    }
    Ok(())
}

/// Restores an archive and exits with its input, if this process was started for that.
pub async fn restore_if_restorer() -> Result<(), Failure> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [role, folder] = &arguments[..] else { return Ok(()) };
    if role != RESTORER {
        return Ok(());
    }
    let (began, target) = (Instant::now(), tempfile::tempdir()?);
    let history = Archive::folder(folder).history().await?;
    let restored = history.restore(None, (target.path(), &"n0".parse()?), &Settings::default(), drop).await?;
    println!("{} keys in {:.1?}", restored.keys, began.elapsed());
    target.close()?;
    block_in_place(|| std::io::stdin().lines().count());
    std::process::exit(0)
}

async fn start(layer: Layer) -> Result<Store, Failure> {
    let nodes = Nodes::start(3, layer)?;
    nodes.await_growth().await?;
    Store::connect(nodes).await
}

fn objects(archive: &Path) -> Result<usize, Failure> {
    let mut count = 0;
    for entry in std::fs::read_dir(archive)? {
        count += std::fs::read_dir(entry?.path()).map_or(0, Iterator::count);
    }
    Ok(count)
}

const RESTORER: &str = "restorer";
const HAS_SERVER: &str = "BENCH_HAS_S3_SERVER";
const INSTALLED_WEED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/tools/bin/weed");
