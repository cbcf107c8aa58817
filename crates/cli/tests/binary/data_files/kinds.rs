//! States of many forms. Each is the type of two kinds, so that one can import what the other exports.

use std::collections::BTreeMap;
use std::time::SystemTime;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use clusterluck::app::prelude::*;
use rust_decimal::Decimal;
use serde_json::Value;

use super::{PATIENCE, Store};

/// A kind whose states a test can set and compare.
pub(super) trait Kept: Sized {
    const KIND: &str;
    const COPY: &str;

    async fn put(self, store: &Store, key: &str);

    /// `Debug` tells 1.0 from 1.00, which `==` does not.
    async fn shown(store: &Store, kind: &'static str, key: &str) -> String;
}

macro_rules! kept {
    ($type:ident, $kind:literal) => {
        #[clusterluck::server]
        impl $type {
            async fn set(&mut self, state: $type) {
                *self = state;
            }

            async fn debug(&self) -> String {
                format!("{self:?}")
            }
        }

        impl Kept for $type {
            const KIND: &str = $kind;
            const COPY: &str = concat!($kind, "-copy");

            async fn put(self, store: &Store, key: &str) {
                store
                    .node
                    .get(Server::<Self>::named($kind))
                    .key(key)
                    .set(self)
                    .timeout(PATIENCE)
                    .await
                    .unwrap();
            }

            async fn shown(store: &Store, kind: &'static str, key: &str) -> String {
                store.node.get(Server::<Self>::named(kind)).key(key).debug().timeout(PATIENCE).await.unwrap()
            }
        }
    };
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, Wire)]
pub(super) struct Skipping {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) email: Option<String>,
    #[serde(default, skip_serializing_if = "String::is_empty", alias = "fon")]
    pub(super) phone: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) tags: Vec<String>,
    #[serde(default = "yes", skip_serializing_if = "Clone::clone")]
    pub(super) active: bool,
    pub(super) key: Option<Option<String>>,
    pub(super) content: Value,
    pub(super) grade: Grade,
}
kept!(Skipping, "skipping");

fn yes() -> bool {
    true
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) enum Grade {
    #[default]
    A,
    B,
    PastDue,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, Wire)]
pub(super) struct Shop {
    pub(super) discount: Option<u32>,
    pub(super) opened: Option<DateTime<Utc>>,
    #[serde(flatten)]
    pub(super) address: Address,
}
kept!(Shop, "shops");

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Address {
    pub(super) city: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) floor: Option<String>,
    #[serde(default)]
    pub(super) verified: bool,
    #[serde(default)]
    pub(super) rent: Decimal,
    pub(super) checked: Option<SystemTime>,
    #[serde(default)]
    pub(super) seal: Bytes,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, Wire)]
pub(super) struct Bag {
    pub(super) name: String,
    #[serde(flatten)]
    pub(super) extra: BTreeMap<String, Value>,
}
kept!(Bag, "bags");

#[derive(Debug, Clone, Default, Serialize, Deserialize, Wire)]
#[serde(tag = "type")]
pub(super) enum Payment {
    #[default]
    Open,
    Cash {
        cents: u64,
        value: String,
    },
    Card {
        holder: String,
        until: SystemTime,
        verified: bool,
        note: Option<String>,
    },
}
kept!(Payment, "payments");

/// The build before `Price`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, Wire)]
#[wire(tag = "price")]
pub(super) struct OldPrice {
    pub(super) label: String,
    pub(super) amount: u64,
}
kept!(OldPrice, "prices");

#[derive(Debug, Clone, Default, Serialize, Deserialize, Wire)]
#[wire(version = 2)]
pub(super) struct Price {
    pub(super) amount: u64,
    pub(super) label: String,
}
kept!(Price, "prices");

impl From<OldPrice> for Price {
    fn from(OldPrice { label, amount }: OldPrice) -> Self {
        Self { amount: amount * 10, label }
    }
}

/// The build before `Member`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, Wire)]
#[wire(tag = "member")]
pub(super) struct OldMember {
    pub(super) nick: String,
}
kept!(OldMember, "members");

#[derive(Debug, Clone, Default, Serialize, Deserialize, Wire)]
pub(super) struct Member {
    #[serde(default = "basic")]
    pub(super) plan: String,
    #[serde(alias = "nick")]
    pub(super) name: String,
    #[serde(default)]
    pub(super) points: u32,
}
kept!(Member, "members");

fn basic() -> String {
    "basic".to_owned()
}

macro_rules! with_kinds {
    ($app:expr, $($type:ty),*) => {
        $app$(.server(Server::<$type>::named(<$type>::KIND)).server(Server::<$type>::named(<$type>::COPY)))*
    };
}

pub(super) fn old_build() -> App {
    with_kinds!(App::new(), Skipping, Shop, Bag, Payment, OldPrice, OldMember)
}

pub(super) fn new_build() -> App {
    let upgrading = || durable::Kind::default().upgrade::<OldPrice>();
    with_kinds!(App::new(), Skipping, Shop, Bag, Payment, Member)
        .server_with(Server::<Price>::named(Price::KIND), upgrading())
        .server_with(Server::<Price>::named(Price::COPY), upgrading())
}

/// Asserts that the copy of a kind has the same states.
pub(super) async fn assert_copied<T: Kept>(
    store: &Store,
    keys: impl IntoIterator<Item = &String>,
    context: &str,
) {
    for key in keys {
        let (copy, original) = (T::shown(store, T::COPY, key).await, T::shown(store, T::KIND, key).await);
        assert_eq!(copy, original, "{key:?} of {context}");
    }
}
