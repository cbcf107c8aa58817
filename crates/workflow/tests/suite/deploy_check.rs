//! The check before a deploy.

use std::sync::Arc;

use durable::Store;
use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Impact, Kind, Workflow, Workflows};

use super::builds::{Site, through_a_backup};
use super::flows::*;

/// The input chooses what the new code changes.
async fn order(wf: Workflow, ran: Ran, change: u64, is_new: bool) -> Outcome {
    let change = if is_new { change } else { 0 };
    match change {
        1 => drop(ran.step(&wf, "added").await?),
        2 => return Ok("early".to_owned()),
        3 if wf.patched("added") => drop(ran.step(&wf, "added").await?),
        _ => {}
    }
    match change {
        4 => drop(ran.step(&wf, "pay").await?),
        5 => drop(ran.step(&wf, wf.renamed("charge", "pay")).input("ada").await?),
        6 => drop(ran.step(&wf, "charge").input("bob").await?),
        7 => drop(wf.step("charge", async |_| Ok::<u8, Failure>(7)).input("ada").await?),
        8 => {}
        _ => drop(ran.step(&wf, "charge").input("ada").await?),
    }
    match change {
        9 => drop(tokio::time::timeout(SECOND, wf.receive(Signal::<()>::named("shipped"))).await),
        10 => {}
        _ => wf.timeout("deadline", 9_999 * SECOND, wf.receive(Signal::named("shipped"))).await?,
    }
    Ok(String::new())
}

async fn start_all(site: &Site) {
    site.with(async |store| {
        for change in 0..=10 {
            run(&store, &format!("{change:02}")).start(&change).await.unwrap();
        }
        run(&store, "done").start(&1).await.unwrap();
        run(&store, "done").send(Signal::named("shipped"), &()).await.unwrap();
        pass(1).await;
    })
    .await;
}

async fn check(store: Store) -> sim::Result {
    let ran = Ran::default();
    let [old, new] = [false, true].map(|is_new| {
        let ran = ran.clone();
        Kind::new(move |wf, change| order(wf, ran.clone(), change, is_new))
    });
    let unchanged = flows(&store).check_deploy(old).await?;
    assert!(unchanged.is_clean() && unchanged.replayed == 11, "{unchanged}");

    let check = flows(&store).check_deploy(new).await?;
    let expected = [
        "flows/01 would pause: this build begins `added`, and has not reached `charge`",
        "flows/02 would pause: this build has not reached `charge`",
        "flows/04 would pause: this build begins `pay`, and has not reached `charge`",
        r#"flows/06 would pause: use 1 of `charge` was for "ada", and is for "bob" in this build"#,
        "flows/07 would pause: `charge` is no `u8`",
        "flows/08 would pause: this build has not reached `charge`",
        "flows/09 would pause: this build has not reached `deadline`",
        "flows/10 would pause: this build has not reached `deadline`",
    ];
    let report = check.to_string();
    assert_eq!(report.lines().next(), Some("8 of 11 unfinished runs would be affected"), "{report}");
    assert!(report.lines().skip(1).zip(expected).all(|(line, start)| line.starts_with(start)), "{report}");
    assert!(matches!(check.affected[6].impact, Impact::Pauses(_)));
    assert_eq!(ran.all(), [""; 0], "the check has executed a step");
    Ok(())
}

#[test]
fn the_check_lists_the_runs_of_a_cluster_that_new_code_would_affect() {
    on_strict(
        |wf, Outside { ran, .. }, change| order(wf, ran, change, false),
        defaults,
        async |site, _| {
            start_all(&site).await;
            let before = site.after(0, "03").await;
            site.with(check).await?;
            assert_eq!(site.after(0, "03").await, before);
            Ok(())
        },
    );
}

#[test]
fn the_check_lists_the_same_runs_of_a_backup() {
    let old =
        declared(&Ran::default(), |wf, Outside { ran, .. }, change| order(wf, ran, change, false), defaults);
    let fill = async |site: Arc<Site>| {
        start_all(&site).await;
        Ok(())
    };
    let inert = Arc::new(|app: &super::builds::App| {
        Ok(Workflows::<u64, String>::spawn_inert(&app.member, "flows").map(drop)?)
    });
    through_a_backup((old, inert), 1, fill, async |site| {
        // All deadlines have passed, and none may fire.
        site.world.set_clock_ahead("n1", 99_999 * SECOND);
        site.world.run_for(30 * SECOND).await;
        site.with(check).await
    });
}
