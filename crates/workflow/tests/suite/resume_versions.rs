//! A run that has ended below version 4 of the store lacks some facts. Its resume goes on only where that is certain.

use workflow::{Resume, Status};

use super::flows::*;
use super::resume_fallbacks::lingering;
use super::resume_rows::{confirmed, outage, punctual, subscribing, trip};
use super::resumes::{assert_refused, effects};
use super::versions::from_version;

#[test]
fn the_operator_chooses_among_equal_failures() {
    // The run `a` has failed at `ship`.
    from_version(
        (3, "equal-failures"),
        |ran| declared(ran, outage, defaults),
        async move |site, ran| {
            let replayed = site.resume("a", Resume::new().keep_all().dry_run()).await?;
            assert_eq!(replayed.repeated, ["ship", "alert"]);
            site.switch_to(lingering(&ran, outage)).await;
            assert_refused(site.resume("a", Resume::new().keep_all()).await, "handled the failure of `card`");
            site.resume("a", Resume::new().keep("card").repeat("failed:ship").keep("alert")).await?;
            site.result("a").await?;
            assert_eq!(effects(&ran), "card cheque ship alert ship");
            Ok(())
        },
    );
}

#[test]
fn a_loop_is_resumed_only_if_all_its_uses_were_undone() {
    // `a` and `b` have failed at `ship`, with the inputs 0 and 1.
    from_version(
        (3, "undone-loop"),
        |ran| declared(ran, trip, defaults),
        async move |site, _| {
            assert_eq!(site.resume("a", Resume::new().dry_run()).await?.renewed, ["book"; 3]);
            assert_refused(site.resume("b", Resume::new()).await, "`cancel` ran after");
            Ok(())
        },
    );
}

#[test]
fn a_signal_is_awaited_again() {
    // The run has received `approved` and `paid`, and has failed at `ship`.
    from_version(
        (3, "answered-signal"),
        |ran| declared(ran, confirmed, defaults),
        async move |site, _| {
            assert_refused(site.resume("a", Resume::new()).await, "`paid` may answer `charge`");
            site.resume("a", Resume::new().repeat("paid")).await?;
            assert_eq!(site.after(9, "a").await.status, Status::Waiting);
            Ok(())
        },
    );
}

#[test]
fn a_missed_deadline_gets_a_new_time() {
    async fn resume(site: &super::builds::Site) -> sim::Result {
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["charge", "charged", "deadline"]);
        Ok(site.result("a").await.map(drop)?)
    }
    // The run `a` has missed its deadline.
    from_version(
        (3, "missed-deadline"),
        |ran| declared(ran, punctual, defaults),
        async move |site, _| resume(&site).await,
    );
    // The same run was resumed, and has completed.
    from_version(
        (3, "met-deadline"),
        |ran| declared(ran, punctual, defaults),
        async move |site, _| {
            // This deadline has lost its race, and has left no entry.
            assert_refused(
                site.resume("a", Resume::new().from("ship")).await,
                "`charged` may set a deadline",
            );
            Ok(())
        },
    );
}

#[test]
fn a_start_is_repeated_once_its_run_is_deleted() {
    // The run `a` has failed at `ship`.
    from_version(
        (3, "started-run"),
        |ran| declared(ran, subscribing, defaults),
        async move |site, _| {
            assert_refused(site.resume("a", Resume::new()).await, "delete that run");
            site.with(async |store| run(&store, "b").delete().await).await?;
            site.resume("a", Resume::new()).await?;
            assert_eq!(site.after(9, "b").await.status, Status::Waiting);
            Ok(())
        },
    );
}
