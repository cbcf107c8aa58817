//! Simulated callers. Each has only the view of its own node.

use sim::cores::ix;

use super::host::Parcel;
use super::oracle::CallId;
use super::world::{Happening, Ix, NODES, QUIET_AT_US, World};
use crate::key::Key;
use crate::proto::Input;

/// A call and its progress.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) key: Key,
    /// The node it is made from.
    pub(super) home: Ix,
    /// The node it was sent to.
    pub(super) at: Option<Ix>,
    tries: u32,
    pub(super) begun_us: u64,
    is_over: bool,
    is_handled: bool,
}

impl Call {
    pub(super) fn is_open(&self) -> bool {
        !self.is_over
    }
}

impl World {
    pub(super) fn begin_calls(&mut self) {
        for call in 0..CALLS {
            let key = Key::new("key", &self.env.random.below(KEYS).to_string()).expect("a well-formed key");
            let (home, begun_us) =
                (self.env.random.index(NODES), FIRST_US + self.env.random.below(QUIET_AT_US - FIRST_US));
            let tries = 0;
            self.calls.push(Call { key, home, at: None, tries, begun_us, is_over: false, is_handled: false });
            self.env.after(begun_us, Happening::Try { call, to: None });
        }
    }

    pub(super) fn call(&mut self, call: CallId) -> &mut Call {
        &mut self.calls[call as usize]
    }

    /// Sends a call to the node that it was redirected to, or else to the owner by its own node's view.
    pub(super) fn try_call(&mut self, number: CallId, to: Option<Ix>) {
        let now_us = self.env.now;
        if self.call(number).is_over {
            return;
        }
        if now_us > self.call(number).begun_us + WITHIN_US {
            self.report.late += 1;
            self.call(number).is_over = true;
            return;
        }
        if self.hosts[self.calls[number as usize].home].is_none() {
            let running = (0..NODES).filter(|node| self.hosts[*node].is_some()).collect::<Vec<_>>();
            let home = running[self.env.random.index(running.len())];
            self.call(number).home = home;
        }
        let Call { home, ref key, tries, .. } = self.calls[number as usize];
        let key = key.clone();
        let members = self.hosts[home].as_ref().expect("it runs").machine.members().clone();
        // In a redirect loop, the caller returns to the owner.
        let redirect = to.filter(|_| tries % 4 != 3);
        let Some(to) = redirect.or_else(|| members.placement.owner(key.name()).map(ix)) else {
            return self.retry(number, None);
        };
        self.call(number).at = Some(to);
        if to == home {
            self.input(home, Input::Message(key, number));
        } else if !self.send(home, to, Parcel::Message(number)) {
            self.retry(number, None);
        }
    }

    /// Retries a call that was not executed.
    pub(super) fn retry(&mut self, number: CallId, to: Option<Ix>) {
        self.report.redirects += u64::from(to.is_some());
        let call = self.call(number);
        call.at = None;
        call.tries += 1;
        let wait_us = match call.tries {
            0..=3 if to.is_some() => 100,
            tries => 1_000 << tries.min(5),
        };
        self.env.within(wait_us, 1_000, Happening::Try { call: number, to });
    }

    /// A server has handled a call, and answers.
    pub(super) fn answer(&mut self, number: CallId) {
        let now_us = self.env.now;
        let call = self.call(number);
        if std::mem::replace(&mut call.is_handled, true) {
            return self.oracle.violated(format!("call {number} was handled twice"));
        }
        if !std::mem::replace(&mut call.is_over, true) {
            let waited_us = now_us - call.begun_us;
            self.report.answered += 1;
            self.report.waits_us.push(waited_us);
        }
    }

    /// Calls in flight are lost with a session or a node.
    pub(super) fn lose_calls(&mut self, is_lost: impl Fn(&Call) -> bool) {
        let now_us = self.env.now;
        for call in &mut self.calls {
            if !call.is_over && call.begun_us <= now_us && is_lost(call) {
                call.is_over = true;
                self.report.maybe += 1;
            }
        }
    }
}

const CALLS: CallId = 1_500;
const KEYS: u64 = 40;
/// The nodes know each other by then.
const FIRST_US: u64 = 1_000_000;
/// The default timeout of a call.
const WITHIN_US: u64 = 5_000_000;
