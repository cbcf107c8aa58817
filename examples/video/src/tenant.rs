//! Each tenant's quota, in minutes of video.

use clusterluck::app::prelude::*;
use rust_decimal::Decimal;
use schemars::JsonSchema;

pub(crate) const TENANTS: Server<Tenant> = Server::named("tenants");

#[derive(Default, Clone, Serialize, Deserialize, Wire, JsonSchema)]
pub(crate) struct Tenant {
    quota: Decimal,
    used: Decimal,
}

#[clusterluck::server]
impl Tenant {
    pub(crate) async fn set_quota(&mut self, minutes: u32) {
        self.quota = minutes.into();
    }

    /// Returns whether the minutes fit into the quota.
    pub(crate) async fn reserve(&mut self, minutes: Decimal) -> bool {
        if minutes > self.quota - self.used {
            return false;
        }
        self.used += minutes;
        true
    }

    pub(crate) async fn release(&mut self, minutes: Decimal) {
        self.used -= minutes;
    }

    pub(crate) async fn show(&self) -> Tenant {
        self.clone()
    }
}
