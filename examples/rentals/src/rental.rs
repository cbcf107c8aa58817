//! Rentals with their late fees, and the checkout.

use std::time::Duration;

use chrono::{DateTime, Utc};
use clusterluck::app::prelude::*;
use durable::ByTime;
use rust_decimal::Decimal;
use schemars::JsonSchema;

use crate::catalog::{COPIES, FILMS, FREE, FilmMethods, TapeMethods, TapeRelease};
use crate::customer::{CUSTOMERS, CustomerAddFee, CustomerMethods, IDS, Payment, SequenceMethods};

/// The key is `customer/rental`, so a route can authorize it.
pub const RENTALS: Server<Rental> = Server::named("rentals");
pub const BY_CUSTOMER: Index<Rental, (String, Time)> =
    RENTALS.index("by_customer", |rental| vec![(rental.customer.clone(), ByTime(rental.rented))]);
/// The due times of those that are not back.
pub const OPEN: Index<Rental, Time> =
    RENTALS.index("open", |rental| if rental.returned.is_none() { vec![ByTime(rental.due)] } else { vec![] });
/// The key is `customer/request`.
pub const CHECKOUTS: Flow<Wish, Checkout> = Flow::named("checkouts");
pub const DAY: Duration = Duration::from_secs(86_400);

type Time = ByTime<DateTime<Utc>>;

#[derive(Clone, Serialize, Deserialize, Wire, JsonSchema)]
pub struct Rental {
    pub id: u64,
    pub customer: String,
    pub copy: String,
    pub rented: DateTime<Utc>,
    pub due: DateTime<Utc>,
    pub returned: Option<DateTime<Utc>>,
}

#[clusterluck::server]
impl Rental {
    #[create]
    pub async fn open(rental: Rental, cx: &mut Cx<Self>) -> Self {
        cx.remind_at("late", rental.due.into(), RentalLate);
        rental
    }

    #[cast]
    async fn late(&mut self, cx: &mut Cx<Self>) {
        cx.send(&cx.get(CUSTOMERS).key(&self.customer), CustomerAddFee { fee: Decimal::ONE });
        cx.remind("late", DAY, RentalLate);
    }

    pub async fn give_back(&mut self, cx: &mut Cx<Self>) {
        if self.returned.is_none() {
            self.returned = Some(cx.now().into());
            cx.cancel_reminder("late");
            cx.send(&cx.get(COPIES).key(&self.copy), TapeRelease);
        }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Wish {
    pub film: u32,
    pub store: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum Checkout {
    Rented { rental: u64 },
    NoSuchFilm,
    NoCopy,
}

/// One transaction takes a free copy, opens the rental and books its payment.
pub async fn checkout(wf: Workflow, wish: Wish) -> Result<Checkout, Failure> {
    let (customer, _request) = wf.key().split_once('/').ok_or("the key is not `customer/request`")?;
    let film = match wf.call("film", wf.get(FILMS).key(wish.film.to_string()).show()).await {
        Err(failure) if failure.is_not_found() => return Ok(Checkout::NoSuchFilm),
        film => film?,
    };
    let free = async |_| Ok(wf.get(FREE).prefix(&(wish.film, wish.store)).take(COPIES_TRIED).await?);
    for (_, copy) in wf.step("free copies", free).await? {
        let id = wf.call("id", wf.get(IDS).key("rentals").next()).await?;
        let rented = DateTime::from(wf.now("now").await);
        let due = rented + DAY * film.rental_days;
        let rental = Rental { id, customer: customer.to_owned(), copy, rented, due, returned: None };
        let calls = (
            wf.get(COPIES).key(&rental.copy).take(id),
            wf.get(CUSTOMERS).key(customer).pay(id, Payment { amount: film.rental_rate, time: rented }),
            wf.get(RENTALS).key(format!("{customer}/{id}")).open(rental),
        );
        if wf.atomically("book", calls).await?.is_ok() {
            return Ok(Checkout::Rented { rental: id });
        }
    }
    Ok(Checkout::NoCopy)
}

/// Other customers may take some of them first.
const COPIES_TRIED: usize = 10;
