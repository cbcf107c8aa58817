//! The coordinator: the replica that executes a request, and answers when enough replicas have.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use netcore::NodeId;

use super::VALUE_BYTES_MAX;
use super::claims::claimed_write;
use super::machine::Machine;
use super::messages::{Message, Page};
use super::pages::{found, merged};
use super::placement::ReplicaSet;
use super::ports::{Action, Answer, Context, Entry, Failure, Found, Request, Select, Stage};
use super::replica::RESTARTED_WITHIN;
use super::rules::Rule;
use super::siblings::{Clock, Siblings, Value};
use super::storing::{STEP_BYTES, Step};
use crate::key::Key;

/// A request that is being answered.
#[derive(Debug)]
pub(super) struct Running<R> {
    request: Request,
    pub(super) reply: R,
    pub(super) stage: Stage,
    /// The count of a claim's latest write-back.
    pub(super) written_back: u64,
    replica_set: ReplicaSet,
    /// How many replicas have to take part.
    wanted: usize,
    began: Duration,
    /// The replicas that were asked.
    asked: Vec<NodeId>,
    /// The replicas that have not answered yet.
    open: Vec<NodeId>,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// It collects the pages of a quorum.
    Reading { pages: Vec<Page>, is_hurried: bool },
    /// It collects the acknowledgements of a quorum.
    Writing { stored: usize, answer: Answer },
}

impl<R> Machine<R> {
    pub(super) fn request(&mut self, request: Request, stage: Stage, reply: R) {
        let (replica_set, wanted) = match self.check(&request) {
            Ok(checked) => checked,
            Err(failure) => return self.actions.push(Action::Reply(reply, Err(failure))),
        };
        let phase = Phase::Reading { pages: Vec::new(), is_hurried: false };
        let (asked, open, began) = (Vec::new(), Vec::new(), self.now);
        let partition = request.partition();
        let mut running = Running {
            request,
            reply,
            stage,
            written_back: 0,
            replica_set,
            wanted,
            began,
            asked,
            open,
            phase,
        };
        let Stage::Remove(found) = &mut running.stage else { return self.begin_request(running) };
        let Found { entries, next } = std::mem::take(found);
        let entries = entries.into_iter().filter(|entry| entry.key.partition() == partition);
        self.write_found(running, entries.map(|entry| (entry.key, entry.context.0)).collect(), next);
    }

    /// The replica set and the number of replicas required, if the request can start.
    fn check(&self, request: &Request) -> Result<(ReplicaSet, usize), Failure> {
        let partition = request.partition();
        let replica_set = self.replica_set(partition).ok_or(Failure::Starting)?;
        let replica =
            self.replicas.get(&partition).filter(|replica| replica.is_in_set()).ok_or(Failure::NotHolder)?;
        let is_timed = replica.container.next_expiry_ms().is_some()
            || matches!(request, Request::Set { expires_in: Some(_), .. });
        let is_checking = !self.clock.is_checked && self.now < replica.since + RESTARTED_WITHIN;
        if !replica.is_confirmed() || (is_timed && is_checking) {
            return Err(Failure::Starting);
        }
        let bytes = request.bytes();
        if bytes > VALUE_BYTES_MAX {
            return Err(Failure::TooLarge { bytes });
        }
        let is_read = matches!(request, Request::Read { .. });
        if !(is_read || self.has_room(bytes)) || self.requests.len() >= REQUESTS_MAX {
            return Err(Failure::Busy);
        }
        let wanted = request.copies().of(replica_set.nodes.len());
        let reached = replica_set.nodes.iter().filter(|node| !self.peers.unreachable.contains(*node)).count();
        if reached < wanted {
            Err(Failure::Unreached { reached, wanted })
        } else {
            Ok((replica_set.clone(), wanted))
        }
    }

    fn begin_request(&mut self, mut running: Running<R>) {
        if let Some((key, Context(read))) = running.request.take_replaced() {
            let value = running.value(|at| self.time_ms(at));
            return self.write(
                running,
                BTreeMap::from([(key, read)]),
                value.as_ref(),
                Answer::Done { next: None },
            );
        }
        if let Request::Put { key, token, count, value } = &mut running.request {
            let (read, value) = claimed_write(key.clone(), *token, *count, value.take());
            return self.write(running, read, Some(&value), Answer::Done { next: None });
        }
        if let Request::Claim { key, token } = running.request.clone() {
            let holding = running.replica_set.holding;
            running.open.push(self.me.clone());
            let number = self.insert(running);
            self.read_for(self.me.clone(), number, holding, &Select::Key(key), Some(token));
            return self.read(number);
        }
        let replica =
            self.replicas.get(&running.request.partition()).filter(|replica| replica.answers_reads());
        let page = replica
            .map(|replica| replica.container.page(&running.request.what(), self.limits, self.now_ms()));
        let is_write = !matches!(running.request, Request::Read { .. });
        if is_write && page.is_some() && !self.rules.keep(Rule::WritesReadFirst) {
            running.wanted = 1;
        }
        running.phase = Phase::Reading { pages: page.into_iter().collect(), is_hurried: false };
        let number = self.insert(running);
        self.read(number);
    }

