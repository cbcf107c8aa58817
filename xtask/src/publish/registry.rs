//! A sparse registry on loopback, with the protocol of the Cargo Book's chapters "Registry Index" and "Registry Web API".

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::{Value, json};
use sha2::{Digest, Sha256};

#[derive(Clone)]
pub(super) struct Registry {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(super) struct State {
    /// The metadata of each accepted upload, in order.
    pub(super) uploads: Vec<Value>,
    /// How many more it accepts.
    pub(super) allowance: usize,
    /// Without an allowance it fails, in place of reporting its rate limit.
    pub(super) is_down: bool,
    /// The index shows no crate until the publisher has waited this often.
    pub(super) index_lag: usize,
    /// The line in the index and the archive, by name. Each crate has one version.
    crates: BTreeMap<String, (String, Vec<u8>)>,
}

impl Registry {
    pub(super) fn start(allowance: usize) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let state = Arc::new(Mutex::new(State { allowance, ..State::default() }));
        let registry = Self { address: listener.local_addr().unwrap(), state };
        let server = registry.clone();
        std::thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                // Cargo reports a failed connection itself.
                drop(server.serve(&connection));
            }
        });
        registry
    }

    pub(super) fn index(&self) -> String {
        format!("sparse+http://{}/index/", self.address)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn serve(&self, mut connection: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(connection);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()).map(|line| line.to_lowercase()));
        let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
        if header("expect: ").is_some() {
            connection.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
        }
        let mut body = vec![0; header("content-length: ").map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body)?;
        let path = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
        let (status, body) = self.answer(path, &body);
        write!(
            connection,
            "HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
            body.len()
        )?;
        connection.write_all(&body)
    }

    fn answer(&self, path: &str, body: &[u8]) -> (&'static str, Vec<u8>) {
        let base = format!("http://{}", self.address);
        let mut state = self.state();
        let found = match Vec::from_iter(path.split('/').skip(1))[..] {
            ["index", "config.json"] => {
                Some(json!({"dl": format!("{base}/dl"), "api": base}).to_string().into())
            }
            ["index", ..] if state.index_lag > 0 => None,
            ["index", .., name] => state.crates.get(name).map(|(line, _)| line.clone().into()),
            ["dl", name, _, "download"] => state.crates.get(name).map(|(_, archive)| archive.clone()),
            ["api", "v1", "crates", "new"] => return state.upload(body),
            _ => None,
        };
        found.map_or(("404 Not Found", Vec::new()), |body| ("200 OK", body))
    }
}

impl State {
    fn upload(&mut self, body: &[u8]) -> (&'static str, Vec<u8>) {
        let error = |detail: &str| json!({"errors": [{"detail": detail}]}).to_string().into();
        match self.allowance {
            0 if self.is_down => return ("500 Internal Server Error", error("out of order")),
            0 => return ("429 Too Many Requests", error("too many new crates")),
            _ => self.allowance -= 1,
        }
        let (length, rest) = body.split_first_chunk().unwrap();
        let (metadata, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
        let metadata: Value = serde_json::from_slice(metadata).unwrap();
        if self.crates.contains_key(metadata["name"].as_str().unwrap()) {
            return ("400 Bad Request", error("crate version `1.0.0` is already uploaded"));
        }
        let archive = &rest[4..];
        let dependencies = Vec::from_iter(metadata["deps"].as_array().unwrap().iter().map(in_index));
        let line = json!({
            "name": metadata["name"],
            "vers": metadata["vers"],
            "deps": dependencies,
            "features": metadata["features"],
            "cksum": String::from_iter(Sha256::digest(archive).iter().map(|byte| format!("{byte:02x}"))),
        });
        self.crates
            .insert(metadata["name"].as_str().unwrap().to_owned(), (line.to_string(), archive.to_vec()));
        self.uploads.push(metadata);
        ("200 OK", b"{}".to_vec())
    }
}

/// The index has other names for some fields of a dependency.
fn in_index(uploaded: &Value) -> Value {
    let mut dependency = uploaded.clone();
    dependency["req"] = uploaded["version_req"].clone();
    if uploaded["explicit_name_in_toml"].is_string() {
        dependency["package"] = uploaded["name"].clone();
        dependency["name"] = uploaded["explicit_name_in_toml"].clone();
    }
    dependency
}
