//! The rental through its routes with a real PostgreSQL, and through days of virtual time.

use anyhow::Result;
use clusterluck::app::prelude::*;
use clusterluck::http::axum::Router;
use clusterluck::http::axum::body::{Body, to_bytes};
use clusterluck::http::axum::http::Request;
use clusterluck_postgres::Database;
use rentals::catalog::FREE;
use rentals::customer::{self, CUSTOMERS, CustomerMethods, NEWS};
use rentals::rental::{CHECKOUTS, Checkout, DAY, RENTALS, RentalMethods, Wish};
use rentals::report::{REPORTS, Report};
use rentals::{app, mirror, sample, web};
use rust_decimal::Decimal;
use serde_json::{Value, json};
use testkit::{PATIENCE, Postgres, until_ok};
use tower_service::Service;

#[derive(Clone)]
struct Browser {
    routes: Router,
    token: String,
}

impl Browser {
    async fn send(&self, request: &str, body: Value) -> Result<(u16, Value)> {
        let (method, path) = request.split_once(' ').expect("it has a method");
        let request = Request::builder().method(method).uri(path).header("content-type", "application/json");
        let request = request.header("authorization", format!("Bearer {}", self.token));
        let body = if method == "GET" { Body::empty() } else { body.to_string().into() };
        let response = self.routes.clone().call(request.body(body)?).await?;
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), usize::MAX).await?;
        Ok((status, if body.is_empty() { Value::Null } else { serde_json::from_slice(&body)? }))
    }

    async fn status(&self, path: &str) -> Result<u16> {
        Ok(self.send(&format!("GET /api{path}"), Value::Null).await?.0)
    }

    async fn get(&self, path: &str) -> Result<Value> {
        let (status, body) = self.send(&format!("GET /api{path}"), Value::Null).await?;
        anyhow::ensure!(status == 200, "{path}: {body}");
        Ok(body)
    }

    async fn logged_in(&self, request: &str, form: Value) -> Result<Self> {
        let (status, body) = self.send(request, form).await?;
        anyhow::ensure!(status == 200, "{status}");
        Ok(Self { token: body["token"].as_str().unwrap_or_default().to_owned(), ..self.clone() })
    }

    async fn sign_up(&self, name: &str) -> Result<Self> {
        let form = json!({"name": name, "email": format!("{name}@example.com"), "password": "secret"});
        self.logged_in("POST /signup", form).await
    }

    async fn rent(&self, key: &str, film: u32) -> Result<Value> {
        self.send(&format!("PUT /api/workflows/checkouts/-?key={key}"), json!({"film": film, "store": 1}))
            .await?;
        self.get(&format!("/workflows/checkouts/-/result?key={key}&wait=45")).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn customers_search_rent_and_are_erased_and_the_mirror_follows() -> Result<()> {
    let (server_folder, folder) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let postgres = Postgres::create(server_folder.path())?;
    let app = mirror::mirrored(app()?, &Database::new(&postgres.url("postgres"))?)?;
    let node = app
        .shards(2)
        .start(Cluster::builder("n1").cookie(Cookie::generate()?).data_dir(folder.path()))
        .await?;
    node.store().ready(PATIENCE).await?;
    sample::load(node.store()).await?;
    let guest = Browser { routes: web::routes(&node)?, token: String::new() };

    search(&guest).await?;
    let (ada, bob) = log_in(&guest).await?;
    rent(&ada, &bob).await?;
    expect(&postgres, "Ada|Harbour Lights|2.99\nAda|River of Keys|4.99\nBob|Harvest Robots|0.99").await?;

    customer::erase(node.store(), "1").await?;
    assert_eq!(ada.status("/servers/customers/1/show").await?, 404);
    expect(&postgres, "Bob|Harvest Robots|0.99").await?;
    assert_eq!(postgres.query("SELECT count(*) FROM payment")?, "1");
    guest.sign_up("Ada").await?;
    let _stopped = node.shutdown(PATIENCE).await;
    Ok(())
}

async fn search(guest: &Browser) -> Result<()> {
    let titles = |page: &Value| {
        Value::from_iter(
            page["items"].as_array().into_iter().flatten().map(|item| item["state"]["title"].clone()),
        )
    };
    let list = "/indexes/films/by_word?prefix=all&starts_with=riv&limit=2&count=1000";
    let first = guest.get(list).await?;
    assert_eq!((titles(&first), &first["total"]), (json!(["Harbour Lights", "River of Keys"]), &json!(3)));
    let second = guest.get(&format!("{list}&after={}", first["next"].as_str().unwrap_or_default())).await?;
    assert_eq!(titles(&second), json!(["The Last Quorum"]));
    assert_eq!(
        titles(&guest.get("/indexes/films/by_word?prefix=Comedy&prefix=river").await?),
        json!(["River of Keys"])
    );
    assert_eq!(guest.get("/servers/films/3/show").await?["rating"], "PG-13");
    assert_eq!(guest.status("/servers/films/9/show").await?, 404);
    Ok(())
}

async fn log_in(guest: &Browser) -> Result<(Browser, Browser)> {
    guest.sign_up("Ada").await?;
    let bob = guest.sign_up("Bob").await?;
    let refusal = |result: Result<Browser>| result.err().map(|error| error.to_string());
    assert_eq!(refusal(guest.sign_up("ADA").await).as_deref(), Some("409"));
    let log_in = |email: &str, password: &str| {
        guest.logged_in("POST /login", json!({"email": email, "password": password}))
    };
    for (email, password) in [("ada@example.com", "wrong"), ("eve@example.com", "")] {
        assert_eq!(refusal(log_in(email, password).await).as_deref(), Some("401"));
    }
    let ada = log_in("Ada@example.com", "secret").await?;
    assert_eq!(ada.get("/servers/customers/1/show").await?["name"], "Ada");
    assert_eq!(guest.status("/servers/customers/1/show").await?, 401);
    assert_eq!(ada.status("/servers/customers/1/password_hash").await?, 404);
    Ok((ada, bob))
}

async fn rent(ada: &Browser, bob: &Browser) -> Result<()> {
    assert_eq!(ada.rent("1/a", 1).await?, json!({"Rented": {"rental": 1}}));
    assert_eq!(ada.rent("1/b", 3).await?, json!({"Rented": {"rental": 2}}));
    assert_eq!(bob.rent("2/a", 1).await?, "NoCopy");
    assert_eq!(bob.rent("2/b", 9).await?, "NoSuchFilm");
    assert_eq!(bob.rent("2/c", 2).await?, json!({"Rented": {"rental": 3}}));

    let payments = "/servers/customers/1/payments?reverse=true&limit=1&count=100";
    let page = ada.get(payments).await?;
    assert_eq!((&page["items"][0]["value"]["amount"], &page["total"]), (&json!("4.99"), &json!(2)));
    let rentals = "/indexes/rentals/by_customer?prefix=1";
    assert_eq!(ada.get(rentals).await?["items"][1]["state"]["copy"], "3a");
    for foreign in [payments, rentals, "/indexes/rentals/by_customer", "/servers/customers/1/show"] {
        assert_eq!(bob.status(foreign).await?, 403, "{foreign}");
    }
    Ok(())
}

async fn expect(postgres: &Postgres, expected: &str) -> Result<()> {
    let sql = "SELECT name, title, amount FROM payment JOIN rental USING (rental_id) JOIN customer USING (customer_id)
               JOIN copy USING (copy_id) JOIN film USING (film_id) ORDER BY 1, 2";
    until_ok(async || {
        let rows = postgres.query(sql)?;
        anyhow::ensure!(rows == expected, "the mirror has `{rows}`, and not `{expected}`");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_late_rental_costs_a_fee_each_day_and_its_return_brings_no_erased_customer_back() -> Result<()> {
    let test = app()?.test().start().await?;
    sample::load(test.store()).await?;
    let customers = test.get(CUSTOMERS);
    for id in ["1", "2", "3"] {
        customers.key(id).create(String::new(), format!("{id}@example.com"), String::new()).await?;
    }
    for (run, film, rental) in [("1/a", 1, 1), ("1/b", 4, 2)] {
        assert_eq!(
            test.get(CHECKOUTS).key(run).execute(&Wish { film, store: 1 }).await?,
            Checkout::Rented { rental }
        );
    }
    customers.key("2").wait_for(1, 1).await?;
    customers.key("3").wait_for(4, 1).await?;
    customer::erase(test.store(), "2").await?;

    test.skip(DAY * 9 / 2).await;
    assert_eq!(customers.key("1").show().await?.late_fees, Decimal::TWO);
    let report = test.get(REPORTS).key("today").execute(&()).await?;
    assert_eq!(report, Report { revenue: Decimal::new(598, 2), overdue: 1 });

    for rental in ["1/1", "1/2"] {
        test.get(RENTALS).key(rental).give_back().await?;
    }
    test.skip(DAY).await;
    assert_eq!(customers.key("1").show().await?.late_fees, Decimal::TWO);
    assert_eq!(test.get(FREE).count().await?, 4);
    assert_eq!(test.get(NEWS).rows("3").take(9).await?, [(0, "film 4 is back".to_owned())]);
    assert_eq!(customers.keys("").take(9).await?, ["1", "3"]);
    Ok(())
}
