//! Servers that are written in other languages, as Rust calls them.

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

use super::codec;
use super::outside::{JsonCast, JsonFailure, JsonRequest};
use crate::context::Cx;
use crate::message::{Outcome, Request, Wire};
use crate::reply::ReplyTo;
use crate::server::{GenServer, HandleCall, HandleCast};

/// The server type for [addresses](crate::Addr) of servers written in other languages. It accepts any message [in JSON](InJson).
#[derive(Debug)]
pub enum Foreign {}

/// A message that is sent as JSON to a [`Foreign`] server, which identifies it by its tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InJson<M>(pub M);

/// A reply decoded from JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FromJson<R>(pub R);

/// As a [`JsonRequest`], which is what the server gets.
impl<M: Wire> Wire for InJson<M> {
    const TAG: &'static str = JsonRequest::TAG;
    const VERSION: u16 = JsonRequest::VERSION;
}

impl<M: Request> Request for InJson<M> {
    type Reply = Result<FromJson<M::Reply>, JsonFailure>;
}

impl<M: Wire> Serialize for InJson<M> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = codec::written(&self.0).map_err(ser::Error::custom)?;
        JsonRequest { tag: M::TAG.to_owned(), version: Some(M::VERSION), text }.serialize(serializer)
    }
}

impl<'de, M: Wire> Deserialize<'de> for InJson<M> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let JsonRequest { text, .. } = JsonRequest::deserialize(deserializer)?;
        serde_json::from_str(&text).map(Self).map_err(D::Error::custom)
    }
}

impl<R: Serialize> Serialize for FromJson<R> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        codec::written(&self.0).map_err(ser::Error::custom)?.serialize(serializer)
    }
}

impl<'de, R: DeserializeOwned> Deserialize<'de> for FromJson<R> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        serde_json::from_str(&text).map(Self).map_err(D::Error::custom)
    }
}

impl GenServer for Foreign {}

impl<M: Request + Wire> HandleCall<InJson<M>> for Foreign {
    async fn call(&mut self, _: InJson<M>, _: ReplyTo<Answered<M::Reply>>, _: &mut Cx<Self>) -> Outcome {
        match *self {}
    }
}

impl HandleCall<JsonRequest> for Foreign {
    async fn call(&mut self, _: JsonRequest, _: ReplyTo<Answer<String>>, _: &mut Cx<Self>) -> Outcome {
        match *self {}
    }
}

impl HandleCall<JsonCast> for Foreign {
    async fn call(&mut self, _: JsonCast, _: ReplyTo<Answer<()>>, _: &mut Cx<Self>) -> Outcome {
        match *self {}
    }
}

impl<M: Wire> HandleCast<InJson<M>> for Foreign {
    async fn cast(&mut self, _: InJson<M>, _: &mut Cx<Self>) -> Outcome {
        match *self {}
    }
}

type Answer<T> = Result<T, JsonFailure>;
type Answered<R> = Answer<FromJson<R>>;
