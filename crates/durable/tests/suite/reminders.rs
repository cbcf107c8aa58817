//! Reminders, messages between servers, and publishing.

use durable::Schedule;
use sim::SECOND;

use super::notebook::Step::{Cancel, Clear, FailWhile, Remind, Repeat, Send, Sleep, Write};
use super::notebook::{Do, on_nodes, write};

#[test]
fn a_reminder_fires_once_and_on_time_after_its_leader_is_killed() {
    on_nodes(3, |site| async move {
        let (leader, other) = site.leader("n1", "ada").await;
        let remind = |name: &str, seconds: u32| {
            Remind(name.into(), seconds * SECOND, write(&format!("{name} {seconds}")))
        };
        site.call(&other, "ada", [remind("kept", 5), remind("replaced", 4), remind("cancelled", 4)]).await?;
        site.call(&other, "ada", [remind("replaced", 7), Cancel("cancelled".into())]).await?;
        site.world.kill(&leader);
        site.world.run_for(9 * SECOND / 2).await;
        assert_eq!(site.lines(&other, "ada").await, [""; 0]);
        site.world.run_for(SECOND).await;
        assert_eq!(site.lines(&other, "ada").await, ["kept 5"]);
        site.world.restart(&leader);
        site.world.run_for(10 * SECOND).await;
        assert_eq!(site.lines(&other, "ada").await, ["kept 5", "replaced 7"]);
        Ok(())
    });
}

#[test]
fn the_runs_of_a_schedule_that_an_outage_has_missed_make_one() {
    on_nodes(1, |site| async move {
        let every = Repeat("r".into(), Schedule::every(10 * SECOND), write("run"));
        site.call("n1", "ada", [every.clone()]).await?;
        site.call("n1", "cron", [Repeat("r".into(), Schedule::cron("*/10 * * * * *", "UTC")?, write("run"))])
            .await?;
        site.world.run_for(15 * SECOND).await;
        site.call("n1", "ada", [every]).await?;
        site.world.run_for(6 * SECOND).await;
        assert_eq!(site.lines("n1", "ada").await.len(), 2, "setting it again has not moved it");
        let before = site.lines("n1", "cron").await.len();
        assert!((2..=3).contains(&before), "{before}");
        site.world.crash("n1");
        site.world.run_for(41 * SECOND).await;
        site.world.restart("n1");
        site.world.run_for(2 * SECOND).await;
        assert_eq!(site.lines("n1", "ada").await.len(), 3);
        assert!((1..=2).contains(&(site.lines("n1", "cron").await.len() - before)));
        site.world.run_for(7 * SECOND).await;
        assert_eq!(site.lines("n1", "ada").await.len(), 4);
        Ok(())
    });
}

#[test]
fn a_message_that_fails_holds_up_only_the_later_ones_to_its_key() {
    on_nodes(3, |site| async move {
        site.call("n1", "bob", [Write("closed".into())]).await?;
        let first = Do(vec![FailWhile("closed".into()), Write("first".into())]);
        let sends = [
            Send("bob".into(), first),
            Send("bob".into(), write("second")),
            Send("eve".into(), write("third")),
        ];
        site.call("n1", "ada", sends).await?;
        site.world.run_for(2 * SECOND).await;
        assert_eq!([site.lines("n1", "bob").await, site.lines("n1", "eve").await], [["closed"], ["third"]]);
        site.call("n1", "bob", [Clear]).await?;
        site.world.run_for(3 * SECOND).await;
        assert_eq!(site.lines("n1", "bob").await, ["first", "second"]);
        Ok(())
    });
}

#[test]
fn an_acknowledged_cast_is_handled_once_although_its_leader_dies_at_once() {
    on_nodes(3, |site| async move {
        let (leader, other) = site.leader("n1", "ada").await;
        let slow = Do(vec![Sleep(SECOND), Write("cast".into())]);
        site.on(&other, |app| async move { app.key("ada").cast(slow).await }).await??;
        site.world.crash(&leader);
        site.world.run_for(6 * SECOND).await;
        assert_eq!(site.lines(&other, "ada").await, ["cast"]);
        Ok(())
    });
}

#[test]
fn reminders_that_are_always_due_do_not_starve_the_inbox() {
    on_nodes(1, |site| async move {
        let slow =
            |name: &str| Repeat(name.into(), Schedule::every(SECOND / 10), Do(vec![Sleep(SECOND / 2)]));
        site.call("n1", "ada", [slow("one"), slow("other")]).await?;
        site.world.run_for(2 * SECOND).await;
        site.call("n1", "bob", [Send("ada".into(), write("mail"))]).await?;
        site.world.run_for(2 * SECOND).await;
        assert_eq!(site.lines("n1", "ada").await, ["mail"]);
        Ok(())
    });
}
