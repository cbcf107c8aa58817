//! A session store behind HTTP, on processes that start and stop under load.
//!
//! ```text
//! cargo run --release -p clusterluck --features durable --example sessions
//! ```
//!
//! The program starts itself as three nodes and calls them over HTTP. Meanwhile it adds a fourth, restarts all in turn, and
//! kills one. Each session is a durable server that counts its own visits. The program fails if a count goes back, or if a visit
//! fails while no node is killed.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use clusterluck::durable::Durable;
use clusterluck::genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Request, Routes, Wire};
use clusterluck::{Cluster, netkernel::Cookie};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::Instant;

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[derive(Serialize, Deserialize)]
struct Visit;

impl Request for Visit {
    /// The number of visits including this one, or `None` if the rate limit is exceeded.
    type Reply = Option<u64>;
}

impl Wire for Visit {
    const TAG: &'static str = "visit";
}

/// One user's session.
#[derive(Default, Serialize, Deserialize)]
struct Session {
    visits: u64,
    /// The rate limit need not survive a change of leader.
    #[serde(skip)]
    second: Option<(Instant, u32)>,
}

impl Wire for Session {
    const TAG: &'static str = "session";
}

impl GenServer for Session {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Visit>();
    }
}

impl HandleCall<Visit> for Session {
    async fn call(&mut self, _: Visit, reply: ReplyTo<Option<u64>>, _cx: &mut Cx<Self>) -> Outcome {
        let begun = self.second.filter(|(begun, _)| begun.elapsed() < Duration::from_secs(1));
        let (begun, count) = begun.unwrap_or((Instant::now(), 0));
        self.second = Some((begun, count + 1));
        if count >= VISITS_A_SECOND {
            return reply.send(None);
        }
        self.visits += 1;
        reply.send(Some(self.visits))
    }
}

/// Runs a node. It prints its HTTP and cluster addresses, and stops gracefully when its input ends.
async fn node(name: &str, cookie: &str, seed: Option<String>) -> Result<(), Failure> {
    let data = Path::new(cookie).with_file_name(name);
    let builder = Cluster::builder(name).cookie_file(cookie).data_dir(data);
    let cluster = match seed {
        Some(seed) => builder.meet(seed).start_joined(Duration::from_secs(10)).await?,
        None => builder.start().await?,
    };
    let store = cluster.durable().founder("ash").open().await?;
    let sessions = store.spawn("sessions", |_: &str| Session::default())?;
    store.ready(Duration::from_secs(30)).await?;
    while !cluster.health().await.obstacles.is_empty() {
        tokio::time::sleep(PAUSE * 50).await;
    }
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{} {}", listener.local_addr()?, cluster.address());
    let mut requests = JoinSet::new();
    let stop = tokio::task::spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new()));
    tokio::pin!(stop);
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let (stream, sessions) = (accepted?.0, sessions.clone());
                while requests.try_join_next().is_some() {}
                requests.spawn(async move { answer(stream, &sessions).await.unwrap_or_default() });
            }
            _ = &mut stop => break,
        }
    }
    drop(listener);
    while requests.join_next().await.is_some() {}
    cluster.shutdown(Duration::from_secs(10)).await;
    Ok(())
}

/// Answers `GET /<user>` with that user's number of visits.
async fn answer(mut stream: TcpStream, sessions: &Durable<Session>) -> Result<(), Failure> {
    let mut request = [0; 1_024];
    let length = stream.read(&mut request).await?;
    let line = String::from_utf8_lossy(&request[..length]);
    let user = line.split(['/', ' ']).nth(2).unwrap_or_default();
    let (status, body) = match sessions.key(user).call(Visit).await {
        Ok(Some(visits)) => ("200 OK", visits.to_string()),
        Ok(None) => ("429 Too Many Requests", "slower, please".to_owned()),
        Err(error) => ("503 Service Unavailable", error.to_string()),
    };
    let length = body.len();
    stream
        .write_all(format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}").as_bytes())
        .await?;
    Ok(())
}

/// The callers' results since the last report.
#[derive(Default)]
struct Seen {
    visits: u64,
    failed: u64,
    wrong: u64,
    slowest: Duration,
}

/// The HTTP nodes by name, and the callers' results.
#[derive(Default)]
struct Site {
    nodes: Mutex<BTreeMap<String, String>>,
    seen: Mutex<Seen>,
}

