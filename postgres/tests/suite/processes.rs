//! Three nodes in processes of their own, under load. After each fault, SQL on the mirror equals an export.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

use anyhow::{Context, Result, ensure};
use clusterluck::Client;
use clusterluck::app::prelude::*;
use clusterluck::durable::Settings;
use clusterluck::durable::seams::export::{BackupReader, Selection, State};
use clusterluck_postgres::{Mirrors, json};
use rust_decimal::Decimal;
use serde_json::Value;
use testkit::{PATIENCE, Port, Process, this_test, until_ok};
use tokio::task::block_in_place;

use crate::customers::{Address, CUSTOMERS, CustomerMethods, PAYMENTS, Profile, TAGS, names};
use crate::site::{Site, database};

const TEST: &str =
    "processes::the_mirror_equals_an_export_through_kills_an_erasure_a_new_column_and_a_restore";

#[tokio::test(flavor = "multi_thread")]
async fn the_mirror_equals_an_export_through_kills_an_erasure_a_new_column_and_a_restore() -> Result<()> {
    if let Ok(role) = env::var(ROLE) {
        return serve(serde_json::from_str(&role)?).await;
    }
    let mut fleet = Fleet::new()?;
    let client = fleet.start_all().await?;
    visit_all(&client, 0).await?;
    fleet.expect_export(&client).await?;
    let extremes = "SELECT name, balance, visits, expires AT TIME ZONE 'UTC' FROM customer WHERE id = 'c␀0'";
    let expected = "name␀0.0|7922816251426433759354395033.5|18446744073709551615|9999-12-31 23:59:59";
    assert_eq!(fleet.site.postgres.query(extremes)?, expected);
    let early = backup(&client).await?;

    kill_both_under_load(&mut fleet, &client).await?;
    erase_a_customer(&fleet, &client).await?;
    add_a_column_in_a_rolling_deploy(&mut fleet, &client).await?;

    // The restore brings the erased customer back, loses a new one, and takes all others back.
    until_ok(async || client.get(CUSTOMERS).key("new").visit(profile(99, 0), 0).await).await?;
    fleet.expect_export(&client).await?;
    fleet.restore(&early)?;
    let client = fleet.start_all().await?;
    fleet.expect_export(&client).await?;
    assert_eq!(export(&backup(&client).await?, true)?, export(&early, true)?);
    fleet.site.expect("SELECT count(*) FROM _customer_rows WHERE id = 'new'", "0").await?;
    visit_all(&client, 1).await?;
    fleet.expect_export(&client).await
}

async fn kill_both_under_load(fleet: &mut Fleet, client: &Client) -> Result<()> {
    for (node, round) in [(0, 10), (1, 20)] {
        let load = async {
            for round in round..round + 4 {
                visit_all(client, round).await?;
            }
            anyhow::Ok(())
        };
        let kill = async {
            let has_begun =
                format!("SELECT count(*) > 0 FROM customer WHERE split_part(name, '.', 2)::int >= {round}");
            fleet.site.expect(&has_begun, "t").await?;
            fleet.running.remove(&node);
            // Only once: a restart of PostgreSQL causes a scan, which would hide a change that the killed node has lost.
            if node == 0 { fleet.site.postgres.crash() } else { Ok(()) }
        };
        tokio::try_join!(load, kill)?;
        fleet.start(node)?;
        if node == 0 {
            fleet.site.postgres.start()?;
        }
        fleet.expect_export(client).await?;
    }
    Ok(())
}

async fn erase_a_customer(fleet: &Fleet, client: &Client) -> Result<()> {
    let customer = client.get(CUSTOMERS).key("erased@example.org");
    let secret = Profile { name: "erased name".into(), ..profile(0, 0) };
    until_ok(async || customer.visit(secret.clone(), 0).await).await?;
    fleet.expect_export(client).await?;
    // The tables in XML, with their bytes in hexadecimal.
    let dump = "SET xmlbinary = hex; SELECT schema_to_xml('public', true, false, '')";
    let before = fleet.site.postgres.query(dump)?;
    assert!(before.contains("erased name") && !before.contains("password"));

    for key in ["erased@example.org", "c\u{0}1"] {
        until_ok(async || client.get(CUSTOMERS).key(key).delete().await).await?;
    }
    fleet.expect_export(client).await?;
    let after = fleet.site.postgres.query(dump)?;
    assert!(!after.contains("erased") && !after.contains("657261736564"));
    Ok(())
}

