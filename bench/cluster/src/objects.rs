//! Restate and workerd, called over HTTP. Each serves a durable counter, and Restate also any other service.
//!
//! `PEERS` names a folder in which this was run:
//!
//! ```text
//! npm install @restatedev/restate-server-linux-x64 @restatedev/restate-sdk @cloudflare/workerd-linux-64
//! ```

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use tempfile::TempDir;
use testkit::{Process, free_ports, until_ok};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use crate::{CALLERS, Failure};

pub struct Objects {
    pub servers: Vec<Process>,
    pub client: Client,
    _folder: TempDir,
}

/// A connection for each caller.
#[derive(Clone)]
pub struct Client(Arc<[Mutex<Connection>]>);

impl Objects {
    /// The counter's handler runs in a process of Node.js.
    pub async fn restate() -> Result<Self, Failure> {
        let mut command = Command::new("node");
        command.args(["--input-type=module", "--eval", include_str!("../peers/restate.mjs")]);
        command.env("RESTATE_LOGGING", "ERROR").current_dir(modules()?);
        Self::restate_with(command, "", counter_path).await
    }

    /// Three servers that keep two copies, and a `service` that listens on the port in `PORT`.
    ///
    /// `settings` are top-level lines of the servers' configuration. Each caller first posts to its `first_path`.
    pub async fn restate_with(
        mut service: Command,
        settings: &str,
        first_path: fn(usize) -> String,
    ) -> Result<Self, Failure> {
        let (modules, folder, [handler, ports @ ..]) =
            (modules()?, tempfile::tempdir()?, free_ports::<10>()?);
        let (nodes, _) = ports.as_chunks::<3>();
        let all: Vec<_> = nodes.iter().map(|[port, ..]| format!("http://127.0.0.1:{port}")).collect();
        let mut servers = Vec::new();
        for (index, [port, admin, ingress]) in nodes.iter().enumerate() {
            let config = format!(
                "node-name = 'n{index}'\nbase-dir = 'data'\nlisten-mode = 'tcp'\nbind-ip = '127.0.0.1'\nbind-port = {port}\n\
                 advertised-host = '127.0.0.1'\nadvertised-address = '{}'\ndisable-telemetry = true\nlog-filter = 'error'\n\
                 auto-provision = {}\ndefault-replication = 2\n{settings}\n[metadata-client]\naddresses = {all:?}\n\
                 [admin]\nbind-address = '127.0.0.1:{admin}'\ndisable-web-ui = true\n\
                 [ingress]\nbind-address = '127.0.0.1:{ingress}'\n",
                all[index],
                index == 0,
            );
            let file = folder.path().join(format!("n{index}.toml"));
            fs::write(&file, config)?;
            let mut command =
                Command::new(modules.join("@restatedev/restate-server-linux-x64/bin/restate-server"));
            command.arg("-c").arg(file).env("DO_NOT_TRACK", "true");
            servers.push(Process::silent(command.current_dir(&folder))?);
        }
        servers.push(Process::silent(service.env("PORT", handler.to_string()))?);
        let deployment = format!(r#"{{"uri":"http://127.0.0.1:{handler}","force":true}}"#);
        until_ok(async || Connection::open(nodes[0][1]).await?.post("/deployments", &deployment).await)
            .await?;
        let ingresses: Vec<_> = nodes.iter().map(|[.., ingress]| *ingress).collect();
        Ok(Self { client: Client::connect(&ingresses, first_path).await?, servers, _folder: folder })
    }

    /// One process, which keeps one copy.
    pub async fn workerd() -> Result<Self, Failure> {
        let (modules, folder, [port]) = (modules()?, tempfile::tempdir()?, free_ports()?);
        fs::create_dir(folder.path().join("objects"))?;
        fs::write(folder.path().join("workerd.js"), include_str!("../peers/workerd.js"))?;
        fs::write(folder.path().join("workerd.capnp"), include_str!("../peers/workerd.capnp"))?;
        let mut command = Command::new(modules.join("@cloudflare/workerd-linux-64/bin/workerd"));
        command.args(["serve", "workerd.capnp", &format!("--socket-addr=http=127.0.0.1:{port}")]);
        let servers = vec![Process::silent(command.current_dir(&folder))?];
        Ok(Self { client: Client::connect(&[port], counter_path).await?, servers, _folder: folder })
    }
}

fn counter_path(caller: usize) -> String {
    format!("/counter/{caller}/add")
}

fn modules() -> Result<PathBuf, Failure> {
    Ok(PathBuf::from(std::env::var_os("PEERS").ok_or("PEERS is not set")?)
        .join("node_modules")
        .canonicalize()?)
}

impl Client {
    async fn connect(ports: &[u16], first_path: fn(usize) -> String) -> Result<Self, Failure> {
        let mut connections = Vec::new();
        for (caller, port) in ports.iter().cycle().take(CALLERS).enumerate() {
            let first_call = async || {
                let mut connection = Connection::open(*port).await?;
                connection.post(&first_path(caller), "").await.map(|()| connection)
            };
            connections.push(Mutex::new(until_ok(first_call).await?));
        }
        Ok(Self(connections.into()))
    }

    /// Inserts a row into the SQLite table of an object. Only workerd has it.
    pub async fn append(self, caller: usize, key: String) -> Result<(), Failure> {
        self.post(caller, format!("/counter/{key}/append")).await
    }

    pub async fn add(self, caller: usize, key: String) -> Result<(), Failure> {
        self.post(caller, format!("/counter/{key}/add")).await
    }

    /// Posts an empty body, and waits for the response.
    pub async fn post(self, caller: usize, path: String) -> Result<(), Failure> {
        self.0[caller].lock().await.post(&path, "").await
    }
}

/// A client of HTTP/1.1 that takes little CPU time from the servers.
pub struct Connection(BufReader<TcpStream>);

impl Connection {
    pub async fn open(port: u16) -> Result<Self, Failure> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    pub async fn post(&mut self, path: &str, json: &str) -> Result<(), Failure> {
        self.request("POST", path, "", json).await
    }

    /// Each of the further `headers` ends with `\r\n`.
    pub async fn request(
        &mut self,
        method: &str,
        path: &str,
        headers: &str,
        json: &str,
    ) -> Result<(), Failure> {
        let kind = if json.is_empty() { "" } else { "Content-Type: application/json\r\n" };
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\n{headers}{kind}Content-Length: {}\r\n\r\n{json}",
            json.len()
        );
        self.0.write_all(request.as_bytes()).await?;
        let (mut status, mut length) = (String::new(), 0);
        self.0.read_line(&mut status).await?;
        loop {
            let mut line = String::new();
            self.0.read_line(&mut line).await?;
            match line.trim_end().split_once(": ") {
                Some((name, value)) if name.eq_ignore_ascii_case("content-length") => {
                    length = value.parse()?
                }
                Some(_) => {}
                None => break,
            }
        }
        self.0.read_exact(&mut vec![0; length]).await?;
        if status.starts_with("HTTP/1.1 20") { Ok(()) } else { Err(format!("it answers {status:?}").into()) }
    }
}
