//! A timer that any thread can set, and one task waits for.
//!
//! Waking the task to set its own timer would not work. A woken task enters the waking thread's private slot, where a handler
//! that blocks that thread would trap it.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::lock::Lock;

#[derive(Default)]
pub(crate) struct Alarm(Mutex<State>);

#[derive(Default)]
struct State {
    at: Option<Instant>,
    /// There while the task waits: its runtime runs then.
    timer: Option<(Pin<Box<Sleep>>, Waker)>,
}

impl Alarm {
    /// Lets it ring at `at`, unless it rings earlier anyway.
    pub(crate) fn set(&self, at: Instant) {
        let mut state = self.0.locked();
        if state.at.is_none_or(|earlier| at < earlier) {
            state.at = Some(at);
            if state.poll().is_ready()
                && let Some((_, waker)) = &state.timer
            {
                waker.wake_by_ref();
            }
        }
    }

    /// Waits until it rings, and gives the time it was set to. One task at a time.
    pub(crate) async fn rings(&self) -> Instant {
        let _waiting = Waiting(self);
        poll_fn(|context| {
            let mut state = self.0.locked();
            match &mut state.timer {
                Some((_, waker)) => waker.clone_from(context.waker()),
                None => {
                    let sleep = Box::pin(sleep_until(Instant::now()));
                    state.timer = Some((sleep, context.waker().clone()));
                }
            }
            let rung = state.poll();
            if rung.is_ready() {
                state.at = None;
            }
            rung
        })
        .await
    }
}

struct Waiting<'a>(&'a Alarm);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let timer = self.0.0.locked().timer.take();
        drop(timer);
    }
}

impl State {
    /// Registers the waiting task with the timer.
    fn poll(&mut self) -> Poll<Instant> {
        let (Some(at), Some((sleep, waker))) = (self.at, &mut self.timer) else { return Poll::Pending };
        if sleep.deadline() != at {
            sleep.as_mut().reset(at);
        }
        // The caller may have exhausted its cooperative budget, but the waker must still be registered.
        pin!(unconstrained(sleep.as_mut())).poll(&mut Context::from_waker(waker)).map(|()| at)
    }
}
