//! Checks a builder's settings, and starts the mesh and gossip with them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gossip::discovery::{Search, dns};
use gossip::{Affiliation, FileStore, Gossip, MemoryStore, RingName, Store};
use netkernel::{Address, BindError, Cookie, Kernel, Net, NodeId, Tcp};

use super::{Builder, LISTEN, Secret};
use crate::cluster::Cluster;
use crate::running::Parts;
use crate::start_error::StartError;
use crate::user_cookie;

impl Builder {
    pub(super) async fn start_node(mut self) -> Result<Cluster, StartError> {
        // The store reports its founder itself.
        for (name, value) in self.settings().into_iter().filter(|(name, _)| *name != "DURABLE") {
            self.warn_of_disagreement(name, &value, &value);
        }
        self.data_dir = self.data_dir.map(|folder| storage::absolute(&folder));
        let id = NodeId::new(&self.id).map_err(|source| StartError::Id { id: self.id.clone(), source })?;
        let ring = RingName::new(self.ring.as_deref().unwrap_or(RING))?;
        let listen = parse(&self.listen)?;
        let advertise = self.advertise.as_deref().map(parse).transpose()?;
        if advertise.is_none() && listen.host().contains('%') {
            // A link-local address includes an interface name, which differs between machines.
            return Err(BindError::Advertise { address: listen }.into());
        }
        for seed in &self.seeds {
            dns::parse(seed).map_err(|source| StartError::Address { address: seed.clone(), source })?;
        }
        let cookie = match self.cookie {
            // The parts of a node include a key ring, which nothing uses then.
            _ if !self.has_cookies => Cookie::generate()?,
            Some(Secret::Given(cookie)) => cookie,
            Some(Secret::File(path)) => Cookie::read_file(path)?,
            None => user_cookie::read_or_make()?,
        };
        let store = match self.gossip_store {
            Some(_) if self.data_dir.is_some() => return Err(StartError::StoreAndDataDir),
            Some(store) => store,
            None => store(self.data_dir.as_deref())?,
        };
        let keys = control::server::load_keys(cookie, self.data_dir.as_deref().filter(|_| self.has_cookies))?;
        let weight = self.weight.unwrap_or(hashring::WEIGHT_DEFAULT);
        let mut settings = gossip::Config::builder().ring(ring).weight(weight).seeds(self.seeds);
        if let Some(rejoins) = self.rejoins {
            settings = settings.rejoin(rejoins);
        }
        if let Some(members) = self.members {
            settings = settings.expect(members);
        }
        if let Some(lookup) = self.lookup {
            settings = settings.lookup(move |name| lookup(name));
        } else if self.transport.is_none() {
            settings = settings.dns();
        }
        if let Some(zone) = self.zone {
            settings = settings.zone(zone);
        }
        for (key, value) in self.tags {
            settings = settings.tag(key, value);
        }
        let settings = (self.liveness)(settings);
        let security = (self.security)(&id, &keys)?;
        let config = |listen| {
            let mut config = netkernel::Config::builder(id.clone(), Arc::clone(&security)).listen(listen);
            if let Some(advertise) = &advertise {
                config = config.advertise(advertise.clone());
            }
            if self.pace.is_some() {
                config = config.heartbeat(HEARTBEAT_IDLE, HEARTBEAT_BUSY, HEARTBEAT_TIMEOUT);
            }
            config.transport(Tcp)
        };
        let kernel = match self.transport {
            Some(transport) => bind(transport(config(listen))).await?,
            None => match bind(config(listen)).await {
                Err(BindError::Listen { address, .. }) if self.takes_any_port => {
                    let kernel = bind(config(parse(LISTEN)?)).await?;
                    let port = kernel.local().address.port();
                    tracing::warn!(%address, port, "the default address is taken: give the command line this port");
                    kernel
                }
                bound => bound?,
            },
        };
        match start_gossip(&kernel, settings, store, self.ring.is_some()).await {
            Ok((gossip, search)) => {
                warn_of_stored_overrides(&gossip, &kernel.local().id, self.weight);
                let (data_dir, pace) = (self.data_dir, self.pace.unwrap_or_default());
                let parts = Parts {
                    kernel,
                    keys,
                    has_cookies: self.has_cookies,
                    gossip,
                    search,
                    data_dir,
                    pace,
                    holds_store_version: self.holds_store_version,
                    #[cfg(feature = "durable")]
                    archive: self.archive,
                    allows_memory: self.allows_memory,
                    expected_members: self.members,
                };
                Box::pin(Cluster::assemble(parts, self.declarations)).await
            }
            Err(error) => {
                kernel.shutdown(Duration::ZERO).await;
                Err(error)
            }
        }
    }
}

async fn bind(config: netkernel::Builder) -> Result<Kernel, BindError> {
    Kernel::bind(config.build().expect("all that is set is in range")).await
}

/// Starts gossip, in the stored ring if none was named.
async fn start_gossip(
    kernel: &Kernel,
    settings: gossip::Builder,
    store: Arc<dyn Store>,
    is_ring_named: bool,
) -> Result<(Gossip, Search), StartError> {
    let net: Arc<dyn Net> = Arc::new(kernel.clone());
    let started =
        Gossip::start_without_search(Arc::clone(&net), settings.clone().build()?, Arc::clone(&store)).await;
    match started {
        Err(gossip::StartError::OtherRing { stored, .. }) if !is_ring_named => {
            Ok(Gossip::start_without_search(net, settings.ring(stored).build()?, store).await?)
        }
        started => Ok(started?),
    }
}

/// Gossip's store: a file in the data directory, which is created if necessary.
fn store(data_dir: Option<&Path>) -> Result<Arc<dyn Store>, StartError> {
    let Some(path) = data_dir else { return Ok(Arc::new(MemoryStore::new())) };
    storage::create_dir_all(path)
        .map_err(|error| StartError::DataDir { path: path.display().to_string(), source: error.source })?;
    Ok(Arc::new(FileStore::new(path.join(STATE_FILE))))
}

/// Warns if the stored state overrides this node's configuration.
fn warn_of_stored_overrides(gossip: &Gossip, id: &NodeId, given: Option<u32>) {
    let view = gossip.view();
    match view.affiliation() {
        Affiliation::Left(ring) => tracing::warn!(
            %ring, "in no ring: this node left it; run `join`, or start it with seed nodes"
        ),
        Affiliation::Evicted(ring) => tracing::warn!(
            %ring, "in no ring: this node was removed from it; run `join`, or start it with seed nodes"
        ),
        _ => {}
    }
    if let (Some(given), Some(member)) = (given, view.member(id))
        && given != member.weight
    {
        tracing::warn!(
            weight = member.weight,
            given,
            "the ring's stored weight applies; `clusterluck update` changes it"
        );
    }
}

fn parse(address: &str) -> Result<Address, StartError> {
    address.parse().map_err(|source| StartError::Address { address: address.to_owned(), source })
}

/// Members probe each other, and a down member's session is checked immediately, so heartbeats can be rare. They would
/// otherwise dominate the traffic of a large idle mesh.
const HEARTBEAT_IDLE: Duration = Duration::from_secs(60);
/// The same as the kernel's defaults.
const HEARTBEAT_BUSY: Duration = Duration::from_secs(2);
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);
const STATE_FILE: &str = "gossip.state";
const RING: &str = "clusterluck";
