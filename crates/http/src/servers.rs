//! The endpoints of durable servers: their methods and their logs.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::IntoResponse;
use durable::names::{Field, FieldReader, Server};
use durable::{Durable, DurableCall, Follower, Log};
use genserver::schema::{Method, any, methods};
use genserver::{GenServer, JsonCast, JsonFailure, JsonRequest, Wire};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::api::{Action, Api};
use crate::endpoint::{Answer, Endpoint};
use crate::events::{self, Item, Source, Start};
use crate::openapi::Operation;
use crate::problem::{self, Executed, Problem};
use crate::reads;
use crate::request::Request;
use crate::schemas::{Described, schema};

impl Api {
    /// Lists the `pub` calls of a server as `POST /servers/{kind}/{key}/{method}`, and logs the methods that it omits.
    ///
    /// `pub(crate)` is not enough. Casts are omitted, because most are reminders. A call that [`routes`](GenServer::routes) lists by hand counts as `pub`.
    /// If no call is left, [`router`](crate::Authorized::router) fails.
    ///
    /// A call that takes `&self` and no `&mut Cx` also answers `GET`, with its arguments as parameters. That turn commits nothing.
    ///
    /// An argument or a reply is described by its `JsonSchema`, or as any JSON if it has none.
    pub fn server<S: GenServer + Wire>(mut self, server: Server<S>) -> Self {
        let methods = self.methods_of::<S>();
        for method in self.public_calls(server.name(), methods) {
            self.add_method(server, method);
        }
        self
    }

    /// Lists these calls or casts, whether or not they are `pub`: `.methods(TENANTS, ["show"])`.
    pub fn methods<'a, S: GenServer + Wire>(
        mut self,
        server: Server<S>,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let methods = self.methods_of::<S>();
        for name in names {
            match methods.iter().find(|method| method.tag == name) {
                Some(method) => self.add_method(server, method.clone()),
                None => self.reject(format!("the server `{}` has no method `{name}`", server.name())),
            }
        }
        self
    }

    /// Lists a log as `GET /servers/{kind}/{key}/{field}`, which sends its entries as server-sent events.
    pub fn follow<T: Serialize + DeserializeOwned + 'static>(
        mut self,
        log: impl Described<Field<Log<T>>>,
    ) -> Self {
        let (log, _, entry) = log.with_schemas();
        let describe = move |operation: &mut Operation<'_>| {
            operation.named(
                &format!("follow_{}", log.name()),
                "Each entry once, in order. The events `gap` and `unreadable` report missing ones.",
            );
            let entry = operation.output(entry);
            operation.streams(&entry);
        };
        let store = self.store.clone();
        let serve = move |request| follow(store.get(log), request);
        self.add(Endpoint::new(Action::Follow, &["servers", log.kind(), log.name()], describe, serve));
        self
    }

    fn methods_of<S: GenServer>(&mut self) -> Vec<Method> {
        methods::<S>().unwrap_or_else(|error| {
            self.reject(error.to_string());
            Vec::new()
        })
    }

    fn public_calls(&mut self, kind: &str, methods: Vec<Method>) -> Vec<Method> {
        let is_public =
            |method: &Method| method.description.as_ref().is_none_or(|description| description.is_public);
        let (served, omitted): (Vec<_>, Vec<_>) =
            methods.into_iter().partition(|method| method.is_call && is_public(method));
        let omitted = Vec::from_iter(omitted.iter().map(|method| method.tag)).join(", ");
        if served.is_empty() {
            let others = if omitted.is_empty() { "none" } else { &omitted };
            self.reject(format!(
                "the server `{kind}` has no `pub` call: write `pub` before each method to serve, or name it in `methods` (its methods: {others})"
            ));
        } else if !omitted.is_empty() {
            tracing::info!(
                kind,
                methods = omitted,
                "`Api::server` omits the methods that are casts or not `pub`"
            );
        }
        served
    }

    fn add_method<S: GenServer + Wire>(&mut self, server: Server<S>, method: Method) {
        let servers = self.store.get(server);
        let shared = Arc::new(method.clone());
        // A collection of the same name keeps its route, whichever is listed first.
        if let Some(endpoint) = reads::endpoint(server.name(), servers.clone(), &method)
            && !self.has(&endpoint)
        {
            self.add(endpoint);
        }
        self.add(Endpoint::new(
            Action::Call,
            &["servers", server.name(), method.tag],
            move |operation| describe(&method, operation),
            move |request| call(servers.clone(), Arc::clone(&shared), request),
        ));
    }
}

async fn call<S>(servers: Durable<S>, method: Arc<Method>, request: Request) -> Answer {
    let (message, server) = (read_message(&method, &request)?, servers.key(&request.key));
    let explain = |error| explained(error, &method, &request);
    if !method.is_call {
        configured(server.cast_json(JsonCast(message)), &request).await.map_err(explain)?;
        return Ok(StatusCode::ACCEPTED.into_response());
    }
    answer(&method, configured(server.call_json(message), &request).await.map_err(explain)?)
}

