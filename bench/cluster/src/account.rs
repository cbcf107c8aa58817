//! The durable server of the transfers that are measured.

use clusterluck::prelude::*;

pub const KIND: &str = "accounts";
/// The same server for plain writes, which would change the sum of [`KIND`].
pub const PLAIN_KIND: &str = "savings";
/// No benchmark overdraws it.
pub const OPENING_BALANCE: u64 = 1_000_000;

#[derive(Default, Serialize, Deserialize, Wire)]
pub struct Account {
    balance: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Overdrawn;

#[clusterluck::server]
impl Account {
    pub async fn deposit(&mut self, amount: u64) {
        self.balance += amount;
    }

    pub async fn withdraw(&mut self, amount: u64) -> Result<(), Overdrawn> {
        self.balance = self.balance.checked_sub(amount).ok_or(Overdrawn)?;
        Ok(())
    }

    pub async fn balance(&self) -> u64 {
        self.balance
    }
}
