//! The setters of a kernel's configuration. Each gives its default and the reason for it.

use std::sync::Arc;
use std::time::Duration;

use super::{Config, ConfigError, Limits, OfflinePolicy};
use crate::node::{Address, Incarnation, Role};
use crate::transport::Transport;

/// Chooses settings, and checks them at the end.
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

    /// The settings, if a kernel can work by them.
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

    /// Where others reach this node, if not at the address it listens at (behind NAT, or on 0.0.0.0).
    pub fn advertise(mut self, address: Address) -> Self {
        self.config.advertise = Some(address);
        self
    }

    /// Which run of the node this is. Default 0. The layer above chooses it.
    pub fn incarnation(mut self, incarnation: Incarnation) -> Self {
        self.config.incarnation = incarnation;
        self
    }

    /// What this end says it is. Default [`Role::Node`].
    pub fn role(mut self, role: Role) -> Self {
        self.config.role = role;
        self
    }

    /// How connections are made. Default [`Tcp`](crate::Tcp).
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.config.transport = Arc::new(transport);
        self
    }

    /// The largest message, in bytes, in either direction. Default 4 MiB: both ends hold a message whole in memory. What is
    /// larger is better sent as a stream.
    ///
    /// The ends of a session exchange their limits, and the lower one counts. A larger message is refused with `TooLarge` where
    /// it is sent.
    ///
    /// At most 1 GiB, and no more than [`reassembly_bytes_max`](Self::reassembly_bytes_max) or the `max` of
    /// [`queue_bytes`](Self::queue_bytes).
    pub fn message_bytes_max(mut self, bytes: usize) -> Self {
        self.limits().message_bytes_max = bytes;
        self
    }

    /// The queue of messages to one connected peer, in bytes without control frames. From `soft` on, casts wait. At `max`, calls
    /// are refused with `Busy`. A reply is then dropped and counted, and its caller gets `NoReply`.
    ///
    /// Default `soft` 1 MiB: a fast link sends it in some milliseconds, so a call behind it is not late. Default `max` 8 MiB:
    /// replies cannot wait at their sender, so they have room when requests have none.
    pub fn queue_bytes(mut self, soft: usize, max: usize) -> Self {
        self.limits().queue_bytes_soft = soft;
        self.limits().queue_bytes_max = max;
        self
    }

    /// The queue of messages for a peer that is away: their number, their bytes, and how old they may become. Defaults 1,024,
    /// 8 MiB and 30 s: messages outlast a restart of the peer, and older ones are rarely still of use.
    ///
    /// At most 4,096 and 16 MiB. All of them are sent at once when the peer is back, and it has room for so many even if their
    /// server is full. No more bytes than the `max` of [`queue_bytes`](Self::queue_bytes), or else calls to a peer that has
    /// just come back would be refused.
    pub fn offline_queue(mut self, messages: usize, bytes: usize, age: Duration) -> Self {
        self.limits().offline_messages_max = messages;
        self.limits().offline_bytes_max = bytes;
        self.limits().offline_age_max = age;
        self
    }

    /// What happens to a message for a peer that is away when its queue is full. Default [`OfflinePolicy::FailNew`]: the
    /// sender knows best what to do with it.
    pub fn offline_policy(mut self, policy: OfflinePolicy) -> Self {
        self.limits().offline_policy = policy;
        self
    }

    /// The bytes of one peer's messages that are arriving in pieces, each message counted whole. Up to twice as much is
    /// allocated for them. Default 8 MiB: two messages of the largest size, or many smaller ones, arrive side by side.
    ///
    /// Peers know the limit, and begin no more messages at a time. The session of a peer that exceeds it is closed.
    pub fn reassembly_bytes_max(mut self, bytes: usize) -> Self {
        self.limits().reassembly_bytes_max = bytes;
        self
    }

    /// How many answers to PINGs may be queued for one peer, and how many refusals of calls. Default 4,096 each. A peer that
    /// causes more than it reads is flooding this node: further ones are dropped and counted.
    ///
    /// Other control frames need no limit. They are bounded by what this node has begun, and credit by the number of servers.
    pub fn control_frames_max(mut self, frames: usize) -> Self {
        self.limits().control_frames_max = frames;
        self
    }

    /// How many connections may be in mid-handshake: in all, and from one host. The addresses of one IPv6 /64 are one host.
    /// Loopback has no limit of its own, because all clients there share one address.
    ///
    /// At either limit the oldest connection whose first message has not opened is dropped, or else the oldest of all. A
    /// connection that has sent its record 0 counts among the [`sessions`](Self::sessions) instead.
    ///
    /// Defaults 128 and 32. A connection takes some kilobytes, so a flood costs a megabyte. A cluster of a hundred nodes may
    /// start at once, and one host cannot take all places.
    pub fn handshakes(mut self, max: usize, per_host: usize) -> Self {
        self.limits().handshakes_max = max;
        self.limits().handshakes_per_host_max = per_host;
        self
    }

    /// How many sessions that peers dialed may exist, including those that are being made or closed. More are refused as
    /// [`Unavailable`](crate::HandshakeError::Unavailable). Default 4,096: a mesh of a thousand nodes and its clients fit, and a
    /// peer that makes up ids takes a known share of memory.
    ///
    /// Operators ([`Role::Control`]) have 32 more, so that a full node can still be looked at.
    ///
    /// A pair of nodes has one session, so `per_peer` has no effect.
    pub fn sessions(mut self, max: usize, _per_peer: usize) -> Self {
        self.limits().sessions_max = max;
        self
    }

    /// How long a handshake may take at either end: until the first message has come and opened, and in all. The dialer gives
    /// the second time to the connection, too, before the handshake begins.
    ///
    /// Default `first` 500 ms: a stranger's connection holds a place for no longer. TLS gets a second more, for its further round trip.
    /// Default `whole` 3 s: a peer may have to wait while another node of its id is [probed](Self::probe).
    pub fn handshake_time(mut self, first: Duration, whole: Duration) -> Self {
        self.limits().handshake_first = first;
        self.limits().handshake_whole = whole;
        self
    }

    /// How long a connected node may take to answer when another instance of its id appears. After that it counts as dead, and
    /// is replaced. Default 1 s: a live node on a loaded host answers in time, and a dead one delays its successor little.
    pub fn probe(mut self, patience: Duration) -> Self {
        self.limits().probe = patience;
        self
    }

    /// How long a peer may read nothing of what is written to it before its session is closed. Default 10 s: messages for it
    /// take memory, and a healthy host stalls for less. A transport with a limit of its own adapts that
    /// ([`Transport::bearing`]).
    pub fn write_stall(mut self, stall: Duration) -> Self {
        self.limits().write_stall = stall;
        self
    }

    /// How many calls to one peer may be under way, and how many from one peer. Default 65,536, each of some 100 bytes. More are
    /// refused with `Busy` at the caller, and with `Overloaded` at the callee.
    pub fn calls_max(mut self, calls: usize) -> Self {
        self.limits().calls_max = calls;
        self
    }

    /// When a silent peer is sent a heartbeat: after `idle`, or after `busy` while calls wait for it. If nothing is heard within
    /// `timeout` after that, the session is closed. Defaults 15 s, 2 s and 5 s: an idle session should cost little, because
    /// gossip judges nodes, but behind a call somebody waits.
    ///
    /// The kernel looks at all sessions together, once a beat. A beat is half of the shortest of the three times, from 10 ms to
    /// 1 s, and twice as long while no call waits and no heartbeat is unanswered. Each time may be exceeded by one beat. `idle`
    /// and `busy` are at least 20 ms, or else a node would do little but look.
    ///
    /// Only calls made by [`Net::call`](crate::Net::call) make a link busy, not what layers above wait for by other means, such
    /// as monitors. A peer that is never silent is sent heartbeats as well, one soon and then one every four times `idle`, to
    /// measure its round trip.
    pub fn heartbeat(mut self, idle: Duration, busy: Duration, timeout: Duration) -> Self {
        self.limits().heartbeat_idle = idle;
        self.limits().heartbeat_busy = busy;
        self.limits().heartbeat_timeout = timeout;
        self
    }

    /// How many peers may be dialed at once. Further ones wait, for half a second at most. Default 8: where all nodes of a mesh
    /// start together, most are dialed by their peers while they wait, which saves half of the handshakes.
    pub fn dials(mut self, max: usize) -> Self {
        self.limits().dials_max = max;
        self
    }

    /// How long to wait before dialing again: from `first`, doubling up to `max`, with jitter. A session that has lasted for
    /// a second, or for `max` if that is less, begins anew, and its peer is dialed again at once; one that is lost before is as
    /// good as none. Defaults 100 ms, so that a restart is met at once, and 5 s, so that a host that comes back is noticed soon.
    pub fn backoff(mut self, first: Duration, max: Duration) -> Self {
        self.limits().backoff_first = first;
        self.limits().backoff_max = max;
        self
    }
}