impl Site {
    /// Visits as each user in turn, in a loop.
    async fn visit(self: Arc<Self>, caller: u64) {
        let mut known = vec![0; USERS_A_CALLER];
        for turn in 0.. {
            let user = turn % USERS_A_CALLER;
            let node = {
                let nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
                nodes.values().nth(turn % nodes.len().max(1)).cloned()
            };
            let Some(node) = node else { return };
            let begun = Instant::now();
            let visits = get(&node, &format!("user:{caller}:{user}")).await;
            self.note(begun.elapsed(), visits.as_ref().ok().map(|visits| *visits > known[user]));
            known[user] = visits.unwrap_or(known[user]);
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Counts a visit: whether the session remembered the earlier visits, or `None` if it failed.
    fn note(&self, took: Duration, is_right: Option<bool>) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.slowest = seen.slowest.max(took);
        match is_right {
            Some(is_right) => {
                (seen.visits, seen.wrong) = (seen.visits + 1, seen.wrong + u64::from(!is_right));
            }
            None => seen.failed += 1,
        }
    }

    fn report(&self, what: &str, may_fail: bool) -> Result<(), Failure> {
        let seen = std::mem::take(&mut *self.seen.lock().unwrap_or_else(PoisonError::into_inner));
        let Seen { visits, failed, wrong, slowest } = seen;
        println!(
            "{what:32} {visits:>7} visits, {failed} failed, {wrong} begun afresh, slowest {slowest:.1?}"
        );
        let is_kept = visits > 0 && wrong == 0 && (failed == 0 || may_fail);
        if is_kept { Ok(()) } else { Err("the store failed or lost visits".into()) }
    }

    /// Sends many concurrent visits of one user, through all nodes.
    async fn rush(&self) -> Result<(), Failure> {
        let nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let visit = |node: String| async move { get(&node, "user:hasty").await };
        let visits: JoinSet<_> = nodes.values().cycle().take(RUSH).cloned().map(visit).collect();
        let errors = visits.join_all().await.into_iter().filter_map(Result::err);
        let refused = errors.filter(|error| error.to_string().starts_with("HTTP/1.1 429")).count();
        println!("{:32} {RUSH:>7} visits, {refused} refused", "one user exceeds the rate");
        if refused > 0 { Ok(()) } else { Err("the rate limit was not enforced".into()) }
    }
}

async fn get(node: &str, user: &str) -> Result<u64, Failure> {
    let mut stream = TcpStream::connect(node).await?;
    stream.write_all(format!("GET /{user} HTTP/1.1\r\nhost: sessions\r\n\r\n").as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    if !answer.starts_with("HTTP/1.1 200") {
        return Err(answer.into());
    }
    Ok(answer.rsplit("\r\n").next().unwrap_or_default().parse()?)
}

/// The processes, and how to start more.
struct Processes {
    cookie: PathBuf,
    running: BTreeMap<String, (Child, String)>,
    site: Arc<Site>,
}

impl Processes {
    fn start(&mut self, name: &str) -> Result<(), Failure> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(name).arg(&self.cookie).args(self.running.values().next().map(|(_, address)| address));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut line = String::new();
        BufReader::new(child.stdout.take().ok_or("a node has an output")?).read_line(&mut line)?;
        let (http, address) = line.trim().split_once(' ').ok_or("a node did not start")?;
        self.running.insert(name.to_owned(), (child, address.to_owned()));
        self.nodes(|nodes| nodes.insert(name.to_owned(), http.to_owned()));
        Ok(())
    }

    /// Stops a node as a deployment does: callers are sent elsewhere first.
    fn stop(&mut self, name: &str) -> Result<(), Failure> {
        self.nodes(|nodes| nodes.remove(name));
        if let Some((mut child, _)) = self.running.remove(name) {
            // Callers that had already chosen this node have connected by then.
            std::thread::sleep(PAUSE * 100);
            drop(child.stdin.take());
            child.wait()?;
        }
        Ok(())
    }

    fn kill(&mut self, name: &str) -> Result<(), Failure> {
        if let Some((mut child, _)) = self.running.remove(name) {
            child.kill()?;
            child.wait()?;
        }
        self.nodes(|nodes| nodes.remove(name));
        Ok(())
    }

    fn nodes<T>(&self, change: impl FnOnce(&mut BTreeMap<String, String>) -> T) {
        change(&mut self.site.nodes.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for (mut child, _) in std::mem::take(&mut self.running).into_values() {
            // Killing fails only if the process has already exited.
            let _ended = child.kill().and_then(|()| child.wait());
        }
    }
}

async fn drive(folder: &Path) -> Result<(), Failure> {
    let cookie = folder.join("cookie");
    Cookie::generate()?.write_new_file(&cookie)?;
    let site = Arc::new(Site::default());
    let mut processes = Processes { cookie, running: BTreeMap::new(), site: Arc::clone(&site) };
    for name in ["ash", "birch", "cedar"] {
        tokio::task::block_in_place(|| processes.start(name))?;
    }
    site.rush().await?;
    let mut callers = JoinSet::new();
    for caller in 0..CALLERS {
        callers.spawn(Arc::clone(&site).visit(caller));
    }
    tokio::time::sleep(PHASE).await;
    site.report("three nodes", false)?;
    tokio::task::block_in_place(|| processes.start("dogwood"))?;
    tokio::time::sleep(PHASE).await;
    site.report("a fourth is added", false)?;
    for name in ["ash", "birch", "cedar", "dogwood"] {
        tokio::task::block_in_place(|| processes.stop(name).and_then(|()| processes.start(name)))?;
        tokio::time::sleep(PHASE / 4).await;
    }
    site.report("all are restarted in turn", false)?;
    tokio::task::block_in_place(|| processes.kill("birch"))?;
    tokio::time::sleep(2 * PHASE).await;
    site.report("one is killed", true)?;
    callers.shutdown().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let mut arguments = std::env::args().skip(1);
    if let (Some(name), Some(cookie)) = (arguments.next(), arguments.next()) {
        return node(&name, &cookie, arguments.next()).await;
    }
    let folder = tempfile::tempdir()?;
    drive(folder.path()).await
}

const VISITS_A_SECOND: u32 = 5;
const RUSH: usize = 20;
const CALLERS: u64 = 8;
const USERS_A_CALLER: usize = 100;
/// A bounded load, so that the results show the store and not the machine.
const PAUSE: Duration = Duration::from_millis(2);
const PHASE: Duration = Duration::from_secs(3);
