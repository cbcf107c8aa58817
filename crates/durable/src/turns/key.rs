//! The task of one key: it decides which message has the next turn, and when the key leaves memory.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use genserver::signature::{Signature, Signatures};
use genserver::{JsonRequest, SteppedReply, Tagged};
use keyed::Key;
use netkernel::{Responder, host};
use shards::{Broken, Rule};

use super::commit::Cause;
use super::receipts::{Answer, Meaning, RequestId};
use super::running::Activity;
use super::stored::{Codec, Stored};
use crate::client::TIMEOUT_MAX;
use crate::collections::{Source, with_form};
use crate::effects::Effects;
use crate::error::{Error, unanswered};
use crate::format::encoding::layout::Layout;
use crate::format::refusals::Refusals;
use crate::format::registers::{KIND_PREFIX, Put, with_layout};
use crate::format::rows::reminders::{mark, scheduled};
use crate::format::rows::turns::{Origin, StoredReceipt, named_receipt, state};
use crate::format::rows::{Expiring, indexes};
use crate::format::signed;
use crate::format::wire::{self, Ask, Call, Delete, Identity, PutBack};
use crate::kind::AnyKind;
use crate::leader::Leader;
use crate::leader::mailbox::{Job, Work};
use crate::messages::calls;
use crate::reminders::crashes::{Verdict, Watch};
use crate::reminders::failing::Failure;
use crate::reminders::items::{Item, Items};
use crate::server::Server;
use crate::transactions::locks;
use crate::turns::naming::{self, Namer};

/// A key in memory.
pub(super) struct Active {
    pub(super) leader: Arc<Leader>,
    pub(super) key: Key,
    pub(super) activity: Arc<Activity>,
    /// `None` until the first message, and after a turn that has failed or stopped the server.
    pub(super) loaded: Option<Loaded>,
    /// The state's row as the task has found it, until a server is made of that or it changes.
    pub(super) found: Option<Found>,
    pub(super) items: Items,
    watch: Watch,
    /// The latest time that the key was woken for. The timers wake it only once for each item, even if that has to wait. So every
    /// later wake-up covers this time too.
    woken_ms: u64,
    /// A reminder waits for the loss of the server, which therefore stays in memory.
    stands_by: bool,
    /// Calls whose handler has kept its `ReplyTo`.
    pub(super) deferred: Vec<Waiter>,
}

pub(super) struct Found(Option<Expiring<Tagged>>);

pub(super) struct Loaded {
    pub(super) kind: Arc<dyn AnyKind>,
    pub(super) server: Box<dyn Server>,
    pub(super) stored: Stored,
}

pub(super) struct Waiter {
    pub(super) request: RequestId,
    pub(super) responder: Responder,
    pub(super) reply: SteppedReply,
    /// The type of reply that its caller reads.
    pub(super) expected: Signature,
}

impl Waiter {
    /// The reply that has just become ready, as its caller gets it.
    pub(super) fn sign(&self, reply: Bytes) -> Bytes {
        if self.request.is_signed { signed::frame(reply, self.reply.signature()) } else { reply }
    }
}

enum Event {
    Woken,
    /// A timer or a task of the server has staged a message.
    Staged,
    /// A task of the server has answered a call.
    Answered(Vec<Answer>),
    Idle,
}

