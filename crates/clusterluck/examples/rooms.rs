//! A chat room whose guests are on two nodes.

use std::time::Duration;

use clusterluck::Wire;
use clusterluck::genserver::{Cx, GenServer, HandleCall, HandleCast, LocalAddr, Outcome, ReplyTo, Routes};
use clusterluck::groups::Change;
use clusterluck::{Cluster, netkernel::Cookie};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Wire)]
struct Say(String);

#[derive(Serialize, Deserialize, Wire)]
#[wire(reply = String)]
struct Name;

/// One guest's connection. A real one would write to a socket.
struct Guest {
    name: String,
}

impl GenServer for Guest {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<Say>().call::<Name>();
    }
}

impl HandleCast<Say> for Guest {
    async fn cast(&mut self, Say(text): Say, _cx: &mut Cx<Self>) -> Outcome {
        println!("  {} reads: {text}", self.name);
        Outcome::Continue
    }
}

impl HandleCall<Name> for Guest {
    async fn call(&mut self, _: Name, reply: ReplyTo<String>, _cx: &mut Cx<Self>) -> Outcome {
        reply.send(self.name.clone())
    }
}

const ROOM: &str = "room:7";

/// A guest connects through a node, and stays until its connection ends.
async fn enter(node: &Cluster, name: &str) -> Result<LocalAddr<Guest>, Box<dyn std::error::Error>> {
    let guest = node.servers().spawn_unnamed(Guest { name: name.into() }).await?;
    node.groups().join(ROOM, &guest)?;
    Ok(guest)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cookie = Cookie::generate()?;
    let one = Cluster::builder("one").cookie(cookie.clone()).start().await?;
    let joining = Cluster::builder("two").cookie(cookie).meet(one.address().to_string());
    let two = joining.start_joined(Duration::from_secs(5)).await?;

    let ada = enter(&one, "Ada").await?;
    enter(&two, "Grace").await?;
    enter(&two, "Edsger").await?;

    let mut room = one.groups().watch::<Guest>(ROOM); // begins with who is there
    for _ in 0..3 {
        if let Some(Change::Joined(guest)) = room.next().await {
            println!("{} is there, by node {}", guest.call(Name).await?, guest.node());
        }
    }

    let delivery = one.groups().abcast(ROOM, &Say("Good evening!".into())).await?;
    ada.idle().await;
    println!("{} have it in their mailboxes", delivery.members);

    two.shutdown(Duration::from_secs(5)).await;
    for _ in 0..2 {
        if let Some(Change::Left(guest)) = room.next().await {
            println!("a guest of node {} has left", guest.node());
        }
    }
    Ok(())
}
