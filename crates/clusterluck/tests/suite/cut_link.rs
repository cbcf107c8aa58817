//! Two members have no link, and a third reaches both.

#[cfg(all(feature = "durable", feature = "locks"))]
mod quorums;
mod sent_calls;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clusterluck::genserver::trace::{self, TraceContext};
use clusterluck::genserver::{CallError, Executed};
use clusterluck::keyed::Keyed;
use clusterluck::sim::workload::{self, Probe};
use clusterluck::sim::{self, Nodes, SECOND, Simulation, World};
use clusterluck::{Builder, Cluster, RegisterError, client};
use tokio::time::{Instant, sleep};

use crate::traces::{Which, Witness};

/// Cuts a link: it falls silent in even seeds, and closes in odd ones.
fn cut(world: &World, one: &str, other: &str) {
    match world.seed() % 2 {
        0 => world.partition_partly([one, other]),
        _ => world.close_link(one, other),
    }
}

/// The outcomes of a load, each with the time at which it began and how long it took.
#[derive(Clone)]
struct Calls<E>(Arc<Mutex<Vec<Called<E>>>>);

type Called<E> = (Duration, Duration, Option<E>);

impl<E: Debug + Clone + Send + 'static> Calls<E> {
    fn new() -> Self {
        Self(Arc::default())
    }

    /// Makes a call five times a second on each machine. Its argument counts the machine's calls.
    fn make<S, F>(&self, nodes: &Nodes<S>, call: fn(Arc<S>, u64) -> F)
    where
        S: Send + Sync + 'static,
        F: Future<Output = Result<(), E>> + Send + 'static,
    {
        let calls = self.clone();
        nodes.each(move |service| {
            let (calls, world) = (calls.clone(), World::current().unwrap());
            async move {
                for number in 0..1_000_000 {
                    let began = world.elapsed();
                    let error = call(Arc::clone(&service), number).await.err();
                    calls.0.lock().unwrap().push((began, world.elapsed().saturating_sub(began), error));
                    sleep(SECOND / 5).await;
                }
            }
        });
    }

    /// Asserts that the calls went on, and that none was slow once a cut was a second old. Returns the errors.
    #[track_caller]
    fn errors(&self, cut_at: Duration, callers: usize) -> Vec<E> {
        let calls = self.0.lock().unwrap();
        assert!(calls.len() > 60 * callers, "{} calls", calls.len());
        for (began, took, error) in &*calls {
            let is_early = *began < cut_at + SECOND;
            // A keyed call that is lost on the link waits for its deadline.
            let early_limit = if error.is_some() { 6 * SECOND } else { 3 * SECOND };
            assert!(*took < if is_early { early_limit } else { SECOND }, "{took:?} at {began:?}: {error:?}");
            assert!(is_early || error.is_none(), "at {began:?}: {error:?}");
        }
        calls.iter().filter_map(|(.., error)| error.clone()).collect()
    }
}

/// Asserts what `doctor` reports as `no-way`: both nodes are up, and have no session with each other.
async fn assert_is_cut<T: Send + Sync + 'static>(
    nodes: &Nodes<(Cluster, T)>,
    [one, other]: [&str; 2],
) -> sim::Result {
    for (node, other) in [(one, other.to_owned()), (other, one.to_owned())] {
        let seen = nodes.on(node, move |node| async move {
            let peers = node.0.servers().net().unwrap().peers();
            let is_connected = peers.iter().any(|peer| peer.connected && peer.id.as_str() == other);
            (is_connected, node.0.view().members().iter().all(gossip::Member::is_up))
        });
        assert_eq!(seen.await?, (false, true));
    }
    Ok(())
}

async fn start(builder: Builder) -> sim::Result<(Cluster, Keyed<Witness>)> {
    let cluster = builder.keyed("witnesses", |_: &str| Witness).start().await?;
    let witnesses = cluster.keyed("witnesses");
    Ok((cluster, witnesses))
}

/// Calls a key of `owner`, and returns the outcome and how long it took.
async fn call(
    nodes: &Nodes<(Cluster, Keyed<Witness>)>,
    from: &str,
    owner: &'static str,
) -> (Result<(), CallError>, Duration) {
    let called = nodes.on(from, move |node: Arc<(Cluster, Keyed<Witness>)>| async move {
        let mut keys = (0..1_000).map(|number| node.1.key(number.to_string()));
        let key = keys.find(|key| key.owner().is_some_and(|node| node.as_str() == owner)).unwrap();
        let began = Instant::now();
        (key.call(Which).timeout(20 * SECOND).await.map(drop), began.elapsed())
    });
    called.await.unwrap()
}

/// Calls the next of a few keys, in a trace.
async fn call_in_trace(witnesses: Keyed<Witness>, number: u64) -> Result<(), CallError> {
    let context = TraceContext::new([0x4b; 16], [0xb7; 8], 1);
    let seen = trace::run(context, witnesses.key((number % 7).to_string()).call(Which)).await?;
    assert_eq!(seen, context.map(|context| context.to_string()));
    Ok(())
}