pub(crate) async fn run(leader: Arc<Leader>, key: Key, activity: Arc<Activity>) -> Result<(), Broken> {
    let items = Items::new(Arc::clone(&leader), key.clone());
    let watch = Watch::new(Arc::clone(&leader), key.clone());
    let mut active = Active {
        leader,
        key,
        activity: Arc::clone(&activity),
        loaded: None,
        found: None,
        items,
        watch,
        woken_ms: 0,
        stands_by: false,
        deferred: Vec::new(),
    };
    let mut due_ms = None;
    active.leader.await_imminent_version().await?;
    locks::await_inherited(&active.leader, &active.key).await;
    active.found = Some(active.find().await?);
    loop {
        active.leader.room().await;
        tokio::task::coop::consume_budget().await;
        active.stands_by = active.items.watch_server(active.loaded.is_some()).await?;
        // Calls, items and the server's own messages take turns, so that none starves.
        let (Work { job, advances }, is_crowded) = active.take(&mut due_ms);
        let is_busy = job.is_some() || due_ms.is_some();
        for (row, advance) in advances {
            active.items.advance(row, advance).await?;
        }
        if let Some(job) = job {
            active.call(job).await?;
        }
        if let Some(until_ms) = due_ms
            && !active.handle_due(until_ms).await?
        {
            due_ms = None;
        }
        let own = poll_fn(|context| Poll::Ready(active.poll_own(context))).await;
        let event = match active.patience(is_crowded) {
            _ if is_busy || own.is_ready() => own,
            None => Poll::Ready(Event::Idle),
            Some(patience) => Poll::Ready(host::select! {
                biased;
                () = activity.wake.notified() => Event::Woken,
                event = poll_fn(|context| active.poll_own(context)) => event,
                () = tokio::time::sleep(patience) => Event::Idle,
            }),
        };
        match event {
            Poll::Ready(Event::Staged) => drop(active.turn(Cause::Own).await?),
            Poll::Ready(Event::Answered(answers)) => active.answer(answers).await?,
            Poll::Ready(Event::Idle) if active.retire() => return Ok(()),
            Poll::Ready(Event::Idle | Event::Woken) | Poll::Pending => {}
        }
    }
}

impl Active {
    /// The next work, and whether the shard has many keys in memory.
    fn take(&self, due_ms: &mut Option<u64>) -> (Work, bool) {
        let mailboxes = &mut self.leader.state().mailboxes;
        (
            mailboxes.take(&self.key, due_ms, self.stands_by),
            mailboxes.is_crowded(self.leader.term.route.depth),
        )
    }

    /// How long the key stays in memory without a message.
    fn patience(&self, is_crowded: bool) -> Option<Duration> {
        if self.is_needed() {
            return Some(TIMEOUT_MAX);
        }
        let Loaded { kind, server, .. } = self.loaded.as_ref()?;
        let options = kind.options();
        let idle = options.idle.min(options.delete_after.unwrap_or(Duration::MAX));
        (!is_crowded || server.has_background()).then_some(idle)
    }

    /// Whether something waits that only this task knows of.
    fn is_needed(&self) -> bool {
        self.stands_by || !self.deferred.is_empty() || self.watch.is_queued()
    }

    /// Follows a refused turn that has no visible effect. Only loading the server again undoes a change of a `#[serde(skip)]` field.
    pub(super) fn undo_skipped_fields(&mut self) {
        let is_awaited = self.is_needed();
        let Some(Loaded { server, stored, .. }) = &mut self.loaded else { return };
        if server.may_hide_change(&self.leader.node.system, is_awaited) {
            let row = stored.row.take();
            self.unload(Vec::new());
            self.found = Some(Found(row));
        }
    }

    fn retire(&self) -> bool {
        let mut state = self.leader.state();
        let is_retired = !self.is_needed() && state.mailboxes.retire(&self.key);
        if is_retired {
            state.inboxes.forget_if_short(&self.key);
        }
        is_retired
    }

    fn poll_own(&mut self, context: &mut Context<'_>) -> Poll<Event> {
        let answers = self.poll_deferred(context);
        if !answers.is_empty() {
            return Poll::Ready(Event::Answered(answers));
        }
        let Some(loaded) = &mut self.loaded else { return Poll::Pending };
        loaded.server.poll_stage_own(context).map(|()| Event::Staged)
    }

    /// Takes the calls that have been answered since their turn.
    pub(super) fn poll_deferred(&mut self, context: &mut Context<'_>) -> Vec<Answer> {
        let mut answers = Vec::new();
        for mut waiter in std::mem::take(&mut self.deferred) {
            match Pin::new(&mut waiter.reply).poll(context) {
                Poll::Ready(reply) => {
                    // Its turn is committed, so no error may say that it was not executed.
                    let reply =
                        reply.map(|reply| waiter.sign(reply)).map_err(|error| match unanswered(error) {
                            Error::UnreadableReply => Error::UnreadableReply,
                            _ => Error::NoReply,
                        });
                    answers.push(Answer {
                        request: waiter.request,
                        responder: Some(waiter.responder),
                        reply,
                    });
                }
                Poll::Pending => self.deferred.push(waiter),
            }
        }
        answers
    }

