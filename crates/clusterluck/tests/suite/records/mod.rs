//! Keys that can be absent, and lists with their states, as a program declares them.

mod absent;
mod lists;

use std::time::Duration;

use clusterluck::app::Test;
use clusterluck::app::prelude::*;

const CUSTOMERS: Server<Customer> = Server::named("customers");
const PAYMENTS: Field<Map<u64, i64>> = field!(CUSTOMERS, payments);
const NEWS: Field<Log<String>> = field!(CUSTOMERS, news);
const BY_NAME: Index<Customer, (String, String)> =
    CUSTOMERS.index("by_name", |customer| vec![(customer.city.clone(), customer.name.clone())]);
const DAY: Duration = Duration::from_secs(86_400);

/// It has no `Default`.
#[derive(Serialize, Deserialize, Wire)]
struct Customer {
    name: String,
    city: String,
    payments: Map<u64, i64>,
    news: Log<String>,
    #[serde(skip)]
    greeting: String,
}

#[clusterluck::server]
impl Customer {
    #[create]
    async fn create(name: String, city: String, cx: &mut Cx<Self>) -> Result<Self, String> {
        cx.remind("welcome", DAY, CustomerNotify { text: format!("welcome, {}", cx.key()) });
        if name.is_empty() {
            return Err("it has no name".to_owned());
        }
        let mut customer = Self::named(name, city);
        customer.payments.insert(0, 5).await;
        Ok(customer)
    }

    #[create]
    fn guest(cx: &Cx<Self>) -> Self {
        Self::named(cx.key().to_owned(), String::new())
    }

    fn named(name: String, city: String) -> Self {
        Self { name, city, payments: Map::default(), news: Log::default(), greeting: String::new() }
    }

    async fn init(&mut self) {
        self.greeting = format!("hello, {}", self.name);
    }

    async fn greeting(&self) -> String {
        self.greeting.clone()
    }

    async fn pay(&mut self, id: u64, cents: i64) {
        self.payments.insert(id, cents).await;
    }

    #[cast]
    async fn notify(&mut self, text: String) {
        self.news.push(text);
    }

    async fn tell(&mut self, other: String, may_drop: bool, cx: &mut Cx<Self>) {
        let (other, message) = (cx.get(CUSTOMERS).key(other), CustomerNotify { text: "hi".to_owned() });
        if may_drop { cx.send_if_exists(&other, message) } else { cx.send(&other, message) }
    }

    async fn invite(&mut self, other: String, cx: &mut Cx<Self>) {
        cx.send(&cx.get(CUSTOMERS).key(other), CustomerGuest);
    }
}

fn app() -> App {
    App::new().server(CUSTOMERS).index(BY_NAME)
}

async fn create(test: &Test, key: &str, name: &str, city: &str) {
    test.get(CUSTOMERS).key(key).create(name.to_owned(), city.to_owned()).await.unwrap().unwrap();
}
