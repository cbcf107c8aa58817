//! `bench`: the throughput and latency between two members.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use clusterluck::control::{self, Measurement, Recipient};
use clusterluck::netkernel::NodeId;

use crate::client::Session;
use crate::output::Answer;
use crate::render::json::document;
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
        let [calls, calls_at_once, casts, ..] = &measured[..] else {
            bail!("the node has not measured all three")
        };
        let [calls, calls_at_once, casts] = [calls, calls_at_once, casts].map(Measured::new);
        Ok(Answer::new(Document { calls, calls_at_once, casts }, table.to_string()))
    }
}

document! {
    struct Document { calls: Measured, calls_at_once: Measured, casts: Measured }

    struct Measured(of: &Measurement) {
        messages: u64,
        a_second: u64 = per_second(of),
        median_us: Option<u64>,
        p99_us: Option<u64> = of.most_us,
        longest_us: Option<u64>,
    }
}

fn per_second(of: &Measurement) -> u64 {
    of.messages.saturating_mul(1_000_000) / of.took_us.max(1)
}