async fn add_a_column_in_a_rolling_deploy(fleet: &mut Fleet, client: &Client) -> Result<()> {
    fleet.has_address = true;
    for node in [0, 1] {
        fleet.running.remove(&node).context("it runs")?.stop()?;
        fleet.start(node)?;
    }
    // Both builds write, and the old one leaves the column empty.
    let mut round = 100;
    until_ok(async || {
        round += 1;
        visit_all(client, round).await?;
        let mixed = "SELECT count(address) BETWEEN 1 AND count(*) - 1 FROM customer WHERE split_part(name, '.', 2)::int > 100";
        ensure!(fleet.site.postgres.query(mixed)? == "t", "one build leads all shards");
        Ok(())
    })
    .await?;
    fleet.running.remove(&2).context("it runs")?.stop()?;
    fleet.start(2)?;
    fleet.expect_export(client).await
}

async fn visit_all(client: &Client, round: u64) -> Result<()> {
    for number in 0..CUSTOMER_COUNT {
        let customer = client.get(CUSTOMERS).key(format!("c\0{number}"));
        until_ok(async || customer.visit(profile(number, round), round).await).await?;
    }
    Ok(())
}

fn profile(number: u64, round: u64) -> Profile {
    Profile {
        name: format!("name\0{number}.{round}"),
        balance: Decimal::from_i128_with_scale(Decimal::MAX.mantissa() - i128::from(round), 1),
        visits: u64::MAX - round,
        expires: number.is_multiple_of(2).then(|| "9999-12-31T23:59:59Z".parse().unwrap()),
        address: Address { city: format!("city\0{round}") },
        password_hash: "password".into(),
    }
}

/// What a node's process is started with.
#[derive(Serialize, Deserialize)]
struct Role {
    node: usize,
    folder: String,
    ports: [u16; 3],
    url: String,
    has_address: bool,
}

async fn serve(Role { node, folder, ports, url, has_address }: Role) -> Result<()> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let database = database(&url).build()?;
    let mut customers = names(&database, "customer")
        .column("balance", |customer| customer.profile.balance)
        .column("visits", |customer| customer.profile.visits)
        .column("expires", |customer| customer.profile.expires);
    if has_address {
        customers = customers.column("address", |customer| json(&customer.profile.address));
    }
    let app = App::new()
        .server(CUSTOMERS)
        .mirror(customers)?
        .mirror(
            database.table("tag", TAGS).key::<String>("id").entry("tag").column("visits", |visits| *visits),
        )?
        .mirror(
            database
                .table("payment", PAYMENTS)
                .key::<String>("id")
                .entry("number")
                .column("amount", |sum| *sum),
        )?;
    let folder = Path::new(&folder);
    let mut builder = Cluster::builder(format!("n{node}")).listen(address(ports[node]));
    builder = builder.cookie_file(folder.join("cookie")).data_dir(folder.join(format!("n{node}")));
    for port in ports.into_iter().filter(|port| *port != ports[node]) {
        builder = builder.meet(address(port));
    }
    let node = app.shards(4).founder("n0").start(builder).await?;
    // A restored store is read-only.
    until_ok(async || node.store().make_writable().await).await?;
    block_in_place(|| io::read_to_string(io::stdin()))?;
    let _stopped = node.shutdown(PATIENCE).await;
    Ok(())
}

struct Fleet {
    /// Dropping a process kills it.
    running: BTreeMap<usize, Process>,
    ports: [Port; 3],
    /// Whether the latest build has that column.
    has_address: bool,
    site: Site,
}

impl Fleet {
    fn new() -> Result<Self> {
        let site = Site::new()?;
        Cookie::generate()?.write_new_file(site.node_folder.path().join("cookie"))?;
        let ports = [Port::reserve()?, Port::reserve()?, Port::reserve()?];
        Ok(Self { running: BTreeMap::new(), ports, has_address: false, site })
    }

    fn start(&mut self, node: usize) -> Result<()> {
        let folder = self.site.node_folder.path();
        let role = Role {
            node,
            folder: folder.display().to_string(),
            ports: self.ports.each_ref().map(|port| port.number),
            url: self.site.postgres.url("postgres"),
            has_address: self.has_address,
        };
        let [program, arguments @ ..] = this_test(TEST);
        let mut command = Command::new(program);
        command.args(arguments).env(ROLE, serde_json::to_string(&role)?);
        self.running.insert(node, Process::node(&mut command, &folder.join(format!("n{node}.log")))?);
        Ok(())
    }

