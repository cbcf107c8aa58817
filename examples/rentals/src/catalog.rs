//! Films, their copies, and the waiting list of each film in each store.

use std::collections::{BTreeSet, VecDeque};

use clusterluck::app::prelude::*;
use rust_decimal::Decimal;
use schemars::JsonSchema;

use crate::customer::{CUSTOMERS, CustomerNotify};

pub const FILMS: Server<Film> = Server::named("films");
pub const BY_TITLE: Index<Film, String> = FILMS.index("by_title", |film| vec![film.title.clone()]);
pub const BY_CATEGORY: Index<Film, (String, String)> =
    FILMS.index("by_category", |film| vec![(film.category.clone(), film.title.clone())]);
/// The category or `all`, a word, and the title.
pub const BY_WORD: Index<Film, (String, String, String)> = FILMS.index("by_word", search_entries);
pub const COPIES: Server<Tape> = Server::named("copies");
/// The film and the store.
pub const FREE: Index<Tape, (u32, u32)> =
    COPIES.index("free", |tape| if tape.rental.is_none() { vec![(tape.film, tape.store)] } else { vec![] });
/// The key is `film/store`.
pub const WAITLISTS: Server<Waitlist> = Server::named("waitlists");

#[derive(Clone, Serialize, Deserialize, Wire, JsonSchema)]
pub struct Film {
    pub title: String,
    pub description: String,
    pub category: String,
    pub rating: Rating,
    pub rental_days: u32,
    pub rental_rate: Decimal,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub enum Rating {
    G,
    #[serde(rename = "PG-13")]
    Pg13,
    R,
}

#[clusterluck::server]
impl Film {
    #[create]
    pub async fn create(film: Film) -> Self {
        film
    }

    pub async fn show(&self) -> Film {
        self.clone()
    }
}

fn search_entries(film: &Film) -> Vec<(String, String, String)> {
    let text = format!("{} {}", film.title, film.description).to_lowercase();
    let words = text.split(|character: char| !character.is_alphanumeric()).filter(|word| word.len() > 2);
    let mut entries = Vec::new();
    for word in BTreeSet::from_iter(words.take(WORDS_MAX)) {
        for category in ["all", &film.category] {
            entries.push((category.to_owned(), word.to_owned(), film.title.clone()));
        }
    }
    entries
}

#[derive(Serialize, Deserialize, Wire)]
pub struct Tape {
    pub film: u32,
    pub store: u32,
    pub rental: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Taken;

#[clusterluck::server]
impl Tape {
    #[create]
    pub async fn create(film: u32, store: u32) -> Self {
        Self { film, store, rental: None }
    }

    pub async fn take(&mut self, rental: u64) -> Result<(), Taken> {
        if self.rental.is_some() {
            return Err(Taken);
        }
        self.rental = Some(rental);
        Ok(())
    }

    #[cast]
    pub async fn release(&mut self, cx: &mut Cx<Self>) {
        self.rental = None;
        let waitlist = cx.get(WAITLISTS).key(format!("{}/{}", self.film, self.store));
        cx.send(&waitlist, WaitlistCopyIsFree { film: self.film });
    }
}

/// Every list begins empty, so it has a first state and no constructor.
#[derive(Default, Serialize, Deserialize, Wire)]
pub struct Waitlist {
    customers: VecDeque<String>,
}

#[clusterluck::server]
impl Waitlist {
    #[cast]
    pub async fn join(&mut self, customer: String) {
        if !self.customers.contains(&customer) {
            self.customers.push_back(customer);
        }
    }

    #[cast]
    pub async fn copy_is_free(&mut self, film: u32, cx: &mut Cx<Self>) {
        if let Some(customer) = self.customers.pop_front() {
            let text = format!("film {film} is back");
            cx.send_if_exists(&cx.get(CUSTOMERS).key(customer), CustomerNotify { text });
        }
    }
}

/// An index has up to 64 entries for a key, and each word has two.
const WORDS_MAX: usize = 32;