    async fn call(&mut self, job: Job) -> Result<(), Broken> {
        if job.responder.is_cancelled() {
            return Ok(());
        }
        if let Identity::Part { attempt, refusals, prepares, .. } = job.call.identity {
            return Box::pin(self.run_part(job, (attempt, refusals, prepares))).await;
        }
        let (is_discard, Job { mut call, mut signatures, callers, in_slot, responder, trace }) =
            (job.is_discard(), job);
        let mut request = RequestId::of(&call, &signatures);
        if request.is_named && self.has_receipts_per_life() {
            request.origin = in_slot.map_or(Origin::Unknown, Origin::Slot);
            if let Some(reply) = Box::pin(self.replay_earlier_life(&request)).await? {
                self.refuse(responder, reply);
                return Ok(());
            }
        }
        if let Some(reply) = self.replay(&call, &mut request).await? {
            match self.deferred.iter_mut().find(|waiter| waiter.request.is_same(&request)) {
                Some(waiter) => {
                    waiter.responder = responder;
                    waiter.request.is_signed = request.is_signed;
                }
                None => self.refuse(responder, reply),
            }
            return Ok(());
        }
        if is_discard {
            return Box::pin(self.discard(request, responder)).await;
        }
        if call.message.is::<Delete>() {
            return Box::pin(self.delete(request, responder)).await;
        }
        if call.message.is::<PutBack>() {
            return Box::pin(self.put_back(&call.message.body, request, responder)).await;
        }
        self.sign_register(&mut call.message, &mut signatures);
        let (server, timeout) = (self.load(false).await?, responder.remaining());
        request.meaning = server.as_ref().ok().and_then(|server| meaning(&**server, &call, &request));
        let error = match server {
            Err(error) => error,
            Ok(_) if call.is_cast => match self.check_cast(&call.message, &signatures.message).await {
                Ok(message) => return self.store_cast(request, responder, message).await,
                Err(error) => error,
            },
            Ok(_) if timeout.is_zero() => Error::timed_out_waiting(),
            Ok(server) => {
                match trace.within(|| server.stage_call(&callers, &call.message, &signatures, timeout)) {
                    Ok(reply) => {
                        let refusals = self.refusals(&call, &reply);
                        let waiter = Waiter { request, responder, reply, expected: signatures.reply };
                        return self.turn(Cause::Call(waiter, refusals)).await.map(drop);
                    }
                    Err(error) => error.into(),
                }
            }
        };
        self.refuse(responder, Err(error));
        Ok(())
    }

    /// A write of a register comes with the signature of its value, which is stored if the value has no names.
    pub(super) fn sign_register(&self, message: &mut Tagged, signatures: &mut Signatures) {
        if !message.is::<Put>() {
            return;
        }
        let signature = std::mem::take(&mut signatures.message);
        if !signature.is_empty()
            && let Some(signed) = with_layout(message, &Layout::Signature(signature))
            && self.leader.stores_signatures()
        {
            *message = signed;
        }
    }

    /// The replies that roll back the turn of a staged call.
    fn refusals(&self, call: &Call, reply: &SteppedReply) -> Refusals {
        let kind = &self.loaded.as_ref().expect("a call is staged").kind;
        match kind.options().rolls_back_on_err && reply.is_result() {
            true if call.message.is::<JsonRequest>() => Refusals::Json,
            true => Refusals::Result,
            false => Refusals::None,
        }
    }

    /// The answer to a call, if a receipt forbids its turn.
    async fn replay(
        &mut self,
        call: &Call,
        request: &mut RequestId,
    ) -> Result<Option<Result<Bytes, Error>>, Broken> {
        let receipt = self.leader.get::<Expiring<StoredReceipt>>(&request.row).await?;
        let Some(Expiring { value: stored, .. }) = receipt.filter(|_| self.leader.term.keeps(Rule::Receipts))
        else {
            return Ok(None);
        };
        let receipt = &stored.receipt;
        if request.is_named && receipt.call != request.call && call.message.is::<JsonRequest>() {
            let meaning = match Box::pin(self.load(false)).await? {
                Ok(server) => meaning(server, call, request),
                Err(error) => return Ok(Some(Err(error))),
            };
            if let Some(meaning) = meaning
                && self.leader.read(|cached| meaning.is_that_of(cached, &request.row, receipt.call)).await?
            {
                request.call = receipt.call;
            }
        }
        Ok(request.replay(stored))
    }

