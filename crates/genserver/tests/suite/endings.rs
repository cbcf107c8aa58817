//! When a server has ended, what a shutdown waits for, and calls to a server that waits for the caller's start or end.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use genserver::{
    CallError, Child, Children, Cx, Exit, GenServer, HandleCall, HandleCast, InitError, LocalAddr, Outcome,
    ReplyTo, Stop, StopChild, StopNamedChild, Stopped, Strategy, Supervisor, System,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use crate::common::{Echo, Lab, Log, Quit, SECOND, Toil, settle};

/// Gives a clone of its resource to a task, a timer and a stream.
struct Holder {
    resource: Arc<()>,
    /// Gets the number of clones that exist when it starts.
    starts: mpsc::Sender<usize>,
}

impl GenServer for Holder {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        self.starts.try_send(Arc::strong_count(&self.resource))?;
        let (in_task, in_stream) = (Arc::clone(&self.resource), Arc::clone(&self.resource));
        cx.spawn(async move {
            let _held = in_task;
            std::future::pending::<()>().await;
        });
        cx.cast_after(3_600 * SECOND, Arc::clone(&self.resource));
        cx.attach_poll(move |_| {
            let _held = &in_stream;
            std::task::Poll::<Option<Arc<()>>>::Pending
        });
        Ok(())
    }
}

impl HandleCast<Arc<()>> for Holder {
    async fn cast(&mut self, _: Arc<()>, _cx: &mut Cx<Self>) -> Outcome {
        Outcome::fail("as asked")
    }
}

/// A worker thread runs the task that was woken last first, so the supervisor overtakes the aborted tasks.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restart_waits_until_the_tasks_of_the_old_server_are_dropped() {
    let (system, resource) = (System::local(), Arc::new(()));
    let (starts, mut started) = mpsc::channel(2);
    let child =
        Child::new("holder", move || Holder { resource: Arc::clone(&resource), starts: starts.clone() });
    system.spawn("root", Supervisor::new(Strategy::OneForOne).child(child)).await.unwrap();
    system.whereis::<Holder>("holder").unwrap().cast(Arc::new(())).await.unwrap();
    assert_eq!((started.recv().await, started.recv().await), (Some(2), Some(2)));
}

#[tokio::test(start_paused = true)]
async fn on_end_runs_after_the_tasks_are_dropped() {
    for is_reclaimed in [false, true] {
        let (resource, (starts, _started)) = (Arc::new(()), mpsc::channel(1));
        let (clones, counted) = oneshot::channel();
        let spawn = System::local().spawn("holder", Holder { resource: Arc::clone(&resource), starts });
        let spawn = spawn.on_end(move |ended| {
            drop(ended);
            clones.send(Arc::strong_count(&resource)).unwrap();
        });
        let holder = spawn.await.unwrap();
        if is_reclaimed {
            holder.reclaim(SECOND);
        } else {
            holder.stop(Stop::Now).await;
        }
        assert_eq!(counted.await, Ok(1));
    }
}

/// Needs so long to flush, and counts that.
struct Writer(Duration, Arc<AtomicU32>);

impl GenServer for Writer {
    async fn terminate(self, _why: Exit) {
        sleep(self.0).await;
        self.1.fetch_add(1, Ordering::Relaxed);
    }
}

fn writer(name: &str, flushed: &Arc<AtomicU32>) -> Child {
    let flushed = Arc::clone(flushed);
    Child::new(name, move || Writer(8 * SECOND, Arc::clone(&flushed)))
}

/// A root with an inner supervisor, whose three writers need 24 s together.
async fn writers(system: &System, flushed: &Arc<AtomicU32>) -> LocalAddr<Supervisor> {
    let flushed = Arc::clone(flushed);
    let pool = Child::new("pool", move || {
        let pool = Supervisor::new(Strategy::OneForOne);
        pool.child(writer("a", &flushed)).child(writer("b", &flushed)).child(writer("c", &flushed))
    });
    system.spawn("root", Supervisor::new(Strategy::OneForOne).child(pool)).await.unwrap()
}

