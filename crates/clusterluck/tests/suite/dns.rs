//! Names that take long to be looked up: where the first name server is down, a resolver asks the second after 5 s.

use std::io;
use std::time::Duration;

use clusterluck::control::{self, Done, Meet};
use clusterluck::netkernel::{
    Address, BoxFuture, Connection, Listener, MemoryHost, MemoryNetwork, Transport,
};
use clusterluck::{Builder, Client, Cluster};

use crate::common::{SECOND, agree, builder, cookie, node};

/// A host that finds out slowly where another is.
#[derive(Debug)]
struct Slow(MemoryHost);

impl Transport for Slow {
    fn bind<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.0.bind(address)
    }

    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Connection>> {
        self.connect_within(address, Duration::MAX)
    }

    fn connect_within<'a>(
        &'a self,
        address: &'a Address,
        within: Duration,
    ) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            tokio::time::sleep(5 * SECOND).await;
            self.0.connect_within(address, within).await
        })
    }
}

/// A node for which the name `nodes:1` stands for another one.
fn knowing(builder: Builder, other: &Cluster) -> Builder {
    let address = other.address();
    builder.lookup(move |_name| {
        let address = address.clone();
        async move {
            tokio::time::sleep(5 * SECOND).await;
            Ok(vec![address])
        }
    })
}

#[tokio::test(start_paused = true)]
async fn a_node_meets_another_by_its_name() {
    let network = MemoryNetwork::new();
    let one = node(&network, "one").await;
    let two = knowing(builder(&network, "two"), &one).start().await.unwrap();
    two.meet("nodes:1").await.unwrap();
    agree(&[one.clone(), two.clone()], 2).await;
    // An operator asks for the same with the time that commands have by default.
    let three = knowing(builder(&network, "three"), &one).start().await.unwrap();
    let (host, address, cookie) = (network.host("operator"), three.address(), cookie(false));
    let operator = control::Client::connect_over(host, &address, None, &cookie, 5 * SECOND).await.unwrap();
    let meet = Meet { id: "one".into(), host: "nodes".into(), port: 1, wait_ms: None };
    assert_eq!(operator.run_within(&meet, 11 * SECOND).await.unwrap(), Done { propagated: None });
    agree(&[one, two, three], 3).await;
}

#[tokio::test(start_paused = true)]
async fn a_name_that_cannot_be_looked_up_is_said_to_be_at_fault() {
    let network = MemoryNetwork::new();
    let unknown = |_name| std::future::ready(Err(io::Error::other("no such name")));
    let one = builder(&network, "one").lookup(unknown).start().await.unwrap();
    let said = one.meet("nodes:1").await.unwrap_err().to_string();
    assert_eq!(said, "cannot reach nodes:1: the name cannot be looked up (no such name)");
}

#[tokio::test(start_paused = true)]
async fn operators_and_clients_reach_a_node_by_its_name() {
    let network = MemoryNetwork::new();
    let one = node(&network, "one").await;
    let slow = |name: &str| Slow(network.host(name));
    for (timeout, reaches) in [(4, false), (6, true)] {
        let (address, cookie) = (one.address(), cookie(false));
        let operator =
            control::Client::connect_over(slow("operator"), &address, None, &cookie, timeout * SECOND).await;
        assert_eq!(operator.is_ok(), reaches, "within {timeout} s");
    }
    let client = Client::builder().cookie(cookie(false)).transport(slow("client"));
    let client = client.seed(one.address().to_string()).within(7 * SECOND).connect().await.unwrap();
    assert_eq!(client.ring().len(), 1);
}

/// A line on which the first packets of a connection are lost: the system sends them again after 1, 3 and 7 s.
#[tokio::test(start_paused = true)]
async fn the_time_of_an_operator_is_for_all_of_the_way() {
    #[derive(Debug)]
    struct Lossy(MemoryHost);

    impl Transport for Lossy {
        fn bind<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
            self.0.bind(address)
        }

        fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Connection>> {
            Box::pin(async move {
                tokio::time::sleep(7 * SECOND).await;
                self.0.connect(address).await
            })
        }
    }

    let network = MemoryNetwork::new();
    let one = node(&network, "one").await;
    let lossy = Lossy(network.host("operator"));
    let address = one.address();
    control::Client::connect_over(lossy, &address, None, &cookie(false), 8 * SECOND).await.unwrap();
}
