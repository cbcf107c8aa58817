//! Keyed servers on the ring: where they belong, and how they leave a node that stops.

use std::sync::{Arc, Once};
use std::time::Duration;

use control::metrics::{Metric, gauge, number};
use control::server::{BoxFuture, Commands, Layer};
use control::{
    Active, ActiveKey, Dataset, Failure, Finding, KindInfo, Kinds, NodeStatus, Remaining, ReplicaState,
    Replication, Severity,
};
#[cfg(feature = "json")]
use genserver::{Executed, Foreign, JsonCast, JsonRequest};
use genserver::{MessageInfo, ServerInfo};
use gossip::liveness::Liveness;
use gossip::{RingMember, Status, View};
use hashring::HashRing;
use keyed::{Key, Members, Placement, PlacementId, Servers};
use netkernel::{Dispatch, Net, NodeId, ServerName};

use super::Base;
use crate::names;

/// A node's keyed servers and names. They follow its ring from their first use on, so that a node without any does nothing for them.
pub struct KeyedLayer {
    base: Base,
    servers: Servers,
    server: ServerName,
    inbox: Arc<dyn Dispatch>,
    used: Once,
}

impl KeyedLayer {
    pub(super) fn new(base: &Base) -> Self {
        let servers = Servers::new(base.servers.clone(), base.kernel.local().incarnation.0);
        let (server, inbox) = (keyed::server_name(), Arc::new(servers.clone()));
        Self { base: base.clone(), servers, server, inbox, used: Once::new() }
    }

    /// The keyed servers, which follow the ring from now on.
    pub fn servers(&self) -> &Servers {
        self.follow_ring(false);
        &self.servers
    }

    /// Fails calls at once while `is_cut_off` holds for their node.
    pub fn fail_calls_across_cuts(&self, is_cut_off: impl Fn(&NodeId) -> bool + Send + Sync + 'static) {
        self.servers.set_cut_off(is_cut_off);
    }

    /// For kinds that exist before the node has joined. A node that is alone in its ring owns every key, and would start a key
    /// empty for a caller that arrives together with the news of the other members. So it owns none until it has looked for them.
    pub fn wait_for_members(&self) {
        self.follow_ring(true);
    }

    fn follow_ring(&self, waits: bool) {
        self.used.call_once(|| {
            let (servers, Base { gossip, mut search, .. }) = (self.servers.clone(), self.base.clone());
            let mut views = gossip.watch();
            if !waits || search.borrow().was_ready {
                servers.place(members(&gossip.view()));
            }
            self.base.spawn("the keyed layer", async move {
                if waits {
                    netkernel::host::select! {
                        _ = views.until(|view| view.members().len() > 1) => {}
                        _ = search.wait_for(|search| search.was_ready) => {}
                    }
                    servers.place(members(&gossip.view()));
                }
                while let Some(view) = views.changed().await {
                    servers.place(members(&view));
                }
            });
        });
    }

    /// Keys whose state no other member has acknowledged.
    fn keys_here(&self) -> usize {
        let counts = self.servers.counts();
        counts.active + counts.moving + counts.copies
    }

    fn kinds(&self) -> Vec<KindInfo> {
        let info = |kind: keyed::KindInfo| {
            let mut info = KindInfo::default();
            info.name = kind.name;
            info.keys = kind.counts.active as u64;
            info.waiting = kind.counts.waiting as u64;
            info.moving = kind.counts.moving as u64;
            info.mailbox = kind.mailbox_messages as u64;
            info.handled = kind.handled;
            info.uptime_ms = u64::try_from(kind.uptime.as_millis()).unwrap_or(u64::MAX);
            info
        };
        self.servers.kinds().into_iter().map(info).collect()
    }

