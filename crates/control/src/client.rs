//! The operator's end: a session with one node, and commands over it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netkernel::{
    Address, BindError, CallError, ConnectError, Cookie, Dispatch, Kernel, Net, Node, NodeId, Noise, Peer,
    Refusal, Responder, Role, Security, ServerName, Tcp, Transport, host,
};
use thiserror::Error;
use tokio::time::Instant;

use crate::protocol::failure::Failure;
use crate::protocol::forward::{Pass, Recipient};
use crate::protocol::part::Part;
use crate::protocol::{Command, Request, Response, VERSION};

/// A session with the control server of one node.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use control::{Client, Nodes};
/// use netkernel::Cookie;
///
/// let cookie = Cookie::read_file("cookie")?;
/// let client = Client::connect(&"127.0.0.1:7022".parse()?, None, &cookie, Duration::from_secs(5)).await?;
/// for node in client.run(&Nodes {}).await? {
///     println!("{} at {}:{}", node.id, node.host, node.port);
/// }
/// # Ok(()) }
/// ```
pub struct Client {
    kernel: Kernel,
    node: Node,
    timeout: Duration,
}

/// Why a command gave no answer.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ClientError {
    /// No session with the node could be established.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The client's kernel could not start.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The node rejected the command.
    #[error(transparent)]
    Failure(#[from] Failure),
    /// The call failed.
    #[error("no answer from `{node}`")]
    Call {
        /// The queried node.
        node: NodeId,
        /// The call's error.
        source: CallError,
    },
    /// The answer cannot be read.
    #[error(
        "the answer of `{node}` to `{command}` cannot be read; the command line and the node differ in version"
    )]
    Answer {
        /// The queried node.
        node: NodeId,
        /// The command sent.
        command: &'static str,
    },
}

impl Client {
    /// Connects to the node at `address` over TCP. With `instance`, it fails if the node has another id. `timeout`
    /// covers connecting, including the DNS lookup, and also applies to each later command.
    ///
    /// # Errors
    ///
    /// [`ClientError::Connect`] says whether nothing answered, the cookie differs or it is another node.
    pub async fn connect(
        address: &Address,
        instance: Option<&NodeId>,
        cookie: &Cookie,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        Self::connect_over(Tcp, address, instance, cookie, timeout).await
    }

    /// Like [`connect`](Self::connect), over another transport.
    ///
    /// # Errors
    ///
    /// As [`connect`](Self::connect).
    pub async fn connect_over(
        transport: impl Transport,
        address: &Address,
        instance: Option<&NodeId>,
        cookie: &Cookie,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        Self::connect_by(Noise::new(cookie), transport, address, instance, timeout).await
    }

    /// Like [`connect_over`](Self::connect_over), with custom security, such as `netkernel::Tls`.
    ///
    /// # Errors
    ///
    /// As [`connect`](Self::connect).
    pub async fn connect_by(
        security: impl Security,
        transport: impl Transport,
        address: &Address,
        instance: Option<&NodeId>,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let random = || host::try_random().map_err(|_| BindError::Randomness);
        // This id is not a valid host name. With TLS, a certificate must name any id that could be one.
        let id = NodeId::new(format!("control:{:016x}{:016x}", random()?, random()?))
            .expect("a prefix and 32 digits are a valid id");
        // Each step may use the whole timeout. The kernel's own limits are meant for links that are redialed.
        let whole = timeout.max(Duration::from_millis(1));
        let config = netkernel::Config::builder(id, security).role(Role::Control);
        let config = config.transport(transport).handshake_time(whole, whole);
        let kernel = Kernel::bind(config.build().expect("a millisecond is enough")).await?;
        kernel.serve(Arc::new(Nothing));
        let node = kernel.dial(address, instance, timeout).await?;
        Ok(Self { kernel, node, timeout })
    }

    /// The node this client talks to.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Runs one command.
    ///
    /// # Errors
    ///
    /// [`ClientError::Failure`] if the node rejected the command, [`ClientError::Call`] if it did not answer in time.
    ///
    /// # Cancel safety
    ///
    /// If it is dropped before it completes, the command may have been executed.
    pub async fn run<C: Command>(&self, command: &C) -> Result<C::Answer, ClientError> {
        self.run_within(command, self.timeout).await
    }

    /// Runs one command that may take longer than others.
    ///
    /// # Errors
    ///
    /// As [`run`](Self::run).
    pub async fn run_within<C: Command>(
        &self,
        command: &C,
        timeout: Duration,
    ) -> Result<C::Answer, ClientError> {
        ask(&self.kernel, &self.node.id, command, timeout).await
    }

