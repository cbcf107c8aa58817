//! Nodes that restart: after a crash in the middle of a write, and with a wrong clock.

use std::time::Duration;

use table::Key;
use table::proto::{Answer, Copies, Failure, Input, Message, Notice, Request, Select};

use crate::machines::{Nodes, id, key, set};

#[test]
fn an_event_that_only_a_former_replica_has_is_not_used_again() {
    let mut nodes = Nodes::start(&["ash", "birch", "cedar", "dogwood"]);
    nodes.place(&["ash", "birch", "cedar", "dogwood"], &["ash", "birch", "cedar"]);
    nodes.run(5);
    nodes.ask("ash", set("first", "stored")).expect("all are there");

    // Only birch hears of this write, and ash has not stored it.
    nodes.input(&id("ash"), Input::Request(set("lost", "by a crash"), ()));
    nodes.mail.retain(|(_, to, _)| *to == id("birch"));
    assert!(nodes.deliver(), "the others are told before it is stored");
    nodes.crash("ash");
    nodes.reach("birch", false);
    nodes.run(1);
    let what = Select::Key(key("lost"));
    nodes.ask("birch", Request::Remove { what, replaces: None, copies: Copies::One }).expect("birch has it");

    // Others are holders when ash is back. None of them has heard of the write.
    nodes.place(&["cedar", "dogwood"], &["ash", "cedar", "dogwood"]);
    nodes.run(70);
    nodes.boot("ash");
    nodes.place(&["ash"], &["ash", "cedar", "dogwood"]);
    nodes.reach("ash", true);
    nodes.input(&id("ash"), Input::Unreachable(id("birch")));
    nodes.run(5);
    nodes.ask("ash", set("second", "kept")).expect("a majority is there");

    // Now they take over what birch has: it has seen the event, and has no value of it.
    nodes.reach("birch", true);
    nodes.place(&["birch"], &["ash", "cedar", "dogwood"]);
    nodes.run(20);
    for node in ["ash", "cedar", "dogwood"] {
        assert_eq!(nodes.values(node, "second"), ["kept"], "at {node}");
        assert_eq!(nodes.values(node, "first"), ["stored"], "at {node}");
    }
    assert_eq!(nodes.notices, []);
}

#[test]
fn a_piece_for_a_replica_that_was_lost_since_is_not_taken() {
    const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
    let mut nodes = Nodes::start(&NAMES);
    nodes.place(&NAMES, &NAMES);
    nodes.run(5);
    nodes.ask("ash", set("first", "kept")).expect("all are there");
    nodes.reach("birch", false);
    nodes.ask("ash", set("second", "kept")).expect("a majority is there");

    // The piece for birch lacks the first key, which birch has. It waits at ash while birch loses its disk.
    nodes.reach("birch", true);
    let late =
        nodes.intercept(|(_, to, message)| *to == id("birch") && matches!(message, Message::Piece { .. }));
    nodes.crash("birch");
    nodes.node("birch").disk.clear();
    nodes.run(1);
    nodes.boot("birch");
    nodes.place(&["birch"], &NAMES);
    nodes.reach("birch", true);
    nodes.mail.push_front(late);
    nodes.run(20);
    NAMES.iter().for_each(|node| assert_eq!(nodes.values(node, "first"), ["kept"], "at {node}"));
}

#[test]
fn a_piece_for_a_replica_that_is_being_dropped_removes_nothing() {
    const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
    let mut nodes = Nodes::start(&NAMES);
    nodes.place(&NAMES, &NAMES);
    nodes.run(5);
    nodes.ask("ash", set("first", "kept")).expect("all are there");
    nodes.place(&NAMES, &NAMES[..2]);
    while nodes.node("cedar").storing.as_ref().is_none_or(|batch| batch.dropped.is_empty()) {
        assert!(nodes.deliver() || nodes.store(), "cedar does not hand off");
    }
    // The disk is slow. Meanwhile cedar is a replica again, and pulls only the second key.
    let dropping = nodes.node("cedar").storing.take();
    nodes.ask("ash", set("second", "kept")).expect("both are there");
    nodes.place(&NAMES, &NAMES);
    nodes.run(1);
    nodes.node("cedar").storing = dropping;
    nodes.run(20);
    NAMES.iter().for_each(|node| assert_eq!(nodes.values(node, "first"), ["kept"], "at {node}"));
}

