//! The program that `cargo xtask functions` compiles. Each `cfg` adds one thing, with types of its own.

use clusterluck::app::prelude::*;

const ACCOUNTS: Server<Account> = Server::named("accounts");
const PAYMENTS: Flow<String, u64> = Flow::named("payments");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Account {
    cents: u64,
}

#[clusterluck::server]
impl Account {
    async fn deposit(&mut self, cents: u64, note: String) -> Result<u64, String> {
        self.cents = self.cents.checked_add(cents).ok_or(note)?;
        Ok(self.cents)
    }

    #[cfg(method)]
    async fn withdraw(&mut self, cents: u64, note: String) -> Receipt {
        self.cents -= cents;
        Receipt { cents, note }
    }
}

#[cfg(any(method, workflow))]
#[derive(Serialize, Deserialize)]
struct Receipt {
    cents: u64,
    note: String,
}

async fn pay(wf: Workflow, note: String) -> Result<u64, Failure> {
    let cents = wf.step("quote", async |_| Ok(100)).await?;
    Ok(wf.call("deposit", wf.get(ACCOUNTS).key(wf.key()).deposit(cents, note)).await?.unwrap_or(0))
}

#[cfg(server)]
mod meters {
    use super::*;

    pub const METERS: Server<Meter> = Server::named("meters");

    #[derive(Default, Serialize, Deserialize, Wire)]
    pub struct Meter {
        units: u64,
    }

    #[clusterluck::server]
    impl Meter {
        pub async fn record(&mut self, units: u64) -> u64 {
            self.units += units;
            self.units
        }
    }
}

#[cfg(workflow)]
mod refunds {
    use super::*;

    pub const REFUNDS: Flow<Receipt, u64> = Flow::named("refunds");

    pub async fn refund(wf: Workflow, receipt: Receipt) -> Result<u64, Failure> {
        let cents = wf.step("pay back", async |_| Ok(receipt.cents)).await?;
        Ok(wf.call("book", wf.get(ACCOUNTS).key(wf.key()).deposit(cents, receipt.note)).await?.unwrap_or(0))
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let app = App::new().server(ACCOUNTS).workflow(PAYMENTS, pay);
    #[cfg(server)]
    let app = app.server(meters::METERS);
    #[cfg(workflow)]
    let app = app.workflow(refunds::REFUNDS, refunds::refund);
    let node = app.open("data").await?;
    node.get(PAYMENTS).key("a").start(&"rent".into()).await?;
    #[cfg(method)]
    node.get(ACCOUNTS).key("a").withdraw(1, "fee".into()).await?;
    Ok(node.run_until_signal().await?)
}