    async fn start_all(&mut self) -> Result<Client> {
        for node in 0..3 {
            self.start(node)?;
        }
        let connect = async || {
            let builder = Client::builder().cookie_file(self.site.node_folder.path().join("cookie"));
            self.ports
                .iter()
                .fold(builder, |builder, port| builder.seed(address(port.number)))
                .connect()
                .await
        };
        Ok(until_ok(connect).await?)
    }

    /// Kills all nodes, and replaces their data.
    fn restore(&mut self, backup: &[u8]) -> Result<()> {
        self.running.clear();
        let folder = self.site.node_folder.path();
        for node in ["n0", "n1", "n2"] {
            fs::remove_dir_all(folder.join(node))?;
        }
        durable::restore(backup, &folder.join("n0"), &"n0".parse()?, &Settings::default().shards(4), drop)?;
        Ok(())
    }

    async fn expect_export(&self, client: &Client) -> Result<()> {
        let expected = export(&backup(client).await?, self.has_address)?;
        let address = if self.has_address { "address" } else { "NULL" };
        let sql = format!(
            r#"SELECT json_build_array(id, name, balance::text, visits,
                                       to_char(expires AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"'), {address}) FROM customer
               UNION ALL SELECT json_build_array(id, 'tags', tag, visits) FROM tag
               UNION ALL SELECT json_build_array(id, 'payments', number, amount::text) FROM payment"#
        );
        until_ok(async || {
            let rows = self.site.postgres.query(&sql)?;
            let normalised = rows.lines().map(|row| Ok(serde_json::from_str::<Value>(row)?.to_string()));
            let found = normalised.collect::<Result<BTreeSet<_>>>()?;
            ensure!(found.len() == rows.lines().count(), "the mirror has a row twice");
            let missing = expected.difference(&found).next();
            let surplus = found.difference(&expected).next();
            ensure!(found == expected, "the mirror lacks {missing:?}, and should not have {surplus:?}");
            Ok(())
        })
        .await
    }
}

async fn backup(client: &Client) -> Result<Vec<u8>> {
    until_ok(async || {
        let mut backup = client.durable_store().backup().await?;
        let mut file = Vec::new();
        while let Some(chunk) = backup.chunk().await? {
            file.extend(chunk);
        }
        Ok(file)
    })
    .await
}

/// The states and rows of a backup as lines of JSON. It uses the reader of `durable export`, and neither a feed nor a Rust type.
fn export(backup: &[u8], has_address: bool) -> Result<BTreeSet<String>> {
    let kinds = vec!["customers".to_owned()];
    let selection = Selection { kinds: kinds.clone(), with_rows: kinds, prefix: String::new() };
    let mut reader = BackupReader::begin(backup)?;
    let mut pieces = BTreeMap::new();
    while !reader.is_complete() {
        for piece in reader.pieces(&selection)? {
            pieces.insert((piece.key.name().to_owned(), piece.suffix.to_vec()), piece.value);
        }
    }
    let mut lines = BTreeSet::new();
    for ((key, suffix), value) in &pieces {
        let Some(state) = pieces.get(&(key.clone(), Vec::new())) else { continue };
        let state = State::decode(state)?;
        let line = if suffix.is_empty() {
            let profile = &serde_json::to_value(&state.tree)?["profile"];
            let address = has_address.then_some(&profile["address"]);
            serde_json::json!([
                key,
                profile["name"],
                profile["balance"],
                profile["visits"],
                profile["expires"],
                address
            ])
        } else if let Some(row) = state.element(suffix, value)? {
            serde_json::json!([key, row.field, serde_json::from_str::<Value>(&row.key)?, row.value])
        } else {
            continue;
        };
        lines.insert(line.to_string().replace(r"\u0000", "␀"));
    }
    ensure!(lines.len() > 2 * CUSTOMER_COUNT as usize, "the export has only {} rows", lines.len());
    Ok(lines)
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

const ROLE: &str = "MIRROR_TEST_ROLE";
/// Each of the four shards gets some.
const CUSTOMER_COUNT: u64 = 24;