    #[cfg(feature = "json")]
    async fn call(&self, call: &control::CallKey) -> Result<String, Failure> {
        let control::JsonMessage { server: kind, tag, version, text } = call.message.clone();
        let Some(key) = str::from_utf8(&call.key).ok().filter(|key| Key::new(&kind, key).is_ok()) else {
            return Err(Failure::Invalid {
                reason: "the key of a keyed server is 1 to 255 bytes of UTF-8".to_owned(),
            });
        };
        if call.idempotency_key.is_some() {
            return Err(Failure::Invalid {
                reason: format!("`{kind}` is not durable, so it takes no idempotency key"),
            });
        }
        let (server, within) =
            (self.servers.keyed::<Foreign>(&kind).key(key), Duration::from_millis(call.wait_ms));
        let request = JsonRequest { tag, version, text };
        let sent = if call.is_cast {
            let accepted = server.call(JsonCast(request)).timeout(within).await;
            accepted.map(|accepted| accepted.map(|()| "null".to_owned()))
        } else {
            server.call(request).timeout(within).await
        };
        let (error, executed) = match sent {
            Ok(Ok(reply)) => return Ok(reply),
            Ok(Err(failure)) => (failure.to_string(), failure.executed()),
            Err(error) => (error.to_string(), error.executed()),
        };
        let outcome = match executed {
            Executed::No => "; it was not executed",
            Executed::Maybe => "; it may have been executed, so check before you retry",
            Executed::Yes => "",
        };
        Err(Failure::Failed { reason: format!("key `{key}` of {}: {error}{outcome}", subject(&kind)) })
    }

    async fn active(self: Arc<Self>, Active { key }: Active) -> Result<Vec<ActiveKey>, Failure> {
        let Ok(name) = str::from_utf8(&key) else { return Ok(Vec::new()) };
        let holders = self.servers().holders(name).await;
        let view = self.base.gossip.view();
        let active =
            holders.into_iter().filter_map(|(kind, node)| Some(ActiveKey::new(kind, view.member(&node)?)));
        Ok(active.collect())
    }
}

impl Layer for KeyedLayer {
    fn status<'a>(&'a self, status: &'a mut NodeStatus) -> BoxFuture<'a, ()> {
        for kind in self.servers.kinds() {
            let mut dataset = Dataset::new(subject(&kind.name), Replication::Single, ReplicaState::Serving);
            dataset.keys = (kind.counts.active + kind.counts.moving) as u64;
            if kind.name != names::KIND {
                dataset.kind = kind.name;
            }
            status.datasets.push(dataset);
        }
        let troubled = self.servers.find(|server| is_stuck(server) || is_nearly_full(server));
        status.findings.extend(troubled.iter().take(FINDINGS_MAX).map(|(key, server)| finding(key, server)));
        Box::pin(async {})
    }

    fn remaining(&self) -> Vec<Remaining> {
        match self.servers.is_handed_over() {
            true => Vec::new(),
            false => vec![Remaining::new("keyed servers".to_owned(), self.keys_here(), "keys")],
        }
    }

    fn hand_over(&self, within: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let deadline = tokio::time::Instant::now() + within;
            if !self.servers.hand_over(within * 4 / 5).await && self.keys_here() > 0 {
                let keys = self.keys_here();
                tracing::warn!(target: LOG, keys, "no other member has taken these keys; their state ends with this node");
            }
            self.servers.close(deadline.saturating_duration_since(tokio::time::Instant::now())).await;
        })
    }

    fn dispatch(&self, server: &ServerName) -> Option<Arc<dyn Dispatch>> {
        (*server == self.server).then(|| Arc::clone(&self.inbox))
    }

    #[cfg(feature = "json")]
    fn call_key<'a>(&'a self, call: &'a control::CallKey) -> Option<BoxFuture<'a, Result<String, Failure>>> {
        let kind = &call.message.server;
        (kind != names::KIND && self.servers.keeps(kind)).then(|| Box::pin(self.call(call)) as _)
    }

    fn messages(&self, kind: &str) -> Option<Vec<MessageInfo>> {
        self.servers.messages(kind).filter(|_| kind != names::KIND)
    }

    fn metrics(&self) -> Vec<Metric> {
        if !self.servers.keeps_any() {
            return Vec::new();
        }
        let counts = self.servers.counts();
        vec![
            gauge(
                "keyed_active",
                "Keys whose servers are on the node, active or idle",
                number(counts.active),
            ),
            gauge("keyed_waiting", "Requested keys that are waiting for members", number(counts.waiting)),
            gauge("keyed_moving", "Keys moving to or from the node", number(counts.moving)),
            gauge("keyed_copies", "Handed-off states kept until they are received", number(counts.copies)),
        ]
    }

    fn register(self: Arc<Self>, commands: &mut Commands) {
        commands.add(&self, |layer, _: Kinds| async move { Ok(layer.kinds()) });
        commands.add(&self, Self::active);
        commands.add(&self, |layer, control::KeyState { kind, key }| async move {
            let Ok(key) = Key::new(&kind, &key) else { return Ok(None) };
            layer.servers.state_in_json(&key).await.map_err(|reason| Failure::Failed { reason })
        });
    }
}

