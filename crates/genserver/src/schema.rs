//! The methods of a server with their JSON schemas, for the crate `clusterluck-http`. It is not part of the API.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use bytes::Bytes;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use values::signature::Structure;

use crate::error::StartError;
use crate::message::Wire;
use crate::routes::{Messages, Routes};
use crate::server::GenServer;

pub type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// The newest version of a message.
#[derive(Debug, Clone)]
pub struct Method {
    pub tag: &'static str,
    pub version: u16,
    pub is_call: bool,
    pub returns_result: bool,
    /// Encodes its JSON as the server will, or says why that fails.
    pub read: fn(&str) -> Result<Bytes, String>,
    /// Like `read`, without the encoding, which seldom fails.
    pub check: fn(&str) -> Result<(), String>,
    /// The offsets of the strings in its JSON that it wants as integers, as [`values::json::quoted_integers`] finds them.
    pub quoted_integers: fn(&str) -> Vec<usize>,
    /// `None` for a message that is written by hand.
    pub description: Option<Description>,
    /// The type of its arguments.
    pub structure: fn() -> Structure,
}

#[derive(Debug, Clone)]
pub struct Description {
    /// Whether the method is `pub`, without a restriction such as `pub(crate)`.
    pub is_public: bool,
    /// It is a call that takes `&self`, and neither `&mut Cx` nor a `ReplyTo`.
    pub is_read: bool,
    pub docs: &'static [&'static str],
    /// `None` if an attribute of serde may change their form.
    pub arguments: Option<Vec<Argument>>,
    pub value: SchemaOf,
    /// `None` unless the reply is a plain `Result`.
    pub error: Option<SchemaOf>,
}

#[derive(Debug, Clone, Copy)]
pub struct Argument {
    pub name: &'static str,
    pub schema: SchemaOf,
    pub is_required: bool,
}

/// By tag and version.
#[derive(Debug, Default)]
pub struct Descriptions(BTreeMap<(&'static str, u16), Description>);

impl Descriptions {
    pub fn add<M: Wire>(&mut self, description: Description) {
        self.0.insert((M::TAG, M::VERSION), description);
    }
}

/// In the order of their tags.
pub fn methods<S: GenServer>() -> Result<Vec<Method>, StartError> {
    let routes = Routes::<S>::of_server()?;
    let mut descriptions = Descriptions::default();
    S::__describe(&mut descriptions);
    Ok(described(&routes.messages, descriptions))
}

fn described(messages: &Messages, mut descriptions: Descriptions) -> Vec<Method> {
    let mut newest = BTreeMap::new();
    for taken in messages.taken().into_iter().filter(|taken| !taken.tag.starts_with('$')) {
        let method = Method {
            tag: taken.tag,
            version: taken.version,
            is_call: taken.call,
            returns_result: messages.call(taken.tag, taken.version).is_some_and(|call| call.reply.is_result),
            read: taken.codec.read,
            check: taken.codec.check,
            quoted_integers: taken.codec.quoted_integers,
            structure: taken.codec.structure,
            description: descriptions.0.remove(&(taken.tag, taken.version)),
        };
        newest.insert(taken.tag, method);
    }
    newest.into_values().collect()
}

/// Any JSON.
pub fn any(_: &mut SchemaGenerator) -> Schema {
    Schema::default()
}

/// Its methods are those below where `T` fits, and otherwise those of [`Fallback`].
#[derive(Debug)]
pub struct Probe<T>(PhantomData<T>);

impl<T> Probe<T> {
    pub const NEW: Self = Self(PhantomData);
}

impl<T: JsonSchema> Probe<T> {
    pub fn schema(&self) -> SchemaOf {
        SchemaGenerator::subschema_for::<T>
    }
}

impl<T, E> Probe<Result<T, E>> {
    pub fn sides(&self) -> (Probe<T>, Option<Probe<E>>) {
        (Probe::NEW, Some(Probe::NEW))
    }
}

impl<T> Probe<Option<T>> {
    pub fn is_required(&self) -> bool {
        false
    }
}

pub trait Fallback<T> {
    fn schema(&self) -> SchemaOf {
        any
    }

    fn sides(&self) -> (Probe<T>, Option<Probe<()>>) {
        (Probe::NEW, None)
    }

    fn is_required(&self) -> bool {
        true
    }
}

impl<T> Fallback<T> for Probe<T> {}
