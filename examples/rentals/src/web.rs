//! What can be reached over HTTP, and by whom.

use clusterluck::app::prelude::*;
use clusterluck::http::axum::Router;
use clusterluck::http::axum::middleware::map_request_with_state;
use clusterluck::http::axum::routing::post;
use clusterluck::http::{Access, Action, ListError, Scheme};
use rust_decimal::Decimal;
use schemars::JsonSchema;

use crate::catalog::{BY_CATEGORY, BY_TITLE, BY_WORD, FILMS, Film};
use crate::customer::{CUSTOMERS, NEWS, PAYMENTS};
use crate::login::{self, User};
use crate::rental::{BY_CUSTOMER, CHECKOUTS, RENTALS};

/// What a list shows of a film.
#[derive(Serialize, JsonSchema)]
struct Card {
    title: String,
    rental_rate: Decimal,
}

fn card(film: Film) -> Card {
    Card { title: film.title, rental_rate: film.rental_rate }
}

pub fn routes(node: &Node) -> Result<Router, ListError> {
    let api = node
        .http()
        .methods(FILMS, ["show"])
        .index_with(BY_TITLE, card)
        .index_with(BY_CATEGORY, card)
        .index_with(BY_WORD, card)
        .methods(CUSTOMERS, ["show", "wait_for"])
        .rows(PAYMENTS)
        .follow(NEWS)
        .workflow(CHECKOUTS)
        .methods(RENTALS, ["give_back"])
        .index_with(BY_CUSTOMER, |rental| rental)
        .security(Scheme::Bearer)
        .access(|request, target| match request.extensions.get() {
            _ if target.action == Action::Describe || target.kind == FILMS.name() => Access::Allowed,
            None => Access::Unauthenticated,
            Some(User(id)) if target.action == Action::List => (target.key == id).into(),
            Some(User(id)) => (target.key.split('/').next() == Some(id)).into(),
        });
    Ok(Router::new()
        .route("/signup", post(login::sign_up))
        .route("/login", post(login::log_in))
        .with_state(node.clone())
        .nest("/api", api.router()?.layer(map_request_with_state(node.clone(), login::authenticate))))
}
