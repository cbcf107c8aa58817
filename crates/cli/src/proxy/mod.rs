//! `proxy`: injects scripted network faults between unmodified nodes.

mod faults;
mod network;
mod script;

use std::collections::BTreeSet;
use std::mem;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use clusterluck::control::NodeInfo;
use clusterluck::control::process::Signals;
use clusterluck::netkernel::{Address, KeyRing, NodeId};
use encoding_rs::{Decoder, UTF_8};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::Instant;

pub(crate) use self::network::Network;
pub(crate) use self::script::Directive;
use self::script::read_all;
use crate::args::Options;
use crate::cookie::{self, reason};
use crate::output::{self, AlreadyReported, Format, print_failure, print_line};
use crate::render::json::{Node, document, each, success};
use crate::render::text::{FAINT, STRONG, printable, time};
use crate::survey::Survey;

#[derive(Debug, Args)]
#[command(after_help = SCRIPT_HELP)]
pub(crate) struct Proxy {
    /// The nodes and their listen addresses; the script can also set the addresses
    #[arg(value_name = "ID[=HOST:PORT]", required = true, value_parser = node)]
    nodes: Vec<(NodeId, Option<Address>)>,
    /// Port of the first node's proxy on this machine; the others use the following ports [default: any free ports]
    #[arg(long, value_name = "PORT")]
    first_port: Option<u16>,
    /// File of an additional cookie that the nodes use during a rotation; may be repeated
    #[arg(long, value_name = "PATH")]
    other_cookie_file: Vec<PathBuf>,
}

impl Proxy {
    /// Executes the script from standard input, and exits at its end. It fails if any command failed.
    pub(crate) async fn run(self, options: &Options, format: Format) -> Result<()> {
        ensure!(
            options.tls.is_none(),
            "the proxy cannot identify callers under TLS: use it with nodes without --tls"
        );
        let mut interrupts = Signals::interrupts()?;
        let mut keys = KeyRing::new(cookie::find(options)?.cookie);
        for path in &self.other_cookie_file {
            keys.add(cookie::read(path).await?)?;
        }
        let mut network = Network::new(&keys);
        let mut fronts = Vec::new();
        for (at, (id, address)) in (0..).zip(&self.nodes) {
            let port = self
                .first_port
                .map_or(Some(0), |first| first.checked_add(at))
                .context("ports end at 65535")?;
            let front = network.front(id.as_str(), port).await.map_err(|error| {
                anyhow!("cannot listen at 127.0.0.1:{port} ({}): give another --first-port", reason(&error))
            })?;
            if let Some(address) = address {
                network.place(id.as_str(), address.clone());
            }
            fronts.push((id, front));
        }
        let ready = match format {
            Format::Json => {
                let node = |(id, at): &(&NodeId, Address)| Node {
                    id: id.to_string(),
                    host: at.host().to_owned(),
                    port: at.port(),
                };
                success(Fronts { nodes: each(&fronts, node) }).to_string()
            }
            Format::Text => {
                let lines =
                    fronts.iter().map(|(id, front)| format!("{STRONG}{id}{STRONG:#}: --advertise {front}"));
                lines.collect::<Vec<_>>().join("\n")
            }
        };
        print_line(format, &ready)?;
        tokio::select! {
            () = interrupts.next() => Ok(()),
            played = self.play(options, format, &network) => played,
        }
    }

    async fn play(&self, options: &Options, format: Format, network: &Network) -> Result<()> {
        let ids: Vec<&str> = self.nodes.iter().map(|(id, _)| id.as_str()).collect();
        let mut script =
            Script { input: tokio::io::stdin(), decoder: UTF_8.new_decoder(), come: String::new() };
        let mut failed = false;
        // The nodes depend on the proxy, so a mistyped command must not stop it.
        let mut say = |error| {
            failed = true;
            print_failure(&error, format)
        };
        while let Some(lines) = script.next().await? {
            match read_all(&lines, &ids) {
                Ok(orders) => {
                    for (line, directive) in orders {
                        let began = Instant::now();
                        match execute(&directive, &ids, options, format, network).await {
                            Ok(()) => print_done(line, began.elapsed(), format)?,
                            Err(error) => say(error)?,
                        }
                    }
                }
                Err(error) => say(error)?,
            }
        }
        if failed { Err(AlreadyReported.into()) } else { Ok(()) }
    }
}

/// Commands that arrive one by one, or in a batch.
struct Script<I> {
    input: I,
    decoder: Decoder,
    come: String,
}

