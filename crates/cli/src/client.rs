//! A session with the target node of a command.

use std::fmt;
use std::time::Duration;

use anyhow::{Result, anyhow};
use clusterluck::control::{Client, ClientError, Command, Done, Recipient};
use clusterluck::netkernel::{Address, CallError, ConnectError, HandshakeError, Node, Tcp};

use crate::args::Options;
use crate::cookie::{self, Found, Source, reason};
use crate::output::Format;
use crate::tls;

/// A session with one node, and the output format of its answers.
pub(crate) struct Session {
    client: Client,
    timeout: Duration,
    pub(crate) format: Format,
}

impl Session {
    /// Connects to the node that the options name.
    pub(crate) async fn open(options: &Options, format: Format) -> Result<Self> {
        let address = options.address()?;
        let Found { cookie, source } = cookie::find(options)?;
        let (security, instance) = (tls::security(options, &cookie)?, options.instance.as_ref());
        let connected = Client::connect_by(security, Tcp, &address, instance, options.timeout).await;
        let client = connected.map_err(|error| connect_error(&address, &source, options.timeout, error))?;
        Ok(Self { client, timeout: options.timeout, format })
    }

    /// The node at the other end.
    pub(crate) fn node(&self) -> &Node {
        self.client.node()
    }

    /// Its id.
    pub(crate) fn node_id(&self) -> &str {
        self.client.node().id.as_str()
    }

    /// Runs a command on the node.
    pub(crate) async fn ask<C: Command>(&self, command: &C) -> Result<C::Answer> {
        let answer = self.client.run_within(command, self.timeout).await;
        answer.map_err(|error| self.call_error(C::NAME, self.timeout, error))
    }

    /// Runs a command on a member via this node, or else on this node itself.
    pub(crate) async fn ask_on<C: Command>(&self, to: Option<Recipient>, command: &C) -> Result<C::Answer> {
        self.ask_on_within(to, command, Duration::ZERO).await
    }

    /// Like `ask_on`, for a command that may take `longer` than others.
    pub(crate) async fn ask_on_within<C: Command>(
        &self,
        to: Option<Recipient>,
        command: &C,
        longer: Duration,
    ) -> Result<C::Answer> {
        // The command may itself wait that long, and then reports its progress.
        let within = self.timeout + longer + REPORT_MARGIN;
        let answer = match to {
            None => self.client.run_within(command, within).await,
            Some(to) => self.client.run_on(to, command, within).await,
        };
        answer.map_err(|error| self.call_error(C::NAME, self.timeout + longer, error))
    }

    /// Runs a command that may take `longer` than others.
    pub(crate) async fn ask_within<C: Command>(
        &self,
        command: &C,
        longer: Duration,
    ) -> Result<C::Answer, ClientError> {
        self.client.run_within(command, self.timeout + longer).await
    }

    /// Applies a change. With `wait`, it fails unless all reachable members acknowledge the change in time.
    pub(crate) async fn change<C: Command<Answer = Done>>(&self, command: &C, wait: bool) -> Result<Done> {
        self.change_within(command, wait, NODE_TIMEOUT).await
    }

    /// Like `change`, for a change that the node itself may retry for `node_timeout`.
    pub(crate) async fn change_within<C: Command<Answer = Done>>(
        &self,
        command: &C,
        wait: bool,
        node_timeout: Duration,
    ) -> Result<Done> {
        let spreading = if wait { self.timeout } else { Duration::ZERO };
        let within = self.timeout + node_timeout + spreading;
        let done = self.client.run_within(command, within).await;
        let done = done.map_err(|error| self.call_error(C::NAME, within, error))?;
        if wait && done.propagated == Some(false) {
            return Err(anyhow!(
                "`{}` applied the change, but not every reachable member had acknowledged it after {:?}; it keeps propagating: see `clusterluck members`",
                self.node_id(),
                self.timeout
            ));
        }
        Ok(done)
    }