/// The names of the servers that a shutdown reports.
fn forced(stopped: Stopped) -> Vec<String> {
    let Stopped::Forced { servers } = stopped else { panic!("it has drained") };
    servers.iter().map(|server| server.name().unwrap().to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn supervised_servers_have_the_whole_deadline_of_a_shutdown() {
    let (system, flushed) = (System::local(), Arc::default());
    writers(&system, &flushed).await;
    assert_eq!(system.shutdown(60 * SECOND).await, Stopped::Drained);
    assert_eq!(flushed.load(Ordering::Relaxed), 3);
}

#[tokio::test(start_paused = true)]
async fn supervised_servers_have_the_whole_deadline_of_their_supervisors_stop() {
    let (system, flushed) = (System::local(), Arc::default());
    let root = writers(&system, &flushed).await;
    assert_eq!(root.stop(Stop::graceful(60 * SECOND)).await, Exit::Shutdown);
    assert_eq!(flushed.load(Ordering::Relaxed), 3);
}

#[tokio::test(start_paused = true)]
async fn a_restart_kills_a_sibling_after_five_seconds() {
    let (system, flushed) = (System::local(), Arc::default());
    let root = Supervisor::new(Strategy::OneForAll).child(writer("a", &flushed));
    system.spawn("root", root.child(Child::new("lab", Lab::default))).await.unwrap();
    let (sibling, began) = (system.whereis::<Writer>("a").unwrap(), Instant::now());
    system.whereis::<Lab>("lab").unwrap().cast(Quit).await.unwrap();
    assert_eq!((sibling.ended().await, began.elapsed().as_secs()), (Exit::Killed, 5));
    settle().await;
    assert_eq!(system.shutdown(60 * SECOND).await, Stopped::Drained, "that kill was before the shutdown");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_names_the_servers_that_its_deadline_kills() {
    let (system, flushed) = (System::local(), Arc::default());
    writers(&system, &flushed).await;
    assert_eq!(forced(system.shutdown(10 * SECOND).await), ["root", "pool", "a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_names_a_server_that_its_own_timeout_kills() {
    let (system, flushed) = (System::local(), Arc::default());
    let root = Supervisor::new(Strategy::OneForOne).child(writer("a", &flushed).shutdown(SECOND));
    system.spawn("root", root.child(writer("b", &flushed).shutdown(10 * SECOND))).await.unwrap();
    assert_eq!(forced(system.shutdown(60 * SECOND).await), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_names_a_server_that_exits_with_accepted_messages() {
    let system = System::local();
    let lab = system.spawn("lab", Lab::default()).await.unwrap();
    lab.cast(Toil(1_000)).await.unwrap();
    lab.cast(Quit).await.unwrap();
    lab.cast(Log(1)).await.unwrap();
    assert_eq!(forced(system.shutdown(60 * SECOND).await), ["lab"]);
}

/// Replies from a task, after so many seconds.
struct Deferrer;

impl GenServer for Deferrer {}

impl HandleCall<Echo> for Deferrer {
    async fn call(&mut self, Echo(seconds): Echo, reply: ReplyTo<u64>, cx: &mut Cx<Self>) -> Outcome {
        cx.spawn(async move {
            sleep(Duration::from_secs(seconds)).await;
            let _continues = reply.send(seconds);
        });
        Outcome::Continue
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_names_a_server_whose_task_owes_a_reply() {
    let system = System::local();
    let answered = system.spawn("answered", Deferrer).await.unwrap();
    assert_eq!(answered.call(Echo(1)).await, Ok(1));
    let abandoned = system.spawn("abandoned", Deferrer).await.unwrap();
    abandoned.call(Echo(100)).timeout(SECOND).await.unwrap_err();
    let owing = system.spawn("owing", Deferrer).await.unwrap();
    let (reply, stopped) = tokio::join!(owing.call(Echo(2)).into_future(), async {
        settle().await;
        system.shutdown(60 * SECOND).await
    });
    assert_eq!(reply, Err(CallError::NoReply));
    assert_eq!(forced(stopped), ["owing"]);
}

/// Where a [`Caller`] calls the server `root`.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    Init,
    TaskOfInit,
    Terminate,
    Handler,
}

/// The outcome of each call: `ok`, or the error.
type Outcomes = Arc<Mutex<Vec<String>>>;

#[derive(Clone)]
struct Caller {
    place: Place,
    system: System,
    outcomes: Outcomes,
}

impl Caller {
    fn new(place: Place) -> Self {
        Self { place, system: System::local(), outcomes: Outcomes::default() }
    }

    fn child(&self) -> Child {
        let caller = self.clone();
        Child::new("caller", move || caller.clone())
    }

    async fn start_root(&self, root: Supervisor) -> LocalAddr<Supervisor> {
        self.system.spawn("root", root).await.unwrap()
    }

    async fn call_root(self, place: Place) {
        if place == self.place {
            let outcome = match self.system.whereis::<Supervisor>("root").unwrap().call(Children).await {
                Ok(_) => "ok".to_owned(),
                Err(CallError::Cycle(path)) => path.to_string().replace("@local", ""),
                Err(error) => error.to_string(),
            };
            self.outcomes.lock().unwrap().push(outcome);
        }
    }

    fn outcomes(&self) -> Vec<String> {
        self.outcomes.lock().unwrap().clone()
    }
}

impl GenServer for Caller {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        cx.spawn(self.clone().call_root(Place::TaskOfInit));
        tokio::task::yield_now().await;
        self.clone().call_root(Place::Init).await;
        Ok(())
    }

    async fn terminate(self, _why: Exit) {
        self.call_root(Place::Terminate).await;
    }
}

/// The handler calls after that delay.
impl HandleCast<Duration> for Caller {
    async fn cast(&mut self, delay: Duration, _cx: &mut Cx<Self>) -> Outcome {
        sleep(delay).await;
        self.clone().call_root(Place::Handler).await;
        Outcome::Continue
    }
}

/// The handler removes its own server from the supervisor.
impl HandleCast<Quit> for Caller {
    async fn cast(&mut self, _: Quit, cx: &mut Cx<Self>) -> Outcome {
        let root = self.system.whereis::<Supervisor>("root").unwrap();
        let outcome = root.call(StopChild(cx.pid().clone())).await;
        self.outcomes.lock().unwrap().push(format!("{outcome:?}"));
        Outcome::Continue
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_to_a_waiting_supervisor_from_init_or_terminate_is_a_cycle() {
    for place in [Place::Init, Place::Terminate] {
        let (caller, began) = (Caller::new(place), Instant::now());
        let root = caller.start_root(Supervisor::new(Strategy::OneForOne).child(caller.child())).await;
        assert_eq!(root.call(StopNamedChild("caller".into())).await, Ok(true));
        assert_eq!(caller.outcomes(), ["root → caller → root"]);
        assert_eq!(Instant::now(), began);
    }
}

#[tokio::test(start_paused = true)]
async fn the_cycle_is_found_through_an_inner_supervisor() {
    for place in [Place::Init, Place::Terminate] {
        let (caller, began) = (Caller::new(place), Instant::now());
        let shared = caller.clone();
        let inner = Child::new("inner", move || Supervisor::new(Strategy::OneForOne).child(shared.child()));
        let root = caller.start_root(Supervisor::new(Strategy::OneForOne).child(inner)).await;
        assert_eq!(root.call(StopNamedChild("inner".into())).await, Ok(true));
        assert_eq!(caller.outcomes(), ["root → inner → caller → root"]);
        assert_eq!(Instant::now(), began);
    }
}

#[tokio::test(start_paused = true)]
async fn the_handlers_of_a_child_that_is_being_stopped_get_the_cycle_too() {
    let (caller, began) = (Caller::new(Place::Handler), Instant::now());
    let root = caller.start_root(Supervisor::new(Strategy::OneForOne).child(caller.child())).await;
    let child = caller.system.whereis::<Caller>("caller").unwrap();
    child.cast(SECOND).await.unwrap();
    child.cast(Duration::ZERO).await.unwrap();
    settle().await;
    assert_eq!(root.call(StopNamedChild("caller".into())).await, Ok(true));
    assert_eq!(caller.outcomes(), ["root → caller → root"; 2]);
    assert_eq!(began.elapsed().as_secs(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_was_queued_before_the_supervisor_began_to_wait_fails_then() {
    let (caller, began) = (Caller::new(Place::Handler), Instant::now());
    let slow = Child::new("slow", || Writer(2 * SECOND, Arc::default()));
    let root = Supervisor::new(Strategy::OneForAll).child(caller.child()).child(slow);
    caller.start_root(root.child(Child::new("lab", Lab::default))).await;
    let child = caller.system.whereis::<Caller>("caller").unwrap();
    child.cast(SECOND).await.unwrap();
    caller.system.whereis::<Lab>("lab").unwrap().cast(Quit).await.unwrap();
    assert_eq!((child.ended().await, began.elapsed().as_secs()), (Exit::Shutdown, 2));
    assert_eq!(caller.outcomes(), ["root → caller → root"]);
}

#[tokio::test(start_paused = true)]
async fn a_child_can_ask_its_supervisor_to_stop_it() {
    let (caller, began) = (Caller::new(Place::Handler), Instant::now());
    let root = caller.start_root(Supervisor::new(Strategy::OneForOne).child(caller.child())).await;
    let child = caller.system.whereis::<Caller>("caller").unwrap();
    child.cast(Quit).await.unwrap();
    assert_eq!((child.ended().await, Instant::now()), (Exit::Shutdown, began));
    assert_eq!(caller.outcomes(), ["Ok(true)"]);
    assert!(root.call(Children).await.unwrap().is_empty());
}

/// The handler removes that child of the root.
impl HandleCast<&'static str> for Caller {
    async fn cast(&mut self, name: &'static str, _cx: &mut Cx<Self>) -> Outcome {
        let root = self.system.whereis::<Supervisor>("root").unwrap();
        let outcome = root.call(StopNamedChild(name.into())).await;
        self.outcomes.lock().unwrap().push(format!("{outcome:?}"));
        Outcome::Continue
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_can_ask_for_the_stop_of_its_subtree() {
    let (caller, began) = (Caller::new(Place::Handler), Instant::now());
    let shared = caller.clone();
    let inner = Child::new("inner", move || Supervisor::new(Strategy::OneForOne).child(shared.child()));
    caller.start_root(Supervisor::new(Strategy::OneForOne).child(inner)).await;
    let child = caller.system.whereis::<Caller>("caller").unwrap();
    child.cast("inner").await.unwrap();
    assert_eq!((child.ended().await, Instant::now()), (Exit::Shutdown, began));
    assert_eq!(caller.outcomes(), ["Ok(true)"]);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_the_supervisor_does_not_wait_for_is_served() {
    let cases =
        [(Place::TaskOfInit, false), (Place::Init, true), (Place::Handler, false), (Place::Terminate, false)];
    for (place, in_background) in cases {
        let caller = Caller::new(place);
        let root = Supervisor::new(Strategy::OneForOne).child(caller.child());
        caller.start_root(if in_background { root.start_in_background() } else { root }).await;
        settle().await;
        let child = caller.system.whereis::<Caller>("caller").unwrap();
        child.cast(Duration::ZERO).await.unwrap();
        child.stop(Stop::graceful(SECOND)).await;
        assert_eq!(caller.outcomes()[0], "ok");
    }
}
