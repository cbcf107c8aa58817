//! The runs that release 0.1.6 has left in flight, after deploys without a patch.
//!
//! `golden/released_runs.rs` wrote their backup with that release, and then let the release finish them. So the requests that they make
//! here are compared with those that it made, with their idempotency keys.

mod program;

use std::sync::{Arc, Mutex};

use sim::SECOND;
use workflow::{Impact, Status, Summary};

use self::program::*;
use super::builds::Site;
use super::frozen::Frozen;
use super::one_seed::in_a_world;

#[tier::slow]
#[test]
fn runs_that_have_passed_a_deploy_go_on_and_those_that_slept_through_it_need_one_acceptance() {
    // Under the build ids of the release, the arguments of calls and messages are compared too.
    for build_ids in [["C", "C"], ["B", "A"]] {
        upgraded(build_ids, None, async |upgrade: Upgrade| {
            let summaries = upgrade.finish_all().await?;
            for (key, summary) in &summaries {
                let (status, requests) = match key.as_str() {
                    key if SLEPT.contains(&key) => (Status::Paused, &upgrade.before),
                    "refused" => (Status::Failed, &upgrade.after),
                    _ => (Status::Completed, &upgrade.after),
                };
                assert_eq!(summary.status, status, "{key}: {summary:?}");
                assert_eq!(upgrade.requests()[key], requests[key], "{key}");
                assert!(key.contains(' ') || summary.warning.is_none(), "{key}: {summary:?}");
            }
            for key in SLEPT {
                assert!(upgrade.site.with(async move |store| run(&store, key).accept().await).await?);
            }
            for (key, summary) in upgrade.summaries_after(5).await? {
                assert!(key == "refused" || summary.status == Status::Completed, "{key}: {summary:?}");
            }
            assert_eq!(upgrade.requests(), upgrade.after);
            assert!(upgrade.after["refused"].iter().any(|(name, _)| name == "refund"));
            Ok(())
        });
    }
}

#[test]
fn the_check_lists_exactly_the_runs_that_slept() {
    upgraded(["C", "C"], None, async |upgrade: Upgrade| {
        let [edited, rolled_back] = upgrade.code.each_ref().map(Code::kind);
        let check = upgrade.site.with(async |store| {
            let mut check = store.get(EDITED).check_deploy(edited).await?;
            check.extend(store.get(ROLLED_BACK).check_deploy(rolled_back).await?);
            sim::Result::Ok(check)
        });
        let check = check.await?;
        assert_eq!(check.replayed, upgrade.before.len() as u64);
        assert_eq!(Vec::from_iter(check.affected.iter().map(|run| run.key.as_str())), SLEPT, "{check}");
        assert!(check.affected.iter().all(|run| matches!(run.impact, Impact::Pauses(_))), "{check}");
        assert_eq!(check.steps_without_input, [("edited".to_owned(), "pay".to_owned())].into(), "{check}");
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_run_with_two_builds_in_its_journal_pauses_at_a_careless_rename_after_the_upgrade() {
    // The first build has recorded one of these steps, and the second build the other.
    for misnamed in ["reserve", "pack"] {
        upgraded(["C", "C"], Some(misnamed), async |upgrade: Upgrade| {
            for (key, summary) in upgrade.finish_all().await? {
                if key.contains("passed") {
                    assert_eq!(summary.status, Status::Paused, "{key}: {summary:?}");
                    assert_eq!(upgrade.requests()[&key], upgrade.before[&key], "{key}");
                }
            }
            Ok(())
        });
    }
}

struct Upgrade {
    site: Site,
    /// Of [`EDITED`] and of [`ROLLED_BACK`].
    code: [Code; 2],
    /// What the release had requested at the backup.
    before: Requests,
    /// What it had requested when all runs had ended.
    after: Requests,
}

impl Upgrade {
    fn requests(&self) -> Requests {
        self.code[0].requests.lock().unwrap().clone()
    }

    async fn finish_all(&self) -> sim::Result<Vec<(String, Summary)>> {
        for key in self.before.keys() {
            let key = key.clone();
            self.site.with(async move |store| finish(&run(&store, &key)).await).await?;
        }
        self.summaries_after(40).await
    }

    async fn summaries_after(&self, seconds: u32) -> sim::Result<Vec<(String, Summary)>> {
        self.site.world.run_for(seconds * SECOND).await;
        let mut summaries = Vec::new();
        for key in self.before.keys().cloned() {
            let describe =
                async move |store| run(&store, &key).describe().await.map(|summary| (key, summary));
            summaries.push(self.site.with(describe).await?);
        }
        Ok(summaries)
    }
}

/// Restores the runs with the code that the release had last, but for a step that is `misnamed`.
fn upgraded<F: Future<Output = sim::Result> + Send + 'static>(
    build_ids: [&'static str; 2],
    misnamed: Option<&'static str>,
    check: impl Fn(Upgrade) -> F + Copy + Send + Sync + 'static,
) {
    in_a_world(move |world| async move {
        let frozen = Frozen::<(Requests, Requests)>::read("5-released-runs");
        let (before, after) = frozen.outside.clone();
        let requests = Arc::new(Mutex::new(before.clone()));
        let edited = Code { build_id: build_ids[0], has_edits: true, misnamed, requests };
        let rolled_back = Code { build_id: build_ids[1], has_edits: false, ..edited.clone() };
        let code = [edited.clone(), rolled_back.clone()];
        let site = frozen
            .restore(&world, Arc::new(move |app| Ok(declare(&app.member, &edited, &rolled_back)?)))
            .await?;
        check(Upgrade { site, code, before, after }).await
    });
}

/// `swapped slept` is not among them, because it reaches all that it has recorded before it begins anything.
const SLEPT: [&str; 7] = [
    "added slept",
    "moved slept",
    "removed slept",
    "renamed slept",
    "scoped slept",
    "added slept through a rollback",
    "renamed slept through a rollback",
];
