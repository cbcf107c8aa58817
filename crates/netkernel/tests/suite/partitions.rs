//! Kernels on simulated machines, each with a clock and a runtime of its own.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netkernel::testing::{self, Recorder};
use netkernel::{
    Address, CallError, Config, Dispatch, DownReason, Kernel, Net, Noise, Peer, PeerEvent, Refusal,
    Responder, ServerName,
};
use sim::{Machine, Nodes, Simulation, World};

use crate::common::{SECOND, cookie, id, next, server};

struct Echo;

impl Dispatch for Echo {
    fn cast(&self, _from: &Arc<Peer>, _server: &ServerName, _body: Bytes) -> Result<(), Refusal> {
        Ok(())
    }

    fn call(&self, _from: &Arc<Peer>, _server: &ServerName, body: Bytes, responder: Responder) {
        responder.reply(body);
    }
}

fn address(name: &str) -> Address {
    Address::new(name, 7_022).unwrap()
}

/// A kernel that has the name of its machine.
async fn bind(machine: Machine) -> sim::Result<Kernel> {
    let name = machine.name();
    let config = Config::builder(id(&name), Noise::new(&cookie(false)));
    Ok(Kernel::bind(config.transport(machine.transport()).listen(address(&name)).build()?).await?)
}

fn in_a_world<F: Future<Output = sim::Result> + 'static>(test: impl Fn(World) -> F + Send + Sync + 'static) {
    Simulation::new(test).self_check(0).run(0..1);
}

/// The machines `c1` and `c2`, which dial each other.
async fn pair(world: &World) -> sim::Result<Nodes<Kernel>> {
    let program = |machine: Machine| async {
        let other = if machine.name() == "c1" { "c2" } else { "c1" };
        let kernel = bind(machine).await?;
        kernel.serve(Arc::new(Echo));
        kernel.connect(&id(other), &address(other));
        Ok(kernel)
    };
    world.start(2, program).await
}

async fn echo(kernel: &Kernel, timeout: Duration) -> Result<Bytes, CallError> {
    kernel.call(&id("c2"), &server("echo"), Bytes::from("hello"), timeout).await
}

/// A partition is noticed within the heartbeat's time, and once it has healed there is one session again.
fn survives(partition: fn(&World)) {
    in_a_world(move |world| async move {
        let nodes = pair(&world).await?;
        let survived = nodes.on("c1", move |kernel| async move {
            echo(&kernel, 10 * SECOND).await?;
            world.run_for(SECOND).await;
            let mut events = kernel.events();
            partition(&world);
            let begun = tokio::time::Instant::now();
            assert_eq!(echo(&kernel, 60 * SECOND).await, Err(CallError::LinkDown));
            // A call is pending: 2 s of silence, a second until the next look, a probe, 5 s for its answer; and where the peer is
            // heard, up to 2 s in which it may have sent a heartbeat of its own.
            assert!(begun.elapsed() <= 10 * SECOND, "{:?}", begun.elapsed());
            let down = next(&mut events, |event| matches!(event, PeerEvent::Down { .. })).await;
            assert!(matches!(
                down,
                PeerEvent::Down { reason: DownReason::Silent | DownReason::LinkLost, .. }
            ));
            world.run_for(40 * SECOND).await;
            world.heal();
            echo(&kernel, 30 * SECOND).await?;
            world.run_for(5 * SECOND).await;
            let peer = &kernel.peers()[0];
            assert_eq!((peer.connected, peer.sessions), (true, 1));
            Ok(())
        });
        survived.await?
    });
}

#[test]
fn a_kernel_over_the_simulated_network_is_a_net() {
    in_a_world(|world| async move {
        let (nodes, recorder) = (world.start(2, bind).await?, Arc::new(Recorder::default()));
        let served = Arc::clone(&recorder);
        let other = nodes.on("c2", |kernel| async move {
            kernel.serve(served);
            kernel
        });
        let other = other.await?;
        let checked = nodes.on("c1", |kernel| async move {
            kernel.serve(Arc::new(Echo));
            testing::net(&*kernel, &*other, &recorder).await;
        });
        Ok(checked.await?)
    });
}

#[test]
fn a_symmetric_partition_is_noticed_and_healed() {
    survives(|world| world.partition(["c1"]));
}

#[test]
fn a_one_way_partition_towards_the_peer_is_noticed_and_healed() {
    survives(|world| world.partition_one_way(["c1"]));
}

#[test]
fn a_one_way_partition_from_the_peer_is_noticed_and_healed() {
    survives(|world| world.partition_one_way(["c2"]));
}

#[test]
fn a_host_that_crashes_and_comes_back_is_reached_again() {
    in_a_world(|world| async move {
        let nodes = pair(&world).await?;
        let call = |timeout| nodes.on("c1", move |kernel| async move { echo(&kernel, timeout).await });
        call(10 * SECOND).await??;
        world.crash("c2");
        for _ in 0..5 {
            call(SECOND).await?.unwrap_err();
        }
        world.restart("c2");
        world.run_for(30 * SECOND).await;
        call(10 * SECOND).await??;
        Ok(())
    });
}
