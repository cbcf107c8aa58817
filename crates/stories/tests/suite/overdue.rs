//! The check that no story leaves a reminder overdue.

use clusterluck::app::prelude::*;
use clusterluck::sim::{Faults, SECOND};
use stories::bank;
use stories::harness::{Stage, Story, app, open};

const ALARMS: Server<Alarm> = Server::named("alarms");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Alarm {
    rings: u32,
}

#[clusterluck::server]
impl Alarm {
    async fn set(&mut self, cx: &mut Cx<Self>) {
        cx.remind("wake up", SECOND, AlarmRing { times: 1 });
    }

    #[cast]
    async fn ring(&mut self, times: u32) {
        std::future::pending::<()>().await;
        self.rings += times;
    }
}

#[test]
fn the_harness_finds_a_reminder_that_stays_due() {
    let story = Story {
        branches: &[],
        run: |world, _| {
            Box::pin(async move {
                let stage = Stage::start(&world, |builder| open(app(1).server(ALARMS), builder)).await?;
                world.run_for(3 * SECOND).await;
                stage
                    .nodes
                    .on("n1", |store| async move { store.get(ALARMS).key("ada").set().await })
                    .await??;
                world.run_for(2 * SECOND).await;
                Ok(stage)
            })
        },
        ..bank::STORY
    };
    let (_, failures) = story.simulation(Faults::all()).self_check(0).survey(0..1);
    let message = &failures[0].message;
    assert!(message.contains("are overdue") && message.contains("wake up"), "{message}");
}
