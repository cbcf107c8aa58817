//! `start`: runs a stock node until it is interrupted.

mod failure;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::builder::{EnumValueParser, PathBufValueParser, StringValueParser};
use clap::{Args, ValueEnum};
use clusterluck::control::process::Signals;
use clusterluck::durable::Archive;
use clusterluck::gossip::liveness::{Detector, Pace, RemoveAfter};
use clusterluck::gossip::{LeaveError, RingName};
use clusterluck::lock::Voters;
use clusterluck::netkernel::input::variable;
use clusterluck::netkernel::{Address, Cookie, NodeId, Stopped};
use clusterluck::service::Exporter;
use clusterluck::table::{Json, OpenError};
use clusterluck::{Cluster, NotJoined};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

use super::change::weight;
use crate::account;
use crate::args::{Options, duration, seed};
use crate::cookie::{self, Found, reason};
use crate::echo::{self, Echo};
use crate::output::{self, Format, WRITE_FAILED, print_line};
use crate::render::json::{Node, document, success};
use crate::render::text::{FAINT, GOOD, STRONG};
use crate::usage::program;
use crate::values::{Items, List, Location, Trimmed};

#[derive(Debug, Args)]
pub(crate) struct Start {
    /// The node's id, unique in the cluster
    #[arg(env = "CLUSTERLUCK_ID", value_parser = Trimmed(str::parse::<NodeId>))]
    id: NodeId,

    /// Where to listen; port 0 takes any free port
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7022", env = "CLUSTERLUCK_LISTEN")]
    #[arg(value_parser = Trimmed(str::parse::<Address>))]
    listen: Address,

    /// The address that other nodes dial, if it differs from --listen
    #[arg(long, value_name = "HOST:PORT", env = "CLUSTERLUCK_ADVERTISE")]
    #[arg(value_parser = Trimmed(str::parse::<Address>))]
    advertise: Option<Address>,

    /// The ring to join [default: the node's last ring, or else clusterluck]
    #[arg(long, value_name = "NAME", env = "CLUSTERLUCK_RING", value_parser = Trimmed(str::parse::<RingName>))]
    ring: Option<RingName>,

    /// The directory for this node's tables, durable store, locks and membership
    #[arg(long, value_name = "PATH", env = "CLUSTERLUCK_DATA_DIR", value_parser = Trimmed(PathBufValueParser::new()))]
    data_dir: Option<PathBuf>,

    /// Without --data-dir, keep tables and lock votes in memory; a restart may then lose writes and reuse fencing tokens
    #[arg(long, env = "CLUSTERLUCK_IN_MEMORY", value_parser = Trimmed(variable::boolean))]
    in_memory: bool,

    /// The node's weight: the number of its points on the ring; 0 owns no keys [default: 160]
    #[arg(short, long, value_parser = Trimmed(weight), allow_negative_numbers = true, env = "CLUSTERLUCK_WEIGHT")]
    weight: Option<u32>,

    /// The zone this node is in
    #[arg(long, value_name = "NAME", env = "CLUSTERLUCK_ZONE", value_parser = Trimmed(StringValueParser::new()))]
    zone: Option<String>,

    /// A label that all members see; may be repeated
    #[arg(long = "tag", value_name = "KEY=VALUE", value_parser = List(tag), env = "CLUSTERLUCK_TAGS")]
    tags: Vec<Items<(String, String)>>,

    /// A seed node, retried until it answers; a DNS name stands for all its addresses; may be repeated
    #[arg(long = "meet", value_name = "HOST:PORT", value_parser = List(seed), env = "CLUSTERLUCK_MEET")]
    seeds: Vec<Items<Address>>,

    /// The expected number of members: a founder without seeds waits for all, and DNS names are resolved every few seconds while there are fewer (by default, than 2)
    #[arg(long, value_name = "MEMBERS", env = "CLUSTERLUCK_EXPECT")]
    #[arg(value_parser = Trimmed(str::parse::<usize>))]
    expect: Option<usize>,