fn subject(kind: &str) -> String {
    if kind == names::KIND { "the name registry".to_owned() } else { format!("kind `{kind}`") }
}

fn is_stuck(server: &ServerInfo) -> bool {
    server.handling.as_ref().is_some_and(|handling| handling.busy > STUCK_AFTER)
}

fn is_nearly_full(server: &ServerInfo) -> bool {
    server.mailbox_messages.saturating_mul(10) >= server.mailbox_capacity.saturating_mul(9)
}

fn finding(key: &Key, server: &ServerInfo) -> Finding {
    let subject = format!("key `{}` of {}", key.name(), subject(key.kind()));
    let waiting = format!("{} of {} messages waiting", server.mailbox_messages, server.mailbox_capacity);
    match server.handling.as_ref().filter(|_| is_stuck(server)) {
        Some(handling) => {
            let (message, seconds) = (handling.message, handling.busy.as_secs());
            let problem = format!("has been handling `{message}` for {seconds} s, with {waiting}");
            Finding::new(
                "stuck-handler",
                Severity::Warning,
                &subject,
                problem,
                "add a timeout to the operation that the handler awaits",
            )
        }
        None => {
            let advice = "check what its handlers wait for, or reduce its load";
            Finding::new("full-mailbox", Severity::Warning, &subject, format!("has {waiting}"), advice)
        }
    }
}

/// The members as keyed servers see them.
fn members(view: &View) -> Members {
    let is_present = |status, liveness| status != Status::Joining && liveness != Liveness::Down;
    let present = view.members().iter().filter(|member| is_present(member.status, member.liveness));
    let present = present.map(|member| member.id.clone()).collect();
    let mut ring = view.ring().clone();
    for member in view.members().iter().filter(|member| !member.is_up()) {
        ring.remove(&RingMember { id: member.id.clone(), address: member.address.clone() });
    }
    let id = PlacementId(*ring.fingerprint().as_bytes());
    Members { placement: Arc::new(OnUp { ring, id }), present }
}

/// Places keys by the ring of those members that are up.
struct OnUp {
    ring: HashRing<RingMember>,
    id: PlacementId,
}

impl Placement for OnUp {
    fn id(&self) -> PlacementId {
        self.id
    }

    fn owner(&self, name: &str) -> Option<&NodeId> {
        self.ring.owner(name.as_bytes()).map(|member| &member.id)
    }

    fn includes(&self, node: &NodeId) -> bool {
        let member = self.ring.get(node.as_str().as_bytes());
        member.and_then(|member| self.ring.weight_of(member)).is_some_and(|weight| weight > 0)
    }
}

/// The default timeout of a call: by then its caller has given up.
const STUCK_AFTER: Duration = Duration::from_secs(5);
/// One cause usually stalls many keys, and a few of them show it.
const FINDINGS_MAX: usize = 10;
const LOG: &str = "clusterluck::layers::keyed";
