//! Programs whose authors and clients make mistakes. Each has one kind of [`Mistake`], and the provider's ledger judges it.
//!
//! `edits` draws the edition of a program for each build, and `function` interprets it. A `case` is its client and its operator.

mod case;
mod edits;
mod function;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use durable::Store;
use futures_util::future::join_all;
use genserver::Resources;
use sim::{Random, SECOND, World};
use workflow::Kind;

use self::case::{Case, Gap};
use self::edits::{EDITIONS, Edit, Mistake, Program};
use self::function::{Code, FLOWS, interpret};
use super::provider::{BOOKS, Provider, ms};
use super::simulation::{conclude, survey};
use crate::builds::{Build, Site, shards};

#[test]
fn careless_edits_have_no_effect_that_an_operator_has_not_accepted() {
    let single = Edit::ALL.map(Mistake::Edit);
    let mistakes = [&single[..], &[Mistake::Rollback, Mistake::TwoEdits, Mistake::TwoEdits]].concat();
    check(&mistakes, 8, DEPLOYS, &["accept"]);
}

#[test]
fn changing_orders_and_bare_calls_pause_before_they_do_harm() {
    for incidents in [CRASHES, DEPLOYS] {
        check(&[Mistake::Loop, Mistake::Map, Mistake::BareCall], 3, incidents, &["paused"]);
    }
}

#[test]
fn programs_that_follow_the_guide_never_pause() {
    check(&[Mistake::None], 36, DEPLOYS, &["completed", "failed"]);
}

#[tier::slow]
#[test]
fn starts_and_signals_take_effect_once_if_they_are_repeated_after_a_month() {
    check(&[Mistake::RepeatedStart, Mistake::RepeatedSignal], 6, &[(40, Incident::Month)], &["completed"]);
}

#[test]
fn starts_and_signals_take_effect_once_if_they_are_repeated_after_a_restore() {
    let incidents = &[(2, Incident::Backup), (9, Incident::Restore)];
    check(&[Mistake::RepeatedStart, Mistake::RepeatedSignal], 8, incidents, &["completed"]);
}

#[derive(Clone, Copy)]
enum Incident {
    /// The node is killed, and starts with this edition.
    Restart(usize),
    Backup,
    /// The node loses its disk, and starts from the backup.
    Restore,
    Month,
}

/// Each incident has the tick at which it happens.
type Incidents = &'static [(u64, Incident)];

/// Each seed has `count` programs for each of the `mistakes`. The `figures` must be counted at least once.
fn check(mistakes: &[Mistake], count: usize, incidents: Incidents, figures: &'static [&'static str]) {
    let mistakes = mistakes.to_vec();
    survey(move |world| {
        for figure in figures {
            world.sometimes(false, figure);
        }
        // The seed that every test run has is a small one.
        let count = if world.seed() == 0 { count / 3 } else { count };
        simulate(world, mistakes.repeat(count), incidents)
    });
}

async fn simulate(world: World, mistakes: Vec<Mistake>, incidents: Incidents) -> sim::Result {
    let mut random = Random::new(world.seed() ^ ((mistakes.len() as u64) << 48));
    let programs: Arc<[Program]> =
        mistakes.iter().map(|mistake| Program::new(*mistake, random.fork())).collect();
    let provider = Arc::<Provider>::default();
    let to_restore = Arc::<Mutex<_>>::default();
    let first = (build(0, &programs, &provider), shards(1));
    let site = Site::restoring(&world, 1, first, Arc::clone(&to_restore)).await?;
    let mut cases = Vec::from_iter(
        (0..programs.len()).map(|number| Case::new(&world, &provider, &programs, number, random.fork())),
    );
    let mut backup = None;
    for tick in 0..TICKS_MAX {
        match incidents.iter().find(|(at, _)| *at == tick).map(|(_, incident)| *incident) {
            Some(Incident::Restart(edition)) => {
                cases.iter_mut().for_each(|case| case.note_restart(edition));
                site.prepare(build(edition, &programs, &provider), |same| same);
                world.kill("n1");
                world.restart("n1");
                world.run_for(SECOND).await;
            }
            Some(Incident::Backup) => backup = Some(Arc::new(site.backup().await.0)),
            Some(Incident::Restore) => {
                *to_restore.lock().unwrap() = backup.take();
                world.crash("n1");
                world.lose_disk("n1");
                world.restart("n1");
                world.run_for(SECOND).await;
                cases.iter_mut().for_each(|case| case.note_gap(Gap::Restore));
            }
            Some(Incident::Month) => {
                skip_a_month(&world).await;
                cases.iter_mut().for_each(|case| case.note_gap(Gap::Month));
            }
            None => {}
        }
        let attend = async move |store: Store| {
            store.ready(30 * SECOND).await?;
            join_all(cases.iter_mut().map(|case| case.attend(&store, tick))).await;
            sim::Result::Ok(cases)
        };
        cases = site.with(attend).await?;
        if incidents.iter().all(|(at, _)| *at < tick) && cases.iter().all(Case::is_at_rest) {
            break;
        }
        world.run_for(ms(200 + random.below(600))).await;
    }
    let judge = async move |store: Store| join_all(cases.iter().map(|case| case.judge(&store))).await;
    conclude(&Vec::from_iter(site.with(judge).await.iter().flatten().map(String::as_str)))
}

/// A run expires by the time of day. A receipt ages by the monotonic clock, and lasts a day.
async fn skip_a_month(world: &World) {
    world.pause("n1");
    world.set_clock_rate("n1", 100.0);
    world.run_for(2 * DAY / 100).await;
    world.set_clock_rate("n1", 1.0);
    world.set_clock_ahead("n1", 29 * DAY);
    world.resume("n1");
    world.run_for(EXPIRY).await;
}

fn build(edition: usize, programs: &Arc<[Program]>, provider: &Arc<Provider>) -> Build {
    let code = Code { programs: Arc::clone(programs), edition };
    let resources = Resources::default().with(Arc::clone(provider)).with(code);
    Arc::new(move |app| {
        BOOKS.declare(&app.member, durable::Kind::default().resources(&resources))?;
        // As in production, where no second copy of the function finds the fault first.
        let kind = Kind::new(interpret).resources(&resources).check_replay(false);
        Ok(FLOWS.declare(&app.member, kind.build_id(&edition.to_string()))?)
    })
}

/// The last one is a crash.
const DEPLOYS: Incidents =
    &[(4, Incident::Restart(1)), (8, Incident::Restart(EDITIONS - 1)), (11, Incident::Restart(EDITIONS - 1))];
const CRASHES: Incidents = &[(4, Incident::Restart(0)), (7, Incident::Restart(0))];
const DAY: Duration = Duration::from_secs(86_400);
/// The store has deleted by then what has expired.
const EXPIRY: Duration = Duration::from_secs(20);
/// A run that has not come to rest by then is stuck.
const TICKS_MAX: u64 = 200;
