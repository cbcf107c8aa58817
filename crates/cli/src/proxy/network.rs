//! The connections between nodes, via this process.
//!
//! Each node advertises a port of this process. A dialer sends its id in the first handshake message, which anyone with
//! the cookie can read. Nodes therefore run unmodified, in any release and any program.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use clusterluck::netkernel::{Address, BoxFuture, Connection, KeyRing, Listener, Noise, Tcp, Transport};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::faults::{Faults, Route};
use super::script::Directive;

/// A network of nodes on any machines. Dropping it closes all their connections.
pub(crate) struct Network {
    shared: Arc<Shared>,
    accepts: JoinSet<()>,
}

struct Shared {
    noise: Noise,
    places: Mutex<Places>,
    faults: watch::Sender<Faults>,
}

#[derive(Default)]
struct Places {
    /// The node behind each port of this process.
    fronts: BTreeMap<Address, String>,
    /// Each node's listen address.
    nodes: BTreeMap<String, Address>,
}

impl Network {
    /// Creates a network for nodes with any of these cookies.
    pub(crate) fn new(keys: &KeyRing) -> Self {
        let faults = watch::Sender::new(Faults::default());
        let shared = Shared { noise: Noise::with_keys(keys), places: Mutex::default(), faults };
        Self { shared: Arc::new(shared), accepts: JoinSet::new() }
    }

    /// Opens a port for a node, and returns the address that the node must advertise. Port 0 takes any free port.
    pub(crate) async fn front(&mut self, id: &str, port: u16) -> io::Result<Address> {
        let listener = TcpListener::bind(("127.0.0.1", port)).await?;
        let address: Address = listener.local_addr()?.into();
        self.shared.places(|places| places.fronts.insert(address.clone(), id.to_owned()));
        self.accepts.spawn(accept(listener, id.to_owned(), Arc::clone(&self.shared)));
        Ok(address)
    }

    /// A node's listen address, if it is known.
    pub(crate) fn node(&self, id: &str) -> Option<Address> {
        self.shared.places(|places| places.nodes.get(id).cloned())
    }

    /// Sets a node's listen address. Until then the node is unreachable.
    pub(crate) fn place(&self, id: &str, address: Address) {
        self.shared.places(|places| places.nodes.insert(id.to_owned(), address));
    }

    /// Applies a command to all current and future connections.
    pub(crate) fn apply_command(&self, directive: &Directive) {
        self.shared.faults.send_modify(|faults| faults.apply_command(directive));
    }

    /// A transport for processes outside the network, which dials nodes at their listen addresses.
    pub(crate) fn bypass(&self) -> Bypass {
        Bypass(Arc::clone(&self.shared))
    }
}

/// TCP that bypasses the proxy.
pub(crate) struct Bypass(Arc<Shared>);

impl fmt::Debug for Bypass {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Bypass").finish_non_exhaustive()
    }
}

impl Transport for Bypass {
    fn bind<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Tcp.bind(address)
    }

    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Connection>> {
        let node = self.0.places(|places| places.nodes.get(places.fronts.get(address)?).cloned());
        Box::pin(async move { Tcp.connect(node.as_ref().unwrap_or(address)).await })
    }
}

async fn accept(listener: TcpListener, to: String, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                while connections.try_join_next().is_some() {}
                let (to, shared) = (to.clone(), Arc::clone(&shared));
                connections.spawn(async move {
                    // The two ends detect a broken connection themselves.
                    if let Err(error) = shared.carry(stream, &to).await {
                        tracing::debug!(error = error.to_string(), %to, "a connection ended");
                    }
                });
            }
            // The process is out of file descriptors: an immediate retry would not help.
            Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
        }
    }
}

