//! Measures pages with states, counts and scans, each beside what a program would do without them.
//!
//! ```text
//! cargo build --release -p clusterluck-cli
//! cargo xtask bench lists [keys [clusterluck binary]]
//! ```
//!
//! Three nodes run in processes of their own, with four shards and 1,000,000 keys. CPU time is that of the nodes and the client together.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use clusterluck::Client;
use clusterluck::app::prelude::*;
use clusterluck_bench_cluster::load::{Call, Until, run};
use clusterluck_bench_cluster::nodes::{self, Layer, Nodes};
use clusterluck_bench_cluster::{Failure, PATIENCE};
use testkit::Process;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::Instant;

const FILMS: Server<Film> = Server::named("films");
const BY_TITLE: Index<Film, (usize, String)> =
    FILMS.index("by_title", |film| vec![(film.category, film.title.clone())]);

#[derive(Clone, Serialize, Deserialize, Wire)]
struct Film {
    category: usize,
    title: String,
    description: String,
    cents: u64,
}

#[clusterluck::server]
impl Film {
    #[create]
    async fn create(film: Film) -> Self {
        film
    }

    async fn show(&self) -> Film {
        self.clone()
    }
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let count = |keys: &str| keys.parse().map(NonZeroUsize::get);
    match &Vec::from_iter(std::env::args().skip(1))[..] {
        [role, id, _layer, folder, seeds @ ..] if role == "node" => {
            nodes::serve_app(App::new().server(FILMS).index(BY_TITLE).shards(4), id, folder, seeds).await
        }
        [keys, binary] => measure(count(keys)?, binary).await,
        [keys] => measure(count(keys)?, BINARY).await,
        [] => measure(KEYS, BINARY).await,
        _ => Err("usage: lists [keys [clusterluck binary]]".into()),
    }
}

async fn measure(keys: usize, binary: &str) -> Result<(), Failure> {
    let (nodes, folder) = (Nodes::start(3, Layer::Custom)?, tempfile::tempdir()?);
    let bench = Bench { client: nodes.client().await?, nodes, keys };
    let [input, output] = ["in.csv", "out.csv"].map(|name| folder.path().join(name));
    write_films(&input, keys)?;
    bench.command(binary, &["import", "films"], &input)?;

    bench.counts().await?;
    let export = bench.command(binary, &["export", "films", "--to"], &output)?;
    let scan = bench.scan().await?;
    let rate = |time: Duration| keys as f64 / time.as_secs_f64();
    println!(
        "scan: {:.0} states a second; export: {:.0} ({:.2} ×)",
        rate(scan),
        rate(export),
        rate(scan) / rate(export)
    );
    bench.pages("anywhere", keys).await?;
    bench.pages("of keys in memory", HOT_PAGES).await
}

struct Bench {
    nodes: Nodes,
    client: Client,
    keys: usize,
}

impl Bench {
    /// Each page begins at one of `starts` titles.
    async fn pages(&self, name: &str, starts: usize) -> Result<(), Failure> {
        let load = async |has_states: bool| {
            let client = self.client.clone();
            let work = move |_: Call| page(client.clone(), fastrand::usize(..starts), has_states);
            Ok::<_, Failure>(
                self.cpu_of(run(READERS, Until::Calls(PAGES), work)).await? / u32::try_from(PAGES)?,
            )
        };
        load(false).await?; // loads the servers, and fills the caches
        let (with_states, with_calls) = (load(true).await?, load(false).await?);
        println!(
            "a page {name}: {with_states:.2?} of CPU with states; {with_calls:.2?} with {PAGE} calls ({:.2} ×)",
            with_states.div_duration_f64(with_calls)
        );
        Ok(())
    }

    async fn counts(&self) -> Result<(), Failure> {
        let category = |category: usize| self.client.get(BY_TITLE).prefix(&category).timeout(PATIENCE);
        let counting = async {
            let mut entries = 0;
            for number in 0..CATEGORIES {
                entries += category(number).count().await?;
            }
            self.expect_all(entries)
        };
        let reading = async {
            let mut entries = 0;
            for number in 0..CATEGORIES {
                let mut query = category(number);
                while query.next().await?.is_some() {
                    entries += 1;
                }
            }
            self.expect_all(entries)
        };
        self.expect_all(self.client.get(BY_TITLE).timeout(PATIENCE).count().await?)?; // fills the caches
        let each = u32::try_from(CATEGORIES)?;
        let (count, read) = (self.cpu_of(counting).await? / each, self.cpu_of(reading).await? / each);
        println!(
            "a count of {} entries: {count:.1?} of CPU; reading them: {read:.1?} ({:.2} ×)",
            self.keys / CATEGORIES,
            count.div_duration_f64(read)
        );
        let one = self.growth_mb(category(0).count()).await?;
        let all = self.growth_mb(self.client.get(BY_TITLE).timeout(PATIENCE).count()).await?;
        println!(
            "  a node's peak memory grows by at most {one} MB, and by {all} MB for a count of all entries"
        );
        Ok(())
    }

