//! Measures what a changed type costs in a large store: the start, `check_deploy` and `durable migrate`.
//!
//! ```text
//! cargo build --release -p clusterluck-cli
//! cargo xtask bench migration [--keys 1000000] [--binary target/release/clusterluck]
//! ```
//!
//! One node runs in a process of its own, and so does each check. The check and the migration run twice: alone, for their rate and
//! memory, and beside 64 callers that write to 10,000 keys of the same kind. Each migration follows the start of a changed build.
//!
//! It does not use this package's library, so it also builds as an example of the crate `clusterluck`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clusterluck::durable::names::Server;
use clusterluck::netkernel::Cookie;
use clusterluck::{Client, Cluster};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::{Instant, sleep};

use self::first::AccountMethods;

type Failure = Box<dyn std::error::Error + Send + Sync>;

macro_rules! build {
    ($name:ident, $version:literal $(, $old:ident)?) => {
        mod $name {
            use clusterluck::app::prelude::*;

            pub(crate) const ACCOUNTS: Server<Account> = Server::named("accounts");

            #[derive(Default, Serialize, Deserialize, Wire)]
            #[wire(version = $version)]
            pub(crate) struct Account {
                pub(crate) balance: u64,
            }

            $(impl From<super::$old::Account> for Account {
                fn from(old: super::$old::Account) -> Self {
                    Self { balance: old.balance * 10 }
                }
            })?

            #[clusterluck::server]
            impl Account {
                pub(crate) async fn deposit(&mut self) {
                    self.balance += 1;
                }
            }

            pub(crate) fn app() -> App {
                App::new().server_with(ACCOUNTS, durable::Kind::default()$(.upgrade::<super::$old::Account>())?)
            }
        }
    };
}
build!(first, 1);
build!(second, 2, first);
build!(third, 3, second);

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let (mut keys, mut binary) = (KEYS, BINARY);
    match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["node", folder, build] => return serve(folder.as_ref(), build).await,
        ["check", folder, address] => return check(folder.as_ref(), address).await,
        options => {
            for pair in options.chunks(2) {
                match *pair {
                    ["--keys", value] => keys = value.parse::<std::num::NonZero<u32>>()?.get(),
                    ["--binary", value] => binary = value,
                    _ => return Err(USAGE.into()),
                }
            }
        }
    }
    let folder = std::env::temp_dir().join(format!("clusterluck-migration-{}", std::process::id()));
    fs::create_dir(&folder)?;
    let result = measure(&folder, keys, binary).await;
    fs::remove_dir_all(&folder)?;
    result
}

async fn measure(folder: &Path, keys: u32, binary: &str) -> Result<(), Failure> {
    Cookie::generate()?.write_new_file(&folder.join("cookie"))?;
    let [input, output] = ["in.csv", "out.csv"].map(|name| folder.join(name));
    let mut file = BufWriter::new(File::create(&input)?);
    writeln!(file, "key,balance")?;
    (0..keys).try_for_each(|key| writeln!(file, "{key},1"))?;
    file.flush()?;
    let rate = |run: &Run| f64::from(keys) / run.time.as_secs_f64();
    let row = |name: &str, run: &Run| {
        let Run { peak_mb, node_peak_mb, .. } = run;
        println!(
            "{name:<22} {:>8.0} keys/s; peak memory {peak_mb} MB, and {node_peak_mb} MB in the node",
            rate(run)
        );
    };

    let mut node = NodeProcess::start(folder, "first")?;
    let import = node.run(node.durable(binary, &["import", "accounts"]).arg(input)).await?;
    row("import", &import);
    // The first start after much writing replays a log, so it is not measured.
    node.restart("first")?;
    let mut unchanged = Vec::new();
    for _ in 0..STARTS {
        unchanged.push(node.restart("first")?);
    }
    let export = node.run(node.durable(binary, &["export", "accounts", "--to"]).arg(output)).await?;
    row("export", &export);
    let check = node.run(&mut node.check()?).await?;
    row("check_deploy", &check);
    let (check_beside, calls_in_check) = node.beside_calls(&mut node.check()?).await?;
    row("  beside calls", &check_beside);

    let migrate = ["migrate", "accounts", "--yes"];
    node.restart("first")?;
    let mut changed = vec![node.restart("second")?];
    let migration = node.run(&mut node.durable(binary, &migrate)).await?;
    row("migrate", &migration);
    node.restart("second")?;
    changed.push(node.restart("third")?);
    let (migration_beside, calls_in_migration) =
        node.beside_calls(&mut node.durable(binary, &migrate)).await?;
    row("  beside calls", &migration_beside);

    println!("check_deploy has {:.2} × the rate of an export", rate(&check) / rate(&export));
    println!("migrate has {:.2} × the rate of an import", rate(&migration) / rate(&import));
    for (name, [alone, beside]) in [("check", calls_in_check), ("migration", calls_in_migration)] {
        println!(
            "{CALLERS} callers: {alone:.0}/s alone, {beside:.0}/s during the {name} ({:.2} ×)",
            beside / alone
        );
    }
    println!("from the start to the first answer: unchanged {unchanged:.1?}, changed {changed:.1?}");
    Ok(())
}

struct NodeProcess {
    process: Child,
    folder: PathBuf,
    address: String,
    first_answer: Duration,
}

/// What a command has taken.
struct Run {
    time: Duration,
    peak_mb: u64,
    node_peak_mb: u64,
}

