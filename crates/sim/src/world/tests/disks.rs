use std::path::Path;

use netkernel::host;
use tokio::time::timeout;

use super::idle;
use crate::{Damage, Fault, Faults, Place, SECOND, run};

#[test]
fn a_stalled_disk_holds_blocking_work_back_and_nothing_else() {
    run(0..2, |world| async move {
        let nodes = idle(&world, 1).await?;
        let exists = || nodes.on("c1", |_| async { storage::exists(Path::new("/a")) });
        world.stall_disk("c1");
        let writing = nodes.on("c1", |_| async {
            timeout(5 * SECOND, host::blocking(|| storage::replace(Path::new("/a"), b"a"))).await.is_ok()
        });
        assert!(!writing.await? && !exists().await?);
        world.repair_disk("c1");
        world.run_for(SECOND).await;
        assert!(exists().await?);
        Ok(())
    });
}

#[test]
fn damage_changes_a_bit_or_a_sector_at_its_place_and_survives_a_power_loss() {
    run(0..8, |world| async move {
        let nodes = idle(&world, 1).await?;
        let written = [vec![0; 1_024], vec![7; 512], vec![0; 100]].concat();
        for (path, damage, place, file, within, changed) in [
            ("/d/a", Damage::Bit, Place::Offset(3), "/d/a", 3..4, 1),
            ("/d/a", Damage::Sector, Place::Offset(1_600), "/d/a", 1_536..1_636, 100),
            ("/d/b", Damage::Sector, Place::Random, "/d/b", 1_024..1_536, 512),
            ("/d", Damage::Bit, Place::LastWrite, "/d/a", 0..1_636, 1),
        ] {
            let bytes = written.clone();
            let writing = nodes.on("c1", |_| async move {
                storage::create_dir_all(Path::new("/d"))?;
                ["/d/b", "/d/a"].iter().try_for_each(|path| storage::replace(Path::new(path), &bytes))
            });
            writing.await??;
            assert!(world.damage_file("c1", path, damage, place));
            world.crash("c1");
            world.restart("c1");
            let found = nodes.on("c1", move |_| async move { storage::read(Path::new(file)) }).await??;
            let differing: Vec<usize> = (0..written.len()).filter(|at| found[*at] != written[*at]).collect();
            assert!(
                differing.len() == changed && differing.iter().all(|at| within.contains(at)),
                "{place:?}"
            );
        }
        assert!(!world.damage_file("c1", "/d/a", Damage::Bit, Place::Offset(1_636)));
        assert!(!world.damage_file("c1", "/missing", Damage::Bit, Place::Random));
        Ok(())
    });
}

#[test]
fn the_nemesis_restarts_no_process_after_a_fault_of_its_disk() {
    let kinds = [Fault::FullDisk, Fault::FailedSync, Fault::StalledDisk];
    let summary = run(0..2, move |world| async move {
        let nodes = idle(&world, 1).await?;
        let nemesis = world.nemesis(Faults::only(kinds).each_once(), 5 * SECOND);
        let lives =
            nodes.on("c1", |_| async { drop(timeout(6 * SECOND, std::future::pending::<()>()).await) });
        Ok(tokio::join!(lives, nemesis).0?)
    });
    assert!(summary.faults.keys().eq(&kinds), "{:?}", summary.faults);
}
