//! Addresses by message type.

use genserver::macros::server;
use genserver::{
    CallError, CastFailure, Cx, HandleCall, HandleCast, Info, Outcome, Recipient, ReplyRecipient, ReplyTo,
    Routes, Stop, System,
};

use crate::common::network::on_each_network;
use crate::common::{Lab, Log, Logged, settle};

/// A server of the macro, which shares `Log` and `Logged` with `Lab`.
#[derive(Default)]
struct Sum {
    sum: u64,
    downs: u64,
}

#[server]
impl Sum {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<Log>().call::<Logged>();
    }

    async fn info(&mut self, info: Info) {
        self.downs += u64::from(matches!(info, Info::Down(_)));
    }

    async fn downs(&mut self) -> u64 {
        self.downs
    }

    async fn visit(
        &mut self,
        log: Recipient<Log>,
        logged: ReplyRecipient<Logged>,
        cx: &mut Cx<Self>,
    ) -> Vec<u64> {
        cx.monitor(&log);
        log.cast(Log(7)).await.unwrap();
        logged.call(Logged).await.unwrap()
    }
}

impl HandleCast<Log> for Sum {
    async fn cast(&mut self, Log(number): Log, _cx: &mut Cx<Self>) -> Outcome {
        self.sum += number;
        Outcome::Continue
    }
}

impl HandleCall<Logged> for Sum {
    async fn call(&mut self, _: Logged, reply: ReplyTo<Vec<u64>>, _cx: &mut Cx<Self>) -> Outcome {
        reply.send(vec![self.sum])
    }
}

#[test]
fn one_list_holds_local_and_remote_servers_of_different_types() {
    on_each_network(|network| async move {
        let (a, b) = network.pair().await;
        b.system.spawn("sum", Sum::default()).await.unwrap();
        let lab = a.system.whereis::<Lab>("lab").unwrap();
        let sum = a.system.addr::<Sum>(&b.id(), "sum");
        let logs: [Recipient<Log>; 2] = [lab.clone().into(), sum.clone().into()];
        for log in &logs {
            log.cast(Log(1)).await.unwrap();
            log.try_cast(Log(2)).unwrap();
        }
        assert_eq!(logs[0], lab.addr().into());
        assert_ne!(logs[0], logs[1]);
        assert_eq!(format!("{:?}", logs[1]), "Recipient(sum@b)");
        let readers: [ReplyRecipient<Logged>; 2] = [lab.into(), sum.into()];
        assert_eq!(readers[0].call(Logged).await, Ok(vec![1, 2]));
        assert_eq!(readers[1].call(Logged).await, Ok(vec![3]));
    });
}

#[test]
fn another_node_can_use_and_monitor_a_recipient() {
    on_each_network(|network| async move {
        let (a, b) = network.pair().await;
        b.system.spawn("sum", Sum::default()).await.unwrap();
        let sum = a.system.addr::<Sum>(&b.id(), "sum");
        for node in [&a, &b] {
            let lab = node.system.whereis::<Lab>("lab").unwrap();
            assert_eq!(sum.visit(lab.clone().into(), lab.clone().into()).await, Ok(vec![7]));
            lab.stop(Stop::Now).await;
        }
        settle().await;
        assert_eq!(ReplyRecipient::from(sum).call(SumDowns).await, Ok(2));
    });
}

#[tokio::test(start_paused = true)]
async fn only_a_named_recipient_follows_a_restart() {
    let system = System::local();
    let first = system.spawn("lab", Lab::default()).await.unwrap();
    let instance = Recipient::from(first.clone());
    let log = Recipient::named::<Lab>(&system, "lab");
    let logged = ReplyRecipient::named::<Lab>(&system, "lab");
    first.stop(Stop::Now).await;
    assert!(matches!(log.cast(Log(1)).await.unwrap_err().reason(), CastFailure::NoProc { .. }));
    assert!(matches!(logged.call(Logged).await, Err(CallError::NoProc { .. })));

    system.spawn("lab", Lab::default()).await.unwrap();
    assert!(matches!(instance.cast(Log(2)).await.unwrap_err().reason(), CastFailure::Exited { .. }));
    log.cast(Log(3)).await.unwrap();
    assert_eq!(logged.call(Logged).await, Ok(vec![3]));
}

#[tokio::test(start_paused = true)]
async fn a_full_mailbox_returns_the_message() {
    let lab = System::local().spawn("lab", Lab::default()).mailbox(1).await.unwrap();
    lab.pause();
    let log = Recipient::from(lab);
    log.try_cast(Log(1)).unwrap();
    let error = log.cast(Log(2)).await.unwrap_err();
    assert_eq!(*error.reason(), CastFailure::Busy);
    assert_eq!(error.into_message(), Log(2));
}
