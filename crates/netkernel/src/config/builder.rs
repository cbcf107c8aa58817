//! The setters of a kernel's configuration. Each gives its default and the reason for it.

use std::sync::Arc;
use std::time::Duration;

use netcore::{Address, Incarnation, Role};

use super::{Config, ConfigError, Limits, OfflinePolicy};
use crate::transport::Transport;

/// A builder for a kernel's configuration.
#[derive(Debug, Clone)]
#[must_use]
pub struct Builder {
    config: Config,
}

impl Builder {
    pub(super) fn new(config: Config) -> Self {
        Self { config }
    }

    fn limits(&mut self) -> &mut Limits {
        Arc::make_mut(&mut self.config.limits)
    }

    /// Validates the settings and builds the configuration.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] names the setting that is out of its range, or the two that contradict each other.
    pub fn build(self) -> Result<Config, ConfigError> {
        let mut config = self.config;
        config.limits.check()?;
        if let Some(bearing) = config.transport.bearing(config.limits.write_stall) {
            config.transport = bearing;
        }
        Ok(config)
    }

    /// Where to accept connections. Port 0 is any free port.
    pub fn listen(mut self, address: Address) -> Self {
        self.config.listen = Some(address);
        self
    }

    /// Sets the address that other nodes dial, if it differs from the listen address, as behind NAT or on 0.0.0.0.
    pub fn advertise(mut self, address: Address) -> Self {
        self.config.advertise = Some(address);
        self
    }

    /// Sets the node's incarnation, which the layer above chooses. Default 0.
    pub fn incarnation(mut self, incarnation: Incarnation) -> Self {
        self.config.incarnation = incarnation;
        self
    }

    /// Sets the role that this end announces. Default [`Role::Node`].
    pub fn role(mut self, role: Role) -> Self {
        self.config.role = role;
        self
    }

