//! Restarts with backoff.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::{Arc, Mutex};

use genserver::{
    Backoff, CallError, Child, Children, Config, Cx, Exit, GenServer, InitError, LocalAddr, Restart,
    StartChild, StartError, Stop, StopChild, StopNamedChild, Stopped, Strategy, Supervisor, System,
};
use tokio::time::Instant;

use crate::common::{Echo, Lab, MS, SECOND, pass, settle};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    FactoryFails,
    FactoryPanics,
    FactoryHangs,
    InitFails,
    InitPanics,
    InitHangs,
}

/// A system that logs each call of a factory as `+name@second`, and each `terminate` as `-name@second`.
#[derive(Clone)]
struct Bench {
    system: System,
    began: Instant,
    log: Arc<Mutex<Vec<String>>>,
    /// The fault of the child `b`.
    fault: Arc<Mutex<Option<Fault>>>,
}

struct Worker {
    name: &'static str,
    fault: Option<Fault>,
    bench: Bench,
}

impl GenServer for Worker {
    async fn init(&mut self, _cx: &mut Cx<Self>) -> Result<(), InitError> {
        match self.fault {
            Some(Fault::InitFails) => Err("refused".into()),
            Some(Fault::InitPanics) => panic!("refused"),
            Some(Fault::InitHangs) => pending().await,
            _ => Ok(()),
        }
    }

    async fn terminate(self, _why: Exit) {
        self.bench.record('-', self.name);
    }
}

impl Bench {
    fn new() -> Self {
        let system = System::local_with(Config::default().start_timeout(10 * SECOND));
        Self { system, began: Instant::now(), log: Arc::default(), fault: Arc::default() }
    }

    fn record(&self, sign: char, name: &str) {
        self.log.lock().unwrap().push(format!("{sign}{name}@{}", self.began.elapsed().as_secs()));
    }

    fn set_fault(&self, fault: Option<Fault>) {
        *self.fault.lock().unwrap() = fault;
    }

    async fn make(self, name: &'static str) -> Result<Worker, InitError> {
        self.record('+', name);
        let fault = self.fault.lock().unwrap().filter(|_| name == "b");
        match fault {
            Some(Fault::FactoryFails) => Err("refused".into()),
            Some(Fault::FactoryPanics) => panic!("refused"),
            Some(Fault::FactoryHangs) => pending().await,
            _ => Ok(Worker { name, fault, bench: self }),
        }
    }

    fn child(&self, name: &'static str) -> Child {
        let bench = self.clone();
        Child::with(name, move || bench.clone().make(name))
    }

    /// A child whose factory waits for `b`.
    fn client(&self) -> Child {
        let shared = self.clone();
        Child::with("client", move || {
            let bench = shared.clone();
            async move {
                bench.system.wait_for::<Worker>("b").await;
                bench.make("client").await
            }
        })
    }

    /// The children `a`, `b` and `c`. Only `b` has a backoff.
    fn supervisor(&self, strategy: Strategy) -> Supervisor {
        let b = self.child("b").backoff(exact().reset_after(30 * SECOND));
        Supervisor::new(strategy).child(self.child("a")).child(b).child(self.child("c"))
    }

    /// Starts the supervisor, and kills `b`, which has `fault` from then on.
    async fn crash(&self, supervisor: Supervisor, fault: Option<Fault>) -> LocalAddr<Supervisor> {
        let supervisor = self.system.spawn("supervisor", supervisor).await.unwrap();
        self.log.lock().unwrap().clear();
        self.set_fault(fault);
        self.kill("b").await;
        supervisor
    }

    async fn kill(&self, name: &str) {
        self.system.whereis::<Worker>(name).unwrap().stop(Stop::Now).await;
        pass(10 * MS).await;
    }

    async fn log_after(&self, seconds: u32) -> String {
        pass(seconds * SECOND + 10 * MS).await;
        std::mem::take(&mut *self.log.lock().unwrap()).join(" ")
    }
}

