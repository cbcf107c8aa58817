//! Absent keys, reads by `GET`, lists with states, and the errors of a program's own routes.
#![expect(unreachable_pub, reason = "the types of a `pub` method must be `pub` too")]

use std::sync::Mutex;

use axum::extract::Path;
use axum::routing::get;
use clusterluck::app::prelude::*;
use durable::ByNumber;
use http_api::{Action, Error};
use rust_decimal::Decimal;
use schemars::JsonSchema;
use serde_json::{Value, json};

use super::service::*;

const FILMS: Server<Film> = Server::named("films");
const RATINGS: Field<Map<String, u8>> = field!(FILMS, ratings);
const BY_TITLE: Index<Film, (String, String)> =
    FILMS.index("by_title", |film| vec![(film.tenant.clone(), film.title.clone())]);
const BY_PRICE: Index<Film, (String, ByNumber<Decimal>)> =
    FILMS.index("by_price", |film| vec![(film.tenant.clone(), ByNumber(film.price))]);

#[derive(Serialize, Deserialize, Wire)]
struct Film {
    tenant: String,
    title: String,
    price: Decimal,
    licence_secret: String,
    ratings: Map<String, u8>,
    views: Mutex<u64>,
}

#[derive(Serialize, JsonSchema)]
struct Card {
    title: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub enum Format {
    Tape,
    Disc { layers: u8 },
}

#[clusterluck::server]
impl Film {
    #[create]
    pub async fn create(title: String, price: Decimal, cx: &Cx<Self>) -> Self {
        let tenant = cx.key().split('/').next().unwrap().to_owned();
        let mut ratings = Map::default();
        for (critic, stars) in [("ada", 5), ("adam", 2), ("bob", 3)] {
            ratings.insert(critic.to_owned(), stars).await;
        }
        Self { tenant, title, price, licence_secret: "secret".to_owned(), ratings, views: Mutex::default() }
    }

    pub async fn quote(
        &self,
        note: String,
        days: u32,
        format: Option<Format>,
        tags: Option<Vec<u64>>,
        cx: &Cx<Self>,
    ) -> String {
        format!("{} {note} {} {format:?} {tags:?}", cx.key(), self.price * Decimal::from(days))
    }

    pub async fn view(&self) -> u64 {
        let mut views = self.views.lock().unwrap();
        *views += 1;
        *views
    }

    pub async fn ratings(&self) -> u64 {
        self.ratings.len()
    }

    pub async fn rename(&mut self, title: String) {
        self.title = title;
    }