    /// Open a table of JSON values with this replication factor (default 3), the same on every member; may be repeated
    #[arg(long = "table", value_name = "NAME[:REPLICAS]", value_parser = List(table), env = "CLUSTERLUCK_TABLES")]
    tables: Vec<Items<(String, usize)>>,

    /// Open the lock service with these members as voters: one, three or five, the same on every node
    #[arg(long, value_name = "ID,ID,ID", value_parser = List(str::parse::<NodeId>), env = "CLUSTERLUCK_LOCKS")]
    locks: Vec<Items<NodeId>>,

    /// Open the durable store with this member as its founder: the same id on every node
    #[arg(long, value_name = "FOUNDER", env = "CLUSTERLUCK_DURABLE", requires = "data_dir")]
    #[arg(value_parser = Trimmed(str::parse::<NodeId>))]
    durable: Option<NodeId>,

    /// Back the durable store up continuously to this folder or s3://bucket/prefix; append ?keep=30d for other than 7 days
    #[arg(
        long,
        value_name = "LOCATION",
        env = "CLUSTERLUCK_ARCHIVE",
        hide_env_values = true,
        requires = "durable"
    )]
    #[arg(value_parser = Trimmed(Location))]
    archive: Option<Archive>,

    /// Keep the durable store at the version of the previous release, so that all nodes can still be rolled back; an older store fails the start
    #[arg(long, env = "CLUSTERLUCK_HOLD_STORE_VERSION", value_parser = Trimmed(variable::boolean))]
    hold_store_version: bool,

    /// Where to serve /metrics for Prometheus, and the probes /ready and /live; anyone who reaches it can read them
    #[arg(long, value_name = "HOST:PORT", env = "CLUSTERLUCK_METRICS_LISTEN")]
    #[arg(value_parser = Trimmed(str::parse::<Address>))]
    metrics_listen: Option<Address>,

    /// Leave the ring permanently when stopped, instead of remaining a down member
    #[arg(long, env = "CLUSTERLUCK_LEAVE_ON_EXIT", value_parser = Trimmed(variable::boolean))]
    leave_on_exit: bool,

    /// The failure detector's timing: lan for one network, wan for slow or lossy links, busy for
    /// hosts that stall for seconds
    #[arg(long, default_value = "lan", env = "CLUSTERLUCK_PACE")]
    #[arg(value_parser = Trimmed(EnumValueParser::<PaceName>::new()))]
    pace: PaceName,

    /// Remove members that have been down for this long, while more than half of those that were not stopped are up [default: never]
    #[arg(long, value_name = "TIME", value_parser = Trimmed(duration), env = "CLUSTERLUCK_REMOVE_AFTER")]
    remove_after: Option<Duration>,

    /// How many members may be removed for being down in any hour
    #[arg(long, value_name = "MEMBERS", default_value_t = 1, env = "CLUSTERLUCK_REMOVE_MAX")]
    #[arg(value_parser = Trimmed(str::parse::<usize>))]
    remove_max: usize,

    /// How long a stop may take to hand data over and to wait for running work, which is then aborted
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = Trimmed(duration), env = "CLUSTERLUCK_GRACE")]
    grace: Duration,

    /// Stop when standard input ends, unless it had a line `stay`: ties the node's lifetime to its parent process
    #[arg(long, hide = true)]
    stop_on_eof: bool,

    /// Run the durable accounts of `demo`
    #[arg(long, hide = true, requires = "durable")]
    demo_accounts: bool,

    /// Run the workflow of `demo`
    #[arg(long, hide = true, requires = "demo_accounts")]
    demo_orders: bool,
}

/// The named paces of the failure detector.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum PaceName {
    Lan,
    Wan,
    Busy,
}

impl From<PaceName> for Pace {
    fn from(name: PaceName) -> Self {
        match name {
            PaceName::Lan => Self::lan(),
            PaceName::Wan => Self::wan(),
            PaceName::Busy => Self::busy(),
        }
    }
}

