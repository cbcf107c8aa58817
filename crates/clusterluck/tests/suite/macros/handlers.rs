//! What a method can take and return, and the hooks.

use std::num::ParseIntError;

use clusterluck::genserver::{StartError, Stop, System};
use clusterluck::prelude::*;
use tokio::sync::mpsc;

use super::Counter;
use crate::common::{SECOND, Say};

struct Clerk {
    period: &'static str,
    ticks: u32,
    diary: mpsc::Sender<String>,
}

#[clusterluck::server]
impl Clerk {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), ParseIntError> {
        cx.cast_every(self.period.parse::<u32>()? * SECOND, ClerkTick { by: 1 });
        Ok(())
    }

    async fn info(&mut self, info: Info) {
        self.diary.send(format!("down: {}", matches!(info, Info::Down(_)))).await.unwrap();
    }

    async fn terminate(self, exit: Exit) {
        self.diary.send(format!("{exit:?} after {} ticks", self.ticks)).await.unwrap();
    }

    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Say>();
    }

    #[cast(local)]
    fn tick(&mut self, by: u32) {
        self.ticks += by;
    }

    #[call(local)]
    fn watch(&mut self, cx: &mut Cx<Self>, other: LocalAddr<Counter>) {
        cx.monitor(&other);
    }

    async fn ticks_in(&mut self, seconds: u32, reply: ReplyTo<u32>, cx: &mut Cx<Self>) {
        cx.cast_after(seconds * SECOND + SECOND / 2, ClerkAnswer { reply });
    }

    #[cast(local)]
    async fn answer(&mut self, reply: ReplyTo<u32>) -> Outcome {
        reply.send(self.ticks)
    }

    async fn quit(&mut self, reply: ReplyTo<u32>) -> Outcome {
        reply.send(self.ticks);
        Outcome::Stop
    }

    /// The names that the generated code uses are free, and so are keywords.
    async fn r#match(&mut self, mut reply: u8, cx: u8, _message: u8, r#type: u8) -> u8 {
        reply += cx;
        reply + r#type
    }

    #[cfg(not(test))]
    async fn absent(&mut self, never: NoSuchType) {}
}

impl HandleCall<Say> for Clerk {
    async fn call(&mut self, Say(text): Say, reply: ReplyTo<(String, String)>, _: &mut Cx<Self>) -> Outcome {
        reply.send(("clerk".into(), text))
    }
}

async fn clerk(system: &System) -> (LocalAddr<Clerk>, mpsc::Receiver<String>) {
    let (diary, entries) = mpsc::channel(4);
    (system.spawn("clerk", Clerk { period: "1", ticks: 0, diary }).await.unwrap(), entries)
}

#[tokio::test(start_paused = true)]
async fn a_deferred_reply_lets_other_messages_pass() {
    let system = System::local();
    let (clerk, _entries) = clerk(&system).await;
    let (later, sooner) = tokio::join!(clerk.ticks_in(3), clerk.addr().ticks_in(1));
    assert_eq!((later, sooner), (Ok(3), Ok(1)));
    assert_eq!(clerk.r#match(1, 2, 100, 4).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn hooks_run_at_the_start_for_a_monitor_and_at_the_end() {
    let system = System::local();
    let (diary, _entries) = mpsc::channel(1);
    let refused = system.spawn("clerk", Clerk { period: "often", ticks: 0, diary }).await.unwrap_err();
    assert!(matches!(refused, StartError::Init { .. }), "{refused}");

    let (clerk, mut entries) = clerk(&system).await;
    let other = system.spawn_unnamed(Counter::default()).await.unwrap();
    clerk.watch(other.clone()).await.unwrap();
    other.stop(Stop::Now).await;
    assert_eq!(entries.recv().await.unwrap(), "down: true");
    clerk.tick(5).await.unwrap();
    assert_eq!(clerk.quit().await, Ok(5));
    assert_eq!(entries.recv().await.unwrap(), "Normal after 5 ticks");
}

#[tokio::test(start_paused = true)]
async fn local_messages_have_no_route_and_hand_written_handlers_may_have_one() {
    let system = System::local();
    let (clerk, _entries) = clerk(&system).await;
    let tags: Vec<_> = system.messages("clerk").unwrap().iter().map(|message| message.tag).collect();
    assert_eq!(tags, ["match", "quit", "say", "ticks_in"]);
    assert_eq!(clerk.addr().call(Say("hi".into())).await.unwrap().1, "hi");
}

#[test]
fn the_debug_form_of_a_message_omits_its_arguments() {
    assert_eq!(format!("{:?}", ClerkTicksIn { seconds: 7 }), "ClerkTicksIn { .. }");
}
