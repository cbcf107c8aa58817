//! Adds a program's own metrics to those of its node.

use std::sync::Arc;
use std::time::Duration;

use control::metrics::{gauge, number, open_metrics};
use netkernel::host;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::exposition::Exposition;
use crate::cluster::Cluster;

/// A function that renders metrics. Its thread holds the lock, so a function that hangs takes only one thread.
#[derive(Clone)]
pub(super) struct Source(Arc<Mutex<Render>>);

/// It is a struct because the compiler cannot always prove that a future with a bare trait object is `Send`.
struct Render(Box<dyn FnMut() -> String + Send>);

impl Cluster {
    /// Adds the program's own metrics to `/metrics`. It may be called once for each registry.
    ///
    /// `render` returns the text format of Prometheus or OpenMetrics, as the crates `prometheus`, `prometheus-client` and
    /// `metrics-exporter-prometheus` write it. Each scrape calls it on a blocking thread. Timestamps and exemplars are dropped.
    ///
    /// ```
    /// # fn add(cluster: &clusterluck::Cluster) {
    /// cluster.add_metrics(|| "# TYPE shop_open gauge\nshop_open 1\n".to_owned());
    /// # }
    /// ```
    ///
    /// A scrape omits the function's text if it panics or takes over two seconds. It also omits a text that is malformed, is over
    /// 16 MiB, repeats a series or an earlier function's metric, or has the name `up` or `clusterluck_…`. The log has the reason, and
    /// `clusterluck_metrics_sources_failed` counts these functions.
    ///
    /// The node keeps `render`, so that should capture a [`WeakCluster`](crate::WeakCluster) if it needs the node.
    pub fn add_metrics(&self, render: impl FnMut() -> String + Send + 'static) {
        let source = Source(Arc::new(Mutex::new(Render(Box::new(render)))));
        self.with_settings(|settings| settings.metrics_sources.push(source));
    }

    /// The body of `/metrics`: the [node's metrics](Self::checked_metrics) and the [program's](Self::add_metrics), in the format of
    /// [`open_metrics`]. It takes two seconds at most.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe. A function that has begun runs to its end.
    pub async fn render_metrics(&self) -> String {
        let sources = self.with_settings(|settings| settings.metrics_sources.clone());
        let mut reading = JoinSet::new();
        for (place, source) in sources.into_iter().enumerate() {
            reading.spawn(async move { (place, source.read().await) });
        }
        let mut metrics = self.checked_metrics().await;
        if reading.is_empty() {
            return open_metrics(&metrics);
        }
        let mut results = Vec::new();
        while let Some(Ok(result)) = reading.join_next().await {
            results.push(result);
        }
        results.sort_by_key(|(place, _)| *place);

        let mut all = Exposition::default();
        let mut failed = 0;
        for (place, result) in results {
            if let Err(error) = result.and_then(|exposition| all.merge(exposition)) {
                tracing::warn!(source = place + 1, error, "a scrape omits a function of `add_metrics`");
                failed += 1;
            }
        }
        let help = "Sources of the program's own metrics that this scrape omits";
        metrics.push(gauge("metrics_sources_failed", help, number(failed)));
        format!("{all}{}", open_metrics(&metrics))
    }
}

impl Source {
    async fn read(self) -> Result<Exposition, String> {
        let reading = async move {
            let mut render = self.0.lock_owned().await;
            host::blocking(move || Exposition::parse(&(render.0)())).await
        };
        match tokio::time::timeout(RENDERED_WITHIN, reading).await {
            Ok(Ok(parsed)) => parsed,
            Ok(Err(panic)) => Err(panic.to_string()),
            Err(_) => Err(format!("it did not return within {RENDERED_WITHIN:?}")),
        }
    }
}

/// The node's health check runs meanwhile, and may take as long.
const RENDERED_WITHIN: Duration = Duration::from_secs(2);
