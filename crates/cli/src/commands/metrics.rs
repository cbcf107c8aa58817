//! `metrics`: the node's metrics.

use anyhow::Result;
use clap::Args;
use clusterluck::control;
use clusterluck::metrics::{Kind, Metric};
use serde_json::{Map, Value};

use crate::client::Session;
use crate::output::Answer;
use crate::render::json::{document, each};
use crate::render::table::Table;

#[derive(Debug, Args)]
pub(crate) struct Metrics {}

impl Metrics {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let metrics = session.ask(&control::Metrics {}).await?;
        let mut table = Table::new(["metric", "of", ">value"]);
        // Buckets are for programs. `top` shows their quantiles.
        for metric in metrics.iter().filter(|metric| !metric.name.ends_with("_seconds_bucket")) {
            for sample in &metric.samples {
                let of: Vec<&str> = sample.labels.iter().map(|(_, value)| value.as_str()).collect();
                let name = metric.name.trim_start_matches("clusterluck_");
                table.row([name.into(), of.join(" ").into(), shown(sample.value).into()]);
            }
        }
        Ok(Answer::new(each(&metrics, Document::new), table.to_string()))
    }
}

document! {
    struct Document(metric: &Metric) {
        #[cfg_attr(test, schemars(regex(pattern = "^clusterluck_[a-z_]+$")))]
        name: String,
        kind: &'static str as ["counter", "gauge"] = match metric.kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
        },
        help: String,
        samples: Vec<Sample> = each(&metric.samples, Sample::new),
    }

    struct Sample(sample: &clusterluck::metrics::Sample) {
        // A `Map` keeps the labels in their order.
        #[cfg_attr(test, schemars(with = "std::collections::BTreeMap<String, String>"))]
        labels: Map<String, Value> = sample.labels.iter().cloned().map(|(name, value)| (name, value.into())).collect(),
        value: f64,
    }
}

/// Formats whole numbers without a fraction, and others to six places.
fn shown(value: f64) -> String {
    let text = format!("{value:.6}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}
