//! Benchmarks calls and casts between two members, over their real link and the public API.

use std::fmt;
use std::time::Duration;

use genserver::{
    Addr, CallError, Cx, GenServer, HandleCall, HandleCast, InitError, Outcome, ReplyTo, Request, Routes,
    Wire,
};
use netkernel::Net;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::forward::forward_failure;
use crate::client::ask;
use crate::node::commands::Run;
use crate::node::{Operated, member};
use crate::protocol::bench::{Bench, Measurement, Stand};
use crate::protocol::failure::Failure;

/// Accepts every message, and stops after a timeout, because its requester may be gone.
struct Target;

#[derive(Serialize, Deserialize)]
struct Ask(String);
impl Request for Ask {
    type Reply = ();
}
impl Wire for Ask {
    const TAG: &'static str = "ask";
}

#[derive(Serialize, Deserialize)]
struct Tell(String);
impl Wire for Tell {
    const TAG: &'static str = "tell";
}

/// Its time is up.
struct End;

impl GenServer for Target {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        cx.cast_after(TARGET_LIFETIME, End);
        Ok(())
    }

    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Ask>().cast::<Tell>();
    }
}

impl HandleCall<Ask> for Target {
    async fn call(&mut self, _: Ask, reply: ReplyTo<()>, _: &mut Cx<Self>) -> Outcome {
        reply.send(())
    }
}

impl HandleCast<Tell> for Target {
    async fn cast(&mut self, _: Tell, _: &mut Cx<Self>) -> Outcome {
        Outcome::Continue
    }
}

impl HandleCast<End> for Target {
    async fn cast(&mut self, End: End, _: &mut Cx<Self>) -> Outcome {
        Outcome::Stop
    }
}

impl Run for Stand {
    async fn run(self, node: &Operated) -> Result<String, Failure> {
        // No two are started in the same nanosecond of one node.
        let name = format!("bench-{}", node.started.elapsed().as_nanos());
        node.servers.spawn(&name, Target).await.map_err(failed)?;
        Ok(name)
    }
}

impl Run for Bench {
    async fn run(self, node: &Operated) -> Result<Vec<Measurement>, Failure> {
        let view = node.view()?;
        let peer = member(&view, &self.peer)?.id.clone();
        if peer == node.kernel.local().id {
            return Err(Failure::Invalid {
                reason: "a benchmark needs two different members: name another member".to_owned(),
            });
        }
        self.check()?;
        let name = ask(&node.kernel, &peer, &Stand {}, ANSWERS_WITHIN)
            .await
            .map_err(|error| forward_failure(&peer, error))?;
        let target = node.servers.addr::<Target>(&peer, name);
        let bytes = usize::try_from(self.bytes).unwrap_or(usize::MAX);
        let (text, each) = ("x".repeat(bytes), Duration::from_millis(self.each_ms));
        let one = calls(&target, &text, each, 1).await?;
        let many = calls(&target, &text, each, self.at_once).await?;
        Ok(vec![one, many, casts(&target, &text, each).await?])
    }
}

impl Bench {
    fn check(&self) -> Result<(), Failure> {
        let invalid = |reason| Err(Failure::Invalid { reason });
        let allowed =
            [(self.each_ms, 1, EACH_MAX_MS), (self.bytes, 0, BYTES_MAX), (self.at_once, 1, AT_ONCE_MAX)];
        if allowed.into_iter().any(|(given, least, most)| !(least..=most).contains(&given)) {
            return invalid(format!(
                "from 1 to {EACH_MAX_MS} ms, up to {BYTES_MAX} bytes and from 1 to {AT_ONCE_MAX} calls at once"
            ));
        }
        if self.at_once * self.bytes > IN_FLIGHT_BYTES_MAX {
            return invalid(format!(
                "{} calls of {} bytes at once exceed the limits of a link: use {} calls, or {} bytes",
                self.at_once,
                self.bytes,
                IN_FLIGHT_BYTES_MAX / self.bytes,
                IN_FLIGHT_BYTES_MAX / self.at_once
            ));
        }
        Ok(())
    }
}