impl NodeProcess {
    fn start(folder: &Path, build: &str) -> Result<Self, Failure> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("node").arg(folder).arg(build).stdin(Stdio::piped()).stdout(Stdio::piped());
        let began = Instant::now();
        let mut process = command.spawn()?;
        let mut output = BufReader::new(process.stdout.take().expect("it is piped")).lines();
        let address = block_in_place(|| output.next()).ok_or("the node has not started")??;
        Ok(Self { process, folder: folder.to_owned(), address, first_answer: began.elapsed() })
    }

    /// Returns the time from the start of the new process to its first answer.
    fn restart(&mut self, build: &str) -> Result<Duration, Failure> {
        // Waiting closes its input.
        block_in_place(|| self.process.wait())?;
        *self = Self::start(&self.folder, build)?;
        Ok(self.first_answer)
    }

    fn durable(&self, binary: &str, words: &[&str]) -> Command {
        let (_, port) = self.address.rsplit_once(':').expect("an address has a port");
        let mut command = Command::new(binary);
        command.args(["--port", port, "--cookie-file"]).arg(self.folder.join("cookie"));
        command.arg("durable").args(words);
        command
    }

    fn check(&self) -> Result<Command, Failure> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("check").arg(&self.folder).arg(&self.address);
        Ok(command)
    }

    async fn run(&self, command: &mut Command) -> Result<Run, Failure> {
        // It resets the peak to the current size.
        fs::write(format!("/proc/{}/clear_refs", self.process.id()), "5")?;
        let log = self.folder.join("command.log");
        let file = File::create(&log)?;
        let began = Instant::now();
        let mut process = command.stdout(file.try_clone()?).stderr(file).spawn()?;
        let mut peak_mb = 0;
        loop {
            peak_mb = peak_mb.max(peak_resident_mb(&process));
            match process.try_wait()? {
                Some(status) if status.success() => break,
                Some(_) => return Err(format!("{command:?} has failed: {}", fs::read_to_string(log)?).into()),
                None => sleep(POLL).await,
            }
        }
        Ok(Run { time: began.elapsed(), peak_mb, node_peak_mb: peak_resident_mb(&self.process) })
    }

    /// Also returns the rate of the calls, before the command and during it.
    async fn beside_calls(&self, command: &mut Command) -> Result<(Run, [f64; 2]), Failure> {
        let client = connect(&self.folder, &self.address).await?;
        let (calls, mut callers) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
        for _ in 0..CALLERS {
            callers.spawn(call(client.clone(), Arc::clone(&calls)));
        }
        let count = || calls.load(Ordering::Relaxed) as f64;
        sleep(WARM_UP).await;
        let before = count();
        sleep(ALONE).await;
        let between = count();
        let run = self.run(command).await?;
        let rates = [(between - before) / ALONE.as_secs_f64(), (count() - between) / run.time.as_secs_f64()];
        if let Some(failed) = callers.try_join_next() {
            failed??;
        }
        Ok((run, rates))
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        let _it_is_gone = self.process.kill().and_then(|()| self.process.wait());
    }
}

async fn call(client: Client, calls: Arc<AtomicU64>) -> Result<(), Failure> {
    loop {
        let key = calls.fetch_add(1, Ordering::Relaxed) % CALLED_KEYS;
        client.get(first::ACCOUNTS).key(key.to_string()).deposit().timeout(PATIENCE).await?;
    }
}

/// Prints its address when it has answered a call, and stops when its input ends.
async fn serve(folder: &Path, build: &str) -> Result<(), Failure> {
    let app = match build {
        "first" => first::app(),
        "second" => second::app(),
        _ => third::app(),
    };
    let builder = Cluster::builder("n0").listen("127.0.0.1:0").cookie_file(folder.join("cookie"));
    let node = app.start(builder.data_dir(folder.join("n0"))).await?;
    node.get(first::ACCOUNTS).key("probe").deposit().timeout(PATIENCE).await?;
    println!("{}", node.address());
    // The comparison of a new kind is the longest: it reads the types of all shards, and writes to each.
    let (late, began) =
        (Server::<first::Account>::named(if build == "first" { "early" } else { "late" }), Instant::now());
    late.declare(node.durable_service(), clusterluck::durable::Kind::default())?;
    node.get(late).key("probe").deposit().timeout(PATIENCE).await?;
    eprintln!("from the declaration of a kind to its first answer: {:.1?}", began.elapsed());
    block_in_place(|| std::io::stdin().read_to_end(&mut Vec::new()))?;
    node.shutdown(PATIENCE).await;
    Ok(())
}

/// Checks the second build against a store of the first.
async fn check(folder: &Path, address: &str) -> Result<(), Failure> {
    let client = connect(folder, address).await?;
    let check = second::app().check_deploy(client.durable_store()).await?;
    if check.is_clean() { Ok(()) } else { Err(check.to_string().into()) }
}

async fn connect(folder: &Path, address: &str) -> Result<Client, Failure> {
    Ok(Client::builder().cookie_file(folder.join("cookie")).seed(address).connect().await?)
}

/// It is 0 once the process has ended.
fn peak_resident_mb(process: &Child) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", process.id())).unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
    peak.and_then(|kb| kb.parse::<u64>().ok()).unwrap_or(0) / 1_000
}

const USAGE: &str = "usage: migration [--keys <count>] [--binary <clusterluck binary>]";
const KEYS: u32 = 1_000_000;
const BINARY: &str = "target/release/clusterluck";
const STARTS: usize = 5;
const CALLERS: usize = 64;
const CALLED_KEYS: u64 = 10_000;
const WARM_UP: Duration = Duration::from_secs(2);
/// How long the calls are measured before the command.
const ALONE: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(10);
const PATIENCE: Duration = Duration::from_secs(60);