#[test]
fn keyed_servers_are_called_through_a_third_member_while_a_link_is_cut() {
    let simulation = Simulation::new(|world| async move {
        let nodes = world.start(3, start).await?;
        let clients =
            world.start(1, |builder: client::Builder| async { Ok(builder.connect().await?) }).await?;
        let calls = Calls::new();
        calls.make(&nodes, |node, number| call_in_trace(node.1.clone(), number));
        calls.make(&clients, |client, number| call_in_trace(client.keyed("witnesses"), number));
        world.run_for(2 * SECOND).await;
        let cut_at = world.elapsed();
        cut(&world, "n1", "n2");
        cut(&world, "c1", "n2");
        // Each link is used at once, so that the load finds none whose cut is still unnoticed.
        let first = |from, owner| call(&nodes, from, owner);
        let by_client = clients.on("c1", |client| async move {
            let keys = (0..1_000).map(|number| client.keyed::<Witness>("witnesses").key(number.to_string()));
            let mut keys = keys.filter(|key| key.owner().is_some_and(|node| node.as_str() == "n2"));
            keys.next().unwrap().call(Which).await.map(drop)
        });
        let (one, other, third) = tokio::join!(first("n1", "n2"), first("n2", "n1"), by_client);
        world.run_for(20 * SECOND).await;
        assert_is_cut(&nodes, ["n1", "n2"]).await?;
        world.heal();
        world.run_for(6 * SECOND).await;
        // A message that was written to a silent link may still arrive, so it is not sent again.
        let errors = calls
            .errors(cut_at, 4)
            .into_iter()
            .chain([one.0, other.0, third?].into_iter().filter_map(Result::err));
        for error in errors {
            assert!(error.executed() == Executed::Maybe, "{error}");
        }
        let is_relayed = |node: Arc<(Cluster, _)>| async move {
            node.0.servers().net().unwrap().is_relayed(&"n2".parse().unwrap())
        };
        assert!(!nodes.on("n1", is_relayed).await?);
        Ok(())
    });
    simulation.self_check(1).run(0..2);
}

#[test]
fn keys_move_across_a_cut_link_and_run_once() {
    let simulation = Simulation::new(|world| async move {
        let service =
            |builder: Builder| async { Ok((builder.keyed("probes", Probe::new).start().await?, ())) };
        let nodes = world.start(4, service).await?;
        nodes.each(|node| {
            let mut events = node.0.keyed_servers().events();
            async move {
                while let Ok(Some(event)) = events.recv().await {
                    assert!(!matches!(event, keyed::Event::Unagreed { .. }), "{event:?}");
                }
            }
        });
        world.run_for(2 * SECOND).await;
        // The first messages on the cut link are those that ask who has which key.
        cut(&world, "n1", "n2");
        world.shutdown("n4").await;
        nodes.each(|node| workload::keyed(node.0.keyed("probes")));
        world.run_for(6 * SECOND).await;
        world.restart("n4");
        world.run_for(6 * SECOND).await;
        let mut keys = BTreeSet::new();
        for name in nodes.names() {
            for key in
                nodes.on(&name, |node| async move { node.0.keyed_servers().active_keys("probes") }).await?
            {
                assert!(keys.insert(key), "a key runs twice");
            }
        }
        assert_eq!(keys.len(), 12);
        world.run_for(8 * SECOND).await;
        assert_is_cut(&nodes, ["n1", "n2"]).await
    });
    simulation.self_check(0).run(0..2);
}

#[test]
fn another_member_takes_over_from_a_relay_that_dies() {
    let simulation = Simulation::new(|world| async move {
        let nodes = world.start(4, start).await?;
        world.run_for(2 * SECOND).await;
        world.close_link("n1", "n2");
        for relay in ["n3", "n4"] {
            call(&nodes, "n1", "n2").await.0?;
            world.crash(relay);
            let (_may_be_lost, took) = call(&nodes, "n1", "n2").await;
            // A lost call ends when the relay is declared down, or with its session.
            assert!(took < 9 * SECOND, "{took:?}");
            call(&nodes, "n1", "n2").await.0?;
            world.restart(relay);
            world.run_for(6 * SECOND).await;
        }
        Ok(())
    });
    simulation.self_check(0).run(0..1);
}

#[test]
fn a_name_is_not_registered_at_an_owner_that_cannot_monitor_its_server() {
    let simulation = Simulation::new(|world| async move {
        let service = |builder: Builder| async {
            let cluster = builder.start().await?;
            Ok((cluster.spawn_names()?, cluster))
        };
        let nodes = world.start(3, service).await?;
        world.run_for(2 * SECOND).await;
        world.close_link("n1", "n2");
        let rejected = nodes.on("n1", |node| async move {
            let (server, mut rejected) = (node.1.spawn("witness", Witness).await.unwrap(), 0);
            for name in (0..9).map(|number| number.to_string()) {
                let registered = node.0.register(&name, &server).await;
                assert!(matches!(registered, Ok(()) | Err(RegisterError::Owner(_))), "{registered:?}");
                sleep(SECOND / 2).await;
                assert_eq!(node.0.whereis::<Witness>(&name).await.unwrap().is_some(), registered.is_ok());
                rejected += u32::from(registered.is_err());
            }
            rejected
        });
        assert!(rejected.await? > 0);
        Ok(())
    });
    simulation.self_check(0).run(0..1);
}

#[test]
fn a_call_still_waits_for_the_successor_of_a_silent_owner() {
    let simulation = Simulation::new(|world| async move {
        let nodes = world.start(3, start).await?;
        world.run_for(2 * SECOND).await;
        world.partition(["n2"]);
        world.reset_connections("n2");
        world.run_for(SECOND / 10).await;
        call(&nodes, "n1", "n2").await.0?;
        world.heal();
        Ok(())
    });
    simulation.self_check(0).run(0..3);
}

#[tier::slow]
#[test]
fn calls_succeed_again_after_a_silence_that_the_sessions_outlast() {
    let simulation = Simulation::new(|world| async move {
        let nodes = world.start(4, start).await?;
        world.run_for(2 * SECOND).await;
        world.partition_one_way(["n3"]);
        world.run_for(6 * SECOND + Duration::from_millis(world.random().below(2_000))).await;
        world.heal();
        world.run_for(15 * SECOND).await;
        for from in ["n1", "n2", "n4"] {
            call(&nodes, from, "n3").await.0?;
        }
        Ok(())
    });
    simulation.self_check(0).run(0..12);
}