impl Shared {
    async fn carry(&self, mut dialer: TcpStream, to: &str) -> io::Result<()> {
        dialer.set_nodelay(true)?;
        let heard = tokio::time::timeout(HANDSHAKE_TIMEOUT, self.read_dialer_id(&mut dialer));
        let (from, first) = heard.await.map_err(|_| io::ErrorKind::TimedOut)??;
        let address =
            self.places(|places| places.nodes.get(to).cloned()).ok_or(io::ErrorKind::HostUnreachable)?;
        let mut faults = self.faults.subscribe();
        let is_cut = |faults: &Faults| faults.route(&from, to).is_cut;
        if is_cut(&faults.borrow_and_update()) {
            return Err(io::ErrorKind::HostUnreachable.into());
        }
        let Connection { read, write, .. } = Tcp.connect(&address).await?;
        let (from_dialer, to_dialer) = dialer.split();
        let (there, back) = (Direction::new(self, &from, to), Direction::new(self, to, &from));
        let carried = async {
            tokio::try_join!(there.carry(first, from_dialer, write), back.carry(Vec::new(), read, to_dialer))
        };
        tokio::select! {
            carried = carried => carried.map(drop),
            _cut = faults.wait_for(is_cut) => Err(io::ErrorKind::HostUnreachable.into()),
        }
    }

    /// The dialer's id, and the bytes read so far. A dialer with another cookie has no id, and the node rejects it.
    async fn read_dialer_id(&self, dialer: &mut TcpStream) -> io::Result<(String, Vec<u8>)> {
        let mut first = Vec::new();
        loop {
            if dialer.read_buf(&mut first).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            match self.noise.dialer(&first) {
                Ok(None) => {}
                Ok(Some(id)) => return Ok((id.into(), first)),
                Err(_) => return Ok((String::new(), first)),
            }
        }
    }

    fn places<T>(&self, use_them: impl FnOnce(&mut Places) -> T) -> T {
        use_them(&mut self.places.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// One half of a connection.
struct Direction<'a> {
    faults: watch::Receiver<Faults>,
    from: &'a str,
    to: &'a str,
}

impl<'a> Direction<'a> {
    fn new(shared: &Shared, from: &'a str, to: &'a str) -> Self {
        Self { faults: shared.faults.subscribe(), from, to }
    }

    fn route(&self) -> Route {
        self.faults.borrow().route(self.from, self.to)
    }

    /// Forwards these bytes and all further input, in order and with the configured delay.
    async fn carry(
        self,
        first: Vec<u8>,
        mut read: impl AsyncRead + Unpin,
        mut write: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        // The data in flight. Without faults, nothing waits here.
        let (sent, mut arrives) = mpsc::channel(PIECES_MAX);
        let reads = async {
            let mut piece = first;
            loop {
                let at = Instant::now() + self.route().line.delayed(random());
                if !piece.is_empty() && sent.send((at, piece)).await.is_err() {
                    return Ok(());
                }
                piece = Vec::with_capacity(PIECE_BYTES);
                if read.read_buf(&mut piece).await? == 0 {
                    // The other half then writes what is left, and ends.
                    drop(sent);
                    return Ok(());
                }
            }
        };
        let mut faults = self.faults.clone();
        let writes = async {
            while let Some((at, piece)) = arrives.recv().await {
                tokio::time::sleep_until(at).await;
                let passes = |faults: &Faults| !faults.route(self.from, self.to).is_stalled;
                // It fails if the network was dropped, which also ends this connection.
                drop(faults.wait_for(passes).await);
                write.write_all(&piece).await?;
                if let Some(rate) = self.route().line.bytes_a_second {
                    let nanos = piece.len() as u64 * 1_000_000_000 / rate;
                    tokio::time::sleep(Duration::from_nanos(nanos)).await;
                }
            }
            write.shutdown().await
        };
        tokio::try_join!(reads, writes).map(drop)
    }
}

/// A random number for jitter, from the random keys of a new hasher.
fn random() -> u32 {
    u32::try_from(RandomState::new().hash_one(()) >> 32).unwrap_or_default()
}

/// The same as the nodes' handshake timeout.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
const PIECE_BYTES: usize = 16 << 10;
/// A megabyte: 50 ms of 160 Mbit/s.
const PIECES_MAX: usize = 64;
