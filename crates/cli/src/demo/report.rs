//! The demo's measurements.

use std::time::Duration;

use serde_json::{Value, json};

use super::bank::BankResult;
use super::load::Tally;
use crate::render::text::{STRONG, count, time};

/// The measurements of one run.
pub(super) struct Measurements {
    /// From the first meeting until all five nodes placed keys identically.
    pub(super) agree: Duration,
    /// Sequential calls without faults.
    pub(super) calm: Tally,
    /// Calls of all callers, from before the kill until after the return.
    pub(super) load: Tally,
    /// From the kill until a replica answered for the dead node.
    pub(super) takeover: Duration,
    /// From the kill until every other node had detected it.
    pub(super) noticed: Duration,
    /// From the start of the new process until it answered for its keys.
    pub(super) back: Duration,
    /// From the partition until neither side was connected to the other.
    pub(super) parted: Duration,
    /// From healing the partition until both sides had converged.
    pub(super) merged: Duration,
    pub(super) banked: BankResult,
    /// The total duration.
    pub(super) whole: Duration,
}

impl Measurements {
    /// The measurements as JSON, with times in microseconds.
    pub(super) fn document(&self) -> Value {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        json!({
            "agree_us": micros(self.agree),
            "calls": self.calls(),
            "latency_median_us": micros(self.calm.quantile(0.5)),
            "latency_p99_us": micros(self.calm.quantile(0.99)),
            "takeover_us": micros(self.takeover),
            "noticed_us": micros(self.noticed),
            "longest_call_us": micros(self.load.quantile(1.0)),
            "answered_by_replica": self.by_replica(),
            "lost": self.load.lost.len(),
            "return_us": micros(self.back),
            "parted_us": micros(self.parted),
            "merged_us": micros(self.merged),
            "account": {
                "deposits": self.banked.deposits,
                "cents": self.banked.cents,
                "leader_killed_us": micros(self.banked.after_kill),
                "leader_cut_off_us": micros(self.banked.after_cut),
            },
            "whole_us": micros(self.whole),
        })
    }

    /// The measurements as text.
    pub(super) fn text(&self) -> String {
        let latency = format!("{}, {}", time(self.calm.quantile(0.5)), time(self.calm.quantile(0.99)));
        let lines = [
            ("five nodes agree on a ring after", time(self.agree)),
            ("remote call latency (median, p99)", latency),
            ("failover from a killed node after", time(self.takeover)),
            ("all nodes detect the failure after", time(self.noticed)),
            ("maximum call latency meanwhile", time(self.load.quantile(1.0))),
            ("the restarted node serves its keys after", time(self.back)),
            ("a healed partition converges after", time(self.merged)),
            (
                "calls made, answered by a replica, lost",
                format!("{}, {}, {}", count(self.calls()), count(self.by_replica()), self.load.lost.len()),
            ),
            (
                "deposits resume after the leader is killed, isolated",
                format!("{}, {}", time(self.banked.after_kill), time(self.banked.after_cut)),
            ),
            ("deposits acknowledged, each stored once", count(self.banked.deposits)),
            ("total time", time(self.whole)),
        ];
        let mut text = "\n".to_owned();
        for (what, figure) in lines {
            text.push_str(&format!("  {what:<51} {STRONG}{figure}{STRONG:#}\n"));
        }
        text
    }

    fn by_replica(&self) -> u64 {
        self.load.by_replica.values().sum()
    }

    fn calls(&self) -> u64 {
        let load = self.load.times.len() + self.load.lost.len();
        (self.calm.times.len() + load) as u64
    }
}
