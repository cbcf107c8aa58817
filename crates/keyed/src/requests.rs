//! The transport of requests between members: many share a message, and large states go in parts.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use genserver::{CallError, Prepared, ReplyTo, Request as Call, System, Wire};
use netcore::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::keeper::{Input, Keeper, locked};
use crate::proto::{Answer, Keys, Request, State, TICK};
use crate::wire::{Ask, Fetch, Reply, What, prefix, server_name};

/// Requests of other members, until they are answered.
#[derive(Default)]
pub(crate) struct Incoming {
    next: u64,
    asks: BTreeMap<u64, Open>,
    /// States that are fetched in parts, by number, each with the time of its last request.
    parcels: HashMap<u64, (Instant, State)>,
}

/// Where the answer to a request goes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplyAt {
    ask: u64,
    nth: usize,
}

/// A batch of requests.
struct Open {
    reply: ReplyTo<Vec<Option<Reply>>>,
    answers: Vec<Option<Reply>>,
    unanswered: usize,
    /// The total size of the states in the answers.
    bytes: usize,
    until: Instant,
}

impl Incoming {
    /// Accepts a batch of requests. Returns one input of the machine for each, with the slot for its answer.
    pub(crate) fn open(&mut self, ask: Ask, reply: ReplyTo<Vec<Option<Reply>>>) -> Vec<Input> {
        let Ask { from, requests } = ask;
        self.next += 1;
        // A request for a list is answered when both nodes have the same placement. No other request waits longer than a tick,
        // because it would delay the other answers of its batch.
        let is_patient = requests.iter().any(|request| matches!(request, Request::ListKeys { .. }));
        let until = Instant::now() + if is_patient { LISTS_WITHIN } else { TICK };
        let answers = requests.iter().map(|_| None).collect();
        let open = Open { reply, answers, unanswered: requests.len(), bytes: 0, until };
        self.asks.insert(self.next, open);
        let ask = self.next;
        let input =
            |(nth, request)| Input::Request { from: from.clone(), request, reply: ReplyAt { ask, nth } };
        requests.into_iter().enumerate().map(input).collect()
    }

    pub(crate) fn answer(&mut self, ReplyAt { ask, nth }: ReplyAt, answer: Answer) {
        // A member whose request has timed out retries it.
        let Some(open) = self.asks.get_mut(&ask) else { return };
        open.answers[nth] = Some(match answer {
            Answer::State(state) if open.bytes + state.len() > (STATES_KIB as usize) << 10 => {
                self.next += 1;
                let reply = Reply::Large { parcel: self.next, bytes: state.len() as u64 };
                self.parcels.insert(self.next, (Instant::now(), state));
                reply
            }
            answer => {
                open.bytes += if let Answer::State(state) = &answer { state.len() } else { 0 };
                Reply::Whole(answer)
            }
        });
        open.unanswered -= 1;
        if open.unanswered == 0 {
            self.close(ask);
        }
    }

    fn close(&mut self, ask: u64) {
        if let Some(Open { reply, answers, .. }) = self.asks.remove(&ask) {
            let _goes_on = reply.send(answers);
        }
    }

    /// Sends the available answers to requests that have timed out, and drops states that are not fetched.
    pub(crate) fn expire(&mut self, now: Instant) {
        let late: Vec<u64> =
            self.asks.iter().filter(|(_, open)| open.until <= now).map(|(ask, _)| *ask).collect();
        late.into_iter().for_each(|ask| self.close(ask));
        self.parcels.retain(|_, (asked, _)| now < *asked + PARCEL_KEPT);
    }

    /// The next part of a large state. Empty if the state was dropped.
    pub(crate) fn part(&mut self, Fetch { parcel, at }: &Fetch) -> Bytes {
        let Some((asked, state)) = self.parcels.get_mut(parcel) else { return Bytes::new() };
        *asked = Instant::now();
        let begin = usize::try_from(*at).unwrap_or(usize::MAX).min(state.len());
        let end = begin.saturating_add(PART_BYTES).min(state.len());
        state.slice(begin..end)
    }
}

/// Requests to other members.
pub(crate) struct Outgoing {
    system: System,
    keeper: Weak<Mutex<Keeper>>,
    runtime: Handle,
    new: BTreeMap<NodeId, Vec<Request>>,
    /// The requests in flight.
    tasks: JoinSet<()>,
    /// The budget for incoming states, in KiB.
    room: Arc<Semaphore>,
}

impl Outgoing {
    pub(crate) fn new(system: System, keeper: Weak<Mutex<Keeper>>) -> Self {
        Self {
            system,
            keeper,
            runtime: Handle::current(),
            new: BTreeMap::new(),
            tasks: JoinSet::new(),
            room: Arc::new(Semaphore::new(ROOM_KIB as usize)),
        }
    }

    /// Queues a request for the next message to a member.
    pub(crate) fn add(&mut self, to: NodeId, request: Request) {
        self.new.entry(to).or_default().push(request);
    }

