//! The metrics of the durable store.

use control::metrics::{Kind, Metric, Sample, count, gauge, metric, number};
use durable::{ArchiveStatus, ConsumerInfo, Part, Problem, ShardStatus, Status, StreamInfo};
use netkernel::NodeId;

use super::report::has_failed;

pub(super) fn of(store: &Status, me: &NodeId) -> Vec<Metric> {
    let is_up = !has_failed(store) && store.store.is_some();
    let up = gauge(
        "durable_up",
        "Whether the node has a founded store, and can use its files",
        f64::from(u8::from(is_up)),
    );
    let mut metrics = vec![up];
    // A failed store knows nothing of its shards, and zeros would look healthy.
    let others = of_shards(store, me).into_iter().chain(of_files(store)).chain(of_streams(&store.streams));
    let others = others.chain(store.archive.into_iter().flat_map(of_archive));
    metrics.extend(others.filter(|metric| !has_failed(store) || metric.kind == Kind::Counter));
    metrics
}

pub(super) fn of_builds(builds: Vec<(String, String)>) -> Metric {
    let sample = |(kind, build)| Sample {
        labels: vec![("kind".to_owned(), kind), ("build".to_owned(), build)],
        value: 1.0,
    };
    Metric {
        samples: builds.into_iter().map(sample).collect(),
        ..metric(Kind::Gauge, "durable_build", "The build of the code that the node runs for the kind")
    }
}

fn of_shards(store: &Status, me: &NodeId) -> Vec<Metric> {
    let shards = |wanted: &dyn Fn(&ShardStatus) -> bool| {
        number(store.shards.iter().filter(|shard| wanted(shard)).count())
    };
    let led = || store.shards.iter().filter(|shard| shard.leader.as_ref() == Some(me));
    let lag = led().flat_map(|shard| &shard.replicas).filter_map(|replica| replica.behind).max();
    let counts = &store.counts;
    vec![
        gauge(
            "durable_replicas",
            "Shards with a replica on the node",
            shards(&|shard| shard.here != Part::None),
        ),
        gauge("durable_shards_led", "Shards that the node leads", number(led().count())),
        gauge(
            "durable_shards_unavailable",
            "Shards without a leader that accepts calls",
            shards(&|shard| !shard.is_serving),
        ),
        gauge(
            "durable_lag_entries",
            "Largest replication lag among the shards that the node leads",
            count(lag.unwrap_or(0)),
        ),
        gauge(
            "durable_keys",
            "Stored keys of the shards that the node leads",
            count(led().map(|shard| shard.keys).sum()),
        ),
        gauge("durable_keys_active", "Durable servers in the node's memory", count(counts.active_keys)),
        gauge(
            "durable_keys_locked",
            "Keys that transactions have locked on the node",
            count(counts.locked_keys),
        ),
        gauge(
            "durable_outbox_bytes",
            "Sent messages that their shard has not acknowledged",
            count(counts.outbox_bytes),
        ),
        gauge(
            "durable_clean_up_backlog_seconds",
            "How long deletions in the background have been behind, in the shards that the node leads",
            counts.clean_up_backlog.as_secs_f64(),
        ),
        gauge(
            "durable_clean_up_backlog_collections",
            "Deleted collections that still have rows, up to about 8,000 for each shard that the node leads",
            count(counts.garbage_collections),
        ),
        gauge(
            "durable_failing",
            "Reminders and messages whose last turn has failed, up to 8 for each shard that the node leads",
            number(store.problems.iter().filter(|problem| matches!(problem, Problem::Failing(_))).count()),
        ),
        counter("durable_turns", "Executed handlers of durable servers", counts.turns),
        counter(
            "durable_turns_failed",
            "Turns that were rolled back, including those of reminders",
            counts.failed_turns,
        ),
        counter(
            "durable_publications_dropped",
            "Group messages dropped because their queue was full",
            counts.dropped_publications,
        ),
    ]
}

fn of_files(Status { version, copies, disk, .. }: &Status) -> [Metric; 7] {
    [
        gauge("durable_version", "The version of the store in the node's files", f64::from(*version)),
        gauge(
            "durable_replication_factor",
            "The number of replicas that each shard should have",
            f64::from(*copies),
        ),
        gauge("durable_disk_used_bytes", "Disk space that the node's replicas take", count(disk.used_bytes)),
        gauge(
            "durable_disk_reusable_bytes",
            "The part of that space that is free for new data",
            count(disk.reusable_bytes),
        ),
        counter("durable_scrub_passes", "Complete verifications of the node's files", disk.scrub_passes),
        counter("durable_scrubbed_bytes", "Stored bytes whose checksums were verified", disk.scrubbed_bytes),
        counter("durable_rebuilds", "Times that damaged files were set aside and rebuilt", disk.rebuilds),
    ]
}

fn of_archive(archive: ArchiveStatus) -> [Metric; 3] {
    [
        gauge(
            "durable_archive_lag_seconds",
            "How far the archive is behind the shards that the node leads",
            archive.lag.as_secs_f64(),
        ),
        counter("durable_archive_uploads", "Objects uploaded to the archive", archive.uploads),
        counter("durable_archive_uploaded_bytes", "Bytes uploaded to the archive", archive.uploaded_bytes),
    ]
}

/// Each covers the shards that the node leads, and moves with them. So even `missed` is a gauge.
fn of_streams(streams: &[StreamInfo]) -> [Metric; 5] {
    let sample = |labels: &[(&str, &str)], value| Sample {
        labels: labels.iter().map(|&(label, name)| (label.to_owned(), name.to_owned())).collect(),
        value: count(value),
    };
    let by_stream = |name, help, value: fn(&StreamInfo) -> u64| Metric {
        samples: streams.iter().map(|stream| sample(&[("stream", &stream.name)], value(stream))).collect(),
        ..metric(Kind::Gauge, name, help)
    };
    let by_consumer = |name, help, value: fn(&ConsumerInfo) -> u64| {
        let consumers =
            streams.iter().flat_map(|stream| stream.consumers.iter().map(move |one| (stream, one)));
        let samples = consumers
            .map(|(stream, one)| sample(&[("stream", &stream.name), ("consumer", &one.name)], value(one)));
        Metric { samples: samples.collect(), ..metric(Kind::Gauge, name, help) }
    };
    [
        by_stream("durable_stream_events", "Stored events in the shards that the node leads", |stream| {
            stream.events
        }),
        by_stream(
            "durable_stream_bytes",
            "Size of the stored events in the shards that the node leads",
            |stream| stream.bytes,
        ),
        by_consumer(
            "durable_consumer_lag_events",
            "Events that a consumer has not acknowledged, in the shards that the node leads",
            |consumer| consumer.lag,
        ),
        by_consumer(
            "durable_consumer_lag_bytes",
            "Size of the events that a consumer has not acknowledged, in the shards that the node leads",
            |consumer| consumer.lag_bytes,
        ),
        by_consumer(
            "durable_consumer_missed_events",
            "Events that were dropped before a consumer had them, in the shards that the node leads",
            |consumer| consumer.missed,
        ),
    ]
}

fn counter(name: &str, help: &str, value: u64) -> Metric {
    Metric {
        samples: vec![Sample { labels: Vec::new(), value: count(value) }],
        ..metric(Kind::Counter, name, help)
    }
}
