use netkernel::host::{self, Limit};

use super::{assert_says, failure, idle};
use crate::run;

const ROWS: Limit = Limit::new("rows", 6, 1);

#[test]
fn a_limit_shrinks_only_on_request_and_equally_on_all_machines() {
    run(0..32, |world| async move {
        let shrinks = world.seed() > 7;
        if shrinks {
            world.shrink_limits();
        }
        let nodes = idle(&world, 2).await?;
        let read = |name| nodes.on(name, |_| async { ROWS.get() });
        let rows = read("c1").await?;
        assert!(rows == read("c2").await? && (1..=6).contains(&rows) && (shrinks || rows == 6));
        world.sometimes(rows == 1, "smallest");
        world.sometimes(shrinks && rows == 6, "normal");
        world.set_limit("rows", 0);
        assert_eq!(read("c2").await?, 1);
        Ok(())
    });
}

#[test]
fn a_required_branch_is_counted_and_fails_the_simulation_if_no_seed_reaches_it() {
    let test = |branch| {
        move |world: crate::World| async move {
            world.must_reach(branch);
            Ok(idle(&world, 1).await?.on("c1", |_| async { host::reached("common") }).await?)
        }
    };
    assert_eq!(run(0..2, test("common")).claims["common"], 2);
    assert_says(&failure(test("rare")), &["rare"]);
}

#[test]
fn a_machine_has_reached_a_branch_even_after_it_has_lost_its_disk() {
    run(0..1, |world| async move {
        idle(&world, 2).await?.on("c2", |_| async { host::reached("common") }).await?;
        world.lose_disk("c2");
        assert_eq!(world.reached_by("common"), ["c2"]);
        assert!(world.reached_by("rare").is_empty() && !world.was_damaged("c2"));
        Ok(())
    });
}
