//! Accounts in PostgreSQL, with `pgbench` as its client.
//!
//! A transfer is one prepared `UPDATE` of two rows, and so one round trip.

use std::fs;
use std::time::Duration;

use testkit::output;

use crate::account::OPENING_BALANCE;
use crate::load::Figures;
use crate::postgres::Servers;
use crate::{CALLERS, Failure};

pub struct Postgres {
    servers: Servers,
    accounts: usize,
}

/// The account that a transfer pays into.
#[derive(Clone, Copy, PartialEq)]
pub enum Payee {
    Random,
    Contended,
}

impl Postgres {
    pub async fn start(accounts: usize) -> Result<Self, Failure> {
        let servers = Servers::start(&SETTINGS).await?;
        // The contended account has the highest id, so it is locked last.
        servers.query(&format!(
            "CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0)) WITH (fillfactor = 70);
             INSERT INTO accounts SELECT id, {OPENING_BALANCE} FROM generate_series(0, {accounts}) id"
        ))?;
        servers.query("VACUUM ANALYZE accounts")?;
        servers.query("CHECKPOINT")?;
        Ok(Self { servers, accounts })
    }

    /// Only the last `time` of the run counts, because each new connection first fills its caches.
    pub fn round(&self, payee: Payee, clients: usize, time: Duration) -> Result<Figures, Failure> {
        let accounts = self.accounts;
        let payee = match payee {
            Payee::Random => format!("(:payer + random(1, {accounts} - 1)) % {accounts}"),
            Payee::Contended => accounts.to_string(),
        };
        let script = format!("\\set payer random(0, {accounts} - 1)\n\\set payee {payee}\n{TRANSFER}\n");
        let seconds = time.as_secs() + if clients > CALLERS { 7 } else { 2 };
        let mut pgbench = self.servers.command("pgbench");
        pgbench.args(["--no-vacuum", "--protocol=prepared", "--log", "--log-prefix=transfers"]);
        pgbench.arg(format!("--client={clients}")).arg(format!("--time={seconds}"));
        let report = output(pgbench.arg("--file").arg(self.servers.write("transfer.sql", &script)?));
        let transfers = self.take_log()?;
        report?;
        // pgbench's time includes connecting. The load is full until the last transfer begins.
        let starts = || transfers.iter().map(|(ended, latency)| *ended - *latency);
        let (began, end) = (starts().min().unwrap_or_default(), starts().max().unwrap_or_default());
        if end - began < time {
            return Err("its clients took too long to connect".into());
        }
        let counted = transfers.into_iter().filter(|(ended, _)| (end - time..end).contains(ended));
        let mut latencies: Vec<_> = counted.map(|(_, latency)| latency).collect();
        latencies.sort_unstable();
        Ok(Figures {
            per_second: latencies.len() as f64 / time.as_secs_f64(),
            median: *latencies.get(latencies.len() / 2).ok_or("no transfer has ended")?,
            p99: latencies[latencies.len() * 99 / 100],
            cpu: Duration::ZERO,
        })
    }

    pub fn check_sum(&self) -> Result<(), Failure> {
        let sum: u64 = self.servers.query("SELECT sum(balance) FROM accounts")?.parse()?;
        let expected = OPENING_BALANCE * u64::try_from(self.accounts + 1)?;
        if sum == expected { Ok(()) } else { Err(format!("PostgreSQL has {sum}, not {expected}").into()) }
    }

    /// Removes pgbench's log, and returns the end and the latency of each transfer.
    fn take_log(&self) -> Result<Vec<(Duration, Duration)>, Failure> {
        let mut log = String::new();
        for entry in fs::read_dir(self.servers.folder())? {
            let path = entry?.path();
            if path.file_stem().is_some_and(|stem| stem == "transfers") {
                log += &fs::read_to_string(&path)?;
                fs::remove_file(path)?;
            }
        }
        let parse =
            |line: &str| match line.split(' ').map(str::parse).collect::<Result<Vec<u64>, _>>().as_deref() {
                Ok(&[_client, _number, latency_us, _script, seconds, micros]) => Ok((
                    Duration::from_secs(seconds) + Duration::from_micros(micros),
                    Duration::from_micros(latency_us),
                )),
                _ => Err(format!("pgbench has logged `{line}`").into()),
            };
        log.lines().map(parse).collect()
    }
}

const TRANSFER: &str = "UPDATE accounts SET balance = balance + CASE id WHEN :payer THEN -1 ELSE 1 END WHERE id IN (:payer, :payee);";
const SETTINGS: [&str; 3] = [
    "plan_cache_mode=force_generic_plan",
    // Only an index scan locks the rows in the order of their ids. Another plan would deadlock.
    "enable_bitmapscan=off",
    "enable_seqscan=off",
];
