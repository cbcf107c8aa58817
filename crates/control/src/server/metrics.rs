//! Measures a node.

use std::sync::Arc;

use genserver::System;
use gossip::{Gossip, Report, RingMember};
use netkernel::{Kernel, Net, PeerStatus, Role, Traffic};

use super::{activity, latency};
use crate::health::checks;
use crate::metrics::{Kind, Metric, Sample, count, gauge, metric, number};
use crate::node::Operated;

/// Measures a node. It reads counters and takes no lock for longer than that.
pub(crate) fn measure(node: &Operated) -> Vec<Metric> {
    let mut metrics = measure_without_links(node);
    metrics.extend(node.last_health.metrics().iter().cloned());
    metrics.extend(node.last_health.fetched().iter().cloned());
    metrics.extend(of_links(&links(&node.kernel.peers())));
    metrics.extend(latency::metrics(&activity::series(&node.servers)));
    metrics.extend(latency::of_attempts(&node.servers));
    metrics
}

/// Like `measure`, after a check of the node's health.
pub(crate) async fn check_and_measure(node: &Arc<Operated>) -> Vec<Metric> {
    checks::check(node).await;
    measure(node)
}

/// Like `measure`, without the bulk: histograms and link counters. Of the links, only the failure reasons remain.
pub(crate) fn measure_without_links(node: &Operated) -> Vec<Metric> {
    let Operated { kernel, gossip, servers, layers, keys, started, .. } = node;
    let mut metrics =
        vec![gauge("uptime_seconds", "Time since the node started", started.elapsed().as_secs_f64())];
    metrics.extend(of_ring(kernel, gossip));
    metrics.extend(of_gossip(&gossip.report()));
    metrics.extend(of_servers(servers));
    metrics.extend(layers.iter().flat_map(|layer| layer.metrics()));
    metrics.push(keys.measure());
    let peers = kernel.peers();
    let clients = peers.iter().filter(|peer| peer.connected && peer.role == Some(Role::Client));
    metrics.push(gauge("clients", "Clients connected to the node", number(clients.count())));
    metrics.push(Metric {
        samples: links(&peers).into_iter().filter_map(failure).collect(),
        ..metric(Kind::Gauge, "link_failure", "Reason why there is no session with the peer")
    });
    metrics
}

/// The links to other nodes. Clients and operators get a new id each time, and each id would add series.
fn links(peers: &[PeerStatus]) -> Vec<&PeerStatus> {
    peers.iter().filter(|peer| peer.role.is_none_or(|role| role == Role::Node)).collect()
}

fn of_ring(kernel: &Kernel, gossip: &Gossip) -> [Metric; 5] {
    let (view, local) = (gossip.view(), kernel.local());
    let ring = view.ring();
    let own = ring.ownership(&RingMember { id: local.id, address: local.address });
    [
        gauge(
            "ring_members",
            "Members of the ring, including those that are still joining",
            number(view.members().len()),
        ),
        gauge("ring_nodes", "Members placed on the ring", number(ring.len())),
        gauge("ring_points", "Points on the ring", number(ring.point_count())),
        gauge(
            "ring_ownership_ratio",
            "Share of all keys this node owns",
            own.map_or(0.0, hashring::Fraction::as_f64),
        ),
        gauge(
            "ring_conflicts",
            "Members with conflicting concurrent changes",
            number(view.conflicts().len()),
        ),
    ]
}

fn of_gossip(report: &Report) -> Vec<Metric> {
    let Report { stats, overdue, .. } = report;
    let held_back_by = overdue.members.iter().map(|member| {
        let labels = vec![("member".to_owned(), member.to_string())];
        Sample { labels, value: 1.0 }
    });
    let counter = |name, help, value| Metric {
        samples: vec![Sample { labels: Vec::new(), value: count(value) }],
        ..metric(Kind::Counter, name, help)
    };
    vec![
        gauge(
            "gossip_tombstones_overdue",
            "Expired tombstones that are waiting for acknowledgements",
            number(overdue.tombstones),
        ),
        Metric {
            samples: held_back_by.collect(),
            ..metric(
                Kind::Gauge,
                "gossip_tombstones_blocked_by",
                "Members that have not acknowledged expired tombstones",
            )
        },
        counter("gossip_tombstones_collected", "Tombstones collected", stats.collected),
        counter(
            "gossip_writers_retired",
            "Vector clock entries of earlier incarnations that were pruned",
            stats.retired,
        ),
        counter("gossip_stores_failed", "Failed writes of the membership state", stats.failed_stores),
        counter("gossip_frames_unreadable", "Frames that could not be decoded", stats.bad_frames),
        counter("gossip_frames_foreign", "Frames from another ring or layout", stats.foreign_frames),
        counter("gossip_frames_of_removed", "Frames from removed nodes", stats.refused_frames),
        counter(
            "gossip_frames_over_capacity",
            "Frames dropped because the membership state is at its size limit",
            stats.crowded_frames,
        ),
        counter("gossip_divergences", "Syncs that found equal clocks and different state", stats.divergences),
        counter("gossip_event_collisions", "Different writes with the same event id", stats.reused_dots),
        counter("gossip_records_oversized", "Records too large to be merged", stats.large_records),
        counter(
            "gossip_stale_restarts",
            "Members that rejoined with state from before a removal",
            stats.below_floor,
        ),
    ]
}

