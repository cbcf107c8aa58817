//! A node compares its build with what the store has accepted. The seeded test of edits in `workflow` has the matrix of types.

use std::sync::{Arc, Mutex};

use durable::names::Register;
use durable::{Error, Kind};
use sim::SECOND;

use super::customers::{
    Second, aliased, assert_names, build, call, customers, first, narrow, renamed, serving, upgrading,
    with_ada, with_registers,
};
use super::one_seed::in_a_world;
use super::rollout::{Declare, Fleet, accept, refusal};

fn retiring(program: Declare, names: &'static [&'static str]) -> Declare {
    Arc::new(move |node| {
        for name in names {
            node.retire(name);
        }
        program(node)
    })
}

#[test]
fn a_lone_node_with_a_forgotten_alias_fails_to_open_and_names_the_fix() {
    with_ada(1, |fleet| async move {
        let reason = fleet.roll_out(&build::<renamed::Customer>()).await.unwrap_err();
        assert!(!fleet.has_opened("n1").await);
        assert_names(&reason, &["`customers`", "`blocked_at`", "clusterluck durable accept customers "]);
        assert_names(&reason, &[r#"alias = "blocked""#, r#"alias = "notes""#]);
        assert_names(
            &reason,
            &["`blocked` is gone and `blocked_at` is new", "`notes` is gone and `journal` is new"],
        );

        assert!(fleet.roll_out(&build::<renamed::Customer>()).await.is_err(), "a second start is accepted");
        fleet.roll_out(&build::<aliased::Customer>()).await?;
        assert_eq!(fleet.ask("ada", "blocked").await?, "7");
        assert_eq!(fleet.ask("ada", "texts").await?, r#"["kind"]"#);
        Ok(())
    });
}

#[test]
fn a_refused_node_leads_nothing_and_serves_once_the_operator_accepts_its_change() {
    with_ada(3, |fleet| async move {
        let program = with_registers::<renamed::Limit>(build::<renamed::Customer>(), "limits");
        let limits = Register::<first::Limit>::named("limits");
        let limit = first::Limit { cents: 1, blocked: Some(7) };
        fleet.run(async move |store| store.get(limits).set("ada", limit).await).await?;
        let reason = fleet.roll_out(&program).await.unwrap_err();
        fleet.world.run_for(30 * SECOND).await;
        let test = fleet.run(async move |store| {
            let leaders = store.status().unwrap().shards.into_iter().map(|shard| shard.leader.unwrap());
            assert!(leaders.into_iter().all(|leader| leader.as_str() != "n1"));
            assert_eq!(call(&store, "ada", "blocked", None).await.unwrap(), "7");
            let read = store.get(Register::<renamed::Limit>::named("limits")).get("ada").await;
            assert_names(&read.unwrap_err().to_string(), &["`blocked_at`"]);
            let rows = customers(&store).rows::<u64, renamed::Note>("ada", "journal").take(9).await;
            assert_names(&rows.map(drop).unwrap_err().to_string(), &["`blocked_at`"]);

            // It must not stand for whichever change is refused.
            let _maybe_unknown = store.accept("customers", "00000000").await;
            tokio::time::sleep(3 * SECOND).await;
            assert_eq!(refusal(&store).as_ref(), Some(&reason));
            accept(&store, &reason).await.unwrap();
            tokio::time::sleep(3 * SECOND).await;
        });
        test.await;
        fleet.verdict("n1").await?;
        fleet.roll_out(&program).await?;
        assert_eq!(fleet.ask("ada", "blocked").await?, "null");
        Ok(())
    });
}

#[test]
fn accepting_one_change_accepts_no_other() {
    with_ada(1, |fleet| async move {
        fleet.force(&build::<first::Customer>(), &build::<narrow::Customer>()).await?;
        assert_eq!(fleet.tell("ada", "add", 1).await?, "6");
        assert!(fleet.roll_out(&build::<renamed::Customer>()).await.is_err());
        Ok(())
    });
}

#[test]
fn a_malformed_id_is_not_accepted() {
    with_ada(1, |fleet| async move {
        for id in ["", "all", "0123456789abcdef0"] {
            let accepted = fleet.run(async move |store| store.accept("customers", id).await).await;
            assert!(matches!(accepted, Err(Error::Invalid { .. })), "`{id}`: {accepted:?}");
        }
        Ok(())
    });
}

#[test]
fn retired_fields_may_be_replaced() {
    with_ada(1, |fleet| async move {
        let some =
            retiring(build::<renamed::Customer>(), &["customers.blocked", "customers.fax", "shops.notes"]);
        let reason = fleet.roll_out(&some).await.unwrap_err();
        assert_names(&reason, &["`notes`"]);
        assert!(!reason.contains("`blocked`"), "{reason}");
        let all = &["customers.blocked", "customers.fax", "customers.notes"];
        fleet.roll_out(&retiring(build::<renamed::Customer>(), all)).await?;
        assert_eq!(fleet.tell("ada", "add", 1).await?, "6");
        Ok(())
    });
}

#[test]
fn a_kind_or_register_with_keys_is_replaced_only_if_it_is_retired() {
    with_ada(1, |fleet| async move {
        let limit = first::Limit { cents: 1, blocked: None };
        fleet.run(async |store| store.registers("limits").set("ada", limit).await).await?;
        let program =
            with_registers::<first::Limit>(serving("clients", Kind::<first::Customer>::default), "caps");
        let reason = fleet.roll_out(&program).await.unwrap_err();
        assert_names(&reason, &["customers", "clients", "limits", "caps", "retire"]);
        let reason = fleet.roll_out(&retiring(Arc::clone(&program), &["customers"])).await.unwrap_err();
        assert!(reason.contains("limits") && !reason.contains("customers"), "{reason}");
        fleet.roll_out(&retiring(program, &["customers", "limits"])).await?;

        fleet.roll_out(&build::<first::Customer>()).await?;
        assert_eq!(fleet.ask("ada", "blocked").await?, "7");
        Ok(())
    });
}

#[test]
fn a_kind_whose_keys_are_deleted_may_change_freely() {
    with_ada(1, |fleet| async move {
        fleet.run(async |store| customers(&store).key("ada").delete().await).await?;
        fleet.roll_out(&build::<renamed::Customer>()).await?;
        Ok(fleet.roll_out(&build::<Second>()).await?)
    });
}

#[test]
fn a_restored_store_remembers_what_it_has_accepted() {
    let file = Arc::<Mutex<Vec<u8>>>::default();
    let taken = Arc::clone(&file);
    with_ada(1, move |fleet| {
        let taken = Arc::clone(&taken);
        async move {
            fleet.force(&build::<first::Customer>(), &build::<narrow::Customer>()).await?;
            fleet.roll_out(&build::<first::Customer>()).await?;
            let backup = fleet.take_backup().await;
            *taken.lock().unwrap() = backup;
            Ok(())
        }
    });
    in_a_world(move |world| {
        let backup = file.lock().unwrap().clone();
        async move {
            let fleet = Fleet::restore(&world, build::<renamed::Customer>(), backup).await?;
            assert_names(&fleet.verdict("n1").await.unwrap_err(), &["`blocked_at`"]);
            fleet.roll_out(&build::<narrow::Customer>()).await?;
            assert_eq!(fleet.ask("ada", "blocked").await?, "7");
            Ok(())
        }
    });
}

#[test]
fn an_upgrade_can_go_only_after_a_migration_which_also_ends_the_rollback() {
    with_ada(1, |fleet| async move {
        assert_names(&fleet.roll_out(&build::<Second>()).await.unwrap_err(), &["upgrade"]);
        fleet.roll_out(&upgrading()).await?;
        assert_names(&fleet.roll_out(&build::<Second>()).await.unwrap_err(), &["upgrade", "migrate"]);
        fleet.roll_out(&build::<first::Customer>()).await?;
        assert_eq!(fleet.tell("ada", "add", 1).await?, "6");

        fleet.roll_out(&upgrading()).await?;
        fleet.migrate().await?;
        assert_names(&fleet.roll_out(&build::<first::Customer>()).await.unwrap_err(), &["`customers`"]);
        fleet.roll_out(&build::<Second>()).await?;
        assert_eq!(fleet.tell("ada", "add", 1).await?, "7");
        Ok(fleet.roll_out(&upgrading()).await?)
    });
}

#[test]
fn an_alias_can_go_only_after_a_migration_which_also_ends_the_rollback() {
    with_ada(1, |fleet| async move {
        fleet.roll_out(&build::<aliased::Customer>()).await?;
        let reason = fleet.roll_out(&build::<renamed::Customer>()).await.unwrap_err();
        assert_names(&reason, &["`blocked`", "`notes`", "`journal.text`", "migrate"]);

        fleet.roll_out(&build::<aliased::Customer>()).await?;
        fleet.migrate().await?;
        let reason = fleet.roll_out(&build::<first::Customer>()).await.unwrap_err();
        assert_names(&reason, &["`customers`", "`blocked_at`"]);
        fleet.roll_out(&build::<renamed::Customer>()).await?;
        assert_eq!(fleet.ask("ada", "blocked").await?, "7");
        assert_eq!(fleet.ask("ada", "texts").await?, r#"["kind"]"#);
        Ok(())
    });
}

#[test]
fn after_a_rollback_a_value_under_a_newer_name_fails_and_is_never_read_as_none() {
    with_ada(1, |fleet| async move {
        let old = with_registers::<first::Limit>(build::<first::Customer>(), "limits");
        let new = with_registers::<aliased::Limit>(build::<aliased::Customer>(), "limits");
        fleet.roll_out(&new).await?;
        fleet.tell("bob", "block", 8).await?;
        let limit = aliased::Limit { cents: 1, blocked: Some(8) };
        fleet.run(async |store| store.registers("limits").set("bob", limit).await).await?;

        fleet.roll_out(&old).await?;
        assert_eq!(fleet.ask("ada", "blocked").await?, "7");
        let state = fleet.ask("bob", "blocked").await;
        assert!(matches!(state, Err(Error::UnreadableState { .. })), "{state:?}");
        let limits = Register::<first::Limit>::named("limits");
        let limit = fleet.run(async move |store| store.get(limits).get("bob").await).await;
        assert!(matches!(limit, Err(Error::UnreadableState { .. })), "{limit:?}");

        fleet.roll_out(&new).await?;
        assert_eq!(fleet.ask("bob", "blocked").await?, "8");
        Ok(())
    });
}

#[test]
fn a_query_finds_the_rows_of_a_renamed_log_before_its_state_is_rewritten() {
    with_ada(1, |fleet| async move {
        let rows = fleet.rows("notes").await;
        assert_names(&rows, &["kind"]);
        fleet.roll_out(&build::<aliased::Customer>()).await?;
        assert_eq!(fleet.rows("journal").await, rows);
        Ok(())
    });
}
