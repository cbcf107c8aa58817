//! The HTTP routes. Any node serves any request.

use std::time::{Duration, SystemTime};

use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use clusterluck::app::prelude::*;
use clusterluck::durable::DurableCall;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::ledger::{Cart, CustomerMethods, Order, Product, ProductMethods, Status};
use crate::shop::{BOOKED, CUSTOMERS, HISTORY, ORDERS, PRODUCTS, SHIPPED};

pub fn routes(node: Node) -> Router {
    Router::new()
        .route("/orders/{id}", get(show).put(place))
        .route("/orders/{id}/shipped", post(ship))
        .route("/waiting", get(waiting))
        .route("/products/{name}", get(product).put(add_product).post(restock))
        .route("/customers/{name}", get(balance).put(add_customer).post(top_up))
        .route("/customers/{name}/history", get(history))
        .with_state(node)
}

// ANCHOR: place
/// A run starts once for its key, so the browser may repeat this request on any node.
async fn place(State(node): State<Node>, Path(id): Path<String>, Json(cart): Json<Cart>) -> Reply<Order> {
    check_cart(&cart)?;
    // The order's register outlives its run, which is deleted after 30 days.
    match read(&node, &id).await? {
        Some(order) if order.cart != cart => return Err(workflow::Error::InputDiffers.into()),
        Some(_) => {}
        None => {
            node.get(CUSTOMERS).key(&cart.customer).balance().await?; // 404 for an unknown customer
            node.get(ORDERS).key(&id).start(&cart).await?;
        }
    }
    wait_for(&node, &id, |status| status != Status::Paying).await
}
// ANCHOR_END: place

/// The warehouse learns from the answer whether the order was refunded first.
async fn ship(State(node): State<Node>, Path(id): Path<String>) -> Reply<Order> {
    match node.get(ORDERS).key(&id).send(SHIPPED, &()).await {
        Ok(()) => {}
        Err(workflow::Error::Ended(status)) if status != workflow::Status::Terminated => {}
        Err(error) => return Err(error.into()),
    }
    wait_for(&node, &id, |status| !matches!(status, Status::Paying | Status::Waiting)).await
}

async fn show(State(node): State<Node>, Path(id): Path<String>) -> Reply<Order> {
    read(&node, &id).await?.map(Json).ok_or_else(|| workflow::Error::NotFound.into())
}

async fn waiting(State(node): State<Node>, Query(page): Query<Page>) -> Reply<Value> {
    page.of(node.get(ORDERS).labelled("waiting"), |id| json!(id)).await
}

async fn product(State(node): State<Node>, Path(name): Path<String>) -> Reply<Product> {
    Ok(Json(node.get(PRODUCTS).key(name).show().await?))
}

async fn add_product(
    State(node): State<Node>,
    Path(name): Path<String>,
    headers: HeaderMap,
    Json(Supply { count, cents }): Json<Supply>,
) -> Result<(), Rejection> {
    once(node.get(PRODUCTS).key(name).create(count.into(), cents.into()), &headers).await
}

async fn restock(
    State(node): State<Node>,
    Path(name): Path<String>,
    headers: HeaderMap,
    Json(Supply { count, cents }): Json<Supply>,
) -> Result<(), Rejection> {
    let product = node.get(PRODUCTS).key(name);
    once(product.restock(count.into(), Some(cents.into())), &headers).await
}

async fn balance(State(node): State<Node>, Path(name): Path<String>) -> Reply<u64> {
    Ok(Json(node.get(CUSTOMERS).key(name).balance().await?))
}

async fn add_customer(
    State(node): State<Node>,
    Path(name): Path<String>,
    headers: HeaderMap,
    Json(cents): Json<u32>,
) -> Result<(), Rejection> {
    once(node.get(CUSTOMERS).key(name).create(cents.into()), &headers).await
}

async fn top_up(
    State(node): State<Node>,
    Path(name): Path<String>,
    headers: HeaderMap,
    Json(cents): Json<u32>,
) -> Result<(), Rejection> {
    once(node.get(CUSTOMERS).key(name).top_up(cents.into()), &headers).await
}