fn of_links(links: &[&PeerStatus]) -> Vec<Metric> {
    let per_peer = |kind, name, help, value: fn(&PeerStatus) -> Option<f64>| {
        let samples = links.iter().filter_map(|peer| {
            let labels = vec![("peer".to_owned(), peer.id.to_string())];
            Some(Sample { labels, value: value(peer)? })
        });
        Metric { samples: samples.collect(), ..metric(kind, name, help) }
    };
    let gauge = |name, help, value| per_peer(Kind::Gauge, name, help, value);
    let counter = |name, help, value| per_peer(Kind::Counter, name, help, value);
    vec![
        gauge("link_up", "Whether there is a session with the peer", |peer| {
            Some(f64::from(u8::from(peer.connected)))
        }),
        gauge("link_round_trip_seconds", "Last measured round-trip time", |peer| {
            peer.round_trip.map(|time| time.as_secs_f64())
        }),
        gauge("link_queued_messages", "Messages queued for writing", |peer| {
            Some(number(peer.queued_messages))
        }),
        gauge("link_queued_bytes", "Bytes queued for writing", |peer| Some(number(peer.queued_bytes))),
        counter("link_messages_sent", "Messages written", |peer| of(peer, |traffic| traffic.messages_sent)),
        counter("link_messages_received", "Messages read", |peer| {
            of(peer, |traffic| traffic.messages_received)
        }),
        counter("link_sent_bytes", "Bytes written", |peer| of(peer, |traffic| traffic.bytes_sent)),
        counter("link_received_bytes", "Bytes read", |peer| of(peer, |traffic| traffic.bytes_received)),
        counter("link_messages_dropped", "Queued messages dropped", |peer| {
            of(peer, |traffic| traffic.messages_dropped)
        }),
        counter("link_casts_refused", "Casts rejected by a full or missing mailbox", |peer| {
            of(peer, |traffic| traffic.casts_refused)
        }),
        counter("link_sessions", "Sessions established", |peer| of(peer, |traffic| traffic.sessions)),
    ]
}

fn failure(peer: &PeerStatus) -> Option<Sample> {
    let reason = peer.last_failure.clone()?;
    let labels = vec![("peer".to_owned(), peer.id.to_string()), ("reason".to_owned(), reason)];
    Some(Sample { labels, value: 1.0 })
}

fn of_servers(servers: &System) -> [Metric; 5] {
    let servers = servers.servers();
    let named = |value: fn(&genserver::ServerInfo) -> f64| {
        let samples = servers.iter().filter_map(|server| {
            let labels = vec![("server".to_owned(), server.pid.name()?.to_string())];
            Some(Sample { labels, value: value(server) })
        });
        samples.collect()
    };
    [
        gauge("servers", "Gen_servers on the node, including unnamed ones", number(servers.len())),
        Metric {
            samples: named(|server| number(server.mailbox_messages)),
            ..metric(Kind::Gauge, "server_mailbox_messages", "Messages in the mailbox of a named gen_server")
        },
        Metric {
            samples: named(|server| number(server.mailbox_capacity)),
            ..metric(Kind::Gauge, "server_mailbox_capacity", "Mailbox capacity of a named gen_server")
        },
        Metric {
            samples: servers.iter().filter_map(handling).collect(),
            ..metric(
                Kind::Gauge,
                "server_busy_seconds",
                "How long the current handler of a named gen_server has run",
            )
        },
        Metric {
            samples: named(|server| count(server.handled)),
            ..metric(Kind::Counter, "server_messages_handled", "Messages a named gen_server has handled")
        },
    ]
}

fn handling(server: &genserver::ServerInfo) -> Option<Sample> {
    let (name, handling) = (server.pid.name()?, server.handling.as_ref()?);
    let labels =
        vec![("server".to_owned(), name.to_string()), ("message".to_owned(), handling.message.to_owned())];
    Some(Sample { labels, value: handling.busy.as_secs_f64() })
}

fn of(peer: &PeerStatus, counter: fn(&Traffic) -> u64) -> Option<f64> {
    Some(count(counter(&peer.traffic)))
}
