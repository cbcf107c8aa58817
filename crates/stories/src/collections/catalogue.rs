//! A kind that never changes after it is filled, so that each count of its index has one right result.

use clusterluck::app::prelude::*;
use clusterluck::durable::{Caller, Error};
use clusterluck::sim::{self, Random};
use futures_util::future::try_join_all;

const TITLES: Server<Title> = Server::named("titles");
const BY_WORD: Index<Title, (String, u64)> = TITLES.index("by_word", |title| words(title.number));

#[derive(Serialize, Deserialize, Wire)]
struct Title {
    number: u64,
}

#[clusterluck::server]
impl Title {
    #[create]
    async fn create(number: u64) -> Self {
        Self { number }
    }
}

pub(super) fn declare(app: App) -> App {
    app.server(TITLES).index(BY_WORD)
}

pub(super) async fn fill(store: Caller) -> sim::Result {
    try_join_all(
        (0..COUNT).map(|number| store.get(TITLES).key(number.to_string()).create(number).into_future()),
    )
    .await?;
    Ok(())
}

/// Whether the count of the words with a random beginning is right.
pub(super) async fn check_count(store: &Caller, random: &mut Random) -> Result<bool, Error> {
    let start = ["", "a", "ab", "b", "c"][random.index(5)];
    let limit = if random.one_in(4) { random.below(2 * COUNT) } else { u64::MAX };
    let expected = (0..COUNT).flat_map(words).filter(|(word, _)| word.starts_with(start)).count() as u64;
    Ok(store.get(BY_WORD).starts_with(start).count_up_to(limit).await? == expected.min(limit))
}

fn words(number: u64) -> Vec<(String, u64)> {
    let words: &[&str] = if number.is_multiple_of(2) { &["a", "abc"] } else { &["ab", "b"] };
    words.iter().map(|word| ((*word).to_owned(), number)).collect()
}

const COUNT: u64 = 8;
