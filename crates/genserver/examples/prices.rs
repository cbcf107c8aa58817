//! A feed reads prices from a stream, and sends them to subscribers of different types. It reconnects with backoff.

use std::time::Duration;

use genserver::{
    Backoff, Child, Cx, GenServer, HandleCast, Info, InitError, Outcome, Recipient, Strategy, Supervisor,
    System,
};
use tokio::sync::mpsc;

#[derive(Clone, Copy)]
struct Price(u32);

/// Stands for a connection that delivers two prices, and then breaks.
async fn connect() -> Result<mpsc::Receiver<Price>, InitError> {
    let (sender, prices) = mpsc::channel(2);
    sender.send(Price(101)).await?;
    sender.send(Price(99)).await?;
    Ok(prices)
}

struct Feed {
    subscribers: Vec<Recipient<Price>>,
}

impl GenServer for Feed {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        let mut prices = connect().await?;
        cx.attach_poll(move |context| prices.poll_recv(context)); // or cx.attach_stream(stream)
        Ok(())
    }

    async fn info(&mut self, info: Info, _cx: &mut Cx<Self>) -> Outcome {
        match info {
            Info::StreamEnded(_) => Outcome::fail("the connection was lost"),
            _ => Outcome::Continue,
        }
    }
}

impl HandleCast<Price> for Feed {
    async fn cast(&mut self, price: Price, _cx: &mut Cx<Self>) -> Outcome {
        for subscriber in &self.subscribers {
            if let Err(error) = subscriber.cast(price).await {
                println!("{subscriber} missed a price: {error}");
            }
        }
        Outcome::Continue
    }
}

struct Printer;

impl GenServer for Printer {}

impl HandleCast<Price> for Printer {
    async fn cast(&mut self, Price(price): Price, _cx: &mut Cx<Self>) -> Outcome {
        println!("price: {price}");
        Outcome::Continue
    }
}

struct Buyer {
    wanted: u32,
}

impl GenServer for Buyer {}

impl HandleCast<Price> for Buyer {
    async fn cast(&mut self, Price(price): Price, _cx: &mut Cx<Self>) -> Outcome {
        if price < 100 {
            self.wanted -= 1;
        }
        if self.wanted == 0 { Outcome::Stop } else { Outcome::Continue }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let system = System::local();
    let printer = system.spawn("printer", Printer).await?;
    let buyer = system.spawn("buyer", Buyer { wanted: 3 }).await?;
    let subscribers: Vec<Recipient<Price>> = vec![printer.into(), buyer.clone().into()];

    let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
    let feed = Child::new("feed", move || Feed { subscribers: subscribers.clone() }).backoff(backoff);
    system.spawn("supervisor", Supervisor::new(Strategy::OneForOne).child(feed)).await?;

    buyer.ended().await; // after two reconnections
    system.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
