//! `#[server]` and `#[derive(Wire)]`.

mod addresses;
mod handlers;
#[cfg(feature = "json")]
mod json;
mod mistakes;

use clusterluck::prelude::*;

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize, Wire)]
pub(crate) struct Counter {
    total: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TooLittle(u64);

#[clusterluck::server]
impl Counter {
    const STEP: u64 = 10;

    fn new(_key: &str) -> Self {
        Self::default()
    }

    /// Returns the new total.
    pub(crate) async fn add(&mut self, n: u64) -> u64 {
        self.total += n;
        self.total
    }

    pub(crate) fn take(&mut self, n: u64) -> Result<u64, TooLittle> {
        self.total = self.total.checked_sub(n).ok_or(TooLittle(self.total))?;
        Ok(self.total)
    }

    #[cast]
    pub(crate) async fn step(&mut self) {
        self.total += Self::STEP;
    }

    async fn snapshot(&self) -> Self {
        self.clone()
    }
}

#[test]
fn a_derived_tag_is_the_name_in_snake_case_unless_it_is_given() {
    #[derive(Serialize, Deserialize, Wire)]
    struct HTTPSession2Cart;
    #[derive(Serialize, Deserialize, Wire)]
    #[wire(tag = "old name", version = 3, reply = Vec<Self>)]
    enum Renamed<T> {
        One(T),
    }
    assert_eq!((Counter::TAG, Counter::VERSION), ("counter", 1));
    assert_eq!(HTTPSession2Cart::TAG, "http_session2_cart");
    assert_eq!((Renamed::<u8>::TAG, Renamed::<u8>::VERSION), ("old name", 3));
    let reply: <Renamed<u8> as Request>::Reply = vec![Renamed::One(1)];
    assert_eq!(reply.len(), 1);
}
