//! Clusters whose nodes declare their program before they open the store, and so learn whether it is refused.
//! The tests of the crate `workflow` use them too.

use std::sync::Arc;

use durable::{Error, Member, OpenError, Problem, Rule, Service, Settings, Store};
use sim::{SECOND, World};

use crate::node::{self, Builder};

/// What a program declares.
pub(crate) type Declare = Arc<dyn Fn(&Service) -> sim::Result + Send + Sync>;

/// Its process stays up if `open` fails, so that a test can read the error.
pub(crate) struct Node {
    member: Member,
    opened: Result<Store, OpenError>,
}

/// The program of the next start, and a backup to restore before it.
pub(crate) type Fleet = crate::simulated::Site<Node, (Declare, Option<Arc<Vec<u8>>>)>;

impl Node {
    pub(crate) fn store(&self) -> Store {
        self.opened.as_ref().unwrap().clone()
    }

    /// Waits until it is ready, or returns why its build is refused.
    async fn verdict(&self) -> Result<(), String> {
        if let Err(OpenError::Refused { reason }) = &self.opened {
            return Err(reason.clone());
        }
        let store = self.store();
        let Err(error) = store.ready(10 * SECOND).await else { return Ok(()) };
        let reason = refusal(&store).unwrap_or_else(|| panic!("it is neither ready nor refused: {error}"));
        assert!(error.to_string().contains(&reason), "`ready` lacks the reason `{reason}`: {error}");
        Err(reason)
    }
}

impl Fleet {
    pub(crate) async fn found(world: &World, count: usize, program: Declare) -> sim::Result<Self> {
        let fleet = Self::boot(world, count, (program, None)).await?;
        for node in world.members() {
            fleet.verdict(&node).await?;
        }
        Ok(fleet)
    }

    /// One node, whose store is writable at once. It may be refused.
    pub(crate) async fn restore(world: &World, program: Declare, backup: Vec<u8>) -> sim::Result<Self> {
        let fleet = Self::boot(world, 1, (program, Some(Arc::new(backup)))).await?;
        fleet.change_setup(|(_, backup)| *backup = None);
        Ok(fleet)
    }

    async fn boot(world: &World, count: usize, setup: (Declare, Option<Arc<Vec<u8>>>)) -> sim::Result<Self> {
        Self::with_setup(world, count, setup, |builder: Builder, (declare, backup)| async move {
            let member = node::start(builder).await?;
            let settings = Settings::default().shards(SHARDS);
            if let Some(backup) = backup {
                let id = member.caller().system().node().clone();
                let writable = settings.clone().without(Some(Rule::RestoreReadOnly));
                durable::restore(&backup[..], "/data".as_ref(), &id, &writable, drop)?;
            }
            declare(&member)?;
            Ok(Node { opened: member.open(settings).await, member })
        })
        .await
    }

    /// Waits until the node is ready, or returns why its build is refused.
    pub(crate) async fn verdict(&self, node: &str) -> Result<(), String> {
        self.on(node, async |node| node.verdict().await).await.unwrap()
    }

    /// Shuts a node down, and starts it with this program.
    pub(crate) async fn replace(&self, node: &str, program: &Declare) -> Result<(), String> {
        self.change_setup(|(next, _)| *next = Arc::clone(program));
        self.world.shutdown(node).await;
        self.world.restart(node);
        self.verdict(node).await
    }

    /// A rolling deploy, which stops at a refused node.
    pub(crate) async fn roll_out(&self, program: &Declare) -> Result<(), String> {
        for node in self.world.members() {
            self.replace(&node, program).await?;
            self.world.run_for(SECOND).await;
        }
        Ok(())
    }

    /// Runs on the first node.
    pub(crate) async fn run<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        body: impl FnOnce(Store) -> F + Send + 'static,
    ) -> T {
        self.on("n1", |node| body(node.store())).await.unwrap()
    }

    pub(crate) async fn has_opened(&self, node: &str) -> bool {
        self.on(node, async |node| node.opened.is_ok()).await.unwrap()
    }

    pub(crate) async fn take_backup(&self) -> Vec<u8> {
        let read = async |node: Arc<Node>| {
            let mut backup = node.member.caller().backup().await.unwrap();
            let mut file = Vec::new();
            while let Some(chunk) = backup.chunk().await.unwrap() {
                file.extend(chunk);
            }
            file
        };
        self.on("n1", read).await.unwrap()
    }
}

/// Why this node's build is refused.
pub(crate) fn refusal(store: &Store) -> Option<String> {
    store.status()?.problems.into_iter().find_map(|problem| match problem {
        Problem::Refused { reason } => Some(reason),
        _ => None,
    })
}

/// Executes each `durable accept KIND ID` that a refusal names, as an operator would.
pub(crate) async fn accept(store: &Store, reason: &str) -> Result<(), Error> {
    let commands = Vec::from_iter(reason.split("clusterluck durable accept ").skip(1));
    assert!(!commands.is_empty(), "it names no command: {reason}");
    for command in commands {
        let (kind, rest) = command.split_once(' ').unwrap();
        store.accept(kind, &rest[..8]).await?;
    }
    Ok(())
}

const SHARDS: u16 = 2;
