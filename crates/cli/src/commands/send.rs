//! `send`: a file to a gen_server.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use clap::{Args, ValueHint};
use clusterluck::genserver::{
    ByteStream, CallError, Cx, GenServer, HandleCall, Outcome, ReplyTo, StreamError,
};
use clusterluck::netkernel::NodeId;
use clusterluck::{Client, SendFile};
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use crate::args::Options;
use crate::client::Session;
use crate::cookie;
use crate::output::{Answer, Format};
use crate::progress_bar::ProgressBar;
use crate::render::json::document;
use crate::render::text::{printable, time};

#[derive(Debug, Args)]
pub(crate) struct Send {
    /// The file
    #[arg(value_hint = ValueHint::FilePath)]
    file: PathBuf,
    /// The member and its gen_server, such as birch:inbox
    #[arg(value_name = "NODE:SERVER", value_parser = recipient, value_hint = ValueHint::Other)]
    to: (NodeId, String),
}

fn recipient(text: &str) -> Result<(NodeId, String), String> {
    let (node, server) = text.split_once(':').ok_or("write <node>:<server>, such as birch:inbox")?;
    let node = NodeId::new(node).map_err(|error| format!("`{node}` is not a valid node id: {error}"))?;
    Ok((node, server.to_owned()))
}

/// A placeholder for the gen_server's type.
struct Receiver;

impl GenServer for Receiver {}

impl HandleCall<SendFile> for Receiver {
    async fn call(&mut self, _: SendFile, reply: ReplyTo<Result<(), String>>, _: &mut Cx<Self>) -> Outcome {
        reply.send(Err("this type only describes a remote server".to_owned()))
    }
}

impl Send {
    pub(crate) async fn run(self, options: &Options, format: Format) -> Result<()> {
        let path = self.file.display();
        let cannot_open = || format!("cannot open {path}");
        // Opening a pipe waits for its writer.
        let about = tokio::fs::metadata(&self.file).await.with_context(cannot_open)?;
        ensure!(about.is_file(), "{path} is not a file");
        let file = File::open(&self.file).await.with_context(cannot_open)?;
        // This reports a wrong address, cookie or node.
        Session::open(options, format).await?.close().await;
        let mut client = Client::builder().cookie(cookie::find(options)?.cookie).within(options.timeout);
        if let Some(folder) = &options.tls {
            client = client.tls(folder);
        }
        let client = client.seed(options.address()?.to_string()).connect().await?;
        let sent = self.send(&client, (file, about.len()), options.timeout, format).await;
        client.shutdown(CLOSING).await;
        sent?.print(format)
    }

    async fn send(
        &self,
        client: &Client,
        (mut file, bytes): (File, u64),
        timeout: Duration,
        format: Format,
    ) -> Result<Answer> {
        let (node, server) = &self.to;
        let name = self.file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let call = client.addr::<Receiver>(node, server).call(SendFile { name: name.clone(), bytes });
        let opened = call.timeout(timeout).open().await.map_err(|error| not_accepted(node, server, error))?;
        let mut stream = match opened {
            (Ok(()), Some(stream)) => stream,
            (Ok(()), None) => bail!("`{server}` replied, without opening a stream"),
            (Err(reason), _) => bail!("`{server}` rejected the file: {}", printable(&reason)),
        };
        stream.set_idle_timeout(timeout.max(IDLE));
        let mut progress = Progress::new(bytes, format);
        let sent = copy(&mut file, &mut stream, &mut progress).await;
        drop(progress.bar);
        let sent_bytes = sent?;
        let response = stream.collect(RESPONSE_BYTES_MAX).await.map_err(broken)?;
        let (took, response) = (progress.begun.elapsed(), String::from_utf8_lossy(&response).into_owned());
        let rate = size(sent_bytes as f64 / took.as_secs_f64().max(1e-6));
        let text = format!("sent {} to `{server}` in {}, {rate}/s", size(sent_bytes as f64), time(took));
        let text =
            if response.is_empty() { text } else { format!("{text}\n{}", printable(response.trim_end())) };
        let data = Document { bytes: sent_bytes, ms: took.as_millis() as u64, said: response };
        Ok(Answer::new(data, text))
    }
}

document! { struct Document { bytes: u64, ms: u64, said: String } }

/// Sends the whole file, and returns its length.
async fn copy(file: &mut File, stream: &mut ByteStream, progress: &mut Progress) -> Result<u64> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let read = file.read(&mut buffer).await.context("cannot read the file")?;
        if read == 0 {
            stream.shutdown().await?;
            return Ok(progress.sent_bytes);
        }
        stream.write_all(&buffer[..read]).await?;
        progress.sent(read as u64);
    }
}

fn not_accepted(node: &NodeId, server: &str, error: CallError) -> Error {
    let server = printable(server);
    match error {
        CallError::NotConnected { .. } => {
            anyhow!("cannot reach `{node}`: `clusterluck nodes` lists the members")
        }
        CallError::NoProc { .. } => {
            anyhow!("`{node}` has no gen_server `{server}`: `clusterluck servers` lists them")
        }
        CallError::Unsupported { .. } => {
            anyhow!("`{server}` does not accept files: it has no route for `SendFile`")
        }
        error => Error::new(error).context(format!("`{server}` on `{node}` did not accept the file")),
    }
}

fn broken(error: StreamError) -> Error {
    Error::new(error).context("the file was sent, but the gen_server has not confirmed that it is complete")
}

/// How much is sent.
struct Progress {
    begun: Instant,
    sent_bytes: u64,
    bytes: u64,
    bar: ProgressBar,
}

impl Progress {
    fn new(bytes: u64, format: Format) -> Self {
        Self { begun: Instant::now(), sent_bytes: 0, bytes, bar: ProgressBar::new(format) }
    }

    fn sent(&mut self, bytes: u64) {
        self.sent_bytes += bytes;
        self.bar.show(self.sent_bytes, self.bytes, || {
            let rate = size(self.sent_bytes as f64 / self.begun.elapsed().as_secs_f64().max(1e-6));
            format!("{} of {}, {rate}/s", size(self.sent_bytes as f64), size(self.bytes as f64))
        });
    }
}

/// Formats a size, such as `1.5 GB`.
fn size(mut bytes: f64) -> String {
    let mut units = ["B", "kB", "MB", "GB", "TB"].into_iter();
    let mut unit = units.next().unwrap_or_default();
    for larger in units {
        if bytes < 1_000.0 {
            break;
        }
        (bytes, unit) = (bytes / 1_000.0, larger);
    }
    let decimals = usize::from(unit != "B" && bytes < 100.0);
    format!("{bytes:.decimals$} {unit}")
}

/// The size of one read. Each read runs on another thread.
const CHUNK_BYTES: usize = 1 << 20;
/// The idle timeout, which allows for the gen_server's disk.
const IDLE: Duration = Duration::from_secs(60);
/// The limit on the gen_server's final response.
const RESPONSE_BYTES_MAX: usize = 4_096;
const CLOSING: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_short() {
        let sizes = [0.0, 999.0, 1_500.0, 250_000_000.0, 10e9, 7e15].map(size);
        assert_eq!(sizes, ["0 B", "999 B", "1.5 kB", "250 MB", "10.0 GB", "7000 TB"]);
    }

    #[test]
    fn a_recipient_is_a_node_and_a_server() {
        assert_eq!(recipient("birch:inbox"), Ok((NodeId::new("birch").unwrap(), "inbox".to_owned())));
        assert!(recipient("inbox").is_err() && recipient(":inbox").is_err());
    }
}
