//! The state machine and the file under openraft's storage suite.

use std::path::Path;

use consensus::ReplicaId;
use consensus::testing::check_storage;
use storage::sim;

use super::*;

/// Stores a checkpoint whenever the suite asks for the stored state.
struct Checkpointing(VoterState);

impl StateMachine for Checkpointing {
    type Snapshot = Bytes;

    fn applied(&self) -> consensus::Applied {
        self.0.applied()
    }

    fn apply(&self, entry: &Entry) -> Bytes {
        self.0.apply(entry)
    }

    fn stored(&self) -> BoxFuture<'_, io::Result<Option<Snapshot<Bytes>>>> {
        Box::pin(async {
            if self.applied().position.is_some() {
                self.0.checkpoint().await?;
            }
            self.0.stored().await
        })
    }

    fn install(&self, snapshot: Snapshot<Bytes>) -> BoxFuture<'_, io::Result<()>> {
        self.0.install(snapshot)
    }
}

#[tokio::test(start_paused = true)]
async fn the_storage_suite_of_openraft_passes() {
    check_storage(|| {
        let _process = sim::Disk::new(1).mount().enter();
        let (disk, stored) = Disk::open(Some(Path::new("/locks.redb")), ReplicaId(1)).unwrap();
        let state = VoterState::new(disk, stored, Duration::MAX).unwrap();
        (Arc::<Disk>::clone(&state.disk), Arc::new(Checkpointing(state)))
    })
    .await;
}

#[test]
fn earlier_voters_are_known_and_bounded() {
    let mut agreed = Agreed::default();
    let node = |id: u64| NodeId::new(format!("n{id}")).unwrap();
    let voters = |first: u64| -> BTreeSet<NodeId> { (first..first + 3).map(node).collect() };
    for first in 0..20 {
        let nodes = (first..first + 3).map(|id| (ReplicaId(id), node(id))).collect();
        agreed.remember(&Membership { voters: vec![(first..first + 3).map(ReplicaId).collect()], nodes });
    }
    assert_eq!((agreed.voters(), agreed.voters.len()), (voters(19), EARLIER_MAX));
    assert!(agreed.knows(&voters(4)) && !agreed.knows(&voters(3)));
}