    /// The timeout of a command.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The timeout that the node applies to a command, in milliseconds.
    pub(crate) fn timeout_ms(&self) -> u64 {
        u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX)
    }

    /// How long a node is to wait for a change to propagate, in milliseconds.
    pub(crate) fn wait_ms(&self, wait: bool) -> Option<u64> {
        wait.then(|| self.timeout_ms())
    }

    /// Closes the session gracefully.
    pub(crate) async fn close(self) {
        self.client.close().await;
    }

    fn call_error(&self, command: &str, within: Duration, error: ClientError) -> anyhow::Error {
        let node = self.node_id();
        match error {
            ClientError::Failure(failure) => failure.into(),
            ClientError::Call { source: CallError::Timeout { .. }, .. } => anyhow!(
                "`{node}` did not answer `{command}` within {within:?}: it is busy or unreachable; increase --timeout"
            ),
            ClientError::Call { source: CallError::LinkDown, .. } => {
                anyhow::Error::new(BrokenConnection { node: node.to_string(), command: command.to_owned() })
            }
            ClientError::Call { source: CallError::TooLarge { max, .. }, .. } => {
                anyhow!(
                    "the request exceeds the limit of {max} bytes per message on `{node}`: send less data at once"
                )
            }
            ClientError::Call { source, .. } => {
                anyhow!("`{node}` rejected `{command}`: {source}; retry, or check the node's log")
            }
            other => other.into(),
        }
    }
}

/// The outcome of a command is unknown.
#[derive(Debug)]
struct BrokenConnection {
    node: String,
    command: String,
}

impl fmt::Display for BrokenConnection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, command } = self;
        write!(
            formatter,
            "the connection to `{node}` broke during `{command}`, which may have been executed: check before you retry"
        )
    }
}

impl std::error::Error for BrokenConnection {}

/// The error of commands that change nothing. It does not warn that they may have been executed.
pub(crate) fn without_effect(error: anyhow::Error) -> anyhow::Error {
    match error.downcast::<BrokenConnection>() {
        Ok(broken) => anyhow!("the connection to `{}` broke: repeat the command", broken.node),
        Err(error) => error,
    }
}

fn connect_error(address: &Address, source: &Source, timeout: Duration, error: ClientError) -> anyhow::Error {
    let ClientError::Connect(error) = error else { return error.into() };
    match error {
        ConnectError::Unreachable { source, .. } => anyhow!(
            "no node answers at {address} ({}): start one with `clusterluck start <id>`, or give its address with -H and -p",
            reason(&source)
        ),
        ConnectError::WrongNode { expected, found, .. } => anyhow!(
            "the node at {address} is `{found}`, not `{expected}`: omit -I, or give the address of `{expected}`"
        ),
        // Whichever of the two limits is noticed first.
        ConnectError::Timeout { .. } | ConnectError::Handshake { source: HandshakeError::Timeout, .. } => {
            anyhow!(
                "nothing at {address} answered within {timeout:?}: check -H and -p and connectivity, or increase --timeout"
            )
        }
        ConnectError::Handshake { source: HandshakeError::Authentication, .. } => {
            anyhow!(
                "the node at {address} refused {source}: use the cluster's cookie, which may have been rotated since the node started"
            )
        }
        ConnectError::Handshake {
            source: HandshakeError::Closed | HandshakeError::NotClusterluck | HandshakeError::Malformed,
            ..
        } => {
            anyhow!("the service at {address} is not a clusterluck node: check -H and -p")
        }
        ConnectError::Handshake { source: HandshakeError::Version { version, .. }, .. } => anyhow!(
            "the node at {address} speaks protocol version {version}, this command line does not: use the command line of its release"
        ),
        ConnectError::Handshake { source: HandshakeError::Mode { theirs, .. }, .. } => {
            tls::mixed(address, theirs)
        }
        ConnectError::Handshake { source: HandshakeError::Tls { reason }, .. } => {
            anyhow!("no connection to the node at {address}: {reason}")
        }
        ConnectError::Handshake { source, .. } => {
            anyhow!("the node at {address} did not accept the connection: {source}; retry, or check its log")
        }
        other => other.into(),
    }
}

/// A node itself tries a meet, or waits for a leave's acknowledgement, for 5 s. Its error is more useful than a timeout
/// just before it.
const NODE_TIMEOUT: Duration = Duration::from_secs(6);
/// The time that a node needs to report its own timeout.
const REPORT_MARGIN: Duration = Duration::from_secs(1);