    fn insert(&mut self, running: Running<R>) -> u64 {
        self.next_request += 1;
        self.requests.insert(self.next_request, running);
        self.next_request
    }

    /// Asks as many replicas as are still needed, or continues with their answers.
    fn read(&mut self, number: u64) {
        let Some(running) = self.requests.get_mut(&number) else { return };
        let Phase::Reading { pages, is_hurried } = &running.phase else { return };
        if pages.len() >= running.wanted {
            return self.have_read(number);
        }
        let needed = (running.wanted - pages.len()).saturating_sub(running.open.len());
        let needed = if *is_hurried { usize::MAX } else { needed };
        let others = &running.replica_set.nodes;
        // Rotating the first replica spreads the load evenly.
        let first = usize::try_from(number % others.len().max(1) as u64).expect("below a usize");
        let next = others.iter().cycle().skip(first).take(others.len()).filter(|node| {
            **node != self.me && !running.asked.contains(node) && !self.peers.unreachable.contains(*node)
        });
        let next: Vec<NodeId> = next.take(needed).cloned().collect();
        running.asked.extend(next.iter().cloned());
        running.open.extend(next.iter().cloned());
        let (reached, wanted) = (pages.len(), running.wanted);
        // A replica that rejected the read may be ready long before a silent one answers, so the caller should retry.
        let is_hopeless =
            *is_hurried && next.is_empty() && running.open.iter().all(|node| self.peers.is_silent(node));
        if running.open.is_empty() || is_hopeless {
            return self.fail(number, Failure::Unreached { reached, wanted });
        }
        let (holding, what) = (running.replica_set.holding, running.request.what());
        let fence = if let Request::Claim { token, .. } = running.request { token } else { 0 };
        for node in next {
            self.send(&node, Message::Read { request: number, holding, what: what.clone(), fence });
        }
    }

    pub(super) fn found(&mut self, from: &NodeId, number: u64, page: Page) {
        let Some(running) = self.requests.get_mut(&number) else { return };
        if let (true, Phase::Reading { pages, .. }) = (running.answered(from), &mut running.phase) {
            pages.push(page);
            self.read(number);
        }
    }

    /// Enough replicas have answered the read.
    fn have_read(&mut self, number: u64) {
        let Some(mut running) = self.requests.remove(&number) else { return };
        let Phase::Reading { pages, .. } = &mut running.phase else { return };
        // A key without values is still removed, because some replica may have missed its removal.
        let records = pages.iter().flat_map(|page| &page.records).filter(|(_, record)| !record.is_empty());
        let known: BTreeSet<Key> = records.map(|(key, _)| key.clone()).collect();
        let now_ms = self.now_ms();
        let Ok((siblings, next)) = merged(std::mem::take(pages), now_ms) else {
            let wanted = running.wanted;
            return self.reply(running, Err(Failure::Unreached { reached: 0, wanted }));
        };
        if let (Request::Read { what, .. }, Stage::Whole) = (&running.request, &running.stage) {
            let answer = found(siblings, next, what, now_ms);
            return self.reply(running, Ok(Answer::Found(answer)));
        }
        if !(self.is_awaited)(&running.reply) {
            // The read may include writes that began after the caller stopped waiting. This request must not replace them.
            return;
        }
        if let Request::Claim { key, token } = running.request.clone() {
            let siblings = siblings.into_values().next().unwrap_or_default();
            return self.have_claimed(running, key, token, siblings);
        }
        let what = running.request.what();
        let is_checked = |of: &&Siblings| match what {
            Select::Row { .. } => of.values.iter().any(|sibling| sibling.value.is_present(now_ms)),
            Select::Key(_) | Select::Partition { .. } => running.stage == Stage::Token,
        };
        if let Some(token @ 1..) = siblings.values().filter(is_checked).map(Siblings::latest_token).max() {
            return self.reply(running, Err(Failure::Fenced { token }));
        }
        // The named key is removed even if no replica has it: one may have removed it alone, and the other may never have had it.
        let is_meant = |key: &Key, siblings: &Siblings| {
            let is_found = known.contains(key) || what.named() == Some(key);
            matches!(what, Select::Key(_)) || (is_found && siblings.latest_token() == 0)
        };
        let writes = siblings.into_iter().filter(|(key, siblings)| is_meant(key, siblings));
        let writes = writes.map(|(key, siblings)| (key, siblings.context));
        if running.stage != Stage::Whole {
            let entries = writes.map(|(key, read)| Entry { key, values: Vec::new(), context: Context(read) });
            return self.reply(running, Ok(Answer::Found(Found { entries: entries.collect(), next })));
        }
        self.write_found(running, writes.collect(), next);
    }