document! {
    struct Document {
        #[serde(flatten)]
        node: Node,
        /// The listen address. Other nodes connect to `host` and `port`, which may differ.
        #[cfg_attr(test, schemars(with = "String"))]
        listens_at: Option<String>,
        ring: Option<String>,
        pid: u32,
        /// The address of the Prometheus endpoint, if enabled.
        metrics: Option<String>,
        /// Why no other node has been reached yet; null: one was reached, or there are no seeds.
        alone: Option<String>,
    }
}

impl Start {
    pub(crate) async fn run(self, options: &Options, format: Format) -> Result<()> {
        let mut signals = Signals::listen().context("cannot listen for signals")?;
        let (cookie, source) = match cookie::for_start(options)? {
            Some(Found { cookie, source }) => (Some(cookie), source),
            None => (None, cookie::Source::Own(cookie::own_path()?)),
        };
        let starting = async {
            let (mut exporter, start) = (self.exporter().await?, Box::pin(self.start(cookie, options)));
            let cluster = match &mut exporter {
                Some(exporter) => exporter.serve_during(start).await,
                None => start.await,
            };
            Ok::<_, anyhow::Error>((exporter, cluster?))
        };
        tokio::pin!(starting);
        let (is_stopped, started) = tokio::select! {
            biased;
            started = &mut starting => (false, started),
            () = signals.next() => {
                // Other members may know it by now, so it stops gracefully. Startup takes milliseconds, unless the disk hangs.
                let started = tokio::time::timeout(STARTS_WITHIN, starting).await;
                (true, started.map_err(|_| anyhow!("`{}` was stopped during startup", self.id))?)
            }
        };
        let (exporter, cluster) = started?;
        if !is_stopped {
            // This also stops the metrics server, which frees its port for the node's next run.
            tokio::select! {
                () = signals.next() => {}
                () = end_of_input(), if self.stop_on_eof => {}
                served = self.serve(&cluster, exporter, (&source, options.tls.as_deref()), format) => served?,
            }
        }
        output::note(&format!(
            "stopping `{}` within {:?}; a second signal stops it at once",
            self.id, self.grace
        ));
        let is_member = cluster.view().ring_name().is_some();
        tokio::select! {
            stopped = self.stop(&cluster) => match stopped {
                Stopped::Drained => {
                    self.stop_gracefully(is_member, format).await;
                    Ok(())
                }
                Stopped::Forced => bail!("`{}` did not finish within {:?}: the remaining work was dropped", self.id, self.grace),
            },
            () = signals.another() => bail!("`{}` was stopped at once by a second signal: work in progress is lost", self.id),
        }
    }

    async fn start(&self, cookie: Option<Cookie>, options: &Options) -> Result<Cluster> {
        let mut builder =
            Cluster::builder(self.id.as_str()).listen(self.listen.to_string()).defer_readiness();
        // Tables are opened when the node has joined its ring.
        ensure!(
            self.tables.iter().flatten().next().is_none() || self.data_dir.is_some() || self.in_memory,
            "--table: {}",
            OpenError::NoDataDir
        );
        if self.in_memory {
            builder = builder.in_memory();
        }
        if !self.locks.is_empty() {
            Voters::new(self.locks.iter().flatten()).context("--locks")?;
            builder = builder.locks(self.locks.iter().flatten());
        }
        builder = builder.detector(Detector::swim(self.pace.into()));
        if let Some(after) = self.remove_after {
            builder = builder.removal(RemoveAfter { after, max_per_hour: self.remove_max });
        }
        if let Some(cookie) = cookie {
            builder = builder.cookie(cookie);
        }
        if let Some(folder) = &options.tls {
            builder = builder.tls(folder);
        }
        if let Some(address) = &self.advertise {
            builder = builder.advertise(address.to_string());
        }
        if let Some(ring) = &self.ring {
            builder = builder.ring(ring.as_str());
        }
        if let Some(folder) = &self.data_dir {
            builder = builder.data_dir(folder);
        }
        if let Some(weight) = self.weight {
            builder = builder.weight(weight);
        }
        if let Some(zone) = &self.zone {
            builder = builder.zone(zone);
        }
        for (key, value) in self.tags.iter().flatten() {
            builder = builder.tag(key, value);
        }
        for seed in self.seeds.iter().flatten() {
            builder = builder.meet(seed.to_string());
        }
        if let Some(members) = self.expect {
            builder = builder.expect(members);
        }
        builder = builder.hold_store_version(self.hold_store_version);
        if let Some(archive) = &self.archive {
            builder = builder.archive(archive.clone());
        }
        if self.leave_on_exit {
            // After a restart, it must have the same role as before.
            builder = builder.rejoin(true);
        }
        if self.demo_accounts {
            builder = builder.declare_kinds(account::declare);
        }
        let cluster = builder
            .start()
            .await
            .map_err(|error| failure::explain(error, &self.id, self.data_dir.as_deref()))?;
        self.open(&cluster).await?;
        Ok(cluster)
    }