    pub async fn ping(&self, _cx: &mut Cx<Self>) {}
}

fn app() -> App {
    App::new().shards(2).server(FILMS).index(BY_TITLE).index(BY_PRICE)
}

async fn as_acme(node: &Node) -> Http {
    let films = [
        ("acme/1", "Academy", 299),
        ("acme/2", "Ace", 1_000),
        ("acme/3", "Bride", 99),
        ("acme2/1", "Acapulco", 500),
    ];
    for (key, title, cents) in films {
        node.get(FILMS).key(key).create(title.to_owned(), Decimal::new(cents, 2)).await.unwrap();
    }
    let card = |film: Film| Card { title: film.title };
    let api = node.http().server(FILMS).index_with(BY_TITLE, card).index(BY_PRICE);
    let api = api.rows(RATINGS).scan(FILMS, card).scan_rows(RATINGS);
    let api = api.authorize(|_, target| match target.action {
        Action::Describe => true,
        Action::List => target.key == "acme",
        _ => target.key.starts_with("acme/"),
    });
    Http(api.router().unwrap())
}

async fn get_json(http: &Http, path: &str) -> Value {
    let answer = http.ask(&format!("GET {path}"), "").await;
    assert_eq!(answer.status, 200, "{}", answer.text);
    answer.json()
}

fn column(page: &Value, name: &str) -> Vec<Value> {
    page["items"].as_array().unwrap().iter().map(|item| item[name].clone()).collect()
}

#[test]
fn an_absent_key_is_404_and_a_second_creation_409() {
    on_app(app, async |node| {
        let http = as_acme(&node).await;
        http.ask("POST /servers/films/-/rename?key=acme/9", r#""x""#).await.fails(404, "not-found");
        http.ask("GET /servers/films/-/quote?key=acme/9&note=&days=1", "").await.fails(404, "not-found");
        let create = "POST /servers/films/-/create?key=acme/9";
        http.ask(create, r#"{"title": "New", "price": "1"}"#).await.is(200, "null");
        http.ask(create, r#"{"title": "New", "price": "1"}"#).await.fails(409, "already-exists");
    });
}

#[test]
fn a_method_that_only_reads_answers_get_and_commits_nothing() {
    on_app(app, async |node| {
        let http = as_acme(&node).await;
        let quote = |rest: &str| format!("/servers/films/-/quote?key=acme/1&{rest}");
        assert_eq!(get_json(&http, &quote("note=007&days=2")).await, "acme/1 007 5.98 None None");
        let all = quote("note=null&days=1&format=Tape&tags=%5B%229007199254740993%22%5D");
        assert_eq!(get_json(&http, &all).await, "acme/1 null 2.99 Some(Tape) Some([9007199254740993])");
        let with_data = quote("note=&days=1&format=%7B%22Disc%22:%7B%22layers%22:2%7D%7D");
        assert_eq!(get_json(&http, &with_data).await, "acme/1  2.99 Some(Disc { layers: 2 }) None");
        for (rest, code) in [
            ("note=x", "invalid-value"),
            ("note=x&days=many", "invalid-value"),
            ("days=1,%22note%22:%22x%22", "invalid-value"),
            ("note=x&days=1&dais=2", "invalid-request"),
        ] {
            http.ask(&format!("GET {}", quote(rest)), "").await.fails(400, code);
        }
        for method in ["rename", "ping", "create"] {
            http.ask(&format!("GET /servers/films/-/{method}?key=acme/1"), "")
                .await
                .fails(405, "wrong-method");
        }
        http.ask("GET /servers/films/-/quote?key=acme2/1&note=&days=1", "").await.fails(403, "forbidden");

        // It changes its state through `&self`.
        http.ask("GET /servers/films/-/view?key=acme/1", "").await.fails(500, "internal");
        http.ask("POST /servers/films/-/view?key=acme/1", "").await.is(200, "1");
    });
}

#[test]
fn a_collection_keeps_its_route_beside_a_method_of_its_name() {
    on_app(app, async |node| {
        let listed_last = as_acme(&node).await;
        let listed_first = Http(node.http().rows(RATINGS).server(FILMS).allow_anyone().router().unwrap());
        for http in [listed_first, listed_last] {
            assert_eq!(
                column(&get_json(&http, "/servers/films/-/ratings?key=acme/1").await, "value"),
                [5, 2, 3]
            );
            http.ask("POST /servers/films/-/ratings?key=acme/1", "").await.is(200, "3");
        }
    });
}

#[test]
fn a_list_has_what_the_program_shows_of_each_state_and_a_total() {
    on_app(app, async |node| {
        let http = as_acme(&node).await;
        let page =
            get_json(&http, "/indexes/films/by_title?prefix=acme&starts_with=Ac&limit=1&count=100").await;
        let item = json!({"key": "acme/1", "value": ["acme", "Academy"], "state": {"title": "Academy"}});
        assert_eq!((&page["items"], &page["total"]), (&json!([item]), &json!(2)));
        let after = format!(
            "/indexes/films/by_title?prefix=acme&starts_with=Ac&count=1&after={}",
            page["next"].as_str().unwrap()
        );
        let page = get_json(&http, &after).await;
        assert_eq!((column(&page, "key"), &page["total"]), (vec![json!("acme/2")], &json!(1)));

        let prices =
            get_json(&http, "/indexes/films/by_price?prefix=acme&from=0.99&to=10&reverse=true").await;
        assert_eq!(column(&prices, "key"), ["acme/1", "acme/3"]);
        assert!(prices.get("total").is_none() && prices["items"][0].get("state").is_none());
        let ratings = get_json(&http, "/servers/films/-/ratings?key=acme/1&starts_with=ada&count=9").await;
        assert_eq!(
            ratings,
            json!({"items": [{"entry": "ada", "value": 5}, {"entry": "adam", "value": 2}], "next": null, "total": 2})
        );

        for rest in ["count=100001", "count=0", "limit=101", "from=cheap", "starts_with=1"] {
            http.ask(&format!("GET /indexes/films/by_price?prefix=acme&{rest}"), "")
                .await
                .fails(400, "invalid-request");
        }
        let document = get_json(&http, "/openapi.json").await;
        let page = &document["paths"]["/indexes/films/by_price"]["get"]["responses"]["200"]["content"]["application/json"]
            ["schema"];
        assert_eq!(page["properties"]["total"]["type"], "integer");
        let price = &page["properties"]["items"]["items"]["properties"]["value"]["prefixItems"][1];
        assert_eq!(price["type"], "string", "{price}");
    });
}

#[test]
fn no_list_or_count_crosses_the_tenant_that_was_authorized() {
    on_app(app, async |node| {
        let http = as_acme(&node).await;
        let mut foreign = node.get(FILMS).scan().rev();
        foreign.take(1).await.unwrap();
        let cursor = foreign.cursor().unwrap();
        for list in ["/indexes/films/by_title", "/scans/films", "/scans/films/ratings"] {
            for rest in ["", "starts_with=acme", "prefix=acme2", "from=acme", "prefix=&prefix=acme"] {
                http.ask(&format!("GET {list}?{rest}&count=99"), "").await.fails(403, "forbidden");
            }
            for rest in ["", "from=&to=%F4%8F%BF%BF", "starts_with="] {
                let page = get_json(&http, &format!("{list}?prefix=acme&{rest}&count=99")).await;
                let keys = column(&page, "key");
                assert!(keys.iter().all(|key| key.as_str().unwrap().starts_with("acme/")), "{page}");
                assert_eq!(page["total"], if list.ends_with("ratings") { 9 } else { 3 });
                assert!(page["total"] == keys.len() && !page.to_string().contains("secret"), "{page}");
            }
        }
        let page = get_json(&http, &format!("/scans/films?prefix=acme&reverse=true&after={cursor}")).await;
        assert_eq!(column(&page, "key"), ["acme/3", "acme/2", "acme/1"]);
        assert_eq!(page["items"][0], json!({"key": "acme/3", "state": {"title": "Bride"}}));
        let page = get_json(&http, "/scans/films/ratings?prefix=acme&from=2&limit=1").await;
        assert_eq!(page["items"], json!([{"key": "acme/2", "entry": "ada", "value": 5}]));
        http.ask("GET /servers/films/-/ratings?key=acme2/1", "").await.fails(403, "forbidden");
    });
}

#[test]
fn an_own_route_answers_the_errors_of_the_store_as_a_listed_one_does() {
    const NAMES: Register<String> = Register::named("names");
    on_app(app, async |node| {
        let route = async move |Path((action, key)): Path<(String, String)>| -> Result<(), Error> {
            let film = node.get(FILMS).key(key.trim_start_matches('-'));
            let claim = || node.get(NAMES).set("taken", key.clone()).if_absent();
            match action.as_str() {
                "create" => film.create(String::new(), Decimal::ONE).await?,
                "rename" => film.rename(String::new()).await?,
                "claim" => drop(claim().await?),
                "transact" => drop(node.atomically((claim(), film.rename(String::new()))).await??),
                _ => return Err(Error::of_handler(Format::Tape)),
            }
            Ok(())
        };
        let http = Http(axum::Router::new().route("/{action}/{key}", get(route)));
        http.ask("GET /rename/secret", "").await.fails(404, "not-found");
        http.ask("GET /rename/-", "").await.fails(400, "invalid-request");
        for (action, code) in [("create", "already-exists"), ("claim", "conflict")] {
            http.ask(&format!("GET /{action}/secret"), "").await.is(200, "");
            http.ask(&format!("GET /{action}/secret"), "").await.fails(409, code);
        }
        http.ask("GET /transact/secret", "").await.fails(409, "conflict");
        http.ask("GET /other/secret", "").await.fails(422, "handler-error").says(r#""error":"Tape""#);
    });
}
