//! Typed methods work on every kind of address, and speak the same wire as handlers that are written by hand.

use clusterluck::genserver::Call;
use clusterluck::netkernel::MemoryNetwork;
use clusterluck::prelude::*;

use super::{Counter, CounterAdd, CounterMethods, TooLittle};
use crate::common::{SECOND, cookie, ring_of};
#[cfg(all(feature = "durable", feature = "sim"))]
use crate::kinds::serve;

/// A macro, because the four kinds of address have different errors.
macro_rules! exercise {
    ($counter:expr) => {{
        let counter = $counter;
        assert_eq!(counter.add(2).timeout(30 * SECOND).await.unwrap(), 2);
        counter.step().timeout(30 * SECOND).await.unwrap();
        assert_eq!(counter.take(13).await.unwrap(), Err(TooLittle(12)));
        assert_eq!(counter.take(5).await.unwrap(), Ok(7));
        assert_eq!(counter.snapshot().await.unwrap(), Counter { total: 7 });
    }};
}

#[tokio::test(start_paused = true)]
async fn local_remote_and_keyed_addresses_have_the_methods_on_nodes_and_clients() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 2).await;
    let client = Client::builder().cookie(cookie(false)).transport(network.host("client"));
    let client = client.seed(nodes[0].address().to_string()).connect().await.unwrap();
    for (node, name) in nodes.iter().zip(["for a node", "for a client"]) {
        node.spawn_keyed("counters", Counter::new).unwrap();
        node.spawn(name, Counter::default()).await.unwrap();
    }
    exercise!(nodes[0].spawn("local", Counter::default()).await.unwrap());
    exercise!(nodes[1].addr::<Counter>(&nodes[0].id(), "for a node"));
    exercise!(client.addr::<Counter>(&nodes[1].id(), "for a client"));
    exercise!(nodes[0].keyed::<Counter>("counters").key("ada"));
    exercise!(&client.keyed::<Counter>("counters").key("bob"));
}

#[cfg(all(feature = "durable", feature = "sim"))]
#[test]
fn durable_addresses_have_the_methods_with_idempotency_keys() {
    use clusterluck::{client, sim};

    async fn node(builder: Builder) -> sim::Result<Durable<Counter>> {
        let cluster = builder.start().await?;
        cluster.open_store(Some("n1"), |store| store.shards(1)).await?;
        Ok(serve(&cluster, "counters", Counter::new)?)
    }
    async fn client(builder: client::Builder) -> sim::Result<Client> {
        Ok(builder.connect().await?)
    }
    sim::run(0..1, |world| async move {
        let (nodes, clients) = (world.start(1, node).await?, world.start(1, client).await?);
        let on_node = nodes.on("n1", |counters| async move {
            exercise!(counters.key("ada"));
            counters.key("ada").add(1).idempotency_key("once").await
        });
        assert_eq!(on_node.await??, 8);
        let on_client = clients.on("c1", |client| async move {
            let counters = client.durable::<Counter>("counters");
            exercise!(counters.key("bob"));
            counters.key("ada").add(1).idempotency_key("once").await
        });
        assert_eq!(on_client.await??, 8);
        Ok(())
    });
}

/// `Counter::add`, written by hand. It passes each call on to the counter `next`.
struct ByHand {
    next: Addr<Self>,
}

#[derive(Serialize, Deserialize)]
struct Add(u64);

impl Wire for Add {
    const TAG: &'static str = "add";
}

impl Request for Add {
    type Reply = u64;
}

impl GenServer for ByHand {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Add>();
    }
}

impl HandleCall<Add> for ByHand {
    async fn call(&mut self, Add(n): Add, reply: ReplyTo<u64>, _cx: &mut Cx<Self>) -> Outcome {
        reply.send(self.next.call(Add(n + 1)).await.unwrap())
    }
}

struct Doubler {
    next: Addr<Counter>,
}

#[clusterluck::server]
impl Doubler {
    /// `Counter` has a method of the same name, and the address decides between them.
    async fn add(&mut self, n: u64) -> u64 {
        let call: Call<CounterAdd> = self.next.add(2 * n);
        call.await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_macro_server_and_a_hand_written_one_call_each_other_with_their_own_types() {
    let nodes = ring_of(&MemoryNetwork::new(), 2).await;
    let (one, two) = (&nodes[0], &nodes[1]);
    one.spawn("counter", Counter::default()).await.unwrap();
    two.spawn("by hand", ByHand { next: two.addr(&one.id(), "counter") }).await.unwrap();
    let doubler = one.spawn("doubler", Doubler { next: one.addr(&two.id(), "by hand") }).await.unwrap();
    assert_eq!(doubler.add(10).await.unwrap(), 21);
}

struct Upgraded(u64);

#[clusterluck::server]
impl Upgraded {
    #[call(tag = "add")]
    async fn increase_v1(&mut self, n: u64) -> u64 {
        self.increase(n, 1).await.1
    }

    #[call(tag = "add", version = 2, message = Increase)]
    async fn increase(&mut self, n: u64, times: u64) -> (u64, u64) {
        let before = self.0;
        self.0 += n * times;
        (before, self.0)
    }
}

#[tokio::test(start_paused = true)]
async fn a_renamed_method_keeps_its_tag_and_old_callers_keep_their_version() {
    let nodes = ring_of(&MemoryNetwork::new(), 2).await;
    let (one, two) = (&nodes[0], &nodes[1]);
    one.spawn("new", Upgraded(0)).await.unwrap();
    one.spawn("old", Counter::default()).await.unwrap();
    assert_eq!(two.addr::<Counter>(&one.id(), "new").add(2).await.unwrap(), 2);
    let new = two.addr::<Upgraded>(&one.id(), "new");
    assert_eq!(new.increase(2, 3).await.unwrap(), (2, 8));
    assert_eq!(new.call(Increase { n: 1, times: 1 }).await.unwrap(), (8, 9));
    let too_new = two.addr::<Upgraded>(&one.id(), "old").increase(2, 3).await;
    assert_eq!(too_new, Err(CallError::Unsupported { tag: "add".into(), version: 2 }));
}