    /// A cast from outside as it is stored, if the server can handle it.
    async fn check_cast(&mut self, message: &Tagged, signature: &Signature) -> Result<Tagged, Error> {
        let Loaded { kind, server, stored } = self.loaded.as_mut().expect("the caller has loaded it");
        let (message, signature) = server.check_cast(message, signature)?;
        let options = kind.options();
        if let Some(check) = options.check_foreign_cast(&message) {
            self.activity.run(options.turn_timeout, false, check).await??;
        }
        let transcoder = server.transcoder(&message);
        Namer::new(&self.leader, stored.has_names, stored.newest).name(message, transcoder, signature)
    }

    /// Answers a call that has no turn. The answer still waits at the gate, because it may rest on uncommitted rows.
    pub(super) fn refuse(&self, responder: Responder, reply: Result<Bytes, Error>) {
        self.leader.reply(&mut self.leader.state(), responder, wire::reply(reply));
    }

    /// Gives one reminder or message its turn. Returns false if none is due.
    async fn handle_due(&mut self, woken_ms: u64) -> Result<bool, Broken> {
        if self.leader.term.is_read_only {
            return Ok(false);
        }
        let woken_ms = woken_ms.max(self.woken_ms);
        // The clock may have gone back since the key was woken.
        let until_ms = if woken_ms > 0 { woken_ms.min(self.leader.term.clock.now().earliest_ms) } else { 0 };
        if until_ms < woken_ms {
            self.leader.state().timers.expect_due(until_ms);
        }
        self.woken_ms = until_ms;
        let Some(item) = self.items.next_due(until_ms).await? else {
            self.watch.end();
            return Ok(false);
        };
        if calls::is_stale(&self.leader, &item) {
            return Box::pin(calls::withdraw_stale(&self.leader, &self.key, item.row)).await.map(|()| true);
        }
        // A node may lead before its program spawns the kind. That attempt runs no code, and so clears no suspicion.
        let is_stand_in = match self.leader.node.kind(self.key.kind()) {
            Ok(_) => false,
            Err(_) if self.leader.node.stand_in(self.key.kind()).is_some() => true,
            Err(error) => return self.fail(&item, Failure::Turn(error)).await.map(|()| true),
        };
        match self.watch.examine(&mut self.items, &item, until_ms).await? {
            Verdict::Later => return Ok(false),
            Verdict::Hold(item, crashes) => self.fail(&item, Failure::Crashes(crashes)).await?,
            Verdict::Run(alone) => {
                self.run_item(&item, until_ms).await?;
                alone.into_iter().for_each(|alone| self.watch.finish(alone));
            }
        }
        // The program may spawn the kind at any time.
        if is_stand_in {
            self.unload(Vec::new());
        }
        Ok(true)
    }

    async fn run_item(&mut self, item: &Item, until_ms: u64) -> Result<(), Broken> {
        let mut changed = None;
        if self.loaded.is_none() {
            if let Err(error) = self.load(item.scheduled.failures > 0).await? {
                return self.fail(item, Failure::Turn(error)).await;
            }
            // `init` may have cancelled it, or given it another message.
            changed =
                self.items.read(item.row.clone()).await?.filter(|item| item.scheduled.due_ms <= until_ms);
            if changed.is_none() {
                return Ok(());
            }
        }
        let item = changed.as_ref().unwrap_or(item);
        if let Some(ask) = Ask::of(item) {
            return Box::pin(self.run_ask(item, &ask)).await;
        }
        let server = &mut self.loaded.as_mut().expect("it is loaded").server;
        let message = naming::readable(&self.leader.node.system, &mut **server, &item.scheduled.message);
        server.effects().due_ms = item.name.as_ref().map(|_| item.scheduled.due_ms);
        match message.and_then(|message| Ok(server.stage_cast(&message)?)) {
            Ok(()) => self.turn(Cause::Due(item)).await.map(drop),
            Err(error) => {
                server.effects().due_ms = None;
                self.fail(item, Failure::Turn(error)).await
            }
        }
    }