fn exact() -> Backoff {
    Backoff::new(SECOND, 4 * SECOND).without_jitter()
}

const STRATEGIES: [Strategy; 3] = [Strategy::OneForOne, Strategy::OneForAll, Strategy::RestForOne];

#[tokio::test(start_paused = true)]
async fn delays_double_up_to_the_cap_until_the_child_starts() {
    for fault in [Fault::FactoryFails, Fault::FactoryPanics, Fault::InitFails, Fault::InitPanics] {
        let bench = Bench::new();
        bench.crash(bench.supervisor(Strategy::OneForOne), Some(fault)).await;
        assert_eq!(bench.log_after(12).await, "+b@1 +b@3 +b@7 +b@11", "{fault:?}");
        bench.set_fault(None);
        assert_eq!(bench.log_after(60).await, "+b@15");
        assert_eq!(bench.system.servers().len(), 4);
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_that_hangs_times_out_and_is_retried() {
    for fault in [Fault::FactoryHangs, Fault::InitHangs] {
        let bench = Bench::new();
        bench.crash(bench.supervisor(Strategy::OneForOne), Some(fault)).await;
        assert_eq!(bench.log_after(30).await, "+b@1 +b@13 +b@27");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_healthy_run_resets_the_delay() {
    let bench = Bench::new();
    bench.crash(bench.supervisor(Strategy::OneForOne), None).await;
    assert_eq!(bench.log_after(30).await, "+b@1");
    bench.kill("b").await;
    assert_eq!(bench.log_after(33).await, "+b@32");
    bench.kill("b").await;
    assert_eq!(bench.log_after(9).await, "+b@64");
}

#[tokio::test(start_paused = true)]
async fn dependent_siblings_stop_at_once_and_start_in_order_after_the_delay() {
    for (strategy, failing, recovering) in [
        (Strategy::RestForOne, "-c@0 +b@1", "+b@3 +c@3"),
        (Strategy::OneForAll, "-c@0 -a@0 +a@1 +b@1 -a@1", "+a@3 +b@3 +c@3"),
    ] {
        let bench = Bench::new();
        bench.crash(bench.supervisor(strategy), Some(Fault::InitFails)).await;
        assert_eq!(bench.log_after(2).await, failing);
        bench.set_fault(None);
        assert_eq!(bench.log_after(60).await, recovering);
    }
}

#[tokio::test(start_paused = true)]
async fn a_sibling_restarts_during_the_delay_and_does_not_shorten_it() {
    for (strategy, log) in [(Strategy::OneForOne, "+a@0 +b@1"), (Strategy::RestForOne, "-c@0 +a@0 +b@1 +c@1")]
    {
        let bench = Bench::new();
        bench.crash(bench.supervisor(strategy), None).await;
        bench.kill("a").await;
        assert_eq!(bench.log_after(60).await, log);
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_is_repeated_if_its_dependency_fails_meanwhile() {
    let bench = Bench::new();
    bench.crash(bench.supervisor(Strategy::RestForOne), Some(Fault::InitHangs)).await;
    assert_eq!(bench.log_after(2).await, "-c@0 +b@1");
    bench.set_fault(None);
    bench.kill("a").await;
    assert_eq!(bench.log_after(60).await, "+a@2 +b@2 +c@2");
}

#[tokio::test(start_paused = true)]
async fn neither_a_delay_nor_a_slow_start_holds_up_commands_or_shutdown() {
    for strategy in STRATEGIES {
        for fault in [Fault::InitFails, Fault::FactoryHangs, Fault::InitHangs] {
            let bench = Bench::new();
            let supervisor = bench.crash(bench.supervisor(strategy), Some(fault)).await;
            pass(2 * SECOND).await;
            let before = Instant::now();
            assert_eq!(supervisor.call(Children).await.unwrap()[1].pid, None);
            supervisor.call(StartChild(bench.child("d"))).await.unwrap().unwrap();
            assert_eq!(bench.system.shutdown(SECOND).await, Stopped::Drained);
            assert_eq!(Instant::now(), before);
            bench.log_after(0).await;
            assert_eq!(bench.log_after(60).await, "");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_that_has_just_started_terminates_gracefully() {
    let bench = Bench::new();
    let supervisor = bench.crash(bench.supervisor(Strategy::OneForOne), None).await;
    bench.system.wait_for::<Worker>("b").await.unwrap();
    // So it does not learn the result of the start before its stop.
    supervisor.pause();
    supervisor.stop(Stop::graceful(SECOND)).await;
    assert_eq!(bench.log_after(0).await, "+b@1 -c@1 -b@1 -a@1");
}

#[tokio::test(start_paused = true)]
async fn a_killed_supervisor_leaves_no_starting_child() {
    let bench = Bench::new();
    let supervisor = bench.crash(bench.supervisor(Strategy::OneForOne), Some(Fault::InitHangs)).await;
    assert_eq!(bench.log_after(2).await, "+b@1");
    supervisor.stop(Stop::Now).await;
    settle().await;
    assert!(bench.system.servers().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_waiting_child_keeps_its_name_until_it_is_removed() {
    for strategy in STRATEGIES {
        let bench = Bench::new();
        let supervisor = bench.crash(bench.supervisor(strategy), None).await;
        let twin = supervisor.call(StartChild(bench.child("b"))).await.unwrap();
        assert!(matches!(twin, Err(StartError::AlreadyRegistered { .. })));
        let waiting = supervisor.call(Children).await.unwrap().remove(1);
        assert_eq!(waiting.restart_in, Some(990 * MS));
        assert_eq!(supervisor.call(StopChild(waiting.last_pid.unwrap())).await, Ok(true));
        assert_eq!(supervisor.call(StopNamedChild("a".into())).await, Ok(true));
        assert_eq!(supervisor.call(StopNamedChild("b".into())).await, Ok(false));
        pass(60 * SECOND).await;
        assert!(bench.system.whereis::<Worker>("c").is_some());
        assert_eq!(bench.system.servers().len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn an_intensity_limits_delayed_restarts() {
    let bench = Bench::new();
    let limited = bench.supervisor(Strategy::OneForOne).intensity(3, 60 * SECOND);
    let supervisor = bench.crash(limited, Some(Fault::InitFails)).await;
    assert_eq!(bench.log_after(60).await, "+b@1 +b@3 +b@7 -c@7 -a@7");
    assert!(supervisor.ended().await.is_failure());
}

#[tokio::test(start_paused = true)]
async fn the_default_intensity_still_limits_a_sibling_without_backoff() {
    let bench = Bench::new();
    let supervisor = bench.crash(bench.supervisor(Strategy::RestForOne), None).await;
    bench.kill("a").await;
    bench.kill("a").await;
    assert!(!supervisor.is_open());
}

#[tokio::test(start_paused = true)]
async fn a_failed_first_start_is_retried_only_in_the_background() {
    let bench = Bench::new();
    bench.set_fault(Some(Fault::InitFails));
    let supervisor =
        || bench.supervisor(Strategy::RestForOne).child(bench.child("job").restart(Restart::Temporary));
    assert!(bench.system.spawn("supervisor", supervisor()).await.is_err());
    assert_eq!(bench.log_after(0).await, "+a@0 +b@0 -a@0");

    bench.system.spawn("supervisor", supervisor().start_in_background()).await.unwrap();
    assert_eq!(bench.log_after(2).await, "+a@0 +b@0 +b@1");
    bench.set_fault(None);
    assert_eq!(bench.log_after(60).await, "+b@3 +c@3 +job@3");
}

#[tokio::test(start_paused = true)]
async fn a_temporary_child_and_a_malformed_name_are_not_retried() {
    let bench = Bench::new();
    bench.set_fault(Some(Fault::InitFails));
    for (child, survives) in [(bench.child("b").restart(Restart::Temporary), true), (bench.child("#"), false)]
    {
        let supervisor = Supervisor::new(Strategy::OneForOne).backoff(exact()).start_in_background();
        let supervisor = bench.system.spawn_unnamed(supervisor.child(child)).await.unwrap();
        assert_eq!(bench.log_after(60).await.matches('+').count(), 1);
        assert_eq!(supervisor.is_open(), survives);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_during_the_delay_fails_at_once() {
    let system = System::local();
    let supervisor = Supervisor::new(Strategy::OneForOne).child(Child::new("lab", Lab::default));
    system.spawn("supervisor", supervisor.backoff(exact())).await.unwrap();
    let began = Instant::now();
    system.whereis::<Lab>("lab").unwrap().stop(Stop::Now).await;
    settle().await;
    let lab = system.addr::<Lab>(system.node(), "lab");
    assert!(matches!(lab.call(Echo(1)).await, Err(CallError::NoProc { .. })));
    system.wait_for::<Lab>("lab").await.unwrap();
    assert_eq!(lab.call(Echo(1)).await, Ok(1));
    assert_eq!(began.elapsed(), SECOND);
}

#[tokio::test(start_paused = true)]
async fn children_that_fail_together_get_different_delays() {
    let system = System::local();
    let supervisor = Supervisor::new(Strategy::OneForOne).backoff(Backoff::new(SECOND, SECOND));
    let supervisor = system.spawn("supervisor", supervisor).await.unwrap();
    for _ in 0..10 {
        let pid = supervisor.call(StartChild(Child::unnamed(Lab::default))).await.unwrap().unwrap();
        system.instance::<Lab>(&pid).unwrap().stop(Stop::Now).await;
    }
    let children = supervisor.call(Children).await.unwrap();
    let delays: BTreeSet<_> = children.iter().map(|child| child.restart_in.unwrap()).collect();
    assert!(delays.len() > 1);
}

#[tokio::test(start_paused = true)]
async fn a_sibling_without_backoff_can_wait_for_the_delayed_child() {
    let bench = Bench::new();
    bench.crash(bench.supervisor(Strategy::OneForOne).child(bench.client()), None).await;
    bench.kill("client").await;
    assert_eq!(bench.log_after(60).await, "+b@1 +client@1");
}

#[tokio::test(start_paused = true)]
async fn an_added_child_can_wait_for_the_delayed_child() {
    for strategy in STRATEGIES {
        let bench = Bench::new();
        let supervisor = bench.crash(bench.supervisor(strategy), None).await;
        let pid = supervisor.call(StartChild(bench.client())).await.unwrap().unwrap();
        assert_eq!(bench.system.whereis::<Worker>("client").unwrap().pid(), &pid);
        assert_eq!(bench.began.elapsed().as_secs(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_added_child_that_cannot_start_holds_up_no_restart_and_is_removed() {
    let bench = Bench::new();
    let supervisor = bench.crash(bench.supervisor(Strategy::OneForOne), None).await;
    let hanging = Child::with("d", pending::<Result<Worker, InitError>>).backoff(exact());
    let started = supervisor.call(StartChild(hanging)).timeout(60 * SECOND).await.unwrap();
    assert!(matches!(started, Err(StartError::Timeout)));
    let started = supervisor.call(StartChild(bench.child("#"))).await.unwrap();
    assert!(matches!(started, Err(StartError::Name { .. } | StartError::Reserved { .. })));
    assert_eq!(bench.log_after(60).await, "+b@1 +#@10");
    assert_eq!(supervisor.call(Children).await.unwrap().len(), 3);
}

#[test]
fn a_supervisor_can_be_shared_between_threads() {
    fn is_shareable<T: Send + Sync>() {}
    is_shareable::<Supervisor>();
}