/// Makes calls with the given concurrency.
async fn calls(
    target: &Addr<Target>,
    text: &str,
    each: Duration,
    at_once: u64,
) -> Result<Measurement, Failure> {
    let began = Instant::now();
    let mut callers = JoinSet::new();
    for _ in 0..at_once {
        let (target, text) = (target.clone(), text.to_owned());
        callers.spawn(async move {
            let mut times = Vec::new();
            while began.elapsed() < each {
                let called = Instant::now();
                target.call(Ask(text.clone())).await?;
                times.push(u32::try_from(called.elapsed().as_micros()).unwrap_or(u32::MAX));
            }
            Ok::<_, CallError>(times)
        });
    }
    let mut times = Vec::new();
    while let Some(called) = callers.join_next().await {
        times.extend(called.map_err(failed)?.map_err(call_failure)?);
    }
    if times.is_empty() {
        return Err(failed("no call was made in that time: measure for longer"));
    }
    let took_us = micros(began.elapsed());
    times.sort_unstable();
    let at = |part: usize| times.get(times.len().saturating_sub(1) * part / 100).copied().map(u64::from);
    Ok(Measurement {
        messages: times.len() as u64,
        took_us,
        median_us: at(50),
        most_us: at(99),
        longest_us: at(100),
    })
}

/// Casts in a tight loop, and waits until all were handled.
async fn casts(target: &Addr<Target>, text: &str, each: Duration) -> Result<Measurement, Failure> {
    let (began, mut messages) = (Instant::now(), 0);
    while began.elapsed() < each {
        target.cast(Tell(text.to_owned())).await.map_err(failed)?;
        messages += 1;
    }
    // This call queues behind all casts, and is rejected while some of them wait for mailbox capacity.
    let deadline = Instant::now() + ANSWERS_WITHIN;
    while let Err(error) = target.call(Ask(String::new())).timeout(ANSWERS_WITHIN).await {
        if !matches!(error, CallError::Overloaded) || Instant::now() > deadline {
            return Err(failed(error));
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let took_us = micros(began.elapsed());
    Ok(Measurement { messages, took_us, median_us: None, most_us: None, longest_us: None })
}

/// Other traffic shares the link and the other member.
fn call_failure(error: CallError) -> Failure {
    match error {
        CallError::Overloaded => failed(format!("{error}: use fewer concurrent calls, or fewer bytes")),
        error => failed(error),
    }
}

fn failed(error: impl fmt::Display) -> Failure {
    Failure::Failed { reason: error.to_string() }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The maximum duration of three measurements.
const TARGET_LIFETIME: Duration = Duration::from_secs(35);
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(1);
const EACH_MAX_MS: u64 = 10_000;
const BYTES_MAX: u64 = 1 << 20;
const AT_ONCE_MAX: u64 = 1_024;
/// Half of a link's default queue. The rest is left for production traffic.
const IN_FLIGHT_BYTES_MAX: u64 = 4 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_a_link_is_refused_before_anything_is_sent() {
        let check = |bytes, at_once| {
            let bench = Bench { peer: "ash".to_owned(), each_ms: 1, bytes, at_once };
            bench.check().map_err(|failure| failure.to_string())
        };
        for (bytes, at_once) in [(0, 1_024), (100, 64), (4_096, 1_024), (1 << 20, 4)] {
            assert_eq!(check(bytes, at_once), Ok(()), "{bytes} {at_once}");
        }
        let refused = check(1 << 20, 1_024).unwrap_err();
        assert!(refused.ends_with("exceed the limits of a link: use 4 calls, or 4096 bytes"), "{refused}");
        assert!(check(100, 0).is_err() && check(100, 1_025).is_err() && check(BYTES_MAX + 1, 1).is_err());
    }
}
