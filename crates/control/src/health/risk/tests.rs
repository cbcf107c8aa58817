use super::Departure::{ForcedRemove, Leave, Remove, Stop};
use super::*;
use crate::health::census::fixtures::{census, has, kind, nothing, table, voter};
use crate::protocol::status::ReplicaState::{CatchingUp, Closed, Failed, NoLeader, Serving, Unknown};
use crate::protocol::status::{Finding, Severity};

/// The messages of the risks of the members that are the letters of `ids`.
fn messages(census: &Census, ids: &str, departure: Departure) -> Vec<String> {
    let ids: Vec<String> = ids.chars().map(String::from).collect();
    risks(census, &ids, departure).into_iter().map(|risk| risk.message).collect()
}

fn serving(set: &str) -> Reply {
    has(table(set, Serving))
}

#[test]
fn one_of_three_replicas_can_depart_and_two_cannot() {
    let census = census([serving("abc"), serving("abc"), serving("abc")]);
    for departure in [Stop, Leave, Remove] {
        assert_eq!(messages(&census, "a", departure), [""; 0]);
    }
    assert_eq!(messages(&census, "ab", Stop), ["table `t` would lose its quorum for 10 keys"]);
    assert_eq!(messages(&census, "ab", Remove), ["table `t` may lose acknowledged writes of up to 10 keys"]);
}

#[test]
fn a_forced_removal_reports_what_dead_members_take_with_them() {
    let one_dead = census([serving("abc"), serving("abc"), Reply::Down]);
    assert_eq!(messages(&one_dead, "c", ForcedRemove), [""; 0]);

    let two_dead = census([serving("abc"), Reply::Silent, Reply::Down]);
    assert_eq!(
        messages(&two_dead, "bc", ForcedRemove),
        ["table `t` may lose acknowledged writes of up to 10 keys"]
    );

    let single = Dataset { replication: Replication::Ring { replicas: 1 }, ..table("a", Serving) };
    let single = census([has(single), Reply::Down, nothing()]);
    for departure in [Remove, ForcedRemove] {
        assert_eq!(
            messages(&single, "b", departure),
            ["table `t` may lose the keys whose replicas were all on b"]
        );
    }
    assert_eq!(messages(&single, "c", ForcedRemove), [""; 0]);
}

#[test]
fn a_down_member_is_removed_only_if_the_others_have_its_writes() {
    assert_eq!(messages(&census([serving("abc"), serving("abc"), Reply::Down]), "c", Remove), [""; 0]);
    let shards = |set| Dataset { replication: Replication::Shards, ..table(set, Serving) };
    let unreported = Dataset { replica_sets: Vec::new(), ..table("", Unknown) };
    for part in [table("abc", Serving), voter("abc", NoLeader), shards("abc"), unreported] {
        let two_down = census([has(part.clone()), Reply::Down, Reply::Down]);
        for ids in ["b", "bc"] {
            assert_eq!(messages(&two_down, ids, Remove).len(), 1, "{ids} of {part:?}");
        }
    }
    assert_eq!(messages(&census([has(kind(5)), Reply::Down, Reply::Down]), "bc", Remove), [""; 0]);

    let elsewhere = census([has(shards("a")), Reply::Down]);
    assert_eq!(messages(&elsewhere, "b", Remove), ["table `t` may lose the writes that only b had"]);
}

#[test]
fn no_down_member_is_removed_while_a_shard_has_no_leader() {
    let store = || Dataset { replication: Replication::Shards, ..table("abc", Serving) };
    let mut members = census([has(store()), has(store()), has(store()), Reply::Down, Reply::Down]);
    assert_eq!(messages(&members, "d", Remove), [""; 0]);
    let Reply::Status(status) = &mut members.0.get_mut("b").unwrap().reply else {
        unreachable!("it has answered")
    };
    status.findings.push(Finding::new(
        "no-leader",
        Severity::Fault,
        "table `t`",
        "has no leader".to_owned(),
        "",
    ));
    assert_eq!(messages(&members, "d", Remove), ["table `t` may lose acknowledged writes: it has no leader"]);
}

#[test]
fn a_replica_counts_only_if_it_says_that_it_is_in_sync() {
    let unsynced = Dataset { unsynced: vec!["a".into()], ..table("abc", Serving) };
    let unlike = Dataset { settings: "another type".into(), ..table("abc", Serving) };
    for (c, reason) in [
        (Reply::Down, "is down"),
        (Reply::Silent, "does not answer"),
        (nothing(), "does not have it open"),
        (has(unlike), "does not have it open"),
        (has(table("abc", Closed)), "does not have it open"),
        (has(table("abc", CatchingUp)), "is catching up"),
        (has(unsynced), "is catching up"),
        (has(table("abc", Failed)), "cannot store writes"),
        (serving("bcd"), "has a different view of the ring"),
    ] {
        let census = census([serving("abc"), serving("abc"), c]);
        let expected = format!("table `t` would lose its quorum for 10 keys: c {reason}");
        assert_eq!(messages(&census, "a", Stop), [expected]);
        assert_eq!(messages(&census, "a", Remove).len(), 1, "{reason}");
    }
}

