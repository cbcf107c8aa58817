//! After `shutdown`, another service can open the voter's file at once.

use std::sync::Arc;
use std::time::Duration;

use lock::{Locks, Service, Voters};
use netkernel::Net;
use sim::{MeshNode, Simulation};
use storage::{DatabaseError, DatabaseFile};

use crate::common::{LEASE, SECOND};

#[test]
fn a_shutdown_unlocks_the_file_while_it_is_reopened() {
    let simulation = Simulation::new(|world| async move {
        let nodes = world.start(3, voter).await?;
        world.fail_syncs("n1");
        let stays_locked = nodes.on("n1", move |node| async move {
            let (service, locks) = &*node;
            let shutdown = async {
                until(|| !is_locked()).await;
                world.repair_disk("n1");
                until(is_locked).await;
                service.shutdown().await;
                is_locked()
            };
            tokio::join!(shutdown, locks.write("billing").within(SECOND).into_future()).0
        });
        assert!(!stays_locked.await?);
        Ok(())
    });
    simulation.self_check(0).run(0..3);
}

async fn voter(node: MeshNode) -> sim::Result<(Service, Locks)> {
    let kernel = node.bind().await?;
    let service = Service::new(Arc::new(kernel.clone()), Some("/data".into()));
    kernel.serve(service.dispatch());
    for (id, address) in node.members() {
        kernel.connect(&id, &address);
    }
    node.register(kernel, || Box::pin(async {}));
    let locks = service.open(&Voters::new(["n1", "n2", "n3"])?, LEASE, 30 * SECOND).await?;
    Ok((service, locks))
}

fn is_locked() -> bool {
    let opened = DatabaseFile::open("/data/locks.redb".as_ref(), 1 << 20, |_| Ok(()));
    matches!(opened, Err(DatabaseError::InUse { .. }))
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