impl<I: AsyncRead + Unpin> Script<I> {
    /// Waits for a line, and returns all that have arrived. A script from a file or a pipe arrives at once, so it can be
    /// validated before its first command is executed.
    async fn next(&mut self) -> Result<Option<String>> {
        let lines: String = loop {
            if let Some(end) = self.come.rfind('\n') {
                break self.come.drain(..=end).collect();
            }
            ensure!(
                self.come.len() < SCRIPT_BYTES,
                "a line of the script is longer than {SCRIPT_BYTES} bytes"
            );
            let mut piece = Vec::with_capacity(SCRIPT_BYTES);
            self.input.read_buf(&mut piece).await.context("cannot read the script")?;
            self.come.reserve(self.decoder.max_utf8_buffer_length(piece.len()).expect("a piece is small"));
            // `read_all` rejects a line with a replaced character.
            let _ = self.decoder.decode_to_string(&piece, &mut self.come, piece.is_empty());
            if piece.is_empty() {
                // A decoder must not be used after its last piece.
                self.decoder = UTF_8.new_decoder();
                break mem::take(&mut self.come);
            }
        };
        Ok(Some(lines).filter(|lines| !lines.is_empty()))
    }
}

async fn execute(
    directive: &Directive,
    ids: &[&str],
    options: &Options,
    format: Format,
    network: &Network,
) -> Result<()> {
    match directive {
        Directive::Wait(Some(time)) => tokio::time::sleep(*time).await,
        Directive::Wait(None) => std::future::pending().await,
        Directive::UntilConverged => converged(ids, options, format, network).await?,
        Directive::Place(id, address) => network.place(id, address.clone()),
        _ => network.apply_command(directive),
    }
    Ok(())
}

document! {
    struct Fronts { nodes: Vec<Node> }
    struct Executed { order: String, took_ms: u64 }
}

fn print_done(line: &str, took: Duration, format: Format) -> Result<()> {
    match format {
        Format::Json => {
            let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
            print_line(format, &success(Executed { order: line.to_owned(), took_ms }).to_string())?;
        }
        Format::Text => output::note(&format!("{FAINT}{}  {}{FAINT:#}", printable(line), time(took))),
    }
    Ok(())
}

/// Waits until all nodes reach each other and place keys identically.
async fn converged(ids: &[&str], options: &Options, format: Format, network: &Network) -> Result<()> {
    let converged = async {
        loop {
            if let Some(address) = network.node(ids[0]) {
                let first = options.of(&NodeInfo {
                    id: ids[0].to_owned(),
                    host: address.host().to_owned(),
                    port: address.port(),
                })?;
                if Survey::take(&first, format).await.is_ok_and(|survey| has_converged(ids, &survey)) {
                    return anyhow::Ok(());
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let within = options.timeout;
    let converged = tokio::time::timeout(within, converged).await;
    converged
        .map_err(|_| anyhow!("the nodes had not converged after {within:?}: run `clusterluck doctor`"))?
}

fn has_converged(ids: &[&str], survey: &Survey) -> bool {
    let Some(said) = ids.iter().map(|id| survey.on(id)).collect::<Option<Vec<_>>>() else { return false };
    let rings: BTreeSet<&str> = said.iter().map(|said| said.fingerprint.as_str()).collect();
    rings.len() == 1 && said.iter().all(|said| ids.iter().all(|id| said.reaches(id) == Some(true)))
}

/// Reads `ash`, or `ash=10.0.0.11:7022`.
fn node(text: &str) -> Result<(NodeId, Option<Address>), String> {
    let wanted = || "give an id, or an id and its listen address, such as ash=127.0.0.1:7022".to_owned();
    let (id, address) = match text.rsplit_once('=') {
        Some((id, address)) => (id, Some(address.parse().map_err(|_| wanted())?)),
        None => (text, None),
    };
    Ok((NodeId::new(id).map_err(|_| wanted())?, address))
}

const SCRIPT_HELP: &str = "\
Start each node with the --advertise that is printed. The proxy executes these commands from standard input:
  cut ash | birch cedar             close all connections between the two sides, and block new ones
  stall ash > birch                 silently hold back the traffic from ash to birch
  slow ash = birch 50ms 1MB/s       a delay each way, a rate, or both; 50ms +-10ms varies
  heal                              remove all faults
  wait 10s                          without a time: until interrupted
  until converged                   wait until all nodes are connected and agree; fails after --timeout
  ash=127.0.0.1:7022                set the listen address of ash
A failed command is reported, and the script continues. Lines that arrive together, as from a file, are executed only
if all are valid. The proxy exits at the end of the script.";
/// The capacity of a pipe.
const SCRIPT_BYTES: usize = 64 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