#[test]
fn a_member_that_is_stopping_does_not_count() {
    let mut census = census([(); 3].map(|()| has(voter("abc", Serving))));
    census.0.get_mut("c").unwrap().is_draining = true;
    let expected = "the lock service would lose its quorum of voters: c is stopping or leaving";
    for departure in [Stop, Leave, Remove] {
        assert_eq!(messages(&census, "a", departure), [expected]);
    }
}

#[test]
fn voters_without_a_leader_do_not_count() {
    assert_eq!(messages(&census([(); 3].map(|()| has(voter("abc", NoLeader)))), "a", Stop).len(), 1);
}

#[test]
fn one_of_two_replicas_has_every_write_and_is_no_quorum() {
    let census = census([serving("ab"), serving("ab")]);
    assert_eq!(messages(&census, "a", Remove), [""; 0]);
    assert_eq!(messages(&census, "a", Stop).len(), 1);
}

#[test]
fn an_unknown_answer_is_never_safe_to_stop() {
    for reply in [Reply::Down, Reply::Silent, has(table("", Unknown))] {
        let risks = risks(&census([reply, nothing()]), &["a".into()], Stop);
        assert_eq!(risks.iter().map(|risk| risk.kind).collect::<Vec<_>>(), [RiskKind::Unknown]);
    }
}

#[test]
fn a_member_that_does_not_answer_is_removed_only_if_it_is_down_or_no_member_keeps_data() {
    assert_eq!(messages(&census([Reply::Down, serving("ab")]), "a", Remove), [""; 0]);
    assert_eq!(messages(&census([Reply::Silent, nothing()]), "a", Remove), [""; 0]);
    assert_eq!(messages(&census([Reply::Silent, serving("ab")]), "a", Remove).len(), 1);
}

#[test]
fn a_node_that_is_handing_off_is_needed() {
    let handing_off = Dataset { replica_sets: Vec::new(), keys_to_hand_off: 1, ..table("", Serving) };
    let census = census([has(handing_off), serving("b")]);
    for departure in [Stop, Remove] {
        assert_eq!(messages(&census, "a", departure), ["a is still handing off 1 key of table `t`"]);
    }
}

#[test]
fn a_leave_needs_a_quorum_of_the_next_replica_set() {
    let shrinking = census([serving("abc"), serving("abc"), Reply::Down]);
    assert_eq!(messages(&shrinking, "a", Leave), ["too few members can take over table `t`: c is down"]);
    let spare = census([serving("abc"), serving("abc"), Reply::Down, serving("abc")]);
    assert_eq!(messages(&spare, "a", Leave), [""; 0]);
}

#[test]
fn a_file_that_is_not_open_keeps_a_node_in_the_ring() {
    let census = census([has(table("", Closed)), nothing()]);
    assert_eq!([Stop, Leave, Remove].map(|departure| messages(&census, "a", departure).len()), [0, 1, 1]);
}

#[test]
fn keyed_state_survives_a_stop_only_if_all_members_that_are_up_keep_the_kind() {
    let all = census([has(kind(5)), has(kind(0)), Reply::Down]);
    assert_eq!(messages(&all, "a", Stop), [""; 0]);
    assert_eq!(messages(&all, "a", Remove), ["kind `k` would lose the state of 5 keys"]);
    assert_eq!(messages(&all, "b", Remove), [""; 0]);
    let some = census([has(kind(5)), has(kind(0)), nothing()]);
    assert_eq!(
        messages(&some, "a", Stop),
        ["5 keys of kind `k` could not be handed over: c does not have it open"]
    );
    assert_eq!(messages(&census([has(kind(5)), Reply::Down]), "a", Stop).len(), 1);
}

#[test]
fn the_advice_for_a_lost_quorum_depends_on_its_cause() {
    let voting = |set| has(voter(set, Serving));
    for (members, ids, departure, expected) in [
        ([serving("abc"), serving("abc"), serving("abc")], "ab", Stop, "stop fewer members"),
        ([serving("abc"), serving("abc"), Reply::Down], "a", Stop, "wait until"),
        ([serving("abc"), serving("abc"), Reply::Down], "a", Remove, "run `clusterluck leave`"),
        ([voting("abc"), voting("abc"), Reply::Down], "a", Stop, "wait until"),
        ([voting("abc"), voting("abc"), Reply::Down], "a", Remove, MOVE_VOTE),
        ([voting("abz"), voting("abz"), nothing()], "a", Stop, MOVE_VOTE),
    ] {
        let ids: Vec<String> = ids.chars().map(String::from).collect();
        let found = risks(&census(members), &ids, departure);
        assert!(found[0].advice.starts_with(expected), "{found:?}");
    }
}

#[test]
fn the_keys_at_risk_are_those_of_the_replica_that_has_the_most() {
    let with_keys = |keys| {
        let mut dataset = table("abc", Serving);
        dataset.replica_sets[0].keys = keys;
        has(dataset)
    };
    for keys in [[3, 7, 7], [7, 3, 3]] {
        let found = messages(&census(keys.map(with_keys)), "ab", Stop);
        assert_eq!(found, ["table `t` would lose its quorum for 7 keys"]);
    }
}