    /// How connections are made. Default [`Tcp`](crate::Tcp).
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.config.transport = Arc::new(transport);
        self
    }

    /// Sets the maximum message size in both directions. The default is 4 MiB, because both ends buffer whole messages. Use a
    /// stream for larger data.
    ///
    /// The two ends exchange their limits, and the lower applies. The sender rejects a larger message with `TooLarge`.
    ///
    /// At most 1 GiB, and no more than [`reassembly_bytes_max`](Self::reassembly_bytes_max) or the `max` of
    /// [`queue_bytes`](Self::queue_bytes).
    pub fn message_bytes_max(mut self, bytes: usize) -> Self {
        self.limits().message_bytes_max = bytes;
        self
    }

    /// Sets the send queue limits for a connected peer, in bytes excluding control frames. Above `soft`, casts wait. At `max`,
    /// calls fail with `Busy`, and replies are dropped and counted, so that their callers get `NoReply`.
    ///
    /// The default `soft` is 1 MiB, which a fast link sends in a few milliseconds. The default `max` is 8 MiB, which leaves
    /// room for replies, because they cannot wait.
    pub fn queue_bytes(mut self, soft: usize, max: usize) -> Self {
        self.limits().queue_bytes_soft = soft;
        self.limits().queue_bytes_max = max;
        self
    }

    /// Sets the queue limits for a disconnected peer: messages, bytes and age. The defaults are 1,024, 8 MiB and 30 s, so that
    /// messages survive a restart of the peer.
    ///
    /// The maximums are 4,096 messages and 16 MiB, which the peer can buffer even if their server is full. The bytes must not
    /// exceed the `max` of [`queue_bytes`](Self::queue_bytes), or calls would be rejected right after a reconnection.
    pub fn offline_queue(mut self, messages: usize, bytes: usize, age: Duration) -> Self {
        self.limits().offline_messages_max = messages;
        self.limits().offline_bytes_max = bytes;
        self.limits().offline_age_max = age;
        self
    }

    /// Sets the overflow policy of the queue for a disconnected peer. The default, [`OfflinePolicy::FailNew`], lets the sender
    /// decide.
    pub fn offline_policy(mut self, policy: OfflinePolicy) -> Self {
        self.limits().offline_policy = policy;
        self
    }

    /// Sets the total size of one peer's partly received messages, each counted at its full size. Up to twice as much may be
    /// allocated. The default is 8 MiB, which fits two messages of the maximum size.
    ///
    /// The limit is advertised to peers. A peer that exceeds it is disconnected.
    pub fn reassembly_bytes_max(mut self, bytes: usize) -> Self {
        self.limits().reassembly_bytes_max = bytes;
        self
    }

    /// Sets how many PONGs, and how many call refusals, may be queued for one peer. Default 4,096 each. Further ones indicate a
    /// flood, and are dropped and counted.
    ///
    /// Other control frames are bounded by this node's own requests, and credit frames by the number of servers.
    pub fn control_frames_max(mut self, frames: usize) -> Self {
        self.limits().control_frames_max = frames;
        self
    }

    /// Sets the limits on pending handshakes, in total and per host. An IPv6 /64 counts as one host. Loopback has no per-host
    /// limit, because all local clients share its address.
    ///
    /// At either limit, the oldest unauthenticated connection is dropped, or the oldest of all if there is none. A connection
    /// that has sent its record 0 counts towards the [`sessions`](Self::sessions) instead.
    ///
    /// The defaults are 128 and 32. A flood then costs about a megabyte, a hundred nodes can start simultaneously, and one host
    /// cannot take all slots.
    pub fn handshakes(mut self, max: usize, per_host: usize) -> Self {
        self.limits().handshakes_max = max;
        self.limits().handshakes_per_host_max = per_host;
        self
    }

    /// Sets the maximum number of inbound sessions, including those that are opening or closing. Further ones are rejected as
    /// [`Unavailable`](crate::HandshakeError::Unavailable). The default of 4,096 fits a thousand nodes and their clients, and
    /// bounds the memory that forged ids can use.
    ///
    /// Operators ([`Role::Control`]) have 32 additional slots, so that a full node can still be inspected.
    pub fn sessions(mut self, max: usize) -> Self {
        self.limits().sessions_max = max;
        self
    }

    /// Sets the handshake timeouts at both ends: until the first message is authenticated, and in total. The dialer also uses
    /// the total as its connect timeout.
    ///
    /// The default `first` is 500 ms, which limits how long an unauthenticated connection holds a slot. TLS gets one more
    /// second for its extra round trip. The default `whole` is 3 s, because a peer may have to wait while another node with its
    /// id is [probed](Self::probe).
    pub fn handshake_time(mut self, first: Duration, whole: Duration) -> Self {
        self.limits().handshake_first = first;
        self.limits().handshake_whole = whole;
        self
    }

    /// Sets how long a connected node has to answer when another instance with its id appears. After that it is replaced. The
    /// default of 1 s suits a loaded host, and barely delays a restart.
    pub fn probe(mut self, patience: Duration) -> Self {
        self.limits().probe = patience;
        self
    }

    /// Sets how long a peer may stop reading before its session is closed. The default of 10 s exceeds the stalls of a healthy
    /// host. A transport adapts its own timeout through [`Transport::bearing`].
    pub fn write_stall(mut self, stall: Duration) -> Self {
        self.limits().write_stall = stall;
        self
    }

    /// Sets the maximum number of calls in flight per peer and direction. Default 65,536, at about 100 bytes each. Further
    /// calls fail with `Busy` at the caller, or `Overloaded` at the callee.
    pub fn calls_max(mut self, calls: usize) -> Self {
        self.limits().calls_max = calls;
        self
    }

    /// Sets the heartbeat timing. A silent peer gets a heartbeat after `idle`, or after `busy` while calls are pending. The
    /// session is closed if it stays silent for `timeout` after that. The defaults are 15 s, 2 s and 5 s. Idle sessions can be
    /// cheap, because gossip detects failures.
    ///
    /// The kernel checks all sessions on one tick. A tick is half of the shortest of the three times, between 10 ms and 1 s. It
    /// is twice as long while no call or heartbeat is pending. Each time may be exceeded by one tick. `idle` and `busy` must be
    /// at least 20 ms.
    ///
    /// Only [`Net::call`](crate::Net::call) makes a link busy. Other waits, such as monitors, do not. An active peer also gets
    /// heartbeats to measure its round trip: one early, and then one every four `idle` periods.
    pub fn heartbeat(mut self, idle: Duration, busy: Duration, timeout: Duration) -> Self {
        self.limits().heartbeat_idle = idle;
        self.limits().heartbeat_busy = busy;
        self.limits().heartbeat_timeout = timeout;
        self
    }

    /// Sets the number of concurrent dials. Further dials wait for up to half a second. Default 8. When a whole mesh starts,
    /// most waiting nodes are dialed by their peers instead, which saves half of the handshakes.
    pub fn dials(mut self, max: usize) -> Self {
        self.limits().dials_max = max;
        self
    }

    /// Sets the reconnection backoff, which doubles from `first` to `max` with jitter. A session that lasted one second, or
    /// `max` if that is less, resets the backoff and is redialed immediately. The defaults are 100 ms, for quick restarts, and
    /// 5 s.
    pub fn backoff(mut self, first: Duration, max: Duration) -> Self {
        self.limits().backoff_first = first;
        self.limits().backoff_max = max;
        self
    }
}