    /// Opens the data that the node keeps. It answers commands meanwhile, and is not ready.
    async fn open(&self, cluster: &Cluster) -> Result<()> {
        cluster
            .spawn(echo::NAME, Echo::new(self.id.clone()))
            .await
            .context("cannot start the echo server")?;
        if let Some(founder) = &self.durable {
            cluster.open_durable_or_retry(founder.as_str()).await.context("--durable")?;
        }
        if self.demo_orders {
            cluster.open_store(None, |same| same).await?;
            crate::order::declare(cluster.durable_service(), self.id.as_str())?;
        }
        for (name, copies) in self.tables.iter().flatten() {
            cluster.open_table_or_retry::<Json>(name, *copies).await.context("--table")?;
        }
        cluster.set_starting(false);
        Ok(())
    }

    /// Reports that the node is ready, and serves its metrics. It never returns.
    async fn serve(
        &self,
        cluster: &Cluster,
        exporter: Option<Exporter>,
        secrets: (&cookie::Source, Option<&Path>),
        format: Format,
    ) -> Result<()> {
        // Wait briefly, so that the line names the right ring. The first node finds no peer, and continues.
        let alone = cluster.joined(READY_WITHIN).await.err();
        let metrics = exporter.as_ref().map(Exporter::address);
        print(format, self.ready(cluster, secrets, metrics.as_ref(), alone.as_ref(), format)).await?;
        match exporter {
            Some(mut exporter) => exporter.serve(cluster).await,
            None => std::future::pending().await,
        }
        Ok(())
    }

    async fn exporter(&self) -> Result<Option<Exporter>> {
        let Some(address) = &self.metrics_listen else { return Ok(None) };
        let exporter = Exporter::bind(address).await.map_err(|error| {
            anyhow!(
                "cannot serve metrics at {address} ({}): give another address with --metrics-listen; port 0 takes any \
                 free port",
                reason(&error)
            )
        })?;
        Ok(Some(exporter))
    }

    /// The line that reports the node as ready, with the command to inspect it.
    fn ready(
        &self,
        cluster: &Cluster,
        secrets: (&cookie::Source, Option<&Path>),
        metrics: Option<&Address>,
        alone: Option<&NotJoined>,
        format: Format,
    ) -> String {
        let (node, view) = (cluster.node(), cluster.view());
        let ring = view.ring_name().map(ToString::to_string);
        let (host, port) = (node.address.host(), node.address.port());
        match format {
            Format::Json => success(Document {
                node: Node { id: node.id.to_string(), host: host.to_owned(), port },
                listens_at: cluster.listens_at().map(|address| address.to_string()),
                ring,
                pid: std::process::id(),
                metrics: metrics.map(|address| format!("http://{address}/metrics")),
                alone: alone.map(|alone| alone.reason.clone()),
            })
            .to_string(),
            Format::Text => {
                let alone = if alone.is_some() { ", alone so far" } else { "" };
                let ring = ring.map_or("in no ring".to_owned(), |ring| format!("in ring `{ring}`{alone}"));
                let command = inspect_command(&node.address, secrets);
                let metrics =
                    metrics.map_or_default(|address| format!(", metrics at http://{address}/metrics"));
                format!(
                    "{GOOD}ready{GOOD:#} {STRONG}{}{STRONG:#} at {}, {ring}{metrics}  {FAINT}inspect it: {command}{FAINT:#}",
                    node.id, node.address
                )
            }
        }
    }

