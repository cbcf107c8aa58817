//! Single tags, and the events that report changes of members.

use std::sync::Arc;

use gossip::{AnnounceError, Event, Member, MemberEvent, MemberEvents, Status};
use netkernel::MemoryNetwork;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::common::{SECOND, next};
use super::nodes::{builder, pod};

/// Applies the pending events to a list, and checks that each follows from it. Returns their number.
async fn follow(events: &mut MemberEvents, list: &mut Vec<Member>) -> usize {
    let mut count = 0;
    while let Ok(Some(event)) = timeout(5 * SECOND, events.next()).await {
        if let MemberEvent::Changed { old, .. } | MemberEvent::Left { member: old } = &event {
            list.remove(list.iter().position(|member| *member == **old).expect("it was reported so"));
        }
        if let MemberEvent::Changed { new, .. } | MemberEvent::Joined { member: new } = event {
            let place = list.binary_search_by(|member| member.id.cmp(&new.id)).expect_err("it is new");
            list.insert(place, Arc::unwrap_or_clone(new));
        }
        count += 1;
    }
    count
}

#[tokio::test(start_paused = true)]
async fn concurrent_tasks_lose_no_tag() {
    let a = builder(&MemoryNetwork::new(), "a").tag("first", "1").start().await.unwrap();
    let mut tasks = JoinSet::new();
    for number in 0..50 {
        let a = a.clone();
        tasks.spawn(async move {
            a.set_tag(format!("gone{number}"), "").await.unwrap();
            a.set_tag(format!("kept{number}"), "").await.unwrap();
            a.remove_tag(format!("gone{number}")).await.unwrap();
        });
    }
    tasks.join_all().await;
    let view = a.view();
    let tags = &view.members()[0].tags;
    assert_eq!(tags.len(), 51);
    assert!(!tags.keys().any(|key| key.starts_with("gone")));
}

#[tokio::test(start_paused = true)]
async fn a_tag_over_the_limit_changes_nothing() {
    let a = builder(&MemoryNetwork::new(), "a").tag("a", "x".repeat(4_095)).start().await.unwrap();
    let before = a.view();
    assert_eq!(a.set_tag("b", "").await, Err(AnnounceError::TagsTooLarge { bytes: 4_097, max: 4_096 }));
    a.remove_tag("absent").await.unwrap();
    assert_eq!(a.view().members(), before.members());
}

#[tokio::test(start_paused = true)]
async fn tags_draining_weight_and_address_each_have_an_event() {
    let network = MemoryNetwork::new();
    let a = pod(&network, "a").await;
    let b = pod(&network, "b").await;
    let mut events = a.gossip().events();
    let mut changed = async |is_it: fn(&Member) -> bool| {
        next(&mut events, |event| matches!(event, Event::Changed { old, new } if !is_it(old) && is_it(new)))
            .await
    };
    b.set_tag("role", "db").await.unwrap();
    changed(|member| member.tags.contains_key("role")).await;
    b.set_draining(true).await.unwrap();
    changed(|member| member.status == Status::Draining).await;
    b.gossip().update(&b.id(), 80).await.unwrap();
    changed(|member| member.weight == 80).await;
    drop(b);
    sleep(5 * SECOND).await;
    let _b = builder(&network, "b").listen("b:2").seeds(["a:1"]).start().await.unwrap();
    changed(|member| member.address.port() == 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_reader_gets_the_first_members_and_then_each_change() {
    let network = MemoryNetwork::new();
    let a = pod(&network, "a").await;
    let b = pod(&network, "b").await;
    let mut events = a.events();
    let mut list = Vec::new();
    a.set_tag("load", "1").await.unwrap();
    a.set_tag("load", "2").await.unwrap();
    b.set_tag("role", "db").await.unwrap();
    assert_eq!(follow(&mut events, &mut list).await, 5);
    assert_eq!(list, a.view().members());

    b.shutdown(10 * SECOND).await;
    assert!(matches!(events.next().await, Some(MemberEvent::Left { member }) if member.tags["role"] == "db"));
    drop(a);
    assert_eq!(events.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_catches_up() {
    let network = MemoryNetwork::new();
    let a = pod(&network, "a").await;
    let b = pod(&network, "b").await;
    let mut events = a.events();
    let mut list = Vec::new();
    follow(&mut events, &mut list).await;
    b.shutdown(10 * SECOND).await;
    for load in 0..1_100 {
        a.set_tag("load", load.to_string()).await.unwrap();
    }
    let c = pod(&network, "c").await;
    assert_eq!(follow(&mut events, &mut list).await, 3);
    assert_eq!(list, a.view().members());

    drop(c);
    sleep(20 * SECOND).await;
    follow(&mut events, &mut list).await;
    assert!(!list[1].is_up());
}
