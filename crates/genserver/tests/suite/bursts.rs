//! Consecutive local casts of one type share a buffer. Each is still handled as if it had come alone.

use std::sync::{Arc, Mutex};

use genserver::trace::{self, TraceContext};
use genserver::{
    CastFailure, Cx, Exit, GenServer, HandleCall, HandleCast, LocalAddr, Outcome, ReplyTo, Request, Stop,
    System,
};

use crate::common::SECOND;

type Lines = Arc<Mutex<Vec<String>>>;

struct Log(Lines);

impl GenServer for Log {}

/// Zero stops the server.
#[derive(Debug)]
struct Number(u64);

#[derive(Debug)]
struct Word(&'static str);

struct Count;

impl Request for Count {
    type Reply = usize;
}

/// Panics when it is dropped.
#[derive(Debug)]
struct Bomb(Lines);

impl Drop for Bomb {
    fn drop(&mut self) {
        self.0.lock().unwrap().push("dropped".to_owned());
        panic!("a message's destructor");
    }
}

impl HandleCast<Number> for Log {
    async fn cast(&mut self, Number(number): Number, _: &mut Cx<Self>) -> Outcome {
        let traced = if trace::current().is_some() { " traced" } else { "" };
        self.0.lock().unwrap().push(format!("{number}{traced}"));
        if number == 0 { Outcome::Stop } else { Outcome::Continue }
    }
}

impl HandleCast<Word> for Log {
    async fn cast(&mut self, Word(word): Word, _: &mut Cx<Self>) -> Outcome {
        self.0.lock().unwrap().push(word.to_owned());
        Outcome::Continue
    }
}

impl HandleCast<Bomb> for Log {
    async fn cast(&mut self, _: Bomb, _: &mut Cx<Self>) -> Outcome {
        Outcome::fail("the server was killed before")
    }
}

impl HandleCall<Count> for Log {
    async fn call(&mut self, _: Count, reply: ReplyTo<usize>, _: &mut Cx<Self>) -> Outcome {
        reply.send(self.0.lock().unwrap().len())
    }
}

/// The server runs only when the test waits, so all that `try_cast` sends meanwhile is queued.
async fn log(capacity: usize) -> (LocalAddr<Log>, Lines) {
    let lines = Lines::default();
    (System::local().spawn_unnamed(Log(Arc::clone(&lines))).mailbox(capacity).await.unwrap(), lines)
}

#[tokio::test(start_paused = true)]
async fn messages_of_different_types_keep_their_order_and_their_traces() {
    let (log, lines) = log(16).await;
    log.try_cast(Number(1)).unwrap();
    trace::within(TraceContext::new([1; 16], [1; 8], 1), || log.try_cast(Number(2))).unwrap();
    log.try_cast(Number(3)).unwrap();
    log.try_cast(Word("a")).unwrap();
    log.try_cast(Number(4)).unwrap();
    let (count, later) = tokio::join!(biased; log.call(Count), log.cast(Number(5)));
    assert_eq!((count, later.is_ok()), (Ok(5), true));
    log.stop(Stop::graceful(SECOND)).await;
    assert_eq!(*lines.lock().unwrap(), ["1", "2 traced", "3", "a", "4", "5"]);
}

#[tokio::test(start_paused = true)]
async fn each_cast_of_a_burst_takes_and_returns_its_own_capacity() {
    let (log, lines) = log(100).await;
    for round in 1..=3 {
        (1..=100).for_each(|number| log.try_cast(Number(number)).unwrap());
        assert!(matches!(log.try_cast(Number(101)).unwrap_err().reason(), CastFailure::Busy));
        log.idle().await;
        assert_eq!(lines.lock().unwrap().len(), round * 100);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_stops_within_a_burst_handles_no_more_of_it() {
    let (log, lines) = log(16).await;
    [1, 0, 2].into_iter().for_each(|number| log.try_cast(Number(number)).unwrap());
    assert_eq!(log.ended().await, Exit::Normal);
    assert_eq!(*lines.lock().unwrap(), ["1", "0"]);
}

#[tokio::test(start_paused = true)]
async fn every_cast_of_a_rejected_burst_is_dropped_even_if_each_panics() {
    let (log, lines) = log(16).await;
    (0..3).for_each(|_| log.try_cast(Bomb(Arc::clone(&lines))).unwrap());
    assert_eq!(log.stop(Stop::Now).await, Exit::Killed);
    assert_eq!(*lines.lock().unwrap(), ["dropped"; 3]);
}
