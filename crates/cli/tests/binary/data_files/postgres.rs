//! Rows go from a real PostgreSQL into the store and back, and SQL finds no difference.

use std::time::SystemTime;

use bytes::Bytes;
use chrono::{DateTime, NaiveDate, Utc};
use clusterluck::app::prelude::*;
use rust_decimal::Decimal;
use serde_json::Value;
use tempfile::TempDir;
use testkit::Postgres;

use super::Store;
use crate::guide::read;
use crate::support::{finished, not_tested};

/// As in the guide.
#[derive(Default, Serialize, Deserialize, Wire)]
struct Invoice {
    customer: String,
    cents: u64,
    paid: bool,
}

#[clusterluck::server]
impl Invoice {
    async fn pay(&mut self) {
        self.paid = true;
    }
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Contract {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    refund: Option<u64>,
    price: Decimal,
    note: Option<String>,
    until: DateTime<Utc>,
    signed: Option<SystemTime>,
    born: Option<NaiveDate>,
    ratio: f64,
    scan: Bytes,
    terms: Value,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
}

#[clusterluck::server]
impl Contract {
    async fn refund(&mut self, cents: u64) {
        self.refund = Some(cents);
    }
}

struct Both {
    store: Store,
    postgres: Postgres,
    folder: TempDir,
}

impl Both {
    async fn start(test: &str) -> Option<Self> {
        if !Postgres::is_installed() {
            not_tested(test, "PostgreSQL");
            return None;
        }
        let app = App::new()
            .server(Server::<Invoice>::named("invoices"))
            .server(Server::<Contract>::named("contracts"));
        let folder = tempfile::tempdir().unwrap();
        Some(Self { store: Store::of(app).await, postgres: Postgres::create(folder.path()).unwrap(), folder })
    }

    /// Runs a line in a shell whose `psql` and `clusterluck` reach these two.
    async fn shell(&self, line: &str) {
        let script = format!(
            r#"psql() {{ env -i "$PSQL" -X -h "$SOCKET" -U postgres "$@"; }}; clusterluck() {{ "$BINARY" -p "$PORT" --cookie-file cookie "$@"; }}; {line}"#
        );
        let (place, address) = (&self.store.place, self.store.node.address().to_string());
        let mut shell = place.command(&["sh", "-c", &script]);
        shell.current_dir(place.path()).env("PSQL", self.postgres.psql()).env("SOCKET", self.folder.path());
        shell
            .env("BINARY", env!("CARGO_BIN_EXE_clusterluck"))
            .env("PORT", address.rsplit(':').next().unwrap());
        let run = finished(&mut shell).await;
        assert!(run.success, "{line}: {run:?}");
    }

    fn assert_same(&self, one: &str, other: &str, rows: usize) {
        let differing = format!(
            "(table {one} except all table {other}) union all (table {other} except all table {one})"
        );
        assert_eq!(self.postgres.query(&differing).unwrap(), "");
        assert_eq!(self.postgres.query(&format!("select count(*) from {other}")).unwrap(), rows.to_string());
    }
}

const TEXTS: &str = r#"array['', 'NULL', '\N', '007', '=1+1', '''=1', '+4420', 'a;=1', ' a ', 'key', 'Total', '1.2E+17', E'a\r\nb\rc\n', '"é😀",', '2026-05-06T07:08:09.123456789+00:00']"#;

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_guide_go_to_postgresql_and_back() {
    let Some(both) = Both::start("the_commands_of_the_guide_go_to_postgresql_and_back").await else { return };
    let rows = format!(
        "select n || text, text, n * 450, n % 2 = 0 from unnest({TEXTS}) with ordinality as texts (text, n)"
    );
    let table = "create table invoices (id text primary key, customer text, cents bigint, paid boolean)";
    both.postgres.query(&format!("{table}; insert into invoices {rows}")).unwrap();

    let page = read("docs/pages/data.md");
    let (lessons, _) = page.split_once("## Follow changes").unwrap();
    let commands = Vec::from_iter(lessons.lines().filter_map(|line| line.strip_prefix("$ ")));
    assert_eq!(commands.len(), 5);
    for command in commands {
        both.shell(command).await;
    }
    both.assert_same("invoices", "report", 15);
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_types_of_postgresql_come_back_unchanged() {
    let Some(both) = Both::start("the_types_of_postgresql_come_back_unchanged").await else { return };
    let table =
        "create table contracts (key text, refund numeric, price numeric, note text, until timestamptz,
        signed timestamptz, born date, ratio float8, scan bytea, terms jsonb, tags jsonb)";
    let rows = format!(
        r#"insert into contracts values
        ('0', null, 900, null, '9999-12-31 23:59:59.999999+00', null, '0001-01-01', 'NaN', '', '{{"a": [1, null]}}', '[]'),
        ('00', 18446744073709551615, -0.10, '', '0001-01-01 00:00+00', '9999-12-31 12:00+00', null, 0.1, '\x00ff', null, '["a"]');
        insert into contracts select n, n, n / 8.0, text, now(), now(), current_date, 1e300, text::text::bytea, jsonb_build_array(text), jsonb_build_array(text)
        from unnest({}) with ordinality as texts (text, n)"#,
        TEXTS.replace(r"'\N', ", ""),
    );
    both.postgres.query(&format!("{table}; {rows}; create table back (like contracts)")).unwrap();
    for line in [
        r#"psql -c "\copy contracts to 'in.csv' (format csv, header, force_quote *)""#,
        "clusterluck durable import contracts in.csv --verbatim --json-column terms",
        "clusterluck durable export contracts --to out.csv --verbatim",
        r#"psql -c "\copy back from 'out.csv' (format csv, header match)""#,
    ] {
        both.shell(line).await;
    }
    both.assert_same("contracts", "back", 16);
}
