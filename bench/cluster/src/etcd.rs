//! Three members of etcd from PATH, and a gRPC client of their leader.
//!
//! The client encodes the few messages by hand, so it takes less CPU from etcd than a generated one would.

use std::process::Command;

use bytes::{BufMut, Bytes};
use h2::client::SendRequest;
use tempfile::TempDir;
use testkit::{Process, free_ports, until_ok};
use tokio::net::TcpStream;

use crate::{Failure, VALUE_BYTES};

pub struct Etcd {
    pub members: Vec<Process>,
    pub client: Client,
    _folder: TempDir,
}

impl Etcd {
    pub async fn start() -> Result<Self, Failure> {
        let (folder, [a, b, c, peers @ ..]) = (tempfile::tempdir()?, free_ports::<6>()?);
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let cluster = peers.map(|port| format!("m{port}={}", url(port))).join(",");
        let start = |(clients, peers): (u16, u16)| {
            let name = format!("m{peers}");
            let mut command = Command::new("etcd");
            command.args(["--name", &name, "--initial-cluster", &cluster]);
            command.args(["--listen-client-urls", &url(clients), "--advertise-client-urls", &url(clients)]);
            command.args(["--listen-peer-urls", &url(peers), "--initial-advertise-peer-urls", &url(peers)]);
            Process::silent(command.arg("--data-dir").arg(folder.path().join(name)))
        };
        let members = [a, b, c].into_iter().zip(peers).map(start).collect::<Result<_, _>>()?;
        let leader = async || {
            for port in [a, b, c] {
                let client = Client::connect(port).await?;
                if client.leads().await? {
                    return Ok(client);
                }
            }
            Err(Failure::from("no member leads"))
        };
        let client = until_ok(leader).await?;
        client.call("etcdserverpb.Lease/LeaseGrant", &[&[1 << 3, 120][..], &LEASE].concat()).await?;
        Ok(Self { members, client, _folder: folder })
    }
}

/// Clones share one connection, which is faster for etcd than one for each caller.
#[derive(Clone)]
pub struct Client(SendRequest<Bytes>);

impl Client {
    async fn connect(port: u16) -> Result<Self, Failure> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        // h2 closes a connection whose unread small frames exceed half of its window. The default window is too small for 512 callers.
        let mut builder = h2::client::Builder::new();
        let (sender, connection) = builder.initial_connection_window_size(16 << 20).handshake(stream).await?;
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    pub async fn put(self, key: String) -> Result<(), Failure> {
        let request = [text(1, &key), text(2, &"x".repeat(VALUE_BYTES))].concat();
        self.call("etcdserverpb.KV/Put", &request).await.map(drop)
    }

    /// A linearizable read.
    pub async fn get(self, key: String) -> Result<(), Failure> {
        let response = self.call("etcdserverpb.KV/Range", &text(1, &key)).await?;
        field(&response, 2).map(drop).ok_or_else(|| "a key is gone".into())
    }

    /// Takes one of etcd's own locks, and returns the key that releases it. The lease lasts two minutes.
    pub async fn lock(&self, name: &str) -> Result<String, Failure> {
        let response = self.call("v3lockpb.Lock/Lock", &[&text(1, name)[..], &LEASE].concat()).await?;
        Ok(str::from_utf8(field(&response, 2).ok_or("a lock has a key")?)?.to_owned())
    }

    pub async fn unlock(&self, key: &str) -> Result<(), Failure> {
        self.call("v3lockpb.Lock/Unlock", &text(1, key)).await.map(drop)
    }

    async fn leads(&self) -> Result<bool, Failure> {
        let status = self.call("etcdserverpb.Maintenance/Status", &[]).await?;
        let member = field(&status, 1).and_then(|header| field(header, 2));
        Ok(member.is_some() && member == field(&status, 4))
    }

    async fn call(&self, method: &str, message: &[u8]) -> Result<Vec<u8>, Failure> {
        let request = http::Request::post(format!("http://etcd/{method}"));
        let request = request.header("content-type", "application/grpc").header("te", "trailers").body(())?;
        let (response, mut body) = self.0.clone().ready().await?.send_request(request, false)?;
        let mut frame = vec![0];
        frame.put_u32(u32::try_from(message.len())?);
        frame.extend(message);
        body.send_data(frame.into(), true)?;
        let ((head, mut body), mut frame) = (response.await?.into_parts(), Vec::new());
        while let Some(data) = body.data().await.transpose()? {
            body.flow_control().release_capacity(data.len())?;
            frame.extend(data);
        }
        let trailers = body.trailers().await?.unwrap_or(head.headers);
        match frame.get(5..) {
            Some(message) if trailers.get("grpc-status").is_some_and(|status| status == "0") => {
                Ok(message.to_vec())
            }
            _ => Err(format!("etcd answers {trailers:?}").into()),
        }
    }
}

/// A protobuf field of under 128 bytes.
fn text(number: u8, text: &str) -> Vec<u8> {
    let length =
        u8::try_from(text.len()).ok().filter(|length| *length < 128).expect("keys and values are short");
    [&[number << 3 | 2, length], text.as_bytes()].concat()
}

/// The bytes of a field, in a protobuf message that has only integers and short texts before it.
fn field(mut message: &[u8], number: u8) -> Option<&[u8]> {
    loop {
        let (tag, rest) = message.split_first()?;
        let varint = rest.iter().position(|byte| *byte < 128)? + 1;
        let (value, rest) = match tag & 7 {
            0 => rest.split_at(varint),
            _ => rest[varint..].split_at_checked(usize::from(rest[0] & 127))?,
        };
        if tag >> 3 == number {
            return Some(value);
        }
        message = rest;
    }
}

/// Field 2 with the id 1: the lease of all locks.
const LEASE: [u8; 2] = [2 << 3, 1];
