//! Measures transfers between two of 10,000 accounts: `cargo xtask bench transactions`.
//!
//! Three nodes run in processes of their own, and a client in this process calls them. Each row is beside plain writes to the same
//! store, and beside [`Postgres`]. Their rounds alternate, and a figure is that of the median round. A transfer that fails ends the
//! run, and so does a wrong sum of all accounts.
//!
//! `cargo xtask bench durable --released` compares plain calls with those of the latest release.

mod bank;

use std::time::Duration;

use clusterluck_bench_cluster::load::{self, Figures};
use clusterluck_bench_cluster::pgbench::{Payee, Postgres};
use clusterluck_bench_cluster::{CALLERS, Failure, nodes};
use tokio::task::block_in_place;

use crate::bank::{Bank, Work};

/// One table of the report.
struct Group {
    title: &'static str,
    callers: usize,
    ours: &'static [Work],
    /// The accounts of PostgreSQL's transfers.
    theirs: Payee,
    /// PostgreSQL's numbers of clients. It may be fastest with fewer than `callers`.
    clients: &'static [usize],
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    nodes::serve_if_node().await?;
    if let Some(argument) = std::env::args().nth(1) {
        return Err(format!("unexpected `{argument}`: this benchmark has no arguments").into());
    }
    let postgres =
        Postgres::start(ACCOUNTS).await.inspect_err(|why| println!("PostgreSQL is not measured: {why}"));
    let (postgres, mut bank) = (postgres.ok(), Bank::start().await?);
    load::print_header();
    let mut peer_rates = Vec::new();
    for group in &GROUPS {
        group.measure(&bank, postgres.as_ref(), &mut peer_rates).await?;
    }
    let slowest = bank.slowest_transfer_during_a_kill().await?;
    println!("a leader is killed: no transfer fails, and the slowest takes {slowest:.0?}");
    bank.check_sum().await?;
    postgres.as_ref().map(Postgres::check_sum).transpose()?;
    println!("the accounts have kept their sum");
    Ok(())
}

impl Group {
    /// `peer_rates` has PostgreSQL's rates in all groups so far.
    async fn measure(
        &self,
        bank: &Bank,
        postgres: Option<&Postgres>,
        peer_rates: &mut Vec<(Payee, f64)>,
    ) -> Result<(), Failure> {
        let (mut ours, mut theirs) =
            (vec![Vec::new(); self.ours.len()], vec![Vec::new(); self.clients.len()]);
        for _ in 0..load::ROUNDS {
            for (work, rounds) in self.ours.iter().zip(&mut ours) {
                rounds.push(bank.round(*work, self.callers).await?);
            }
            let Some(postgres) = postgres else { continue };
            for (clients, rounds) in self.clients.iter().zip(&mut theirs) {
                match block_in_place(|| postgres.round(self.theirs, *clients, ROUND)) {
                    Ok(figures) => rounds.push(figures),
                    Err(why) => println!("  a round of PostgreSQL with {clients} clients has failed: {why}"),
                }
            }
        }
        println!("{}", self.title);
        let print = |(work, rounds): (&Work, _)| (*work, load::print_median(work.name(), rounds));
        let ours: Vec<_> = self.ours.iter().zip(ours).map(print).collect();
        let mut same_callers = None;
        for (clients, rounds) in self.clients.iter().zip(theirs).filter(|(_, rounds)| !rounds.is_empty()) {
            let figures = load::print_median(&format!("  PostgreSQL, clients: {clients}"), rounds);
            peer_rates.push((self.theirs, figures.per_second));
            same_callers = same_callers.or((*clients == self.callers).then_some(figures));
        }
        let plain = ours.iter().find(|(work, _)| *work == Work::Plain).map(|(_, figures)| *figures);
        let rates = peer_rates.iter().filter(|(payee, _)| *payee == self.theirs).map(|(_, rate)| *rate);
        let best = rates.reduce(f64::max).filter(|_| self.callers > 1);
        for (work, figures) in ours.iter().filter(|(work, _)| *work != Work::Plain) {
            print_ratios(work.name(), figures, "plain writes", plain);
            print_ratios(work.name(), figures, "PostgreSQL", same_callers);
            if let Some(best) = best {
                println!("  {}: {:.2} × PostgreSQL's best rate", work.name(), figures.per_second / best);
            }
        }
        Ok(())
    }
}

fn print_ratios(name: &str, ours: &Figures, other: &str, theirs: Option<Figures>) {
    let Some(theirs) = theirs else { return };
    let (rate, time) = (ours.per_second / theirs.per_second, ours.median.div_duration_f64(theirs.median));
    println!("  {name} beside {other}: {rate:.2} × the rate, {time:.2} × the time");
}

const GROUPS: [Group; 4] = [
    Group {
        title: "one caller",
        callers: 1,
        ours: &[Work::Plain, Work::Transfer, Work::InOneShard],
        theirs: Payee::Random,
        clients: &[1],
    },
    Group {
        title: "64 callers",
        callers: CALLERS,
        ours: &[Work::Plain, Work::Transfer, Work::InOneShard],
        theirs: Payee::Random,
        clients: &[16, CALLERS],
    },
    Group {
        title: "512 callers",
        callers: 512,
        ours: &[Work::Plain, Work::Transfer],
        theirs: Payee::Random,
        clients: &[512],
    },
    Group {
        title: "64 callers pay into one account",
        callers: CALLERS,
        ours: &[Work::ContendedLast, Work::ContendedFirst],
        theirs: Payee::Contended,
        clients: &[4, CALLERS],
    },
];
const ACCOUNTS: usize = 10_000;
/// With it, the whole run takes less than three minutes.
const ROUND: Duration = Duration::from_millis(1_500);
