//! Transports between nodes.

mod memory;
mod names;
mod tcp;

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use netcore::{Address, BoxFuture};
use tokio::io::{AsyncRead, AsyncWrite};

pub use memory::{MemoryHost, MemoryNetwork};
pub use tcp::Tcp;

/// Creates connections: ordered, reliable, bidirectional byte streams. Security is a separate layer.
///
/// # Contract
///
/// `testing::transport` (feature `test-util`) checks an implementation.
///
/// - Flushed bytes arrive once and in order, or the connection fails. Connections are independent of each other.
/// - Shutting down a write half ends that direction only. Dropping a connection ends the other end's reads.
/// - Dropping a listener frees its address.
/// - **The kind of a connection error decides how soon a node is declared down.** Return
///   [`ConnectionRefused`](io::ErrorKind::ConnectionRefused) if you know that nothing listens at the address. `gossip` takes it as
///   evidence that the process has ended, and shortens its suspicion. Any other kind means that the node may be alive, and `gossip`
///   waits for the full timeout. So map the `NotFound` of a Unix socket to a refusal, but never a failure of a proxy, a route or a
///   name server.
/// - The kernel limits pending handshakes for each host of [`Connection::remote`]. Give different machines different hosts.
pub trait Transport: Send + Sync + fmt::Debug + 'static {
    /// Starts listening. Port 0 selects a free port, which [`Listener::local_address`] returns.
    ///
    /// # Errors
    ///
    /// Fails if the address is in use, not local, or not permitted.
    fn bind<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;

    /// Connects to a listener.
    ///
    /// # Errors
    ///
    /// Fails if the connection is refused, or the host is unreachable or unknown. The [kind](Transport#contract) matters.
    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Connection>>;

    /// Connects to a listener that answers `within` this time. A kernel dials by this method.
    ///
    /// By default, the timeout covers all of [`connect`](Self::connect). A transport may give name resolution its own timeout,
    /// as [`Tcp`] does, because a resolver waits 5 s for a dead name server.
    ///
    /// # Errors
    ///
    /// As [`connect`](Self::connect), or [`TimedOut`](io::ErrorKind::TimedOut).
    fn connect_within<'a>(
        &'a self,
        address: &'a Address,
        within: Duration,
    ) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let connected = tokio::time::timeout(within, self.connect(address)).await;
            connected.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into()))
        })
    }

    /// Adapts this transport to a kernel's [`write_stall`](crate::Builder::write_stall). It is called once, during
    /// configuration. A transport with its own stall timeout returns a copy with a longer one. By default, the transport is
    /// used unchanged.
    fn bearing(&self, write_stall: Duration) -> Option<Arc<dyn Transport>> {
        let _ = write_stall;
        None
    }
}

impl<T: Transport + ?Sized> Transport for Arc<T> {
    fn bind<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        T::bind(self, address)
    }

    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Connection>> {
        T::connect(self, address)
    }

    fn connect_within<'a>(
        &'a self,
        address: &'a Address,
        within: Duration,
    ) -> BoxFuture<'a, io::Result<Connection>> {
        T::connect_within(self, address, within)
    }

    fn bearing(&self, write_stall: Duration) -> Option<Arc<dyn Transport>> {
        T::bearing(self, write_stall)
    }
}

/// Accepts incoming connections.
pub trait Listener: Send + fmt::Debug {
    /// The bound address.
    fn local_address(&self) -> Address;

    /// The next connection.
    ///
    /// # Errors
    ///
    /// Fails most often because the process is out of file descriptors. The listener stays usable, and the kernel retries after
    /// a pause.
    ///
    /// # Cancel safety
    ///
    /// This method must be cancel safe: dropping the future loses no connection.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>>;
}

/// The two halves of a byte stream.
#[non_exhaustive]
pub struct Connection {
    /// The read half.
    pub read: Box<dyn AsyncRead + Send + Unpin>,
    /// The write half.
    pub write: Box<dyn AsyncWrite + Send + Unpin>,
    /// The other end's address, as the transport sees it.
    pub remote: Address,
    /// It has one of the process's last file descriptors, which no session between nodes may keep.
    pub(crate) is_reserved: bool,
}

impl Connection {
    /// Creates a connection to the peer at `remote`.
    #[must_use]
    pub fn new(
        read: impl AsyncRead + Send + Unpin + 'static,
        write: impl AsyncWrite + Send + Unpin + 'static,
        remote: Address,
    ) -> Self {
        Self { read: Box::new(read), write: Box::new(write), remote, is_reserved: false }
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Connection").field("remote", &self.remote).finish_non_exhaustive()
    }
}
