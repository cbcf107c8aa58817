//! A server needs no import and no dependency on serde, and the user's names do not disturb it.
pub struct Counter(u64);
pub struct Outcome;
pub type Result = ();

#[clusterluck::server]
impl Counter {
    pub async fn add(&mut self, n: u64) -> u64 {
        self.0 += n;
        self.0
    }
}

pub struct Idle;

#[clusterluck::server]
impl Idle {
    fn init(&mut self) {}
    fn terminate(&mut self) {}
}