#[test]
fn a_start_is_not_confirmed_by_an_answer_to_the_start_before() {
    const NAMES: [&str; 2] = ["ash", "birch"];
    let mut nodes = Nodes::start(&NAMES);
    nodes.place(&NAMES, &NAMES);
    nodes.run(5);
    nodes.ask("ash", set("first", "kept")).expect("all are there");
    let start_again = |nodes: &mut Nodes| {
        nodes.run(1);
        nodes.boot("ash");
        nodes.place(&["ash"], &NAMES);
        nodes.reach("ash", true);
    };

    // A start asks more than once, so one answer may still wait at birch when ash has begun to write.
    nodes.crash("ash");
    start_again(&mut nodes);
    let late =
        nodes.intercept(|(_, to, message)| *to == id("ash") && matches!(message, Message::Seen { .. }));
    nodes.run(5);
    nodes.input(&id("ash"), Input::Request(set("lost", "by a crash"), ()));
    assert!(nodes.deliver(), "birch is told before it is stored");
    nodes.crash("ash");
    nodes.run(1);
    let what = Select::Key(key("lost"));
    nodes.ask("birch", Request::Remove { what, replaces: None, copies: Copies::One }).expect("birch has it");

    start_again(&mut nodes);
    nodes.mail.push_front(late);
    nodes.deliver();
    if nodes.ask("ash", set("second", "kept")) == Err(Failure::Starting) {
        nodes.ask("ash", set("second", "kept")).expect("it has started");
    }
    NAMES.iter().for_each(|node| assert_eq!(nodes.values(node, "second"), ["kept"], "at {node}"));
}

#[test]
fn a_removal_that_is_repeated_reaches_a_quorum() {
    const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
    for what in [Select::Key(key("first")), Select::Row { from: key("first"), is_next: false }] {
        let mut nodes = Nodes::start(&NAMES);
        nodes.place(&NAMES, &NAMES);
        nodes.run(5);
        nodes.reach("cedar", false);
        nodes.ask("ash", set("first", "old")).expect("a majority is there");
        nodes.reach("ash", false);
        let remove = |copies| Request::Remove { what: what.clone(), replaces: None, copies };
        nodes.ask("birch", remove(Copies::One)).expect("birch has it");

        // Birch has removed the value, and cedar has never had it. They have no time to compare their copies.
        nodes.node("cedar").is_cut_off = false;
        nodes.input(&id("birch"), Input::Reachable(id("cedar")));
        nodes.mail.clear();
        nodes.input(&id("birch"), Input::Request(remove(Copies::Majority), ()));
        while nodes.deliver() || nodes.store() {}
        assert_eq!(nodes.answer, Some(Ok(Answer::Done { next: None })));

        nodes.crash("birch");
        nodes.reach("ash", true);
        nodes.input(&id("ash"), Input::Unreachable(id("birch")));
        assert_eq!(nodes.values("ash", "first"), [""; 0]);
    }
}

#[test]
fn the_other_keys_of_an_unfinished_removal_are_gone_within_five_seconds() {
    const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
    let row = Select::Row { from: Key::row("row").expect("a key"), is_next: false };
    for what in [row, Select::Partition { partition: key("first").partition(), after: None }] {
        let mut nodes = Nodes::start(&NAMES);
        nodes.place(&NAMES, &NAMES);
        nodes.run(5);
        nodes.ask("ash", set("first", "old")).expect("all are there");
        let remove = |copies| Request::Remove { what: what.clone(), replaces: None, copies };
        for copies in [Copies::One, Copies::Majority] {
            nodes.answer = None;
            nodes.input(&id("birch"), Input::Request(remove(copies), ()));
            while nodes.store() || nodes.deliver() {
                // The first attempt reaches no other replica.
                nodes.mail.retain(|_| copies != Copies::One);
            }
            assert!(matches!(nodes.answer, Some(Ok(_))), "{:?}", nodes.answer);
        }
        nodes.run(5);
        nodes.crash("birch");
        assert_eq!(nodes.values("ash", "first"), [""; 0]);
    }
}

