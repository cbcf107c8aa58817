//! The nightly report, which reads the store itself.

use clusterluck::app::prelude::*;
use durable::ByTime;
use rust_decimal::Decimal;

use crate::customer::PAYMENTS;
use crate::rental::OPEN;

pub const REPORTS: Flow<(), Report> = Flow::named("reports");

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Report {
    pub revenue: Decimal,
    pub overdue: u64,
}

pub async fn report(wf: Workflow, (): ()) -> Result<Report, Failure> {
    let now = ByTime(wf.now("now").await.into());
    let read = wf.step("read", async |_| {
        let mut revenue = Decimal::ZERO;
        let mut payments = wf.get(PAYMENTS).scan();
        while let Some((_customer, (_rental, payment))) = payments.next().await? {
            revenue += payment.amount;
        }
        let overdue = wf.get(OPEN).range(..now).count().await?;
        Ok(Report { revenue, overdue })
    });
    read.await
}