    /// Runs a command on another member via this node, for members that are not directly reachable.
    ///
    /// # Errors
    ///
    /// As [`run`](Self::run). A rejection by the other member, or a failure to reach it, is a
    /// [`ClientError::Failure`], too.
    pub async fn run_on<C: Command>(
        &self,
        to: Recipient,
        command: &C,
        timeout: Duration,
    ) -> Result<C::Answer, ClientError> {
        let node = &self.node.id;
        let Request { command, arguments, .. } = request(node, command)?;
        let wait_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let pass = Pass { to, command, arguments, wait_ms };
        // Leave this node time to report that the other did not answer.
        let answer = self.run_within(&pass, timeout.saturating_add(Duration::from_secs(1))).await?;
        postcard::from_bytes(&answer).map_err(|_| unreadable(node, C::NAME))
    }

    /// Closes the session gracefully.
    pub async fn close(self) {
        self.kernel.shutdown(Duration::from_secs(1)).await;
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Client").field("node", &self.node).finish_non_exhaustive()
    }
}

/// Runs one command on a node that a program's own mesh has a session with, or on the program's own node.
///
/// # Errors
///
/// As [`Client::run`].
///
/// # Cancel safety
///
/// If it is dropped before it completes, the command may have been executed.
pub async fn ask<C: Command>(
    kernel: &Kernel,
    node: &NodeId,
    command: &C,
    timeout: Duration,
) -> Result<C::Answer, ClientError> {
    let answer = ask_encoded(kernel, node, C::NAME, &request(node, command)?, timeout).await?;
    postcard::from_bytes(&answer).map_err(|_| unreadable(node, C::NAME))
}

/// Returns the encoded answer. An answer that exceeds the message limit is fetched in parts.
pub(crate) async fn ask_encoded(
    kernel: &Kernel,
    node: &NodeId,
    name: &'static str,
    request: &Request,
    timeout: Duration,
) -> Result<Vec<u8>, ClientError> {
    let deadline = Instant::now().checked_add(timeout);
    let (answer, bytes) = match ask_once(kernel, node, name, request, timeout).await {
        Err(ClientError::Failure(Failure::TooLarge { answer, bytes })) => (answer, bytes),
        answered => return answered,
    };
    let mut whole = Vec::new();
    while (whole.len() as u64) < bytes {
        let left = deadline.map_or(timeout, |at| at.saturating_duration_since(Instant::now()));
        let part = self::request(node, &Part { answer, from: whole.len() as u64 })?;
        let part = ask_once(kernel, node, name, &part, left).await?;
        let part: Vec<u8> = postcard::from_bytes(&part).map_err(|_| unreadable(node, name))?;
        if part.is_empty() || whole.len() + part.len() > ANSWER_BYTES_MAX {
            return Err(unreadable(node, name));
        }
        whole.extend(part);
    }
    Ok(whole)
}

async fn ask_once(
    kernel: &Kernel,
    node: &NodeId,
    name: &'static str,
    request: &Request,
    timeout: Duration,
) -> Result<Vec<u8>, ClientError> {
    let body: Bytes = postcard::to_vec(request).map_err(|_| unreadable(node, name))?.into();
    let reply = kernel.call(node, &ServerName::control(), body, timeout).await;
    let reply = reply.map_err(|source| ClientError::Call { node: node.clone(), source })?;
    let response: Response = postcard::from_bytes(&reply).map_err(|_| unreadable(node, name))?;
    Ok(response?)
}

fn request<C: Command>(node: &NodeId, command: &C) -> Result<Request, ClientError> {
    let arguments = postcard::to_vec(command).map_err(|_| unreadable(node, C::NAME))?;
    Ok(Request { version: VERSION, command: C::NAME.to_owned(), arguments })
}

fn unreadable(node: &NodeId, command: &'static str) -> ClientError {
    ClientError::Answer { node: node.clone(), command }
}

/// More than the largest ring takes with all its points.
const ANSWER_BYTES_MAX: usize = 512 << 20;

/// An operator serves nothing.
struct Nothing;

impl Dispatch for Nothing {
    fn cast(&self, _from: &Arc<Peer>, _server: &ServerName, _body: Bytes) -> Result<(), Refusal> {
        Err(Refusal::NoProc)
    }

    fn call(&self, _from: &Arc<Peer>, _server: &ServerName, _body: Bytes, responder: Responder) {
        responder.refuse(Refusal::NoProc);
    }
}