    /// Postpones an item that gets no turn. The sender of a call decides itself whether to retry it.
    async fn fail(&mut self, item: &Item, failure: Failure) -> Result<(), Broken> {
        self.report(&failure.error());
        match Ask::of(item) {
            Some(ask) => Box::pin(self.reject_ask(item, &ask, failure.error())).await,
            None => Box::pin(self.items.postpone(item, failure)).await,
        }
    }

    pub(super) fn report(&self, error: &Error) {
        tracing::warn!(
            key = self.key.as_str(),
            error = error.to_string(),
            "a turn of a durable server failed"
        );
        self.leader.node.failed_turns.fetch_add(1, Ordering::Relaxed);
    }

    /// Reads the state, and prefetches the other rows that turns read. Only this task changes the state, and it does
    /// not expire while the task runs.
    fn find(&self) -> impl Future<Output = Result<Found, Broken>> + use<> {
        let key = &self.key;
        let mut beside = vec![scheduled(key), mark(key), indexes::of_key(key)];
        beside.extend(self.has_receipts_per_life().then(|| named_receipt(key, "")));
        let lookup = self.leader.state().gate.look_up(state(key.as_str())).prefetching(beside);
        async { lookup.get().await.map(Found) }
    }

    /// The key's server. If it is not in memory, it is read and its `init` has a turn. `is_retry`: for an item that has failed.
    pub(super) async fn load(&mut self, is_retry: bool) -> Result<Result<&mut dyn Server, Error>, Broken> {
        if self.loaded.is_none() {
            // The new server would hide the loss of the last one.
            self.items.watch_server(false).await?;
            let Found(row) = match self.found.take() {
                Some(found) => found,
                None => self.find().await?,
            };
            if row.is_none() && self.has_receipts_per_life() {
                Box::pin(self.remove_void_receipts()).await?;
            }
            let numbers = self.leader.state().gate.numbers();
            let (system, has_names, newest) =
                (&self.leader.node.system, self.has_names()?, self.leader.form()?);
            let loaded = self.leader.node.kind_or_stand_in(self.key.kind()).and_then(|kind| {
                let effects = Effects::new(self.key.clone(), Arc::clone(&numbers), &self.leader);
                let (key, leader) = (self.key.clone(), Arc::downgrade(&self.leader));
                let source = Arc::new(Source { key, leader, activity: Arc::clone(&self.activity), numbers });
                let (mut server, ignored) = with_form(newest, || {
                    kind.load(system, effects, &source, row.as_ref().map(|row| &row.value))
                })?;
                let stored = Stored::new(
                    &mut Codec { system, kind: &*kind, server: &mut *server },
                    source,
                    (row, &ignored),
                    (has_names, newest),
                )?;
                Ok(Loaded { kind, server, stored })
            });
            match loaded {
                Ok(loaded) => self.activity.loaded(self.loaded.insert(loaded).server.pid().clone()),
                Err(error) => return Ok(Err(error)),
            }
            if let Err(error) = self.turn(Cause::Init { is_retry }).await? {
                return Ok(Err(error));
            }
        }
        Ok(Ok(&mut *self.loaded.as_mut().expect("`init` has succeeded").server))
    }

    /// Gives the state a newer form from now on, if the store's version has risen since it was loaded.
    pub(super) fn follow_version(&mut self) -> Result<(), Error> {
        let (Ok(has_names), Ok(newest), Some(Loaded { kind, server, stored })) =
            (self.has_names(), self.leader.form(), &mut self.loaded)
        else {
            return Ok(());
        };
        let mut codec = Codec { system: &self.leader.node.system, kind: &**kind, server: &mut **server };
        stored.follow_version(&mut codec, has_names, newest)
    }

    /// Callers of any release decode the states of registers themselves.
    fn has_names(&self) -> Result<bool, Broken> {
        Ok(!self.key.kind().starts_with(KIND_PREFIX) && self.leader.is_upgraded()?)
    }
}

fn meaning(server: &dyn Server, call: &Call, request: &RequestId) -> Option<Meaning> {
    Meaning::of(call, &request.is_named.then(|| server.translate(&call.message, call.is_cast))??)
}