    async fn scan(&self) -> Result<Duration, Failure> {
        let began = Instant::now();
        let (mut films, mut count) = (self.client.get(FILMS).scan().timeout(PATIENCE), 0);
        while films.next().await?.is_some() {
            count += 1;
        }
        self.expect_all(count)?;
        Ok(began.elapsed())
    }

    /// Runs `durable` with these words and a file.
    fn command(&self, binary: &str, words: &[&str], file: &Path) -> Result<Duration, Failure> {
        let (mut command, began) = (self.nodes.command_line(binary)?, Instant::now());
        block_in_place(|| testkit::output(command.arg("durable").args(words).arg(file)))?;
        Ok(began.elapsed())
    }

    async fn cpu_of<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<Duration, Failure> {
        let cpu =
            || Ok::<_, Failure>(self.nodes.processes.iter().map(Process::cpu).sum::<Duration>() + own_cpu()?);
        let before = cpu()?;
        work.await?;
        Ok(cpu()?.saturating_sub(before))
    }

    async fn growth_mb(
        &self,
        work: impl Future<Output = Result<u64, durable::Error>>,
    ) -> Result<u64, Failure> {
        let before = self.nodes.processes.iter().map(Process::reset_peak).collect::<Result<Vec<_>, _>>()?;
        work.await?;
        let peaks = self.nodes.processes.iter().map(Process::peak_resident_mb);
        Ok(peaks.zip(before).map(|(peak, before)| peak.saturating_sub(before)).max().unwrap_or(0))
    }

    fn expect_all(&self, found: u64) -> Result<(), Failure> {
        if found == self.keys as u64 {
            Ok(())
        } else {
            Err(format!("{found} of {} were found", self.keys).into())
        }
    }
}

async fn page(client: Client, start: usize, has_states: bool) -> Result<Vec<Film>, Failure> {
    let mut query = client.get(BY_TITLE).range((start % CATEGORIES, title(start))..).timeout(PATIENCE);
    if has_states {
        return Ok(query
            .with_states(FILMS)
            .take(PAGE)
            .await?
            .into_iter()
            .map(|(_, (_, film))| film)
            .collect());
    }
    let entries = query.take(PAGE).await?;
    let show = |(_, key): (_, String)| client.get(FILMS).key(key).show().timeout(PATIENCE).into_future();
    Ok(JoinSet::from_iter(entries.into_iter().map(show))
        .join_all()
        .await
        .into_iter()
        .collect::<Result<_, _>>()?)
}

fn write_films(path: &Path, keys: usize) -> Result<(), Failure> {
    let mut file = BufWriter::new(File::create(path)?);
    writeln!(file, "key,category,title,description,cents")?;
    for key in 0..keys {
        writeln!(file, "{key},{},{},{DESCRIPTION},299", key % CATEGORIES, title(key))?;
    }
    Ok(file.flush()?)
}

/// Titles do not sort as their keys do, so the states of a page are far apart.
fn title(key: usize) -> String {
    format!("Film {:016x}", fastrand::Rng::with_seed(key as u64).u64(..))
}

/// Of all threads of this process.
fn own_cpu() -> Result<Duration, Failure> {
    let mut nanoseconds = 0;
    for thread in fs::read_dir("/proc/self/task")? {
        let statistics = fs::read_to_string(thread?.path().join("schedstat"))?;
        nanoseconds += statistics.split(' ').next().unwrap_or_default().parse::<u64>()?;
    }
    Ok(Duration::from_nanos(nanoseconds))
}

const KEYS: usize = 1_000_000;
const BINARY: &str = "target/release/clusterluck";
const CATEGORIES: usize = 10;
const DESCRIPTION: &str = "A pilot guides one last ship up the river before the harbour closes";
const PAGE: usize = 20;
const PAGES: usize = 3_000;
const HOT_PAGES: usize = 50;
const READERS: usize = 16;
