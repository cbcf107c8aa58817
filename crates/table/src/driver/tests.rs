//! A driver whose disk fails.

use std::io;

use genserver::{Located, System};

use super::*;
use crate::catalog::Catalog;
use crate::definition::Definition;
use crate::key::Key;
use crate::proto::{Batch, Copies, Stored};
use crate::settings::Settings;
use crate::store::Reader;

/// A disk that fails permanently in the middle of a commit.
#[derive(Debug)]
struct Broken;

impl Store for Broken {
    fn load(&self, _entry: &mut Reader<'_>) -> Result<(), StoreError> {
        self.commit(&Batch::default())
    }

    fn commit(&self, _batch: &Batch) -> Result<(), StoreError> {
        Err(StoreError::Unsure { path: "people.table".into(), source: Arc::new(io::Error::other("broken")) })
    }
}

struct Alone(NodeId);

impl Locate for Alone {
    fn locate(&self, _key: &[u8], _count: usize) -> Located {
        Located { nodes: vec![self.0.clone()], layout: [0; 32] }
    }
}

#[tokio::test(start_paused = true)]
async fn a_table_is_closed_though_its_disk_cannot_be_read_any_more() {
    let (system, settings) = (System::local(), Settings { tag: "text".to_owned(), copies: 1 });
    let (me, (events, mut inbox)) = (system.node().clone(), mpsc::channel(8));
    let raw = Arc::new(Raw::new(
        Catalog::new(system, None),
        "people".to_owned(),
        Definition::first(settings),
        events,
    ));
    let machine = Machine::new(me.clone(), 1, Stored::default()).expect("nothing is stored");
    let driver = Driver::new(Arc::clone(&raw), machine, Some(Arc::new(Broken)));
    let placing = watch::Sender::new(Some(Arc::new(Alone(me)) as Arc<dyn Locate>));
    let stop = CancellationToken::new();
    let (key, copies) = (Key::row("ada").expect("a key"), Copies::One);
    let set = Request::Set { key, value: "countess".into(), expires_in: None, replaces: None, copies };
    let client = async {
        let outcome = raw.request(set, Duration::from_secs(5)).await;
        stop.cancel();
        outcome
    };
    let both = async { tokio::join!(client, driver.run(&mut inbox, placing.subscribe(), stop.clone())) };
    let (outcome, ()) = tokio::time::timeout(Duration::from_secs(60), both).await.expect("it is closed");
    assert!(outcome.is_err());
}
