//! Tasks in a store that is held at version 4, which release 0.1.5 may lead again.

use std::path::Path;

use durable::Settings;
use worker::Task;
use workflow::Workflow;

use super::comebacks::{lose_first_attempt, reporting};
use super::site::*;

/// From an empty backup of that version.
pub(super) fn create_store_of_version_4() {
    let mut backup =
        [&b"clusterluck durable backup\n"[..], &4_u32.to_le_bytes(), &3_u32.to_le_bytes(), &[1, 4, 0]]
            .concat();
    backup.extend(*blake3::hash(&backup).as_bytes());
    let settings = Settings::default().shards(2).hold_version(true);
    durable::restore(&backup[..], Path::new("/data"), &"n1".parse().unwrap(), &settings, drop).unwrap();
}

/// `a_large_input_stays_refused…` has written it with `WRITE_GOLDEN=1`, on the first tree after release 0.1.6.
pub(super) fn restore_frozen() {
    let (backup, settings) = (std::fs::read(FROZEN).unwrap(), Settings::default().shards(2));
    durable::restore(&backup[..], Path::new("/data"), &"n1".parse().unwrap(), &settings, drop).unwrap();
}

async fn freeze(site: &Site) -> sim::Result {
    if std::env::var_os("WRITE_GOLDEN").is_none() || Path::new(FROZEN).exists() {
        return Ok(());
    }
    let read = site.nodes.on("n1", async |node| {
        let (mut backup, mut file) = (node.store().backup().await?, Vec::new());
        while let Some(chunk) = backup.chunk().await? {
            file.extend(chunk);
        }
        sim::Result::Ok(file)
    });
    Ok(std::fs::write(FROZEN, read.await??)?)
}

#[test]
fn a_late_success_counts_and_stops_the_next_attempt_and_no_new_field_is_stored() {
    on_cluster(1, "at version 4", one_task, async |site| {
        lose_first_attempt(&site, reporting).await;
        site.add_worker(reporting).await;
        site.pass(1).await;
        let state = site.state("a").await;
        assert!(state.contains("deaths"), "{state}");
        assert!(
            ["record", "unreported", "checkpoints", "machines"].iter().all(|field| !state.contains(field)),
            "{state}"
        );
        site.world.heal();
        assert_eq!(site.result_after(60, "a").await.unwrap(), "1");
        assert_eq!(log(), "+a +a -a");
        Ok(())
    });
}

#[test]
fn a_large_input_stays_refused_after_the_upgrade_for_which_at_most_once_waits() {
    async fn both(wf: Workflow, seconds: u32) -> Outcome {
        let refused =
            wf.task("large", Task::<String, ()>::named("work"), &"x".repeat(300_000)).await.unwrap_err();
        wf.task("work", WORK, &seconds).at_most_once().await?;
        Ok(refused.to_string())
    }
    on_cluster(1, "at version 4", both, async |site| {
        site.add_worker(sleeper).await;
        site.begin("a", 0).await;
        assert!(site.after(5, "a").await.pending["work"].last_error.as_ref().unwrap().contains("version 5"));
        freeze(&site).await?;
        site.deploy("first").await;
        assert!(site.result_after(30, "a").await.unwrap().contains("cannot be sent"));
        Ok(())
    });
    on_cluster(1, "from version 4", both, async |site| {
        site.add_worker(sleeper).await;
        assert!(site.result_after(30, "a").await.unwrap().contains("cannot be sent"));
        Ok(())
    });
}

const FROZEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/4-refused-input.backup");
