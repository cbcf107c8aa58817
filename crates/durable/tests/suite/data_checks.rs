//! The check that reads all stored values with the types of another build.

use std::collections::{BTreeSet, HashSet};

use durable::seams::checking::Program;
use durable::{DataCheck, Kind};
use genserver::{GenServer, Wire};
use serde::{Deserialize, Serialize};
use sim::SECOND;

use super::customers::{KIND, Second, aliased, assert_names, build, first, narrow, renamed, with_ada};
use super::one_seed::in_a_world;
use super::rollout::Fleet;

fn program<S: GenServer + Wire + Default, R: Wire>() -> Program {
    let mut program = Program::default();
    program.kind(KIND, Kind::<S>::default());
    program.register::<R>("limits");
    program
}

impl Fleet {
    async fn check(&self, program: Program) -> DataCheck {
        self.run(async move |store| program.check(&store, &mut |_, _| {}).await).await.unwrap()
    }

    async fn set_limit(&self, key: &'static str, cents: u32) {
        let limit = first::Limit { cents, blocked: Some(7) };
        self.run(async move |store| store.registers("limits").set(key, limit).await).await.unwrap();
    }
}

#[test]
fn the_check_finds_each_state_row_key_register_and_reminder_that_does_not_fit() {
    with_ada(1, |fleet| async move {
        let narrow = program::<narrow::Customer, narrow::Limit>;
        for method in ["give", "plan"] {
            fleet.tell("ada", method, 1).await?;
        }
        fleet.set_limit("ada", 1).await;
        let check = fleet.check(narrow()).await;
        assert_eq!((check.unreadable, check.losing), (0, 0), "{check}");
        assert!(!check.is_clean() && !check.refusals.is_empty(), "{check}");

        let mut count = 0;
        for (key, method) in [("state", "add"), ("row", "note"), ("key", "give"), ("reminder", "plan")] {
            fleet.tell(&format!("bad-{key}"), method, 300).await?;
            count += 1;
            let check = fleet.check(narrow()).await;
            assert_eq!(check.unreadable, count, "{key}: {check}");
            assert_names(&check.to_string(), &[&format!("bad-{key}")]);
        }
        fleet.set_limit("bad-register", 300).await;
        let check = fleet.check(narrow()).await;
        assert_eq!(check.unreadable, count + 1, "{check}");
        assert_names(&check.examples.join("\n"), &["bad-register"]);

        let same = fleet.check(program::<first::Customer, first::Limit>()).await;
        assert!(same.is_clean() && same.values >= check.values, "{same}");
        Ok(())
    });
}

#[test]
fn the_check_finds_a_waiting_message_that_does_not_fit() {
    with_ada(1, |fleet| async move {
        // No node runs the kind `later`, so its messages wait.
        for cents in [1, 300] {
            fleet.tell("ada", "post", cents).await?;
        }
        fleet.world.run_for(2 * SECOND).await;
        let mut narrow = program::<first::Customer, first::Limit>();
        narrow.kind("later", Kind::<narrow::Customer>::default());
        let check = fleet.check(narrow).await;
        assert!(check.unreadable == 1 && !check.is_clean(), "{check}");
        assert_names(&check.examples.join("\n"), &["later", "ada"]);
        Ok(())
    });
}

#[test]
fn the_check_tells_a_removed_field_from_a_renamed_one_and_accepts_nothing() {
    with_ada(1, |fleet| async move {
        fleet.set_limit("ada", 1).await;
        let check = fleet.check(program::<aliased::Customer, aliased::Limit>()).await;
        // The state and its row have a `fax`.
        assert_eq!((check.values, check.losing, check.renamed), (3, 2, 0), "{check}");
        assert!(check.is_clean(), "{check}");

        let check = fleet.check(program::<renamed::Customer, renamed::Limit>()).await;
        assert!(check.losing == 2 && !check.is_clean(), "{check}");
        assert_names(&check.refusals.join("\n"), &[r#"alias = "blocked""#, "limits"]);
        assert!(fleet.roll_out(&build::<renamed::Customer>()).await.is_err());
        Ok(())
    });
}

#[test]
fn the_check_reads_old_versions_through_their_upgrade_and_reports_its_progress() {
    with_ada(1, |fleet| async move {
        let check = fleet.check(program::<Second, first::Limit>()).await;
        assert!(check.unreadable == 1 && !check.refusals.is_empty(), "{check}");

        let test = fleet.run(async |store| {
            let mut upgrading = Program::default();
            upgrading.kind(KIND, Kind::<Second>::default().upgrade::<first::Customer>());
            let mut last = None;
            let mut report = |check: &DataCheck, keys: u64| last = Some((check.values, keys));
            let check = upgrading.check(&store, &mut report).await.unwrap();
            assert!(check.is_clean(), "{check}");
            assert_eq!(last, Some((check.values, 1)));
        });
        test.await;
        Ok(())
    });
}

/// A build that keeps its tags in this type. The start cannot see into a flattened part.
macro_rules! tagged {
    ($name:ident, $tags:ty $(, $flatten:meta)?) => {
        mod $name {
            use super::*;

            #[derive(Default, Serialize, Deserialize, durable::macros::Wire)]
            pub(super) struct Post {
                $(#[$flatten])?
                labels: Labels,
            }

            #[derive(Default, Serialize, Deserialize)]
            struct Labels {
                tags: $tags,
            }

            #[durable::macros::server]
            impl Post {
                fn tag(&mut self, tag: u32) {
                    self.labels.tags.extend([tag]);
                }
            }
        }
    };
}

tagged!(list, Vec<u32>);
tagged!(hashed, HashSet<u32>);
tagged!(sorted, BTreeSet<u32>);
tagged!(flat_list, Vec<u32>, serde(flatten));
tagged!(flat_set, HashSet<u32>, serde(flatten));

#[test]
fn the_start_refuses_a_change_between_a_list_and_a_set() {
    in_a_world(|world| async move {
        let fleet = Fleet::found(&world, 1, build::<list::Post>()).await?;
        for tag in [7, 7] {
            fleet.tell("ada", "tag", tag).await?;
        }
        let reason = fleet.roll_out(&build::<hashed::Post>()).await.expect_err("it is refused");
        assert_names(&reason, &["`labels.tags` has changed from a list to a set", "version = 2"]);
        Ok(())
    });
    in_a_world(|world| async move {
        let fleet = Fleet::found(&world, 1, build::<hashed::Post>()).await?;
        fleet.tell("ada", "tag", 7).await?;
        fleet.roll_out(&build::<sorted::Post>()).await?;
        // A rollback would lose the duplicates that this build stores.
        let reason = fleet.roll_out(&build::<list::Post>()).await.expect_err("it is refused");
        assert_names(&reason, &["from a set to a list"]);
        Ok(())
    });
}

#[test]
fn the_check_finds_a_value_that_would_lose_elements_in_a_part_that_the_start_cannot_see() {
    in_a_world(|world| async move {
        let fleet = Fleet::found(&world, 1, build::<flat_list::Post>()).await?;
        for tag in [9, 3, 7, 1] {
            fleet.tell("ada", "tag", tag).await?;
        }
        let check = fleet.check(program::<flat_set::Post, first::Limit>()).await;
        assert!(check.is_clean(), "{check}");

        for tag in [7, 7] {
            fleet.tell("bob", "tag", tag).await?;
        }
        let check = fleet.check(program::<flat_set::Post, first::Limit>()).await;
        assert!(!check.is_clean() && check.refusals.is_empty(), "{check}");
        assert_names(&check.to_string(), &["1 would lose elements", "bob", "`tags`"]);
        Ok(())
    });
}
