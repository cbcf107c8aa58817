//! One `redis-server` from PATH that syncs each write, and a connection for each caller.

use std::process::Command;
use std::sync::Arc;

use tempfile::TempDir;
use testkit::{Process, free_ports, until_ok};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use crate::{CALLERS, Failure};

pub struct Redis {
    pub server: [Process; 1],
    pub client: Client,
    _folder: TempDir,
}

#[derive(Clone)]
pub struct Client(Arc<[Mutex<BufReader<TcpStream>>]>);

impl Redis {
    pub async fn start() -> Result<Self, Failure> {
        let (folder, [port]) = (tempfile::tempdir()?, free_ports()?);
        let mut command = Command::new("redis-server");
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", ""]);
        command.args(["--appendonly", "yes", "--appendfsync", "always", "--dir"]).arg(folder.path());
        let (server, mut connections) = ([Process::silent(&mut command)?], Vec::new());
        for _ in 0..CALLERS {
            let stream = until_ok(async || TcpStream::connect(("127.0.0.1", port)).await).await?;
            stream.set_nodelay(true)?;
            connections.push(Mutex::new(BufReader::new(stream)));
        }
        Ok(Self { server, client: Client(connections.into()), _folder: folder })
    }
}

impl Client {
    /// Fails unless the answer is `OK` or a value.
    pub async fn command(self, caller: usize, words: Vec<String>) -> Result<(), Failure> {
        let encoded: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        let (mut stream, mut line) = (self.0[caller].lock().await, String::new());
        stream.write_all(format!("*{}\r\n{encoded}", words.len()).as_bytes()).await?;
        stream.read_line(&mut line).await?;
        match line.split_at_checked(1) {
            Some(("+", _)) => Ok(()),
            Some(("$", length)) if !length.starts_with('-') => {
                let mut value = vec![0; length.trim_end().parse::<usize>()? + "\r\n".len()];
                stream.read_exact(&mut value).await?;
                Ok(())
            }
            _ => Err(format!("redis answers {line:?}").into()),
        }
    }
}
