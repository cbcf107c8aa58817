//! The checkers of the bank notice when a rule is missing.

use clusterluck::durable::Rule;
use clusterluck::sim::{self, SECOND, Simulation, World};
use stories::bank;

/// The first failure of a busy bank without a rule, in a few rounds of one fault.
fn failure_without(rule: Rule, fault: fn(&World, &str), pause_ms: u32) -> String {
    let simulation = Simulation::new(move |world| async move {
        let nodes = bank::start(&world, move |settings| settings.without(rule)).await?.nodes;
        world.run_for(SECOND).await;
        (0..5).for_each(|_| nodes.each(|store| sim::bank::load(store.kind("accounts"))));
        for node in world.members() {
            world.run_for(SECOND / 3).await;
            fault(&world, &node);
            world.run_for(pause_ms * SECOND / 1_000).await;
            world.heal();
            world.restart(&node);
            world.check()?;
        }
        nodes.on("n1", |store| async move { sim::bank::violation(&store.kind("accounts")).await }).await?
    });
    let simulation = simulation.self_check(0);
    let mut failures =
        (0..20).filter_map(|seed| Some(simulation.survey(seed..seed + 1).1.pop()?.to_string()));
    // One of the store's own assertions may notice first, but the bank's checks have to notice too.
    failures.find(|failure| !failure.contains("panic at")).expect("no seed has failed")
}

#[test]
fn a_reply_before_the_commit_loses_a_write() {
    let failure = failure_without(Rule::ReplyAfterCommit, |world, node| world.partition([node]), 3_000);
    assert!(failure.contains("not linearizable"), "{failure}");
}

#[tier::slow]
#[test]
fn a_leader_without_an_entry_of_its_own_overwrites_a_turn() {
    let failure = failure_without(Rule::BarrierEntry, World::kill, 700);
    assert!(
        ["not linearizable", "payment", "reminder"].iter().any(|text| failure.contains(text)),
        "{failure}"
    );
}

#[test]
fn a_retry_without_a_receipt_takes_effect_twice() {
    let failure = failure_without(Rule::Receipts, World::reset_connections, 300);
    assert!(["not linearizable", "one reply"].iter().any(|text| failure.contains(text)), "{failure}");
}

#[tier::slow]
#[test]
fn a_shard_that_forgets_what_it_has_received_doubles_a_payment() {
    let failure = failure_without(Rule::DeliverOnce, World::reset_connections, 300);
    assert!(failure.contains("has followed payment"), "{failure}");
}
