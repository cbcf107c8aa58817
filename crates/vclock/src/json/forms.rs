//! The named form of each type. A `…Form` has borrowed fields for writing, and owned fields for reading.

use alloc::vec::Vec;
use core::fmt::Debug;

use serde::de::{self, DeserializeOwned};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use serde_json::Value;

use super::parts::{Id, Integer, by_actor};
use super::record::record;
use super::restore::restore;
use super::{FromNamed, Named, ToNamed};
use crate::serde::{run_between, seen_between};
use crate::{CausalContext, Dot, DotRange, DvvSet, Hlc, Seen, StampedVClock, VClock};

impl<A: Serialize> ToNamed for VClock<A> {
    fn to_named<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter().map(|(actor, count)| (Id(actor), Integer(count))))
    }
}

impl<A: DeserializeOwned + Ord> FromNamed for VClock<A> {
    fn from_named<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut entries = Vec::new();
        for (actor, count) in by_actor::<A, Integer, D>(deserializer)? {
            entries.push((actor, count.counter()?));
        }
        Ok(Self::from_sorted(entries))
    }
}

#[derive(Serialize, Deserialize)]
#[serde(expecting = "an object with `actor` and `counter`")]
struct DotForm<I> {
    actor: I,
    counter: Integer,
}

impl<A: Serialize> ToNamed for Dot<A> {
    fn to_named<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        DotForm { actor: Id(&self.actor), counter: Integer(self.counter()) }.serialize(serializer)
    }
}

impl<A: DeserializeOwned + Ord> FromNamed for Dot<A> {
    fn from_named<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let DotForm { actor: Id(actor), counter } = DotForm::deserialize(deserializer)?;
        Ok(Self { actor, counter: counter.counter()? })
    }
}

#[derive(Serialize, Deserialize)]
#[serde(expecting = "an object with `actor`, `first` and `last`")]
struct RangeForm<I> {
    actor: I,
    first: Integer,
    last: Integer,
}

impl<A: Serialize> ToNamed for DotRange<A> {
    fn to_named<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        RangeForm { actor: Id(&self.actor), first: Integer(self.first()), last: Integer(self.last()) }
            .serialize(serializer)
    }
}

impl<A: DeserializeOwned + Ord> FromNamed for DotRange<A> {
    fn from_named<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let RangeForm { actor: Id(actor), first, last } = RangeForm::deserialize(deserializer)?;
        run_between(actor, first.0, last.0)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(expecting = "an object with `clock` and `ahead`")]
struct ContextForm<C, R> {
    clock: C,
    ahead: Vec<R>,
}

impl<A: Serialize> ToNamed for CausalContext<A> {
    fn to_named<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ContextForm { clock: Named(self.clock()), ahead: self.ahead().map(Named).collect() }
            .serialize(serializer)
    }
}

impl<A: DeserializeOwned + Ord + Clone> FromNamed for CausalContext<A> {
    fn from_named<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let form = ContextForm::<Named<VClock<A>>, Named<DotRange<A>>>::deserialize(deserializer)?;
        let mut context = Self::from(form.clock.0);
        context.merge(&form.ahead.into_iter().map(|Named(run)| run).collect());
        Ok(context)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(expecting = "an object with `context` and `siblings`")]
struct SetForm<C, I, V> {
    context: C,
    siblings: Vec<SiblingForm<I, V>>,
}

#[derive(Serialize, Deserialize)]
#[serde(expecting = "an object with `actor`, `counter` and `value`")]
struct SiblingForm<I, V> {
    actor: I,
    counter: Integer,
    value: V,
    #[serde(skip_serializing_if = "Option::is_none")]
    exact: Option<Value>,
}

impl<A: Serialize, V: Serialize> ToNamed for DvvSet<A, V> {
    fn to_named<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut siblings = Vec::new();
        for (dot, value) in self.siblings() {
            let exact = record(value).map_err(ser::Error::custom)?;
            siblings.push(SiblingForm {
                actor: Id(&dot.actor),
                counter: Integer(dot.counter()),
                value,
                exact,
            });
        }
        SetForm { context: Named(self.context()), siblings }.serialize(serializer)
    }
}

impl<A: DeserializeOwned + Ord + Clone + Debug, V: DeserializeOwned> FromNamed for DvvSet<A, V> {
    fn from_named<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let form = SetForm::<Named<VClock<A>>, Id<A>, Value>::deserialize(deserializer)?;
        let mut siblings = Vec::new();
        for SiblingForm { actor: Id(actor), counter, value, exact } in form.siblings {
            let value = restore(&value, exact.as_ref()).map_err(de::Error::custom)?;
            siblings.push((Dot { actor, counter: counter.counter()? }, value));
        }
        Self::from_parts(form.context.0, siblings).map_err(de::Error::custom)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(expecting = "an object with `first_us` and `last_us`")]
struct SeenForm {
    first_us: Integer,
    last_us: Integer,
}

impl ToNamed for Seen {
    fn to_named<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        SeenForm { first_us: Integer(self.first_us()), last_us: Integer(self.last_us()) }
            .serialize(serializer)
    }
}

impl FromNamed for Seen {
    fn from_named<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let form = SeenForm::deserialize(deserializer)?;
        seen_between(form.first_us.0, form.last_us.0)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(expecting = "an object with `count`, `first_us` and `last_us`")]
struct StampedForm {
    count: Integer,
    first_us: Integer,
    last_us: Integer,
}

impl<A: Serialize> ToNamed for StampedVClock<A> {
    fn to_named<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter().map(|(actor, count, seen)| {
            let first_us = Integer(seen.first_us());
            let last_us = Integer(seen.last_us());
            (Id(actor), StampedForm { count: Integer(count), first_us, last_us })
        }))
    }
}

impl<A: DeserializeOwned + Ord> FromNamed for StampedVClock<A> {
    fn from_named<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut entries = Vec::new();
        for (actor, form) in by_actor::<A, StampedForm, D>(deserializer)? {
            entries.push((actor, form.count.counter()?, seen_between(form.first_us.0, form.last_us.0)?));
        }
        Ok(Self::from_sorted(entries))
    }
}

#[derive(Serialize, Deserialize)]
#[serde(expecting = "an object with `wall_us` and `logical`")]
struct HlcForm {
    wall_us: Integer,
    logical: Integer,
}

impl ToNamed for Hlc {
    fn to_named<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        HlcForm { wall_us: Integer(self.wall_us()), logical: Integer(self.logical().into()) }
            .serialize(serializer)
    }
}

impl FromNamed for Hlc {
    fn from_named<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let form = HlcForm::deserialize(deserializer)?;
        let logical =
            form.logical.0.try_into().map_err(|_| de::Error::custom("`logical` exceeds 32 bits"))?;
        Ok(Self::new(form.wall_us.0, logical))
    }
}
