//! The two rules in a real PostgreSQL, with batches in orders that a store produces only under rare faults.

use std::collections::BTreeMap;

use anyhow::Result;
use tempfile::TempDir;
use testkit::Postgres;
use tokio::task::JoinSet;

use super::*;
use crate::schema::ColumnType;
use crate::source::{hash, log_entry_id};
use crate::upkeep::sweep;

#[tokio::test(flavor = "multi_thread")]
async fn late_repeated_and_concurrent_batches_end_equal_to_the_store() -> Result<()> {
    let server = Server::start()?;
    for seed in 0..8 {
        println!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let (changes, expected) = history(&mut random);
        let mut parts = Vec::from_iter(changes.chunks(12).chain(changes.chunks(31)).map(<[_]>::to_vec));
        random.shuffle(&mut parts);
        // All nodes also create the table at once. No attempt may fail, so a deadlock is not hidden by a retry.
        let mut nodes = JoinSet::new();
        for share in parts.chunks(parts.len() / 8) {
            let mirror = server.mirror(&format!("t{seed}"), &["value"])?;
            let batches = Vec::from_iter(share.iter().map(|changes| batch_of(changes)));
            nodes.spawn(async move {
                for batch in batches {
                    mirror.apply(&batch).await?;
                }
                Ok::<_, Failure>(())
            });
        }
        nodes.join_all().await.into_iter().collect::<Result<(), _>>()?;
        let sql = format!("SELECT value FROM _t{seed}_rows ORDER BY value::int");
        assert_eq!(server.postgres.query(&sql)?, expected);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_that_races_with_a_late_write_wins() -> Result<()> {
    let server = Server::start()?;
    let mirror = server.mirror("t", &["value"])?;
    mirror.apply(&Batch::new(None)).await?;
    let (late_write, stored) = mirror.begin(Lock::Shared).await?;
    mirror.write_rows(&late_write, &rows("a", 0..1, 1, &["late"]), &stored).await?;
    let mut deletion = Batch::new(None);
    deletion.clear("a", 2);
    let commit_second = async {
        let has_begun =
            "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted) OR EXISTS (SELECT FROM _t_tombstones)";
        testkit::eventually("the deletion has begun", async || {
            server.postgres.query(has_begun).unwrap() == "t"
        })
        .await;
        late_write.commit().await
    };
    tokio::try_join!(mirror.apply(&deletion), commit_second)?;
    assert_eq!(server.postgres.query("SELECT count(*) FROM t")?, "0");
    Ok(())
}

#[tokio::test]
async fn a_complete_scan_hides_older_rows_and_the_sweep_deletes_them() -> Result<()> {
    let server = Server::start()?;
    let mirror = server.mirror("t", &["value"])?;
    let mut old = rows("lost", 0..3_000, 5, &[&"x".repeat(1_000)]);
    old.clear("erased", 6);
    mirror.apply(&old).await?;
    mirror.apply(&rows("kept", 0..1, 10, &["kept"])).await?;
    mirror.apply(&Batch::new(Some(10))).await?;
    mirror.apply(&Batch::new(Some(4))).await?;
    assert_eq!(server.postgres.query("SELECT left(value, 4) FROM t LIMIT 2")?, "kept");

    let (transaction, _) = mirror.begin(Lock::Exclusive).await?;
    assert!(sweep(&transaction, &mirror.schema).await?, "it needs several steps");
    while sweep(&transaction, &mirror.schema).await? {}
    transaction.commit().await?;
    mirror.apply(&rows("erased", 0..1, 5, &["late"])).await?;
    assert_eq!(server.postgres.query("SELECT left(value, 4) FROM _t_rows LIMIT 2")?, "kept");
    assert_eq!(server.postgres.query("SELECT count(*) FROM _t_tombstones")?, "0");
    Ok(())
}

#[tokio::test]
async fn a_large_log_is_deleted_whole_and_leaves_one_tombstone() -> Result<()> {
    let server = Server::start()?;
    let mirror = server.mirror("t", &["value"])?;
    mirror.apply(&rows("a", 0..DELETED_ROWS_MAX * 2 + 100, 1, &["secret"])).await?;
    let mut deletions = Batch::new(None);
    for number in 1..20 {
        deletions.drop_before("a", number, 1 + number);
    }
    deletions.clear("a", 100);
    mirror.apply(&deletions).await?;
    assert_eq!(server.postgres.query("SELECT count(*) FROM _t_rows")?, "0");
    assert_eq!(server.postgres.query("SELECT count(*) FROM _t_tombstones")?, "1");
    assert_eq!(server.postgres.query("SELECT tombstones FROM _t_state")?, "1");
    Ok(())
}

#[tokio::test]
async fn a_build_without_a_column_leaves_no_stale_value_in_it() -> Result<()> {
    let server = Server::start()?;
    let old = server.mirror("t", &["name"])?;
    let new = server.mirror("t", &["name", "email"])?;
    old.apply(&rows("a", 0..1, 1, &["Ada"])).await?;
    new.apply(&rows("a", 0..1, 2, &["Ada", "ada@example.org"])).await?;
    assert_eq!(server.postgres.query("SELECT * FROM t")?, "Ada|ada@example.org");
    server
        .postgres
        .query("ALTER TABLE _t_rows ADD initial text GENERATED ALWAYS AS (left(name, 1)) STORED")?;
    old.apply(&rows("a", 0..1, 3, &["Eve"])).await?;
    assert_eq!(server.postgres.query("SELECT * FROM t")?, "Eve||E");
    Ok(())
}

#[tokio::test]
async fn a_relation_of_someone_else_is_never_changed() -> Result<()> {
    let server = Server::start()?;
    server.postgres.query("CREATE VIEW theirs AS SELECT 'theirs' AS value")?;
    let batch = rows("a", 0..1, 1, &["ours"]);
    let failure = server.mirror("theirs", &["value"])?.apply(&batch).await.unwrap_err();
    assert_eq!(failure.to_string(), r#"relation "theirs" already exists (SQLSTATE 42P07)"#);
    assert_eq!(server.postgres.query("SELECT * FROM theirs")?, "theirs");

    server.mirror("t", &["value"])?.apply(&batch).await?;
    let mut other = server.mirror("t", &["value"])?;
    other.schema.feed = "other/changes".to_owned();
    assert!(matches!(other.apply(&Batch::new(Some(9))).await, Err(Failure::OtherFeed { .. })));
    assert!(server.postgres.query("DELETE FROM t").is_err());
    assert_eq!(server.postgres.query("SELECT * FROM t")?, "ours");
    Ok(())
}

struct Server {
    postgres: Postgres,
    _folder: TempDir,
}

impl Server {
    fn start() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        Ok(Self { postgres: Postgres::create(folder.path())?, _folder: folder })
    }

    /// A table of text columns, on a node of its own.
    fn mirror(&self, table: &str, columns: &[&str]) -> Result<Mirror> {
        let column = |name: &&str| ColumnType { name: (*name).to_owned(), sql_type: "text".to_owned() };
        let schema =
            Schema::new(table.to_owned(), "a/changes".to_owned(), columns.iter().map(column).collect())?;
        let database =
            Database::builder(&self.postgres.url("postgres")).timeout(testkit::PATIENCE).build()?;
        Ok(Mirror::new(database, schema))
    }
}

fn rows(key: &str, numbers: std::ops::Range<u64>, version: u64, cells: &[&str]) -> Batch {
    let mut batch = Batch::new(None);
    for number in numbers {
        batch.set(
            key,
            log_entry_id(number),
            version,
            cells.iter().map(|cell| Some((*cell).to_owned())).collect(),
        );
    }
    batch
}

#[derive(Clone, Copy)]
struct Change {
    key: &'static str,
    entry: u64,
    version: u64,
    action: Action,
}

#[derive(Clone, Copy)]
enum Action {
    Set,
    Remove,
    DropBefore,
    Clear,
}

/// Changes of maps and logs, and the values that are left after them. The value of a row is its version.
fn history(random: &mut fastrand::Rng) -> (Vec<Change>, String) {
    let mut changes = Vec::new();
    let mut left = BTreeMap::new();
    for version in 1..=600 {
        let key = random.choice(["map1", "map2", "map3", "log1", "log2", "log3"]).expect("there are keys");
        let entry = random.u64(250..262);
        let action = match random.u8(..100) {
            0 => Action::Clear,
            1..6 if key.starts_with("map") => Action::Remove,
            1..6 => Action::DropBefore,
            _ => Action::Set,
        };
        match action {
            Action::Set => _ = left.insert((key, entry), version),
            Action::Remove => _ = left.remove(&(key, entry)),
            Action::DropBefore => left.retain(|(owner, number), _| *owner != key || *number >= entry),
            Action::Clear => left.retain(|(owner, _), _| *owner != key),
        }
        changes.push(Change { key, entry, version, action });
    }
    let mut values = Vec::from_iter(left.into_values());
    values.sort_unstable();
    (changes, Vec::from_iter(values.iter().map(u64::to_string)).join("\n"))
}

fn batch_of(changes: &[Change]) -> Batch {
    let mut batch = Batch::new(None);
    for &Change { key, entry, version, action } in changes {
        let id =
            if key.starts_with("map") { hash(&entry.to_be_bytes()).to_vec() } else { log_entry_id(entry) };
        match action {
            Action::Set => batch.set(key, id, version, vec![Some(version.to_string())]),
            Action::Remove => batch.remove(key, id, version),
            Action::DropBefore => batch.drop_before(key, entry, version),
            Action::Clear => batch.clear(key, version),
        }
    }
    batch
}
