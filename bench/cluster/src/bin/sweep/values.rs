//! The values of an ordinary service, in several shapes.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex};

use chrono::{DateTime, TimeDelta, Utc};
use clusterluck::app::prelude::*;
use rust_decimal::Decimal;
use uuid::Uuid;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Shape {
    Empty,
    Text,
    /// Structs with texts, an enum and an `Option`.
    Plain,
    /// Structs with an id, money and a time.
    Rich,
    /// The plain ones in a `HashMap`.
    Hash,
    /// The rich ones as a `serde_json::Value`.
    Json,
    /// Internally tagged enums with ids.
    Tagged,
    Floats,
}

#[derive(Clone, Default, Serialize, Deserialize, Wire)]
pub enum Document {
    #[default]
    Empty,
    Text(String),
    Plain(Vec<Item>),
    Rich(Vec<Line>),
    Hash(HashMap<String, Item>),
    Json(serde_json::Value),
    Tagged(Vec<Event>),
    Floats(Vec<f64>),
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Item {
    id: u64,
    name: String,
    city: String,
    tags: Vec<String>,
    stage: Stage,
    note: Option<String>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Stage {
    New,
    Paid,
    Sent,
    Done,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Line {
    id: Uuid,
    sku: String,
    price: Decimal,
    count: u32,
    at: DateTime<Utc>,
    note: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum Event {
    Paid { id: Uuid, cents: u64, at_ms: u64 },
    Shipped { id: Uuid, carrier: String, weight: f64 },
}

/// A shape, and about the size of its JSON.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Recipe {
    pub shape: Shape,
    pub bytes: usize,
}

impl Recipe {
    pub const EMPTY: Self = Self { shape: Shape::Empty, bytes: 0 };

    /// Such as `rich/100k`.
    pub fn name(self) -> String {
        format!("{:?}/{}k", self.shape, self.bytes / 1_000).to_lowercase()
    }

    /// Each value has other variants, options or ids than the last, as the next list of a real service would.
    pub fn next(self) -> Document {
        static FIRST: LazyLock<Mutex<HashMap<Recipe, Arc<Document>>>> = LazyLock::new(Mutex::default);

        // A copy takes less time than a new one.
        let first =
            FIRST.lock().expect("nothing panics").entry(self).or_insert_with(|| self.make().into()).clone();
        let mut document = Document::clone(&first);
        document.vary();
        document
    }

    fn make(self) -> Document {
        let count = |bytes_each: usize| 0..(self.bytes / bytes_each).max(1);
        match self.shape {
            Shape::Empty => Document::Empty,
            Shape::Text => Document::Text(text(self.bytes)),
            Shape::Plain => Document::Plain(count(100).map(item).collect()),
            Shape::Rich => Document::Rich(count(140).map(|_| line()).collect()),
            Shape::Hash => Document::Hash(count(112).map(|id| (text(9), item(id))).collect()),
            Shape::Json => Document::Json(count(140).map(|_| serde_json::json!(line())).collect()),
            Shape::Tagged => Document::Tagged(count(100).map(event).collect()),
            Shape::Floats => Document::Floats(count(10).map(|_| float()).collect()),
        }
    }
}

impl Document {
    fn vary(&mut self) {
        match self {
            Self::Empty => {}
            Self::Text(all) => all.replace_range(..8, &text(8)),
            Self::Plain(items) => items.iter_mut().for_each(|item| item.stage = stage()),
            Self::Hash(items) => items.values_mut().for_each(|item| item.stage = stage()),
            Self::Rich(lines) => {
                for line in lines.iter_mut().filter(|_| fastrand::u8(..8) == 0) {
                    line.note = None;
                }
            }
            Self::Json(lines) => lines[0]["sku"] = text(10).into(),
            Self::Tagged(events) => {
                for Event::Paid { id, .. } | Event::Shipped { id, .. } in events {
                    *id = random_id();
                }
            }
            Self::Floats(floats) => floats[0] = float(),
        }
    }
}

fn item(id: usize) -> Item {
    Item { id: id as u64, name: text(12), city: text(8), tags: vec![text(5)], stage: stage(), note: note() }
}

fn line() -> Line {
    Line {
        id: random_id(),
        sku: text(10),
        price: Decimal::new(fastrand::i64(100..99_999), 2),
        count: fastrand::u32(1..9),
        at: DateTime::UNIX_EPOCH + TimeDelta::milliseconds(time_ms().cast_signed()),
        note: note(),
    }
}

fn event(position: usize) -> Event {
    if position.is_multiple_of(2) {
        Event::Paid { id: random_id(), cents: fastrand::u64(..99_999), at_ms: time_ms() }
    } else {
        Event::Shipped {
            id: random_id(),
            carrier: text(8),
            weight: f64::from(fastrand::u32(..9_999)) / 100.0,
        }
    }
}

fn stage() -> Stage {
    [Stage::New, Stage::Paid, Stage::Sent, Stage::Done][fastrand::usize(..4)]
}

fn note() -> Option<String> {
    fastrand::bool().then(|| text(10))
}

fn random_id() -> Uuid {
    Uuid::from_u128(fastrand::u128(..))
}

fn time_ms() -> u64 {
    1_790_000_000_000 + fastrand::u64(..9_000_000_000)
}

fn float() -> f64 {
    f64::from(fastrand::i32(-999_999..999_999)) / 1e6
}

fn text(bytes: usize) -> String {
    std::iter::repeat_with(fastrand::alphanumeric).take(bytes).collect()
}

/// Consecutive numbers give keys that are far apart.
pub fn key(number: usize) -> String {
    format!("{:016x}", (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

pub fn new_key() -> String {
    key(fastrand::usize(..))
}
