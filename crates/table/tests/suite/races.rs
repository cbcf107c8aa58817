//! Messages and commits that overtake each other.

use std::time::Duration;

use table::Key;
use table::proto::{Answer, Failure, Input, Message, Request};

use crate::machines::{Nodes, id, set};

const NAMES: [&str; 3] = ["ash", "birch", "cedar"];

#[test]
fn a_repair_is_not_acknowledged_behind_a_claim_with_its_token() {
    let key = Key::field("row", "billing").unwrap();
    let mut nodes = Nodes::start(&NAMES);
    nodes.place(&NAMES, &NAMES);
    nodes.run(5);
    nodes.ask("ash", Request::Claim { key: key.clone(), token: 7 }).unwrap();
    // The claim fences ash and birch, and its coordinator is cut off before the write-back.
    nodes.reach("cedar", false);
    nodes.input(&id("ash"), Input::Request(Request::Claim { key: key.clone(), token: 8 }, ()));
    while nodes.store() {}
    assert!(nodes.deliver() && nodes.store());
    nodes.mail.clear();
    nodes.reach("cedar", true);
    nodes.reach("ash", false);
    nodes.mail.clear();

    let repair = Request::Put { key, token: 8, count: 0, value: Some("repaired".into()) };
    assert_eq!(nodes.ask("cedar", repair.clone()), Err(Failure::Unsure { stored: 1, wanted: 2 }));
    assert_eq!(nodes.ask("birch", repair), Err(Failure::Fenced { token: 8 }));
}

#[test]
fn the_write_backs_of_failed_claims_do_not_replace_a_later_write_with_their_token() {
    let key = Key::field("row", "billing").unwrap();
    let claim = Request::Claim { key: key.clone(), token: 7 };
    let mut nodes = Nodes::start(&NAMES);
    nodes.place(&NAMES, &NAMES);
    nodes.run(5);
    nodes.ask("ash", claim.clone()).unwrap();
    // Each attempt reads from a quorum, and writes back only to its coordinator.
    for _ in 0..4 {
        nodes.input(&id("ash"), Input::Request(claim.clone(), ()));
        while nodes.store() || nodes.deliver() {
            nodes.mail.retain(|(.., message)| !matches!(message, Message::Store { .. }));
        }
    }
    nodes.reach("ash", false);
    let Ok(Answer::Claimed(claimed)) = nodes.ask("birch", claim) else { unreachable!("a quorum is up") };
    let put = Request::Put { key, token: 7, count: claimed.count + 1, value: Some("acknowledged".into()) };
    nodes.ask("birch", put).unwrap();

    nodes.reach("ash", true);
    nodes.run(10);
    assert_eq!(nodes.values("cedar", "billing"), ["acknowledged"]);
}

#[test]
fn a_coordinator_that_crashes_in_an_outdated_write_does_not_lose_its_next_write() {
    let key = Key::field("row", "billing").unwrap();
    let mut nodes = Nodes::start(&NAMES);
    nodes.place(&NAMES, &NAMES);
    nodes.run(5);
    let claim = Request::Claim { key: key.clone(), token: 7 };
    let Ok(Answer::Claimed(claimed)) = nodes.ask("ash", claim) else { unreachable!("all are up") };
    let put = |nth: u64, value: &'static str| Request::Put {
        key: key.clone(),
        token: 7,
        count: claimed.count + nth,
        value: Some(value.into()),
    };
    nodes.ask("ash", put(2, "second")).unwrap();
    // The peers receive it, and ash never stores it.
    nodes.input(&id("ash"), Input::Request(put(1, "delayed"), ()));
    nodes.node("ash").storing = None;
    while nodes.deliver() || nodes.store() {}
    nodes.crash("ash");
    nodes.boot("ash");
    nodes.place(&["ash"], &NAMES);
    nodes.reach("ash", true);
    nodes.run(3);

    nodes.ask("ash", put(3, "third")).unwrap();
    assert_eq!(nodes.values("birch", "billing"), ["third"]);
}

#[test]
fn a_stored_piece_does_not_complete_the_next_pull() {
    let mut nodes = Nodes::start(&NAMES);
    nodes.place(&NAMES, &NAMES[..2]);
    nodes.run(5);
    nodes.ask("ash", set("first", "stored")).unwrap();
    nodes.place(&NAMES, &["cedar"]);
    let piece = (0..200).find_map(|_| {
        nodes.now += Duration::from_millis(50);
        NAMES.iter().for_each(|name| nodes.input(&id(name), Input::Tick));
        loop {
            while nodes.store() {}
            if let Some((from, _, Message::Piece { piece: Some(_), .. })) = nodes.mail.front() {
                return Some(from.clone());
            }
            nodes.deliver().then_some(())?;
        }
    });
    // The session ends while its piece is being committed.
    assert!(nodes.deliver());
    nodes.reach(piece.unwrap().as_str(), false);
    nodes.mail.clear();
    nodes.now += Duration::from_millis(200);
    nodes.input(&id("cedar"), Input::Tick);
    assert!(nodes.mail.iter().any(|(.., message)| matches!(message, Message::Pull { .. })));

    assert!(nodes.store());
    assert!(!nodes.mail.iter().any(|(.., message)| matches!(message, Message::Taken { .. })));
}
