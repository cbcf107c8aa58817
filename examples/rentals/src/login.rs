//! Sign-up, login and sessions.

use std::sync::LazyLock;
use std::time::Duration;

use argon2::Argon2;
use argon2::password_hash::{self, PasswordHasher, PasswordVerifier};
use clusterluck::app::prelude::*;
use clusterluck::host;
use clusterluck::http::Error;
use clusterluck::http::axum::Json;
use clusterluck::http::axum::extract::{Request, State};
use uuid::Uuid;

use crate::customer::{CUSTOMERS, CustomerMethods, EMAILS, IDS, SequenceMethods};

pub const SESSIONS: Server<Session> = Server::named("sessions");
pub const SESSION_IDLE_MAX: Duration = Duration::from_secs(1_800);

#[derive(Serialize, Deserialize, Wire)]
pub struct Session {
    customer: String,
}

#[clusterluck::server]
impl Session {
    #[create]
    async fn open(customer: String) -> Self {
        Self { customer }
    }

    async fn customer(&self) -> String {
        self.customer.clone()
    }
}

/// The id of the customer who has sent a request.
#[derive(Clone)]
pub struct User(pub String);

#[derive(Deserialize)]
pub struct SignUp {
    name: String,
    email: String,
    password: String,
}

#[derive(Deserialize)]
pub struct Credentials {
    email: String,
    password: String,
}

#[derive(Serialize)]
pub struct LoggedIn {
    customer: String,
    token: String,
}

/// An address that is taken refuses the transaction, which is a 409.
pub async fn sign_up(State(node): State<Node>, Json(form): Json<SignUp>) -> Result<Json<LoggedIn>, Error> {
    let password_hash = host::blocking(move || hash(&form.password)).await.map_err(Error::internal)?;
    let password_hash = password_hash.map_err(Error::internal)?;
    let id = node.get(IDS).key("customers").next().await?.to_string();
    let email = form.email.to_lowercase();
    let claim = node.get(EMAILS).set(&email, id.clone()).if_absent();
    node.atomically((claim, node.get(CUSTOMERS).key(&id).create(form.name, email, password_hash))).await??;
    open_session(&node, id).await
}

pub async fn log_in(
    State(node): State<Node>,
    Json(form): Json<Credentials>,
) -> Result<Json<LoggedIn>, Error> {
    let id = node.get(EMAILS).get(&form.email.to_lowercase()).await?.into_value();
    let stored = match &id {
        Some(id) => Some(node.get(CUSTOMERS).key(id).password_hash().await?),
        None => None,
    };
    // An unknown address takes as long as a wrong password.
    let verify = move || {
        Argon2::default().verify_password(form.password.as_bytes(), stored.as_deref().unwrap_or(&DECOY))
    };
    let is_right = host::blocking(verify).await.map_err(Error::internal)?.is_ok();
    open_session(&node, id.filter(|_| is_right).ok_or_else(Error::unauthenticated)?).await
}

/// A request with an unknown or expired token goes on without a [`User`].
pub async fn authenticate(State(node): State<Node>, mut request: Request) -> Result<Request, Error> {
    let header = request.headers().get("authorization").and_then(|value| value.to_str().ok());
    if let Some(token) = header.and_then(|value| value.strip_prefix("Bearer ")) {
        match session(&node, token).customer().await {
            Ok(id) => _ = request.extensions_mut().insert(User(id)),
            Err(durable::Error::NotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(request)
}

async fn open_session(node: &Node, customer: String) -> Result<Json<LoggedIn>, Error> {
    let token = Uuid::new_v4().to_string();
    session(node, &token).open(customer.clone()).await?;
    Ok(Json(LoggedIn { customer, token }))
}

/// Logs and backups have keys, so the key is a hash of the token.
fn session(node: &Node, token: &str) -> DurableAddr<Session> {
    node.get(SESSIONS).key(blake3::hash(token.as_bytes()).to_hex())
}

fn hash(password: &str) -> Result<String, password_hash::Error> {
    Ok(Argon2::default().hash_password(password.as_bytes())?.to_string())
}

static DECOY: LazyLock<String> = LazyLock::new(|| hash("").unwrap_or_default());