    /// Leaves the ring if requested, waits for running work and notifies the members, all within the grace period.
    async fn stop(&self, cluster: &Cluster) -> Stopped {
        if !self.leave_on_exit {
            return cluster.shutdown(self.grace).await;
        }
        let (left, stopped) = cluster.leave_and_shutdown(self.grace).await;
        match left {
            Ok(_) => {}
            Err(error @ (LeaveError::NotHandedOver { .. } | LeaveError::NotDrained { .. })) => {
                output::warn(&format!("`{}` could not leave: {error}; increase --grace", self.id));
            }
            Err(error) => output::warn(&format!("`{}` could not leave: {error}", self.id)),
        }
        stopped
    }

    async fn stop_gracefully(&self, is_member: bool, format: Format) {
        if format == Format::Text {
            let kept = match (is_member, self.leave_on_exit) {
                (true, false) => "; it stays a member",
                (false, _) => "; it was in no ring",
                // The failure to leave was already reported.
                (true, true) => "",
            };
            // Its terminal may be closed or blocked. The node has stopped gracefully regardless.
            let said = print(format, format!("stopped {STRONG}{}{STRONG:#}{kept}", self.id));
            let _unread = tokio::time::timeout(READ_WITHIN, said).await;
        }
    }
}

/// The command that inspects the node, with the options that differ from the defaults.
fn inspect_command(address: &Address, (source, tls): (&cookie::Source, Option<&Path>)) -> String {
    let mut command = program();
    if address.host() != "127.0.0.1" {
        command.push_str(&format!(" -H {}", address.host()));
    }
    if address.port() != 7022 {
        command.push_str(&format!(" -p {}", address.port()));
    }
    if let cookie::Source::File(path) = source {
        command.push_str(&format!(" --cookie-file {}", path.display()));
    }
    if let Some(folder) = tls {
        command.push_str(&format!(" --tls {}", folder.display()));
    }
    command + " inspect"
}

/// Prints a line from a separate thread, because its reader may block.
async fn print(format: Format, line: String) -> Result<()> {
    tokio::task::spawn_blocking(move || print_line(format, &line)).await.context(WRITE_FAILED)?
}

/// Waits for the end of standard input. After a line `stay`, it never returns.
async fn end_of_input() {
    let mut input = BufReader::new(tokio::io::stdin());
    let mut piece = Vec::new();
    let mut is_line_start = true;
    while let Ok(1..) = (&mut input).take(LINE_BYTES_MAX).read_until(b'\n', &mut piece).await {
        let is_cut = piece.len() as u64 == LINE_BYTES_MAX && !piece.ends_with(b"\n");
        if is_line_start && is_cut {
            output::warn(&format!(
                "a line of standard input is longer than {LINE_BYTES_MAX} bytes, and is ignored"
            ));
        } else if is_line_start && piece.trim_ascii_end() == STAY.trim_end().as_bytes() {
            std::future::pending::<()>().await;
        }
        is_line_start = !is_cut;
        piece.clear();
    }
}

/// The line that a parent process sends to a node that should outlive it.
pub(crate) const STAY: &str = "stay\n";

/// Reads `key=value`.
fn tag(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("a tag is written key=value".to_owned()),
    }
}

/// Reads `name` or `name:copies`.
fn table(text: &str) -> Result<(String, usize), String> {
    let (name, copies) = text.split_once(':').unwrap_or((text, "3"));
    let copies = copies.parse().map_err(|_| "a table is written name or name:replicas".to_owned())?;
    Ok((name.to_owned(), copies))
}

/// `--stop-on-eof` holds no more of a line in memory.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// How long the ready line waits for the first other node.
const READY_WITHIN: Duration = Duration::from_secs(1);

/// How long a node that is stopped during startup may take to finish starting.
const STARTS_WITHIN: Duration = Duration::from_secs(2);
/// A reader that has not taken the last line by then is not reading at all.
const READ_WITHIN: Duration = Duration::from_secs(1);