#[test]
fn nothing_removed_or_replaced_returns_with_a_node_that_was_down_for_years() {
    const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
    let mut nodes = Nodes::start(&NAMES);
    nodes.place(&NAMES, &NAMES);
    nodes.run(5);
    for field in ["first", "second"] {
        nodes.ask("cedar", set(field, "old")).expect("all are there");
    }
    nodes.crash("cedar");
    for field in ["first", "second"] {
        let remove =
            Request::Remove { what: Select::Key(key(field)), replaces: None, copies: Copies::Majority };
        nodes.ask("ash", remove).expect("a quorum is there");
    }
    nodes.ask("ash", set("second", "new")).expect("a quorum is there");
    for _ in 0..10 {
        nodes.now += Duration::from_secs(365 * 24 * 3_600);
        nodes.run(10);
    }
    nodes.boot("cedar");
    nodes.place(&["cedar"], &NAMES);
    nodes.reach("cedar", true);
    nodes.run(5);
    for name in ["cedar", "ash"] {
        assert_eq!(nodes.values(name, "first"), [""; 0]);
        assert_eq!(nodes.values(name, "second"), ["new"]);
    }
}

#[test]
fn an_event_is_not_taken_for_seen_before_it_is_stored() {
    const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
    let mut nodes = Nodes::start(&NAMES);
    nodes.place(&NAMES, &NAMES);
    nodes.run(5);
    nodes.ask("ash", set("first", "old")).expect("all are there");
    let what = Select::Key(key("first"));
    let read = Request::Read { what: what.clone(), copies: Copies::Majority };
    let Ok(Answer::Found(found)) = nodes.ask("ash", read) else { unreachable!("all are there") };

    // While a first batch is being stored, a removal and a write are collected for the next.
    let replaces = Some(found.entries[0].context.clone());
    nodes.input(&id("ash"), Input::Request(set("other", "stored"), ()));
    nodes.input(&id("ash"), Input::Request(Request::Remove { what, replaces, copies: Copies::Majority }, ()));
    nodes.input(&id("ash"), Input::Request(set("second", "lost"), ()));
    while nodes.deliver() {}
    assert!(nodes.store(), "ash was first to be asked");
    // The others hear of the removal alone. Then ash crashes, and has stored neither.
    let is_store = |message: &Message| matches!(message, Message::Store { .. });
    assert_eq!(nodes.mail.iter().filter(|(.., message)| is_store(message)).count(), 4);
    nodes.mail.truncate(nodes.mail.len() - 2);
    let storing = nodes.node("ash").storing.take();
    while nodes.deliver() || nodes.store() {}
    assert!(storing.is_some(), "it is lost");
    nodes.crash("ash");

    nodes.boot("ash");
    nodes.place(&["ash"], &NAMES);
    nodes.reach("ash", true);
    nodes.run(5);
    nodes.ask("ash", set("first", "new")).expect("all are there");
    nodes.run(10);
    NAMES.iter().for_each(|node| assert_eq!(nodes.values(node, "first"), ["new"], "at {node}"));
}

#[test]
fn the_first_node_goes_on_with_one_of_two_new_replicas() {
    const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
    for starts_again in [false, true] {
        let mut nodes = Nodes::start(&NAMES);
        nodes.place(&["ash"], &["ash"]);
        nodes.ask("ash", set("first", "stored")).expect("it is the only holder");
        nodes.crash("cedar");
        if starts_again {
            nodes.crash("ash");
            nodes.boot("ash");
            nodes.reach("ash", true);
        }
        nodes.place(&["ash", "birch"], &NAMES);
        nodes.run(10);
        for node in ["ash", "birch"] {
            assert_eq!(nodes.values(node, "first"), ["stored"], "at {node}");
        }
    }
}

#[test]
fn nodes_that_start_with_the_same_file_write_different_events() {
    const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
    let mut nodes = Nodes::start(&NAMES);
    nodes.place(&NAMES, &NAMES);
    nodes.run(5);
    nodes.ask("ash", set("first", "stored")).expect("all are there");
    nodes.crash("birch");
    nodes.node("birch").disk = nodes.node("ash").disk.clone();
    nodes.boot("birch");
    nodes.place(&["birch"], &NAMES);
    nodes.reach("birch", true);
    nodes.run(5);
    for node in ["ash", "birch"] {
        nodes.input(&id(node), Input::Request(set(node, "written"), ()));
    }
    nodes.run(10);
    for node in NAMES {
        assert_eq!(nodes.values(node, "ash"), ["written"], "at {node}");
        assert_eq!(nodes.values(node, "birch"), ["written"], "at {node}");
    }
}

