//! Messages and replies that are too large, or that postcard cannot carry.

use genserver::{
    Addr, CallError, Config, Cx, Executed, GenServer, HandleCall, Outcome, ReplyTo, Request, Routes, Wire,
};
use serde::{Deserialize, Serialize};

use crate::common::network::on_each_network;

/// Answers so many bytes.
#[derive(Serialize, Deserialize)]
struct Fill(usize);
impl Request for Fill {
    type Reply = Vec<u8>;
}
impl Wire for Fill {
    const TAG: &'static str = "fill";
}

/// Leaves out what is not there.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Sparse {
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<u8>,
    amount: u8,
}
impl Request for Sparse {
    type Reply = Sparse;
}
impl Wire for Sparse {
    const TAG: &'static str = "sparse";
}

struct Filler;
impl GenServer for Filler {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Fill>().call::<Sparse>();
    }
}
impl HandleCall<Fill> for Filler {
    async fn call(&mut self, Fill(bytes): Fill, reply: ReplyTo<Vec<u8>>, _: &mut Cx<Self>) -> Outcome {
        reply.send(vec![7; bytes])
    }
}
impl HandleCall<Sparse> for Filler {
    async fn call(&mut self, sparse: Sparse, reply: ReplyTo<Sparse>, _: &mut Cx<Self>) -> Outcome {
        reply.send(Sparse { note: None, ..sparse })
    }
}

#[tier::slow]
#[test]
fn a_reply_over_the_limit_was_carried_out_and_is_lost() {
    on_each_network(|network| async move {
        let a = network.start("a", Config::default()).await;
        let b = network.start("b", Config::default().reply_bytes_max(4 << 20)).await;
        a.connect(&b);
        b.system.spawn("filler", Filler).await.unwrap();
        let filler: Addr<Filler> = a.system.addr(&b.id(), "filler");
        assert_eq!(filler.call(Fill((4 << 20) - 4)).await.map(|reply| reply.len()), Ok((4 << 20) - 4));
        let lost = filler.call(Fill(4 << 20)).await.unwrap_err();
        assert_eq!(lost, CallError::Reply { tag: "fill".into(), version: 1 });
        assert_eq!(lost.executed(), Executed::Yes);
    });
}

#[test]
fn a_message_and_a_reply_may_leave_out_fields() {
    on_each_network(|network| async move {
        let (a, b) = network.pair().await;
        b.system.spawn("filler", Filler).await.unwrap();
        let filler: Addr<Filler> = a.system.addr(&b.id(), "filler");
        for note in [None, Some(1)] {
            assert_eq!(filler.call(Sparse { note, amount: 1 }).await, Ok(Sparse { note: None, amount: 1 }));
        }
    });
}
