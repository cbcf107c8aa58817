//! Values that a build with another type reads, without a new version.

use genserver::{System, Wire};
use netkernel::MemoryNetwork;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use table::proto::VALUE_BYTES_MAX;
use table::{TableError, Tables};

use super::common::nodes;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Of<T>(T);

impl<T: Serialize + DeserializeOwned + Send + 'static> Wire for Of<T> {
    const TAG: &'static str = "of";
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Range {
    low: u32,
    high: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Changed {
    high: i64,
    low: i64,
    step: Option<u8>,
}

async fn read_as<R: Wire>(written: impl Wire) -> Result<R, TableError> {
    let tables = Tables::new(System::local(), None);
    tables.table("values").open().await.expect("it opens").set("a", written).await.expect("it is stored");
    let read = tables.table("values").open().await.expect("it is open").get("a").await;
    tables.shutdown().await;
    Ok(read?.expect("it has a value"))
}

#[tokio::test]
async fn a_changed_type_reads_a_value_by_its_names_or_fails() {
    assert_eq!(read_as::<Of<i64>>(Of(90_u32)).await.unwrap(), Of(90));
    let changed = read_as::<Of<Changed>>(Of(Range { low: 1, high: 2 })).await.unwrap();
    assert_eq!(changed, Of(Changed { high: 2, low: 1, step: None }));
    assert_eq!(read_as::<Of<Range>>(changed).await.unwrap(), Of(Range { low: 1, high: 2 }));
    for (low, step, field) in [(-1, None, "`low`"), (1, Some(1), "`step`")] {
        let error = read_as::<Of<Range>>(Of(Changed { high: 2, low, step })).await.unwrap_err();
        assert!(error.to_string().contains(field), "{error}");
    }
}

#[tokio::test]
async fn a_type_that_cannot_read_its_own_names_loses_nothing() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(rename_all(serialize = "UPPERCASE"))]
    struct Lopsided {
        count: Option<u8>,
    }
    let value = || Of(Lopsided { count: Some(1) });
    assert_eq!(read_as::<Of<Lopsided>>(value()).await.unwrap(), value());
}

#[tokio::test]
async fn a_signature_does_not_count_towards_the_limit_of_a_value() {
    // The version and the length take five bytes.
    let text = "x".repeat(VALUE_BYTES_MAX - 5);
    assert_eq!(read_as::<Of<String>>(Of(text.clone())).await.unwrap().0.len(), text.len());
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_node_without_a_replica_writes_reads_watches_and_claims_with_signatures() {
    let network = MemoryNetwork::new();
    let nodes = nodes(&network, &["ash", "birch", "cedar", "dogwood"], None).await;
    let mut readers = Vec::new();
    for node in &nodes {
        readers.push(node.tables.table::<Of<i64>>("values").open().await.unwrap());
    }
    let writer = nodes[3].tables.table::<Of<u32>>("values").open().await.unwrap();
    writer.clear().await.unwrap();
    let mut watch = readers[3].watch("a").await.unwrap();
    writer.set("a", Of(90)).await.unwrap();
    assert_eq!(watch.next().await.unwrap().unwrap().values(), [Of(90)]);
    writer.claim("b", 1).await.unwrap().set(Of(80)).await.unwrap();
    for (token, reader) in (2..).zip(readers.iter().rev()) {
        assert_eq!(reader.get("a").await.unwrap(), Some(Of(90)));
        assert_eq!(reader.claim("b", token).await.unwrap().value(), Some(&Of(80)));
    }
}

#[tokio::test]
async fn a_signature_survives_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let start = || Tables::new(System::local(), Some(folder.path().to_owned()));
    let tables = start();
    tables.table("values").open().await.unwrap().set("a", Of(90_u32)).await.unwrap();
    tables.shutdown().await;
    let tables = start();
    assert_eq!(tables.table("values").open().await.unwrap().get("a").await.unwrap(), Some(Of(90_i64)));
    tables.shutdown().await;
}

#[tokio::test]
async fn a_dump_has_signatures_and_the_bytes_of_earlier_releases_are_still_read() {
    let tables = Tables::new(System::local(), None);
    let values = tables.table::<Of<u32>>("values").open().await.unwrap();
    values.set("a", Of(90)).await.unwrap();
    let entry = values.dump(None).await.unwrap().entries.remove(0);
    assert_eq!(values.encode(&Of(90)).unwrap(), entry.values[0].value);
    assert_eq!(values.decode(&entry.key, &[1, 90]).unwrap(), Of(90));
    let archive = tables.table::<Of<i64>>("archive").open().await.unwrap();
    archive.load(entry.key, entry.values).await.unwrap();
    assert_eq!(archive.get("a").await.unwrap(), Some(Of(90)));
    tables.shutdown().await;
}