    /// Sends the queued requests.
    pub(crate) fn send(&mut self) {
        while self.tasks.try_join_next().is_some() {}
        for (to, requests) in std::mem::take(&mut self.new) {
            // A list may be answered late, and others do not wait for it.
            let is_list = |request: &Request| matches!(request, Request::ListKeys { .. });
            let (lists, others): (Vec<_>, Vec<_>) = requests.into_iter().partition(is_list);
            for together in lists.chunks(1).chain(others.chunks(TOGETHER_MAX)) {
                let asking = Asking {
                    system: self.system.clone(),
                    keeper: self.keeper.clone(),
                    to: to.clone(),
                    room: Arc::clone(&self.room),
                };
                let ask = Box::pin(asking.ask(together.to_vec()));
                self.tasks.spawn_on(self.system.panics().vital(crate::shared::PART, ask), &self.runtime);
            }
        }
    }

    pub(crate) fn stop(&mut self) {
        self.tasks.abort_all();
    }
}

/// Sends requests to one member.
struct Asking {
    system: System,
    keeper: Weak<Mutex<Keeper>>,
    to: NodeId,
    room: Arc<Semaphore>,
}

impl Asking {
    async fn ask(self, requests: Vec<Request>) {
        let ask = Ask { from: self.system.node().clone(), requests };
        // A list has no states, and may be answered late.
        let is_list = matches!(ask.requests[..], [Request::ListKeys { .. }]);
        let room = self.room.acquire_many(if is_list { 0 } else { STATES_KIB }).await;
        let mut replies = match self.call(&ask).await {
            Ok(replies) => replies,
            // A member without any kind of keyed servers has no keys.
            Err(CallError::NoProc { .. }) => {
                ask.requests.iter().map(|request| Some(nothing(request))).collect()
            }
            Err(error) => {
                tracing::debug!(to = %self.to, error = error.to_string(), "a member does not answer key requests");
                Vec::new()
            }
        };
        replies.resize_with(ask.requests.len(), || None);
        let (mut answers, mut large) = (Vec::new(), Vec::new());
        for (request, reply) in ask.requests.into_iter().zip(replies) {
            match reply {
                Some(Reply::Whole(answer)) => answers.push((request, Some(answer))),
                Some(Reply::Large { parcel, bytes }) => large.push((request, parcel, bytes)),
                None => answers.push((request, None)),
            }
        }
        self.deliver(answers);
        drop(room);
        for (request, parcel, bytes) in large {
            let state = self.fetch(parcel, bytes).await;
            self.deliver(vec![(request, state.map(Answer::State))]);
        }
    }

    /// Passes the outcomes of requests to the keeper.
    fn deliver(&self, answers: Vec<(Request, Option<Answer>)>) {
        let Some(keeper) = self.keeper.upgrade() else { return };
        let input = |(request, answer)| Input::Answer { from: self.to.clone(), request, answer };
        let answers: Vec<Input> = answers.into_iter().map(input).collect();
        locked(&keeper).input(answers);
    }

    /// Fetches a large state in parts, once the budget allows it.
    async fn fetch(&self, parcel: u64, bytes: u64) -> Option<State> {
        let room = u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX).min(ROOM_KIB);
        let _room = self.room.acquire_many(room).await.ok()?;
        let mut state = Vec::new();
        while (state.len() as u64) < bytes {
            let fetch = Fetch { parcel, at: state.len() as u64 };
            let part = self.call(&fetch).await.ok().filter(|part| !part.is_empty())?;
            state.extend_from_slice(&part);
        }
        Some(state.into())
    }

    async fn call<M>(&self, message: &M) -> Result<M::Reply, CallError>
    where
        M: Call + Wire,
        M::Reply: Serialize + DeserializeOwned,
    {
        let prepared = Prepared::call(&self.system, &prefix(What::Ask, None), message, None)?;
        prepared.send(&self.to, &server_name()).await
    }
}

/// The answer of a member that has no keys.
fn nothing(request: &Request) -> Reply {
    Reply::Whole(match request {
        Request::ListKeys { .. } => Answer::Keys(Keys::default()),
        _ => Answer::Nothing,
    })
}

/// About 300 kB if all keys have the maximum length.
const TOGETHER_MAX: usize = 1_024;
/// The size limit of the states in one answer. Further states are fetched one by one.
const STATES_KIB: u32 = 256;
/// A quarter of the largest message, so that other messages can pass between two parts.
const PART_BYTES: usize = 1 << 20;
/// 16 MiB. A larger state is fetched while no other is in transit.
const ROOM_KIB: u32 = 16 << 10;
/// A member that fetches a state requests its next part within a call's timeout, or waits for its budget.
const PARCEL_KEPT: Duration = Duration::from_secs(60);
/// Longer than any member waits for an answer.
const LISTS_WITHIN: Duration = Duration::from_secs(60);