pub(crate) fn answer(method: &Method, reply: Result<String, JsonFailure>) -> Answer {
    match reply {
        Ok(reply) if method.returns_result => unwrapped(&reply),
        Ok(reply) => Ok(problem::json(reply)),
        Err(failure @ JsonFailure::Refused { .. }) => Err(Problem::rejected_by_leader(&failure)),
        Err(failure) => Err(Problem::internal(failure.executed().into()).logging(&failure)),
    }
}

pub(crate) fn read_message(method: &Method, request: &Request) -> Result<JsonRequest, Problem> {
    read_by(method, request, &method.check)
}

/// Only the leader encodes a message. If the store has rejected one that cannot be encoded, its client learns that reason.
pub(crate) fn explained(error: durable::Error, method: &Method, request: &Request) -> Problem {
    if error.executed() == netkernel::Executed::No
        && let Err(problem) = read_by(method, request, &|text| (method.read)(text).map(drop))
    {
        return problem;
    }
    error.into()
}

fn read_by(
    method: &Method,
    request: &Request,
    check: &dyn Fn(&str) -> Result<(), String>,
) -> Result<JsonRequest, Problem> {
    request.read(method.quoted_integers, &|body| {
        let text = [body, JsonRequest::STRICT].concat();
        // Outside the scope of a system no address can be read, so an argument cannot point at another tenant's key.
        check(&text).map_err(Problem::invalid_value)?;
        Ok(JsonRequest { tag: method.tag.to_owned(), version: Some(method.version), text })
    })
}

fn configured<R>(call: DurableCall<R>, request: &Request) -> DurableCall<R> {
    let call = call.timeout(request.timeout);
    match &request.idempotency_key {
        Some(key) => call.idempotency_key(key),
        None => call,
    }
}

fn unwrapped(reply: &str) -> Answer {
    match serde_json::from_str::<Result<&RawValue, Box<RawValue>>>(reply) {
        Ok(Ok(value)) => Ok(problem::json(value.get().to_owned())),
        Ok(Err(error)) => Err(Problem::of_handler(error)),
        Err(_) => {
            Err(Problem::internal(Executed::Yes).logging(&"the leader's build replies with no `Result`"))
        }
    }
}

fn describe(method: &Method, operation: &mut Operation<'_>) {
    operation.named(method.tag, &docs(method));
    operation.takes_idempotency_key();
    let arguments = arguments(method, operation);
    operation.body(&arguments);
    if !method.is_call {
        return operation.returns_nothing("202", "The message is stored, and takes effect once.");
    }
    describe_reply(method, "The turn is committed.", operation);
}

pub(crate) fn docs(method: &Method) -> String {
    let lines = method.description.iter().flat_map(|description| description.docs);
    Vec::from_iter(lines.map(|line| line.strip_prefix(' ').unwrap_or(line))).join("\n")
}

pub(crate) fn describe_reply(method: &Method, meaning: &str, operation: &mut Operation<'_>) {
    let description = method.description.as_ref();
    // The macro does not see a `Result` in a `Box`.
    let reply = description.filter(|description| description.error.is_some() == method.returns_result);
    let value = operation.output(reply.map_or(any, |reply| reply.value));
    operation.returns(meaning, &value);
    if method.returns_result {
        let error = operation.output(reply.and_then(|reply| reply.error).unwrap_or(any));
        let with_error = json!({"type": "object", "properties": {"error": error}, "required": ["error"]});
        let problem = json!({"allOf": [operation.output(schema::<Problem>()), with_error]});
        operation.response("422", "The handler has returned an error.", problem::MEDIA_TYPE, &problem);
    }
}

fn arguments(method: &Method, operation: &mut Operation<'_>) -> Value {
    let Some(arguments) = method.description.as_ref().and_then(|description| description.arguments.as_ref())
    else {
        return json!({});
    };
    let required = Vec::from_iter(
        arguments.iter().filter(|argument| argument.is_required).map(|argument| argument.name),
    );
    let mut object =
        json!({"type": "object", "properties": {}, "required": required, "additionalProperties": false});
    for argument in arguments {
        object["properties"][argument.name] = operation.input(argument.schema);
    }
    object
}

async fn follow<T: Serialize + DeserializeOwned + 'static>(
    log: FieldReader<Log<T>>,
    request: Request,
) -> Answer {
    let mut follower = log.follow(&request.key, 0);
    let follower = match Start::of(&request)? {
        Start::Number(number) => Ok(log.follow(&request.key, number)),
        Start::After(cursor) => Ok(follower.after(&cursor)),
        Start::Now => follower.skip_to_end().await.map(|()| follower),
    };
    events::respond(&request, follower.map_err(Problem::from))
}

impl<T: Serialize + DeserializeOwned + 'static> Source for Follower<T> {
    async fn next(&mut self) -> Result<Option<Item>, Problem> {
        let number = self.position();
        Ok(Some(match Follower::next(self).await.map(|(_, entry)| values::json::to_string(&entry)) {
            Ok(Ok(json)) => Item::Entry(json),
            Ok(Err(error)) => Item::unreadable(number, &error),
            Err(durable::Error::Gap { first }) => Item::gap(first),
            Err(error) if self.position() > number => Item::unreadable(number, &error),
            Err(error) => return Err(error.into()),
        }))
    }

    fn id(&self) -> Option<String> {
        self.cursor()
    }
}