#[test]
fn values_keep_their_time_where_a_clock_was_changed_before_a_start() {
    const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
    let hours = Duration::from_secs(7_200);
    let clocks = [(Duration::ZERO, hours), (hours, Duration::ZERO)];
    // The others may be out of reach at first.
    for ((before, after), alone_s) in clocks.into_iter().flat_map(|clocks| [(clocks, 0), (clocks, 5)]) {
        let mut nodes = Nodes::start(&NAMES);
        nodes.node("ash").ahead = before;
        nodes.place(&NAMES, &NAMES);
        nodes.run(5);
        let mut minute = set("session", "open");
        if let Request::Set { expires_in, copies, .. } = &mut minute {
            (*expires_in, *copies) = (Some(Duration::from_secs(60)), Copies::All);
        }
        nodes.ask("birch", minute).expect("all are there");

        nodes.crash("ash");
        nodes.run(10);
        nodes.node("ash").ahead = after;
        nodes.boot("ash");
        nodes.reach("ash", false);
        nodes.place(&["ash"], &NAMES);
        nodes.run(alone_s);
        nodes.reach("ash", true);
        nodes.run(10);
        assert!(matches!(nodes.notices[..], [Notice::ClockChanged { .. }]), "{:?}", nodes.notices);
        NAMES.iter().for_each(|node| assert_eq!(nodes.values(node, "session"), ["open"], "at {node}"));
        nodes.run(25);
        NAMES.iter().for_each(|node| assert_eq!(nodes.values(node, "session"), [""; 0], "at {node}"));
    }
}

#[test]
fn a_clock_that_was_corrected_once_is_corrected_again_however_small_the_difference() {
    const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
    let mut nodes = Nodes::start(&NAMES);
    nodes.place(&NAMES, &NAMES);
    nodes.run(5);
    let (expires_in, copies) = (Some(Duration::from_secs(60)), Copies::All);
    let set = Request::Set { key: key("session"), value: "open".into(), expires_in, replaces: None, copies };
    nodes.ask("birch", set).expect("all are up");
    for ahead_s in [7_200, 50] {
        nodes.crash("ash");
        nodes.node("ash").ahead = Duration::from_secs(ahead_s);
        nodes.boot("ash");
        nodes.place(&["ash"], &NAMES);
        nodes.reach("ash", true);
        nodes.run(2);
    }
    nodes.run(30);
    assert_eq!(nodes.values("ash", "session"), ["open"]);
}

#[test]
fn a_wrong_clock_is_detected_although_the_value_that_expires_last_was_replaced() {
    const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
    let mut nodes = Nodes::start(&NAMES);
    nodes.place(&NAMES, &NAMES);
    nodes.run(5);
    for (field, seconds) in [("short", 600), ("long", 900)] {
        let (expires_in, copies) = (Some(Duration::from_secs(seconds)), Copies::All);
        let set = Request::Set { key: key(field), value: "open".into(), expires_in, replaces: None, copies };
        nodes.ask("birch", set).expect("all are up");
    }
    nodes.crash("ash");
    let remove = Request::Remove { what: Select::Key(key("long")), replaces: None, copies: Copies::Majority };
    nodes.ask("birch", remove).expect("a quorum is up");

    nodes.node("ash").ahead = Duration::from_secs(7_200);
    nodes.boot("ash");
    nodes.place(&["ash"], &NAMES);
    nodes.reach("ash", true);
    nodes.run(10);
    NAMES.iter().for_each(|node| assert_eq!(nodes.values(node, "short"), ["open"], "at {node}"));
    assert!(
        matches!(nodes.notices[..], [Notice::ClockChanged { ahead_ms: 7_199_900..7_200_100 }]),
        "{:?}",
        nodes.notices
    );
}

/// A majority of three holders has it, and the third is the one that is left.
#[test]
fn a_write_outlasts_its_replicas_when_they_become_fewer_one_by_one() {
    const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
    let mut nodes = Nodes::start(&NAMES);
    nodes.place(&NAMES, &NAMES);
    nodes.run(5);
    nodes.ask("ash", set("first", "old")).expect("all are there");

    // Ash is the first to hear of other holders, so it has no part in this write.
    nodes.place(&["ash"], &["ash", "birch"]);
    while nodes.deliver() || nodes.store() {}
    let mut new = set("first", "new");
    if let Request::Set { replaces, .. } = &mut new {
        *replaces = None;
    }
    nodes.answer = None;
    nodes.input(&id("birch"), Input::Request(new, ()));
    while nodes.deliver() || nodes.store() {}
    assert!(matches!(nodes.answer, Some(Ok(_))), "{:?}", nodes.answer);

    // It becomes the only one before it has read the others.
    nodes.place(&["ash"], &["ash"]);
    nodes.place(&["birch", "cedar"], &["ash"]);
    nodes.run(5);
    assert_eq!(nodes.values("ash", "first"), ["new"]);
}
