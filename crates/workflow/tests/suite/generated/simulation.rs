//! The world of one seed: a node that is killed and deployed, with all programs at once.

use std::ops::Range;
use std::sync::Arc;

use durable::Store;
use futures_util::future::try_join_all;
use genserver::Resources;
use sim::{Random, SECOND, Simulation, World};
use workflow::names::Queue;
use workflow::{Kind, Limits};

use super::case::{Case, Launch, Life};
use super::execution::{Code, FLOWS, JOBS, PARTS, QUEUED_FLOWS, STEP_QUEUE, interpret, job};
use super::operator::Tenant;
use super::program::Program;
use super::provider::{BOOKS, Customer, ERRANDS, MAILBOXES, Provider, REQUESTS, errand, mailbox, ms, worker};
use super::{Class, Operating};
use crate::builds::{Build, Site, shards};
use crate::frozen::Frozen;
use crate::one_seed::in_a_world;

pub(super) fn check(class: Class) {
    survey(move |world| simulate(world, class));
}

/// Runs one seed, or those of `PROGRAM_SEEDS`.
pub(super) fn survey<F: Future<Output = sim::Result> + Send + 'static>(
    test: impl Fn(World) -> F + Send + Sync + 'static,
) {
    let simulation = Simulation::new(test).self_check(0).shrinking_runs(0).time_limit(3_600 * SECOND);
    let Some(seeds) = surveyed_seeds() else {
        simulation.run(0..1);
        return;
    };
    let (summary, failures) = simulation.survey(seeds);
    for failure in &failures {
        println!("{failure}");
    }
    println!();
    for (figure, count) in &summary.claims {
        println!("figure: {count} {figure}");
    }
    assert!(failures.is_empty(), "{} of {} seeds have failed", failures.len(), summary.seeds);
}

fn surveyed_seeds() -> Option<Range<u64>> {
    let range = std::env::var("PROGRAM_SEEDS").ok()?;
    let (first, end) = range.split_once("..").expect("PROGRAM_SEEDS is a range such as 0..50");
    Some(first.parse().unwrap()..end.parse().unwrap())
}

async fn simulate(world: World, class: Class) -> sim::Result {
    let mut random = Random::new(world.seed() ^ class.salt());
    // An operator makes a program costly, so the seed that every test run has is a small one.
    let runs_a_tenant = if class.operating != Operating::Never && world.seed() == 0 { 2 } else { 4 };
    let programs = programs(class, class.tenants * runs_a_tenant, &mut random);
    let provider = Arc::<Provider>::default();
    let mut builds = class.builds.chars().map(|letter| build(letter, class, &programs, &provider));
    let site = Site::start(&world, 1, (builds.next().unwrap(), shards(1)), None).await?;
    let store = site.with(async |store| store).await;
    let tenants = tenants(&world, &store, class, (&programs, &provider), &mut random);
    operate(&site, class, tenants, builds, random).await
}

/// Checks the [frozen](crate::frozen) runs that a seed of this class has begun at version 3. The grammar must still draw their programs.
pub(super) fn check_frozen(class: Class, name: &str, seed: u64) {
    let name = format!("3-generated-{name}-{seed}");
    in_a_world(move |world| {
        let frozen = Frozen::<(serde_json::Value, Vec<Vec<Life>>, Vec<String>)>::read(&name);
        async move {
            let (provider, lives, texts) = &frozen.outside;
            let mut random = Random::new(seed);
            let programs = programs(class, class.tenants * 4, &mut random);
            assert_eq!(
                Vec::from_iter(programs.iter().map(ToString::to_string)),
                *texts,
                "the grammar has changed"
            );
            let provider = Arc::new(Provider::load(provider));
            // The end of the frozen node counts as one kill. After three, a step that hangs would be held back.
            let mut builds =
                class.builds.chars().skip(1).map(|letter| build(letter, class, &programs, &provider));
            let site = frozen.restore(&world, builds.next().unwrap()).await?;
            let store = site.with(async |store| store).await;
            let mut tenants = tenants(&world, &store, class, (&programs, &provider), &mut random);
            for (tenant, lives) in tenants.iter_mut().zip(lives) {
                tenant.take_over(lives);
            }
            operate(&site, class, tenants, builds, random).await
        }
    });
}

