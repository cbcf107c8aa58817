//! `GET` for the methods that only read. A link on another site can trigger it, so the leader rejects a turn that would change anything.

use std::sync::Arc;

use durable::Durable;
use durable::seams::hosting::{HostingCall, would_have_changed};
use genserver::schema::{Argument, Method};
use serde_json::json;
use values::signature::{Structure, TimeKind};

use crate::api::Action;
use crate::endpoint::{Answer, Endpoint, KEY};
use crate::int64::Int64;
use crate::openapi::Operation;
use crate::problem::{Executed, Problem};
use crate::query;
use crate::request::{Request, well_formed};
use crate::servers::{answer, describe_reply, docs, explained, read_message};

/// A method, and the form of each argument.
struct Read {
    method: Method,
    parameters: Vec<(Argument, Form)>,
}

/// How a parameter is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// Without quotes.
    Text,
    /// A number or a boolean.
    Scalar,
    /// The name of a variant, or the JSON object of one that has data.
    Variant,
    Json,
}

/// `None` unless the method only reads, and each of its arguments can be a parameter.
pub(crate) fn endpoint<S: 'static>(kind: &str, servers: Durable<S>, method: &Method) -> Option<Endpoint> {
    let arguments =
        method.description.as_ref().filter(|description| description.is_read)?.arguments.as_ref()?;
    if arguments.iter().any(|argument| [KEY, Int64::PARAMETER].contains(&argument.name)) {
        return None;
    }
    let message = (method.structure)();
    let parameters =
        arguments.iter().map(|argument| (*argument, Form::of_field(&message, argument.name))).collect();
    let read = Arc::new(Read { method: method.clone(), parameters });
    let described = Arc::clone(&read);
    let endpoint = Endpoint::new(
        Action::Call,
        &["servers", kind, method.tag],
        move |operation| described.describe(operation),
        move |request| serve(servers.clone(), Arc::clone(&read), request),
    );
    Some(Endpoint { method: axum::http::Method::GET, ..endpoint })
}

async fn serve<S>(servers: Durable<S>, read: Arc<Read>, mut request: Request) -> Answer {
    request.body = read.arguments(&request)?;
    let key = servers.key(&request.key);
    let call = key.call_json(read_message(&read.method, &request)?);
    match call.timeout(request.timeout).only_reading().await {
        Err(error) if would_have_changed(&key, &error) => {
            let cause =
                format!("`{}` changes its state through `&self`: give it `&mut self`", read.method.tag);
            Err(Problem::internal(Executed::No).logging(&cause))
        }
        Err(error) => Err(explained(error, &read.method, &request)),
        Ok(reply) => answer(&read.method, reply),
    }
}

impl Read {
    /// The body that a `POST` would have.
    fn arguments(&self, request: &Request) -> Result<String, Problem> {
        let mut fields = Vec::new();
        for (Argument { name, .. }, form) in &self.parameters {
            let Some(text) = query::one(&request.head.uri, name)? else { continue };
            let value = match form {
                Form::Text => json!(text).to_string(),
                Form::Variant if !text.starts_with('{') => json!(text).to_string(),
                Form::Scalar | Form::Variant | Form::Json => {
                    let malformed = |problem: Problem| {
                        Problem::invalid_value(format_args!("`{name}`: {}", problem.detail))
                    };
                    well_formed(text.as_bytes()).map_err(malformed)?.to_owned()
                }
            };
            fields.push(format!("{}:{value}", json!(name)));
        }
        Ok(format!("{{{}}}", fields.join(",")))
    }

    fn describe(&self, operation: &mut Operation<'_>) {
        operation.named(&format!("get_{}", self.method.tag), &docs(&self.method));
        for (argument, form) in &self.parameters {
            let schema = operation.input(argument.schema);
            operation.argument(argument.name, &schema, argument.is_required, *form != Form::Json);
        }
        describe_reply(&self.method, "The reply. Nothing has changed.", operation);
    }
}

impl Form {
    fn of_field(message: &Structure, name: &str) -> Self {
        let Structure::Struct(fields) = message else { return Self::Json };
        fields
            .iter()
            .find(|field| field.names.iter().any(|own| own == name))
            .map_or(Self::Json, |field| Self::of(&field.of))
    }

    fn of(structure: &Structure) -> Self {
        match structure {
            Structure::Option(of) => Self::of(of),
            Structure::Time(TimeKind::SystemTime) => Self::Json,
            Structure::Text | Structure::Decimal | Structure::Time(_) => Self::Text,
            Structure::Bool | Structure::Integer { .. } | Structure::F32 | Structure::F64 => Self::Scalar,
            Structure::Enum(_) => Self::Variant,
            _ => Self::Json,
        }
    }
}
