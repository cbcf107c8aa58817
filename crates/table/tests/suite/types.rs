//! Values that a build with another type reads, without a new version.

use genserver::{System, Wire};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use table::{Key, TableError, Tables};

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
    tables
        .table("values")
        .with_field_names()
        .open()
        .await
        .expect("it opens")
        .set("a", written)
        .await
        .expect("it is stored");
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
async fn plain_types_and_values_without_names_have_the_bytes_of_earlier_releases() {
    let tables = Tables::new(System::local(), None);
    let numbers = tables.table::<u64>("numbers").with_field_names().open().await.unwrap();
    assert_eq!(numbers.encode(&90).unwrap(), [1, 90][..]);
    let nameless = tables.table::<Of<u32>>("values").open().await.unwrap();
    assert_eq!(nameless.encode(&Of(90)).unwrap(), [1, 90][..]);
    let named = tables.table::<Of<u32>>("values").with_field_names().open().await.unwrap();
    assert_eq!(named.decode(&Key::row("a").unwrap(), &[1, 90]).unwrap(), Of(90));
    tables.shutdown().await;
}
