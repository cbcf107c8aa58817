//! `bench`: the throughput and latency between two members.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use clusterluck::control::{self, Measurement, Recipient};
use clusterluck::netkernel::NodeId;
use serde_json::{Value, json};

use crate::client::Session;
use crate::output::Answer;
use crate::render::table::Table;
use crate::render::text::{count, time};

#[derive(Debug, Args)]
pub(crate) struct Bench {
    /// The member that is called
    peer: NodeId,
    /// The member that calls it [default: the connected node]
    #[arg(long, value_name = "ID")]
    from: Option<NodeId>,
    /// The duration in seconds, divided equally among sequential calls, concurrent calls and casts
    #[arg(long, value_name = "SECONDS", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=30))]
    seconds: u64,
    /// The size of a message
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = clap::value_parser!(u64).range(..=1 << 20))]
    bytes: u64,
    /// The number of concurrent calls
    #[arg(long, value_name = "CALLS", default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=1_024))]
    at_once: u64,
}

impl Bench {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let command = control::Bench {
            peer: self.peer.to_string(),
            each_ms: self.seconds * 1_000 / 3,
            bytes: self.bytes,
            at_once: self.at_once,
        };
        let from = self.from.map(|id| Recipient::Node(id.into()));
        let measured = session.ask_on_within(from, &command, Duration::from_secs(self.seconds + 5)).await?;
        let names = [
            "calls, one at a time".to_owned(),
            format!("calls, {} at once", self.at_once),
            format!("casts of {} B", count(self.bytes)),
        ];
        let mut table = Table::new(["", ">a second", ">median", ">99 %", ">longest"]);
        let micros =
            |micros: Option<u64>| micros.map_or("-".to_owned(), |micros| time(Duration::from_micros(micros)));
        for (name, of) in names.iter().zip(&measured) {
            let row =
                [count(per_second(of)), micros(of.median_us), micros(of.most_us), micros(of.longest_us)];
            let [rate, median, most, longest] = row;
            table.row([name.into(), rate.into(), median.into(), most.into(), longest.into()]);
        }
        let documents = ["calls", "calls_at_once", "casts"].iter().zip(&measured).map(|(what, of)| {
            let document = json!({
                "messages": of.messages,
                "a_second": per_second(of),
                "median_us": of.median_us,
                "p99_us": of.most_us,
                "longest_us": of.longest_us,
            });
            ((*what).to_owned(), document)
        });
        Ok(Answer::new(Value::Object(documents.collect()), table.to_string()))
    }
}

fn per_second(of: &Measurement) -> u64 {
    of.messages.saturating_mul(1_000_000) / of.took_us.max(1)
}
