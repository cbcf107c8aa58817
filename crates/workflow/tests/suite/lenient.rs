//! The lenient runs that earlier releases have stored finish by their own rules, in a program whose new runs are strict.

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Status, Workflow};

use super::flows::*;
use super::versions::from_version;

async fn order(wf: Workflow, Outside { ran, flows, .. }: Outside, case: u64) -> Outcome {
    match case {
        0 => {
            ran.step(&wf, "pay").input("ada").await?;
            wf.timeout("deadline", 600 * SECOND, wf.receive(Signal::<()>::named("go"))).await?;
            ran.step(&wf, "ship").await
        }
        1 => {
            wf.receive(Signal::<()>::named("never")).await.unwrap_err();
            ran.step(&wf, "clean up").await
        }
        2 => wf.child("part", &flows, &3).await,
        3 => {
            wf.sleep("work", 60 * SECOND).await?;
            ran.step(&wf, "work").await
        }
        4 => {
            wf.receive(Signal::<()>::named("go")).await?;
            wf.restart(&5).await
        }
        _ => wf.receive(Signal::named("never")).await,
    }
}

#[test]
fn a_lenient_run_of_each_version_stays_so_until_it_restarts() {
    for version in 2..=5 {
        // A lenient kind has begun `signalled`, `cancelled`, `terminated` and `restarted`, with the inputs 0, 1, 2 and 4.
        from_version(
            (version, "lenient"),
            |ran| declared(ran, order, defaults),
            async |site, ran| {
                site.signal("signalled", "go").await;
                assert_eq!(site.result("signalled").await?, "ship");
                assert!(!site.after(1, "signalled").await.is_strict());
                site.cancel("cancelled").await;
                site.with(async |store| run(&store, "terminated").terminate().await).await?;
                assert_eq!(site.after(70, "terminated").await.status, Status::Terminated);
                assert_eq!(ran.all(), ["pay", "ship", "clean up", "work"]);
                site.signal("restarted", "go").await;
                assert!(site.after(1, "restarted").await.is_strict());
                Ok(())
            },
        );
    }
}