/// Restarts the node with each of `builds`, and judges the runs until all are at rest.
async fn operate(
    site: &Site,
    class: Class,
    mut tenants: Vec<Tenant>,
    mut builds: impl Iterator<Item = Build>,
    mut random: Random,
) -> sim::Result {
    let world = &site.world;
    for figure in class.figures {
        world.sometimes(false, figure);
    }
    for second in 0..=SECONDS_MAX {
        if let Some(build) = (second % 3 == 2).then(|| builds.next()).flatten() {
            for tenant in &tenants {
                tenant.note("kill the node");
            }
            site.prepare(build, |same| same);
            world.kill("n1");
            world.restart("n1");
            world.run_for(SECOND).await;
        }
        let tick = move |store: Store| async move {
            store.ready(30 * SECOND).await?;
            try_join_all(tenants.iter_mut().map(|tenant| tenant.tick(&store, second == SECONDS_MAX))).await?;
            sim::Result::Ok(tenants)
        };
        tenants = site.with(tick).await?;
        if tenants.iter().all(Tenant::is_done) {
            break;
        }
        // A short one lets a command or a kill meet a run that has just been resumed.
        let is_short = class.operating != Operating::Never && second < 20 && random.one_in(2);
        world.run_for(if is_short { ms(100 + random.below(400)) } else { SECOND }).await;
    }
    conclude(&Vec::from_iter(tenants.iter().flat_map(Tenant::reports)))
}

/// Fails the seed if a program has a report.
pub(super) fn conclude(reports: &[&str]) -> sim::Result {
    if reports.is_empty() {
        return Ok(());
    }
    println!("\n{}", reports.join("\n"));
    Err(format!("{} programs are wrong, and their reports are above", reports.len()).into())
}

fn programs(class: Class, count: usize, random: &mut Random) -> Vec<Arc<Program>> {
    let program = |number: usize| {
        if class.operating != Operating::Never {
            let rewords_failures = class.rewords_failures && number.is_multiple_of(2);
            return Program { rewords_failures, ..class.grammar.fallible(random.bits(), class.specials) };
        }
        let special = class.specials[number % class.specials.len()];
        let extra = if class.may_pause { &[] } else { &class.specials[..2] };
        let is_cancelled = class.cancels && (!class.may_pause || number >= count / 2);
        class.grammar.saga(random.bits(), special, extra, is_cancelled)
    };
    (0..count).map(program).map(Arc::new).collect()
}

fn tenants(
    world: &World,
    store: &Store,
    class: Class,
    (programs, provider): (&[Arc<Program>], &Arc<Provider>),
    random: &mut Random,
) -> Vec<Tenant> {
    let runs_a_tenant = programs.len() / class.tenants;
    let mut tenants = Vec::new();
    for first in (0..programs.len()).step_by(runs_a_tenant) {
        let prefix = format!("t{}/", tenants.len());
        let launch = match tenants.len() % 5 {
            3 => Launch::Queued,
            4 => Launch::Scheduled,
            _ => Launch::Direct,
        };
        let case = |program: usize| Case {
            world: world.clone(),
            store: store.clone(),
            provider: Arc::clone(provider),
            program: Arc::clone(&programs[program]),
            customer: Customer { program, life: 0 },
            launch,
            key: format!("{prefix}{program}"),
            life: Life::default(),
        };
        let cases = Vec::from_iter((first..first + runs_a_tenant).map(case));
        cases.iter().for_each(|case| case.count("program"));
        tenants.push(Tenant::new(prefix, cases, class, random.fork()));
    }
    tenants
}

fn build(letter: char, class: Class, programs: &[Arc<Program>], provider: &Arc<Provider>) -> Build {
    let code = Code { programs: programs.to_vec(), is_new: letter == 'B', has_tasks: class.has_tasks };
    let resources = Resources::default().with(Arc::clone(provider)).with(code);
    let provider = Arc::clone(provider);
    Arc::new(move |app| {
        let node = &app.member;
        let interpreter =
            || Kind::new(interpret).resources(&resources).check_replay(false).build_id(&letter.to_string());
        BOOKS.declare(node, durable::Kind::default().resources(&resources))?;
        STEP_QUEUE.declare(node, Limits::new().concurrency(2))?;
        RUN_QUEUE.declare(node, Limits::new().concurrency(3))?;
        JOBS.declare(node, Kind::new(job).resources(&resources).check_replay(false))?;
        ERRANDS.declare(node, Kind::new(errand).resources(&resources).check_replay(false))?;
        MAILBOXES.declare(node, Kind::new(mailbox).resources(&resources).check_replay(false))?;
        if class.has_tasks {
            REQUESTS.declare(node, Limits::new())?;
            worker(&provider).start(&app.store)?.detach();
        }
        PARTS.declare(node, interpreter())?;
        QUEUED_FLOWS.declare(node, interpreter().queue(RUN_QUEUE))?;
        Ok(FLOWS.declare(node, interpreter())?)
    })
}

const RUN_QUEUE: Queue = Queue::named("runs");
/// A run that has not come to rest by then is stuck. A world without one ends much sooner.
const SECONDS_MAX: u64 = 200;
