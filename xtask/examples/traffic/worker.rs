//! A member that writes to a table and takes locks without a pause, and checks what the guide promises about both.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clusterluck::Cluster;
use clusterluck::lock::Locks;
use clusterluck::table::{Json, Table};
use tokio::io::{BufReader, Lines, Stdin};
use tokio::time::{Instant, sleep};

use crate::{Failed, PATIENCE, Seen};

/// Opens the table and the locks, as the stock nodes do with `--table` and `--locks`.
pub(crate) async fn open(cluster: &Cluster, voters: &str) -> Result<(Table<Json>, Locks), Failed> {
    let table = cluster.table::<Json>("load").open().await?;
    Ok((table, cluster.locks(voters.split(',')).await?))
}

/// Runs until the input ends. For each line of input it verifies all its writes, and prints a report.
///
/// Its weight is 0, so every replica is on a node that gets replaced.
pub(crate) async fn run(
    [id, cookie, seed, voters]: [&str; 4],
    mut input: Lines<BufReader<Stdin>>,
) -> Result<(), Failed> {
    let builder = Cluster::builder(id).listen("127.0.0.1:0").weight(0).cookie_file(cookie).meet(seed);
    let cluster = builder.data_dir(Path::new(cookie).with_file_name(id)).start().await?;
    let (table, locks) = open(&cluster, voters).await?;
    let held = locks.write(id).within(GRANTED_WITHIN).await?;
    let mut writer = Writer { id, table: &table, acknowledged: 0 };
    loop {
        let stop = AtomicBool::new(false);
        let next_line = async {
            let line = input.next_line().await;
            stop.store(true, Ordering::Relaxed);
            line
        };
        let (line, writes, mut grants) =
            tokio::join!(next_line, writer.write(&stop), contend(&locks, &table, &stop));
        if line?.is_none() {
            cluster.shutdown(PATIENCE).await;
            return Ok(());
        }
        if !held.is_held() {
            grants.fail("the lock that it holds throughout was lost".to_owned());
        }
        let report = BTreeMap::from([("table", writer.verify(writes).await), ("locks", grants)]);
        println!("{}", serde_json::to_string(&report)?);
    }
}

/// Writes the keys `<id> 0`, `<id> 1` and so on. Each has its number as its value.
struct Writer<'a> {
    id: &'a str,
    table: &'a Table<Json>,
    acknowledged: u64,
}

impl Writer<'_> {
    async fn write(&mut self, stop: &AtomicBool) -> Seen {
        let mut seen = Seen::default();
        while !stop.load(Ordering::Relaxed) {
            let number = self.acknowledged;
            // A read follows each write, so that an unreadable key shows while a node is away.
            match set(self.table, &self.key(number), number).await {
                Ok(()) => {
                    self.acknowledged += 1;
                    seen.writes += 1;
                    self.check(number / 2, &mut seen).await;
                }
                Err(error) => seen.fail(error.to_string()),
            }
            sleep(PACE).await;
        }
        seen
    }

    /// Reads back every write that was ever acknowledged.
    async fn verify(&self, mut seen: Seen) -> Seen {
        for number in 0..self.acknowledged {
            self.check(number, &mut seen).await;
            if seen.failed > 0 {
                break;
            }
        }
        seen
    }

    async fn check(&self, number: u64, seen: &mut Seen) {
        match highest(self.table, &self.key(number)).await {
            Ok(found) if found == Some(number) => {}
            Ok(found) => seen.fail(format!("the acknowledged key `{}` has {found:?}", self.key(number))),
            Err(error) => seen.fail(error.to_string()),
        }
    }

    fn key(&self, number: u64) -> String {
        format!("{} {number}", self.id)
    }
}

/// Takes a lock in turn with the other worker. Each holder stores its token, and must find a lower one there.
async fn contend(locks: &Locks, table: &Table<Json>, stop: &AtomicBool) -> Seen {
    let mut seen = Seen::default();
    while !stop.load(Ordering::Relaxed) {
        let turn = async {
            let lock = locks.write(CONTENDED).within(GRANTED_WITHIN).await?;
            let (token, previous) = (lock.token(), highest(table, CONTENDED).await?);
            if previous >= Some(token) {
                return Err(format!("token {token} was granted after {previous:?}").into());
            }
            set(table, CONTENDED, token).await?;
            if highest(table, CONTENDED).await? != Some(token) || !lock.is_held() {
                return Err(format!("the lock with token {token} was lost or had a second holder").into());
            }
            Ok::<_, Failed>(())
        };
        match turn.await {
            Ok(()) => seen.grants += 1,
            Err(error) => seen.fail(error.to_string()),
        }
        sleep(PACE).await;
    }
    seen
}

async fn set(table: &Table<Json>, key: &str, number: u64) -> Result<(), Failed> {
    let value: Json = number.to_string().parse()?;
    retry(key, async || table.set(key, value.clone()).await).await
}

/// The highest of a key's concurrent values. A retried write can leave two.
async fn highest(table: &Table<Json>, key: &str) -> Result<Option<u64>, Failed> {
    let read = retry(key, async || table.read(key).await).await?;
    let numbers = read.values().iter().map(|value| value.to_string().parse::<u64>());
    Ok(numbers.collect::<Result<Vec<_>, _>>()?.into_iter().max())
}

async fn retry<T, E: Display>(key: &str, attempt: impl AsyncFn() -> Result<T, E>) -> Result<T, Failed> {
    let deadline = Instant::now() + AVAILABLE_WITHIN;
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(_) if Instant::now() < deadline => sleep(PACE).await,
            Err(error) => {
                return Err(format!("`{key}` was unavailable for {AVAILABLE_WITHIN:?}: {error}").into());
            }
        }
    }
}

/// The name of the contended lock, and the key of its last token.
const CONTENDED: &str = "contended";
/// A table operation is retried for this long. One node is away at a time, so every key keeps its quorum.
const AVAILABLE_WITHIN: Duration = Duration::from_secs(5);
/// Longer than an election and a lease together.
const GRANTED_WITHIN: Duration = Duration::from_secs(15);
/// Seven unoptimised processes share the machine.
const PACE: Duration = Duration::from_millis(25);