    /// Sets or removes the keys that the read has found.
    fn write_found(&mut self, mut running: Running<R>, writes: BTreeMap<Key, Clock>, next: Option<Key>) {
        if writes.is_empty() {
            return self.reply(running, Ok(Answer::Done { next }));
        }
        let value = running.value(|at| self.time_ms(at));
        self.write(running, writes, value.as_ref(), Answer::Done { next });
    }

    /// Writes through this node's replica, and replaces the values that were read. Without a value the keys are removed.
    pub(super) fn write(
        &mut self,
        mut running: Running<R>,
        read: BTreeMap<Key, Clock>,
        value: Option<&Value>,
        answer: Answer,
    ) {
        let partition = running.request.partition();
        if let (Some(value), Some(replica), Some((key, read))) =
            (value, self.replicas.get(&partition), read.first_key_value())
        {
            let known = replica.container.siblings(key).values.into_iter();
            let beside = known.filter(|known| !read.contains(&known.dot) && known.value.order.is_none());
            let bytes = value.bytes.len() + beside.map(|sibling| sibling.value.bytes.len()).sum::<usize>();
            if bytes > VALUE_BYTES_MAX {
                return self.reply(running, Err(Failure::TooLarge { bytes }));
            }
            self.waiting_bytes += bytes;
        }
        self.waiting_bytes += read.keys().map(|key| STEP_BYTES + key.as_bytes().len()).sum::<usize>();
        let holding = running.replica_set.holding;
        running.phase = Phase::Writing { stored: 0, answer };
        (running.asked, running.open) = (Vec::new(), vec![self.me.clone()]);
        // A new number, so that late answers to the read are ignored.
        let request = self.insert(running);
        let writes = read.into_iter().map(|(key, read)| (key, read, value.cloned())).collect();
        self.waiting.push((partition, Step::Write { request, holding, writes }));
    }

    /// Whether a write needs several replicas. A write that needs only one is stored here first.
    pub(super) fn is_shared(&self, number: u64) -> bool {
        self.requests.get(&number).is_some_and(|running| running.wanted > 1)
    }

    /// Sends a write to the other replicas.
    pub(super) fn replicate(&mut self, number: u64, page: &Page) {
        let now_ms = self.now_ms();
        let Some(running) = self.requests.get_mut(&number) else { return };
        if let Request::Claim { token, .. } | Request::Put { token, .. } = running.request
            && page.token() > token
        {
            // The value of a later claim came with the same batch.
            return self.fail(number, Failure::Fenced { token: page.token() });
        }
        let others = running.replica_set.nodes.iter();
        let others = others.filter(|node| **node != self.me && !self.peers.unreachable.contains(*node));
        let others: Vec<NodeId> = others.cloned().collect();
        running.open.extend(others.iter().cloned());
        let holding = running.replica_set.holding;
        for node in others {
            let page = Page { now_ms, ..page.clone() };
            self.send(&node, Message::Store { request: number, holding, page });
        }
    }

    /// A replica, possibly this node's, has stored a request's write.
    pub(super) fn stored(&mut self, from: &NodeId, number: u64) {
        if self.requests.get_mut(&number).is_some_and(|running| running.answered(from)) {
            self.have_stored(number, 1);
        }
    }

    /// A replica has rejected a request.
    pub(super) fn refused(&mut self, from: &NodeId, number: u64) {
        let Some(running) = self.requests.get_mut(&number) else { return };
        match (running.answered(from), &running.phase) {
            (true, Phase::Reading { .. }) => self.read(number),
            (true, Phase::Writing { .. }) => self.have_stored(number, 0),
            (false, _) => {}
        }
    }

