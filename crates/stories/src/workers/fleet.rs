//! The workers' machines, and their faults beyond those of the nemesis.

use std::time::Duration;

use clusterluck::durable::Caller;
use clusterluck::sim::{self, Nodes, SECOND};
use clusterluck::worker::Connected;
use clusterluck::{client, host};

use super::check::Contact;
use super::load::Load;
use super::service::{self, WORK};

pub(super) struct Fleet {
    load: Load,
    workers: Nodes<Connected>,
}

impl Fleet {
    pub(super) async fn start(load: &Load) -> sim::Result<Self> {
        let shared = load.clone();
        let workers = load.world.start(2, move |builder| start_worker(shared.clone(), builder)).await?;
        Ok(Self { load: load.clone(), workers })
    }

    /// Kills, drains or cuts off one worker. The nemesis alone rarely silences a worker for long enough to lose it.
    pub(super) async fn disturb(&self) {
        let world = &self.load.world;
        let mut random = world.random();
        let names = self.workers.names();
        let name = random.pick(&names).expect("no worker is removed");
        self.load.rest(3_000).await;
        match random.below(6) {
            0 => world.partition([name]),
            1 => world.partition_one_way([name]),
            2 => world.pause(name),
            3 => return self.replace(name),
            _ => return self.drain(name, Duration::from_millis(random.below(3_000))).await,
        }
        world.run_for(CUT_OFF).await;
        // The nemesis may be waiting for its shutdown.
        world.resume(name);
    }

    async fn drain(&self, name: &str, within: Duration) {
        let drain = self.workers.on(name, move |worker| async move {
            if worker.drain(within).await.is_err() {
                host::reached(INTERRUPTED);
            }
        });
        if drain.await.is_ok() {
            self.replace(name);
        }
    }

    fn replace(&self, name: &str) {
        self.load.world.kill(name);
        self.load.world.restart(name);
    }
}

async fn start_worker(load: Load, builder: client::Builder) -> sim::Result<Connected> {
    let process = {
        let now = load.world.elapsed();
        let contacts = &mut load.shared().observed.contacts;
        contacts.push(vec![Contact { sent: now, answered: now }]);
        contacts.len() - 1
    };
    let worker = builder.connect_worker(service::worker(&load, process)).await?;
    let store = worker.client().durable_store();
    store.system().tasks("the probe").spawn(probe(load, process, store.clone()));
    Ok(worker)
}

/// Records when a worker's process can reach the queue, so that the checker need not trust the queue's verdict on it.
async fn probe(load: Load, process: usize, store: Caller) {
    loop {
        load.world.run_for(2 * SECOND).await;
        let sent = load.world.elapsed();
        if let Ok(queue) = store.get(WORK).describe().await {
            let answered = load.world.elapsed();
            let observed = &mut load.shared().observed;
            observed.contacts[process].push(Contact { sent, answered });
            let granted = queue.permits.iter().filter(|permit| !permit.is_reinstated).count();
            observed.most_permits = observed.most_permits.max(granted as u64);
        }
    }
}

pub(super) const INTERRUPTED: &str = "a drain interrupts a task";
/// The queue waits 10 s. Then a run has time to begin another attempt, or to undo its task and be resumed.
const CUT_OFF: Duration = Duration::from_secs(14);
