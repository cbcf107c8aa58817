//! The cut of a backup, and of an export.

use durable::seams::export::{BackupReader, Selection};
use durable::{Backup, Store};
use sim::SECOND;
use tokio::time::{Instant, timeout};

use super::builds::on_build;
use super::shelf::{KIND, Shelf, Step, Steps, build, kind};

pub(super) async fn keys(mut export: Backup, selection: &Selection) -> Vec<String> {
    let mut file = Vec::new();
    while let Some(chunk) = export.chunk().await.unwrap() {
        file.extend(chunk);
    }
    let (mut reader, mut keys) = (BackupReader::begin(&file[..]).unwrap(), Vec::new());
    while !reader.is_complete() {
        keys.extend(reader.pieces(selection).unwrap().iter().map(|piece| piece.key.name().to_owned()));
    }
    keys
}

/// Its reader stalls at each millisecond of its beginning in turn. A write that is acknowledged between the first snapshot and the
/// last could cause one that only the last has.
#[test]
fn no_write_is_acknowledged_between_the_snapshots_and_a_stalled_backup_delays_it_briefly() {
    on_build(3, build(kind), |site| async move {
        site.with(async |store: Store| {
            let selection = Selection { kinds: vec![KIND.to_owned()], ..Selection::default() };
            for stall_ms in 1..200 {
                let mut beginning = Box::pin(store.backup());
                let is_stalled = timeout(stall_ms * SECOND / 1_000, &mut beginning).await.is_err();
                assert!(is_stalled, "no write was held back");
                let (key, began) = (stall_ms.to_string(), Instant::now());
                store.kind::<Shelf>(KIND).key(&key).call(Steps(vec![Step::Push(1)])).await.unwrap();
                let waited = began.elapsed();
                let exported = keys(beginning.await.unwrap(), &selection).await;
                if waited > SECOND {
                    assert!(waited < 3 * SECOND, "{waited:?}");
                    assert!(exported.contains(&key), "the backup has not begun again");
                    return;
                }
            }
            panic!("the backup does not begin");
        })
        .await;
        Ok(())
    });
}