    /// A replica has a higher token.
    pub(super) fn fenced_off(&mut self, from: &NodeId, number: u64, token: u64) {
        match self.requests.get(&number).map(|running| &running.phase) {
            Some(Phase::Reading { .. }) => self.fail(number, Failure::Fenced { token }),
            _ => self.refused(from, number),
        }
    }

    fn have_stored(&mut self, number: u64, more: usize) {
        let Some(running) = self.requests.get_mut(&number) else { return };
        let Phase::Writing { stored, answer } = &mut running.phase else { return };
        *stored += more;
        let (stored, wanted) = (*stored, running.wanted);
        if stored >= wanted {
            let answer = std::mem::replace(answer, Answer::Done { next: None });
            let running = self.requests.remove(&number).expect("it is running");
            match (&running.request, answer) {
                (Request::Claim { key, token }, Answer::Claimed(claimed)) => {
                    let (key, token) = (key.clone(), *token);
                    self.write_back(running, key, token, claimed);
                }
                (_, answer) => self.reply(running, Ok(answer)),
            }
        } else if running.open.is_empty() {
            self.fail(number, Failure::Unsure { stored, wanted });
        }
    }

    pub(super) fn fail(&mut self, number: u64, failure: Failure) {
        if let Some(running) = self.requests.remove(&number) {
            self.reply(running, Err(failure));
        }
    }

    pub(super) fn reply(&mut self, running: Running<R>, outcome: Result<Answer, Failure>) {
        self.actions.push(Action::Reply(running.reply, outcome));
    }

    /// The session with a node has ended, so it will answer no pending request.
    pub(super) fn lose(&mut self, node: &NodeId) {
        self.peers.unreachable.insert(node.clone());
        for number in self.waiting_for(node) {
            self.refused(node, number);
        }
        self.stop_pulls(|pull| pull.from == *node);
    }

    /// A node has a session, and has not answered a pull. Reads that wait only for such nodes fail.
    pub(super) fn mark_silent(&mut self, node: &NodeId) {
        if self.peers.silent.insert(node.clone()) {
            self.waiting_for(node).into_iter().for_each(|number| self.read(number));
        }
    }

    fn waiting_for(&self, node: &NodeId) -> Vec<u64> {
        self.requests
            .iter()
            .filter(|(_, running)| running.open.contains(node))
            .map(|(number, _)| *number)
            .collect()
    }

    /// Asks more replicas where some are slow, and times out requests.
    pub(super) fn end_requests(&mut self) {
        let slow = self.requests.range(self.next_patient..).map(|(number, running)| (*number, running.began));
        let slow: Vec<u64> =
            slow.take_while(|(_, began)| *began + PATIENCE <= self.now).map(|(number, _)| number).collect();
        for number in slow {
            self.next_patient = number + 1;
            if let Some(Running { phase: Phase::Reading { is_hurried, .. }, .. }) =
                self.requests.get_mut(&number)
            {
                *is_hurried = true;
                self.read(number);
            }
        }
        while let Some((number, running)) = self.requests.first_key_value() {
            if self.now < running.began + WITHIN {
                return;
            }
            let (number, wanted) = (*number, running.wanted);
            let failure = match &running.phase {
                Phase::Reading { pages, .. } => Failure::Unreached { reached: pages.len(), wanted },
                Phase::Writing { stored, .. } => Failure::Unsure { stored: *stored, wanted },
            };
            self.fail(number, failure);
        }
    }
}

impl<R> Running<R> {
    /// The value that it writes.
    fn value(&mut self, time_ms: impl Fn(Duration) -> u64) -> Option<Value> {
        let Request::Set { value, expires_in, .. } = &mut self.request else { return None };
        let expires_ms = expires_in.map_or(0, |left| time_ms(self.began.saturating_add(left)));
        Some(Value::of_signed(std::mem::take(value), expires_ms, None))
    }

    /// Records a node's answer. Returns whether it was outstanding.
    fn answered(&mut self, node: &NodeId) -> bool {
        let at = self.open.iter().position(|open| open == node);
        at.map(|at| self.open.swap_remove(at)).is_some()
    }
}

/// A replica that has not answered in this time is slow, and the read is also sent to the others.
const PATIENCE: Duration = Duration::from_millis(30);
/// The timeout of a request. One that reads before it writes has this time for each phase.
const WITHIN: Duration = Duration::from_secs(4);
const REQUESTS_MAX: usize = 65_536;
