//! Each type of a column, with the values and the names that PostgreSQL would reject as they are.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, SystemTime};

use anyhow::Result;
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, Utc};
use clusterluck::app::prelude::*;
use clusterluck_postgres::{Column, Mirrors, Table, json, text};
use rust_decimal::Decimal;

use crate::customers::{CUSTOMERS, Customer, CustomerMethods, TAGS};
use crate::site::{Site, stop};

#[tokio::test(flavor = "multi_thread")]
async fn each_value_arrives_exactly_in_its_sql_type() -> Result<()> {
    let site = Site::new()?;
    let cases = Cases { table: site.database()?.table("all_types", CUSTOMERS), expected: Vec::new() };
    let Cases { table, expected } = serialised(other_times(times(texts(numbers(cases))))?);
    let node = site.start(App::new().mirror(table)?).await?;
    node.get(CUSTOMERS).key("1").rename("Ada".into()).await?;
    site.expect("SELECT count(*) FROM all_types", "1").await?;
    site.postgres.query("ALTER DATABASE postgres SET timezone = 'UTC'")?;
    let columns = (0..expected.len())
        .map(|at| format!("concat(pg_typeof(c{at}), ': ', coalesce(c{at}::text, 'NULL'))"));
    let sql = format!("SELECT unnest(ARRAY[{}]) FROM all_types", Vec::from_iter(columns).join(", "));
    let found = site.postgres.query(&sql)?;
    assert_eq!(found.lines().count(), expected.len());
    for (found, expected) in found.lines().zip(expected) {
        assert_eq!(found, expected);
    }
    stop(node).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn odd_and_long_keys_stay_distinct_and_odd_names_are_quoted() -> Result<()> {
    let site = Site::new()?;
    let table = site.database()?.table(r#"Tag"; DROP TABLE x; --"#, TAGS);
    let table = table.key::<String>("select").key::<i32>("it's $1").entry(r#"a "tag""#);
    let node = site.start(App::new().mirror(table)?).await?;
    let long = String::from_iter(std::iter::repeat_with(fastrand::alphanumeric).take(1_000));
    let tags = ["", "a\0", "a␀", "a␛␀", "a␛\0", r"a\0", &format!("{long}1"), &format!("{long}2")];
    for key in ["7", "k\0", "k␀", &"k".repeat(255)] {
        node.get(CUSTOMERS).key(key).tag(tags.map(str::to_owned).to_vec()).await?;
    }
    let sql = r#"SELECT count(*), count(DISTINCT "select"), count(DISTINCT "a ""tag"""), sum("it's $1")
                 FROM "Tag""; DROP TABLE x; --""#;
    site.expect(sql, "32|4|8|56").await?;
    node.get(CUSTOMERS).key("k\0").delete().await?;
    site.expect(sql, "24|3|8|56").await?;
    stop(node).await;
    Ok(())
}

/// Columns with constant values, each with the type and the text that PostgreSQL must show.
struct Cases {
    table: Table<Server<Customer>>,
    expected: Vec<&'static str>,
}

impl Cases {
    fn with(mut self, value: impl Column + Clone + Send + Sync, expected: &'static str) -> Self {
        self.table = self.table.column(&format!("c{}", self.expected.len()), move |_| value.clone());
        self.expected.push(expected);
        self
    }
}

fn numbers(cases: Cases) -> Cases {
    cases
        .with(true, "boolean: true")
        .with(u8::MAX, "smallint: 255")
        .with(u16::MAX, "integer: 65535")
        .with(u32::MAX, "bigint: 4294967295")
        .with(i64::MIN, "bigint: -9223372036854775808")
        .with(u64::MAX, "numeric: 18446744073709551615")
        .with(i128::MIN, "numeric: -170141183460469231731687303715884105728")
        .with(Decimal::MAX, "numeric: 79228162514264337593543950335")
        .with(Decimal::new(-1, 28), "numeric: -0.0000000000000000000000000001")
        .with(Decimal::new(490, 2), "numeric: 4.90")
        .with(f64::NAN, "double precision: NaN")
        .with(f64::NEG_INFINITY, "double precision: -Infinity")
        .with(f64::from_bits(1), "double precision: 5e-324")
        .with(f64::MAX, "double precision: 1.7976931348623157e+308")
        .with(f32::MAX, "real: 3.4028235e+38")
        .with(f32::from_bits(1), "real: 1e-45")
        .with(None::<i32>, "integer: NULL")
        .with(vec![Some(1), None], "integer[]: {1,NULL}")
        .with(BTreeSet::from([2_u64, 1]), "numeric[]: {1,2}")
}

fn texts(cases: Cases) -> Cases {
    cases
        .with("a\0b", "text: a␀b")
        .with(r"'; \N é".to_owned(), r"text: '; \N é")
        .with('\0', "text: ␀")
        .with(vec!["NULL", "", r#"a,"{\"#, "\0"], r#"text[]: {"NULL","","a,\"{\\",␀}"#)
        .with(Vec::<String>::new(), "text[]: {}")
        .with(vec![0_u8, 255], r"bytea: \x00ff")
        .with(vec![vec![1_u8]], r#"bytea[]: {"\\x01"}"#)
        .with(uuid::Uuid::max(), "uuid: ffffffff-ffff-ffff-ffff-ffffffffffff")
        .with(IpAddr::from(Ipv6Addr::LOCALHOST), "inet: ::1/128")
}

fn times(cases: Cases) -> Cases {
    let last: DateTime<Utc> = "9999-12-31T23:59:59.999999999Z".parse().unwrap();
    let epoch = SystemTime::UNIX_EPOCH;
    cases
        .with(last, "timestamp with time zone: 9999-12-31 23:59:59.999999+00")
        .with(
            DateTime::parse_from_rfc3339("2030-01-01T02:00:00+02:00").unwrap(),
            "timestamp with time zone: 2030-01-01 00:00:00+00",
        )
        .with(DateTime::<Utc>::MAX_UTC, "timestamp with time zone: 262142-12-31 23:59:59.999999+00")
        .with(DateTime::<Utc>::MIN_UTC, "timestamp with time zone: -infinity")
        .with(epoch - Duration::from_nanos(1), "timestamp with time zone: 1969-12-31 23:59:59.999999+00")
        .with(epoch + Duration::from_secs(1 << 60), "timestamp with time zone: infinity")
        .with(
            "0000-02-29T12:00:00".parse::<NaiveDateTime>().unwrap(),
            "timestamp without time zone: 0001-02-29 12:00:00 BC",
        )
        .with(last.date_naive(), "date: 9999-12-31")
        .with("-4713-11-24".parse::<NaiveDate>().unwrap(), "date: 4714-11-24 BC")
        .with("-4713-11-23".parse::<NaiveDate>().unwrap(), "date: -infinity")
        .with("23:59:60.5".parse::<NaiveTime>().unwrap(), "time without time zone: 23:59:59.999999")
        .with(Duration::from_millis(90_500), "interval: 00:01:30.5")
        .with(Duration::MAX, "interval: 2562047788:00:54.775807")
}

fn other_times(cases: Cases) -> Result<Cases> {
    let instant = jiff::Timestamp::constant(1_893_456_000, 1_999);
    Ok(cases
        .with(instant, "timestamp with time zone: 2030-01-01 00:00:00.000001+00")
        .with(
            jiff::ZonedDateTime::new(instant, jiff::tz::TimeZone::fixed(jiff::tz::offset(5))),
            "timestamp with time zone: 2030-01-01 00:00:00.000001+00",
        )
        .with(jiff::Timestamp::MIN, "timestamp with time zone: -infinity")
        .with(jiff::civil::DateTime::MAX, "timestamp without time zone: 9999-12-31 23:59:59.999999")
        .with(jiff::civil::Date::MAX, "date: 9999-12-31")
        .with(jiff::civil::Time::MAX, "time without time zone: 23:59:59.999999")
        .with(
            time::OffsetDateTime::from_unix_timestamp(-1)?,
            "timestamp with time zone: 1969-12-31 23:59:59+00",
        )
        .with(time::UtcDateTime::MAX, "timestamp with time zone: 9999-12-31 23:59:59.999999+00")
        .with(time::PrimitiveDateTime::MAX, "timestamp without time zone: 9999-12-31 23:59:59.999999")
        .with(time::Date::MIN, "date: -infinity")
        .with(time::Time::MAX, "time without time zone: 23:59:59.999999"))
}

fn serialised(cases: Cases) -> Cases {
    #[derive(Serialize)]
    enum Rating {
        #[serde(rename = "PG-13")]
        Teen,
        From(u8),
    }
    #[derive(Serialize)]
    struct Nested {
        id: uuid::Uuid,
        big: u128,
        ratio: f64,
    }
    let nested = Nested { id: uuid::Uuid::nil(), big: u128::MAX, ratio: f64::NAN };
    cases
        .with(text(&Rating::Teen), "text: PG-13")
        .with(text(&Rating::From(18)), r#"text: {"From":18}"#)
        .with(text(&None::<Rating>), "text: NULL")
        .with(vec![text(&Rating::Teen)], "text[]: {PG-13}")
        .with(json(&None::<u8>), "jsonb: NULL")
        .with(
            json(&nested),
            r#"jsonb: {"id": "00000000-0000-0000-0000-000000000000", "big": 340282366920938463463374607431768211455, "ratio": "NaN"}"#,
        )
        .with(json(&BTreeMap::from([("\0", "\0"), ("␀", r"\u0000")])), r#"jsonb: {"␀": "␀", "␛␀": "\\u0000"}"#)
        .with(json(&BTreeMap::from([((1, 2), Some(None::<u8>))])), r#"jsonb: {"[1,2]": null}"#)
        .with(json(&serde_json::json!({"a": ["\0", u64::MAX]})), r#"jsonb: {"a": ["␀", 18446744073709551615]}"#)
}
