//! A run that restarts for ever keeps a bounded state.

use sim::SECOND;
use workflow::Workflow;
use workflow::names::Signal;

use super::flows::*;

/// It starts a child every second. The first never ends.
async fn endless(wf: Workflow, Outside { flows, .. }: Outside, input: u64) -> Outcome {
    match input {
        0 => drop(wf.timeout("patience", SECOND, wf.child("slow", &flows, &2)).await),
        1 => drop(wf.child("quick", &flows, &3).await),
        2 => return wf.receive(Signal::named("never")).await,
        _ => return Ok(String::new()),
    }
    wf.sleep("nap", SECOND).await?;
    wf.restart(&1).await
}

#[tier::slow]
#[test]
fn a_run_forgets_its_expired_children_and_is_deleted_with_the_others() {
    on_flows(
        1,
        endless,
        |kind| kind.retention(10 * SECOND),
        async |site, _| {
            site.begin("a", 0).await;
            assert!(site.after(70, "a").await.restarts > 50);
            site.with(async |store| {
                let runs = store.kind::<()>("workflow:flows");
                let children = runs.rows::<u64, String>("a", "extras.children").take(100).await?;
                assert!((8..=20).contains(&children.len()), "{} children", children.len());
                run(&store, "a").delete().await?;
                pass(2).await;
                assert_eq!(runs.keys("").take(100).await?, [""; 0]);
                Ok(())
            })
            .await
        },
    );
}