async fn history(
    State(node): State<Node>,
    Path(name): Path<String>,
    Query(page): Query<Page>,
) -> Reply<Value> {
    let rows = node.get(HISTORY).rows(&name);
    page.of(rows.rev(), |(order, cents, time)| {
        let seconds = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        json!({"order": order, "cents": cents, "time": seconds})
    })
    .await
}

async fn read(node: &Node, id: &str) -> Result<Option<Order>, durable::Error> {
    Ok(node.get(BOOKED).get(id).await?.into_value())
}

async fn wait_for(node: &Node, id: &str, is_awaited: fn(Status) -> bool) -> Reply<Order> {
    let awaited = async {
        let mut changes = node.get(BOOKED).watch(id).await?;
        loop {
            match read(node, id).await? {
                Some(order) if is_awaited(order.status) => return Ok(Json(order)),
                _ => changes.next().await?,
            };
        }
    };
    let late = |_| Rejection(StatusCode::GATEWAY_TIMEOUT, "the order is not decided yet".to_owned());
    tokio::time::timeout(PATIENCE, awaited).await.map_err(late)?
}

/// All requests with one `Idempotency-Key` take effect once.
async fn once(mut call: DurableCall<()>, headers: &HeaderMap) -> Result<(), Rejection> {
    if let Some(key) = headers.get("idempotency-key") {
        call = call.idempotency_key(key.to_str().map_err(|_| bad_request("an idempotency key is ASCII"))?);
    }
    Ok(call.await?)
}

fn check_cart(Cart { customer, lines }: &Cart) -> Result<(), Rejection> {
    if !lines.keys().chain([customer]).all(|name| (1..=64).contains(&name.len())) {
        return Err(bad_request("a name has 1 to 64 bytes"));
    }
    let fits = (1..=100).contains(&lines.len()) && lines.values().all(|count| (1..=1_000).contains(count));
    fits.then_some(()).ok_or_else(|| bad_request("a cart has 1 to 100 lines of 1 to 1,000 items"))
}

/// Amounts have 32 bits, so that a cart's sum cannot overflow.
#[derive(Deserialize)]
struct Supply {
    count: u32,
    cents: u32,
}

#[derive(Deserialize)]
struct Page {
    after: Option<String>,
}

impl Page {
    async fn of<K, V>(self, mut rows: durable::Query<K, V>, show: impl Fn(V) -> Value) -> Reply<Value>
    where
        K: Serialize + DeserializeOwned,
        V: DeserializeOwned,
    {
        if let Some(cursor) = self.after {
            rows = rows.after(&cursor);
        }
        let items = Vec::from_iter(rows.take(PAGE_ROWS).await?.into_iter().map(|(_, value)| show(value)));
        let next = rows.cursor().filter(|_| items.len() == PAGE_ROWS);
        Ok(Json(json!({"items": items, "next": next})))
    }
}

type Reply<T> = Result<Json<T>, Rejection>;

struct Rejection(StatusCode, String);

fn bad_request(reason: &str) -> Rejection {
    Rejection(StatusCode::BAD_REQUEST, reason.to_owned())
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}

impl From<durable::Error> for Rejection {
    fn from(error: durable::Error) -> Self {
        let status = match error {
            durable::Error::Invalid { .. } | durable::Error::IdempotencyKeyReused => StatusCode::BAD_REQUEST,
            durable::Error::NotFound { .. } => StatusCode::NOT_FOUND,
            durable::Error::AlreadyExists { .. } => StatusCode::CONFLICT,
            _ if error.executed() == Executed::No => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::GATEWAY_TIMEOUT,
        };
        Self(status, error.to_string())
    }
}

impl From<workflow::Error> for Rejection {
    fn from(error: workflow::Error) -> Self {
        let status = match error {
            workflow::Error::Store(error) => return error.into(),
            workflow::Error::NotFound => StatusCode::NOT_FOUND,
            workflow::Error::InputDiffers | workflow::Error::Ended(_) => StatusCode::CONFLICT,
            _ => StatusCode::BAD_REQUEST,
        };
        Self(status, error.to_string())
    }
}

const PAGE_ROWS: usize = 20;
/// Longer than a change of leader and a few retries of a payment.
const PATIENCE: Duration = Duration::from_secs(30);
