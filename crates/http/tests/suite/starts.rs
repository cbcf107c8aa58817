//! A run that a handler starts exists for everyone who has seen that turn.

use clusterluck::app::prelude::*;
use clusterluck::sim::{SECOND, Simulation, World};
use workflow::names::{View, ViewIndex};

use super::service::*;

const SHOPS: Server<Shop> = Server::named("shops");
const EXPORTS: Flow<(), ()> = Flow::named("exports");
const DONE: Signal<()> = Signal::named("done");
const NAME: View<String> = EXPORTS.view();
const BY_NAME: ViewIndex<String, String> = NAME.index("by_name", |name, _| vec![name.clone()]);

#[derive(Default, Serialize, Deserialize, Wire)]
struct Shop;

#[clusterluck::server]
impl Shop {
    async fn export(&mut self, key: String, cx: &mut Cx<Self>) {
        cx.get(EXPORTS).key(key).start_from(cx, &()).unwrap();
    }
}

async fn export(wf: Workflow, (): ()) -> Result<(), Failure> {
    wf.receive(DONE).await
}

fn app() -> App {
    let exports = workflow::Kind::new(export).initial_view(NAME, |key, ()| key.to_owned());
    App::new().shards(4).server(SHOPS).workflow_with(EXPORTS, exports).view_index(BY_NAME)
}

async fn start_and_find(node: &Node, number: u32) {
    let http = Http::open(node.http().workflow(EXPORTS));
    let key = number.to_string();
    let start = node.get(SHOPS).key(format!("a{number}")).export(key.clone());
    if number < 24 {
        start.await.unwrap();
    } else {
        let other = node.get(SHOPS).key("z").export(format!("other{number}"));
        node.store().atomically((start, other)).await.unwrap().unwrap();
    }
    let run = node.get(EXPORTS).key(&key);
    match number % 8 {
        0 => assert!(run.describe().await.is_ok()),
        1 => assert_eq!(run.cancel().await, Ok(true)),
        2 => assert_eq!(run.send(DONE, &()).idempotency_key("once").await, Ok(())),
        3 => assert_eq!(run.delete().idempotency_key("once").await, Ok(true)),
        4 => assert!(tokio::time::timeout(SECOND, run.result()).await.is_err()),
        5 => http.ask(&format!("POST /workflows/exports/{key}/cancel"), "").await.is(202, ""),
        6 => assert_eq!(node.get(BY_NAME).prefix(&key).take(2).await.unwrap().len(), 1),
        _ => {
            let line = format!("GET /workflows/exports/{key}/progress");
            assert_eq!(http.send(&line, &[], "".into()).await.status(), 200);
        }
    }
}

#[test]
fn whoever_has_seen_a_start_finds_its_run() {
    let simulation = Simulation::new(|world: World| async move {
        let nodes = world.start(3, async |builder: Builder| Ok(app().start(builder).await?));
        let nodes = nodes.await?;
        world.run_for(10 * SECOND).await;
        for number in 0..48 {
            nodes.on("n1", async move |node| Box::pin(start_and_find(&node, number)).await).await?;
        }
        let absent = nodes.on("n1", async |node| node.get(EXPORTS).key("other").cancel().await).await?;
        assert_eq!(absent, Err(workflow::Error::NotFound));
        Ok(())
    });
    simulation.self_check(0).watchdog(300 * SECOND).run(0..tier::pick!(1, 8));
}

#[test]
fn a_list_has_each_earlier_start_and_does_not_wait_for_later_ones() {
    on_app(app, async |node| {
        let start = async |key: &str| node.get(SHOPS).key(key).export(key.to_owned()).await.unwrap();
        let others = async {
            for number in 0..1_000 {
                start(&format!("other{number}")).await;
            }
        };
        let own = async {
            for key in ["a", "b", "c", "d", "e", "f"] {
                start(key).await;
                assert_eq!(node.get(BY_NAME).prefix(key).take(2).await.unwrap().len(), 1);
            }
        };
        tokio::select! {
            biased;
            () = others => panic!("the lists have waited for all starts"),
            () = own => {}
        }
    });
}
