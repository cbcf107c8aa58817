//! Readers discard the values of the steps that a resume has voided, and no others.

use workflow::{Progress, Resume, Workflow};

use super::builds::Site;
use super::flows::*;
use super::versions::from_version;

async fn answers(wf: Workflow, Outside { ran, .. }: Outside, count: u64) -> Outcome {
    for _ in 0..count {
        wf.step("reply", async |step| step.emit(&()).await).repeated().await?;
    }
    ran.step(&wf, "mail").await
}

/// A letter for each update.
async fn progress(site: &Site) -> String {
    site.with(async |store| {
        let mut updates = run(&store, "a").progress::<()>(0);
        let mut letters = String::new();
        while let Some((_, update)) = updates.next().await.unwrap() {
            letters.push(match update {
                Progress::Value(..) => 'v',
                Progress::Restarted(_) => 'r',
                Progress::Ended(_) => 'e',
            });
        }
        letters
    })
    .await
}

#[tier::slow]
#[test]
fn each_voided_step_with_values_is_restarted_before_any_new_value() {
    // The marks of the last case take two turns.
    for (version, count) in [(3, 2), (4, 2), (4, 300)] {
        // The run has completed with `count` as its input.
        from_version(
            (version, &format!("progress-{count}")),
            |ran| declared(ran, answers, unchecked),
            move |site, _| async move {
                let mut expected = "ve".repeat(count);
                for (from, voided) in [("mail", 0), ("reply", 1), ("reply#1", count)] {
                    site.resume("a", Resume::new().from(from).dry_run()).await?;
                    site.resume("a", Resume::new().from(from)).await?;
                    expected.extend(["r".repeat(voided), "ve".repeat(voided)]);
                    assert_eq!(progress(&site).await, expected);
                }
                Ok(())
            },
        );
    }
}
