//! An app: its declarations, its environment, and the move of a released program to it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use clusterluck::app::prelude::*;
use clusterluck::client;
use clusterluck::sim::{self, SECOND, Simulation};
use durable::seams::hosting::HostingService;

const TILLS: Server<Till> = Server::named("tills");
const BY_CENTS: Index<Till, u64> = TILLS.index("by_cents", |till| vec![till.cents]);
const SALES: EventStream<u64> = EventStream::named("sales");
const ORDERS: Flow<u64, u64> = Flow::named("orders");
const TIP: Signal<u64> = Signal::named("tip");

struct Fee(u64);

#[derive(Default, Serialize, Deserialize, Wire)]
struct Till {
    cents: u64,
}

#[clusterluck::server]
impl Till {
    fn sell(&mut self, cents: u64, cx: &mut Cx<Self>) -> Result<u64, ()> {
        self.cents += cents + cx.resource::<Fee>().map_or(0, |fee| fee.0);
        SALES.emit(cx, &cents);
        if cents == 13 { Err(()) } else { Ok(self.cents) }
    }

    fn tip(&self, order: String, cx: &mut Cx<Self>) {
        cx.get(ORDERS).key(order).send_from(cx, TIP, &20).unwrap();
    }

    async fn hang(&self) {
        std::future::pending::<()>().await;
    }
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Other;

impl GenServer for Other {}

async fn order(wf: Workflow, cents: u64) -> Result<u64, Failure> {
    let cents = cents + wf.receive(TIP).await? + wf.resource::<Fee>().0;
    Ok(wf.call("sell", wf.get(TILLS).key("front").sell(cents)).await?.map_err(|()| "refused")?)
}

/// Each part comes before what it needs.
fn app() -> App {
    App::new()
        .signal(ORDERS, TIP)
        .index(BY_CENTS)
        .workflow(ORDERS, order)
        .server(TILLS)
        .stream(SALES)
        .resource(Fee(1))
        .shards(1)
}

async fn start(app: App, builder: Builder) -> sim::Result<Node> {
    Ok(app.start(builder).await?)
}

#[test]
fn a_client_a_handler_and_a_workflow_use_the_same_constants() {
    let shop = |client: Arc<Client>| async move {
        let run = client.get(ORDERS).key("17");
        let texts = client.get(Flow::<String, u64>::named("orders")).key("17");
        assert!(
            texts.start(&"tea".into()).await.unwrap_err().to_string().contains("the input has another type")
        );
        assert!(run.start(&300).await?);
        let wrong = run.send(Signal::<bool>::named("tip"), &true).await.unwrap_err();
        assert!(wrong.to_string().contains("the signal `tip` has another type"), "{wrong}");

        client.get(TILLS).key("back").tip("17".into()).await?;
        assert_eq!(run.result().await?, 322);
        assert_eq!(client.get(BY_CENTS).take(9).await?, [(322, "front".into())]);
        assert_eq!(client.get(SALES).next().await?.value, 321);
        Ok(())
    };
    sim::run(0..1, move |world| async move {
        world.start(3, |builder| start(app(), builder)).await?;
        let clients =
            world.start(1, |builder: client::Builder| async { Ok(builder.connect().await?) }).await?;
        clients.on("c1", shop).await?
    });
}

#[test]
fn a_kind_moves_to_the_app_and_back_with_its_data() {
    let released = |builder| async {
        let node = start(App::new().stream(SALES).shards(1), builder).await?;
        // As in a program of 0.1.6 without declared kinds, it commits an `Err`.
        node.durable_service().declare("tills", durable::Kind::<Till>::default())?;
        Ok(node)
    };
    let total_after_a_refusal = |node: Arc<Node>| async move {
        let till = node.get(TILLS).key("front");
        assert_eq!(till.sell(13).await.unwrap(), Err(()));
        till.sell(0).await.unwrap()
    };
    sim::run(0..1, move |world| async move {
        let nodes = world.start(1, released).await?;
        assert_eq!(nodes.on("n1", total_after_a_refusal).await?, Ok(13));
        nodes.deploy(|builder| start(app().resource(Fee(0)), builder)).await?;
        assert_eq!(nodes.on("n1", total_after_a_refusal).await?, Ok(13));
        nodes.deploy(released).await?;
        assert_eq!(nodes.on("n1", total_after_a_refusal).await?, Ok(26));
        Ok(())
    });
}

#[test]
fn doctor_names_a_stalled_consumer_and_a_key_that_a_slow_transaction_has_locked() {
    let service = |builder| {
        let sales = durable::Stream::new().consumer("export", |_| async { Err("the target is down") });
        start(App::new().server(TILLS).stream_with(SALES, sales).shards(1), builder)
    };
    let findings = |node: Arc<Node>| async move {
        let tills = node.get(TILLS);
        tills.key("a").sell(1).await.unwrap().unwrap();
        let slow = node.atomically((tills.key("a").sell(1), tills.key("z").hang())).timeout(40 * SECOND);
        let (_, health) = tokio::join!(slow.into_future(), async {
            tokio::time::sleep(35 * SECOND).await;
            node.health().await
        });
        BTreeMap::from_iter(health.findings.iter().map(|finding| (finding.code.clone(), finding.to_string())))
    };
    let simulation = Simulation::new(move |world| async move {
        let found = world.start(1, service).await?.on("n1", findings).await?;
        assert!(found["consumer-stalled"].contains("the target is down"), "{found:?}");
        assert!(found["slow-transaction"].contains("tills/a"), "{found:?}");
        Ok(())
    });
    simulation.self_check(0).run(0..1);
}

#[tokio::test]
async fn a_mistake_in_the_declarations_is_named_before_any_file_is_made() {
    let folder = tempfile::tempdir().unwrap();
    let namesake = Server::<Other>::named("tills");
    let half_moved = durable::Kind::default().index("by_cents", |till: &Till| Some(till.cents));
    let export = |_| async { Ok::<_, String>(()) };
    let consumed_twice = durable::Stream::new().consumer("export", export).consumer("export", export);
    for (app, mistake) in [
        (App::new().server_with(TILLS, half_moved).index(BY_CENTS), "`by_cents` is declared twice"),
        (App::new().stream_with(SALES, consumed_twice), "`export` is declared twice"),
        (app().server(Server::<Other>::named("workflow:orders")), "the workflow `orders` is stored under"),
        (app().shards(3), "cannot have 3 shards"),
        (app().server(namesake), "the server `tills` is declared twice"),
        (app().stream(SALES), "the stream `sales` is declared twice"),
        (app().workflow(ORDERS, order), "the workflow `orders` is declared twice"),
        (app().signal(ORDERS, TIP), "the signal `tip` of the workflow `orders` is declared twice"),
        (
            App::new().index(BY_CENTS),
            "the index `by_cents` belongs to the server `tills`, which is not declared",
        ),
        (
            App::new().server(namesake).index(BY_CENTS),
            "the index `by_cents` belongs to the server `tills`, which is declared with another type",
        ),
    ] {
        let builder = Cluster::builder("ash").cookie(Cookie::generate().unwrap()).data_dir(folder.path());
        let error = app.start(builder).await.unwrap_err().to_string();
        assert!(error.contains(mistake), "{error}");
        assert_eq!(files(folder.path()), [].into());
    }
}

/// The test runs itself as the program, because that reads its environment.
#[tokio::test]
async fn a_program_needs_only_a_folder_and_leaves_that_of_another_node_unchanged() {
    if std::env::var_os(CHILD).is_some() {
        return match app().open("data").await {
            Ok(node) => println!(
                "{} has {:?}",
                node.id(),
                node.get(TILLS).key("a").sell(1).timeout(60 * SECOND).await
            ),
            Err(error) => println!("{error}"),
        };
    }
    let folder = tempfile::tempdir().unwrap();
    let expect = |variables: &[(&str, &str)], expected: &str| {
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["a_program_needs_only_a_folder", "--nocapture"]).current_dir(folder.path());
        child.env_clear().env(CHILD, "1").env("HOME", folder.path());
        child.env("CLUSTERLUCK_LISTEN", "127.0.0.1:0").envs(variables.iter().copied());
        let output = child.output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{output:?}");
    };
    expect(&[], "local has Ok(Ok(2))");
    expect(&[], "local has Ok(Ok(4))");

    let before = files(folder.path());
    let birch = ("CLUSTERLUCK_ID", "birch");
    expect(&[birch], "belongs to node `local`, but this node is `birch`");
    expect(&[("CLUSTERLUCK_MEET", "127.0.0.1:0")], "CLUSTERLUCK_ID: set it");
    assert!(files(folder.path()) == before);
    expect(&[birch, ("CLUSTERLUCK_DATA_DIR", "other")], "birch has Ok(Ok(2))");
}

fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_) => [(path.to_owned(), fs::read(path).unwrap())].into(),
    }
}

const CHILD: &str = "APP_TEST_CHILD";

#[tokio::test(flavor = "multi_thread")]
async fn the_check_before_a_deploy_finds_the_same_runs_in_a_cluster_and_in_its_backup() {
    let [folder, scratch] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let cookie = Cookie::generate().unwrap();
    let node = app().start(Cluster::builder("n1").cookie(cookie).data_dir(folder.path())).await.unwrap();
    let run = node.get(ORDERS).key("17");
    run.start(&100).timeout(100 * SECOND).await.unwrap();
    while run.describe().await.unwrap().status != workflow::Status::Waiting {
        tokio::task::yield_now().await;
    }
    let (mut backup, mut file) = (node.store().backup().await.unwrap(), Vec::new());
    while let Some(chunk) = backup.chunk().await.unwrap() {
        file.extend(chunk);
    }
    let audited = || {
        let audit = async |wf: Workflow, cents| {
            let fee = wf.resource::<Fee>().0;
            wf.step("audit", async |_| if fee > 0 { panic!("the check has executed it") } else { Ok(()) })
                .await?;
            order(wf, cents).await
        };
        // One program has both functions here, so its hash does not tell them apart.
        App::new().workflow_with(ORDERS, workflow::Kind::new(audit).build_id("next")).resource(Fee(1))
    };
    let live = audited().check_deploy(node.store()).await.unwrap();
    let start = "1 of 1 unfinished runs would be affected\norders/17 would pause: this build begins `audit`, and has not reached `tip`";
    assert!(live.to_string().starts_with(start), "{live}");
    assert_eq!(audited().check_backup(std::io::Cursor::new(file), scratch.path()).await.unwrap(), live);
    assert!(app().check_deploy(node.store()).await.unwrap().is_clean());
    assert_eq!(
        App::new().check_deploy(node.store()).await.unwrap().affected[0].impact,
        workflow::Impact::Abandoned
    );
    let foreign = app().check_backup(&b"no backup"[..], tempfile::tempdir().unwrap().path()).await;
    assert!(matches!(foreign, Err(clusterluck::app::CheckError::Restore(_))), "{foreign:?}");
    node.shutdown(100 * SECOND).await;
}

#[tier::slow]
#[test]
fn a_store_grows_with_its_cluster_unless_the_app_chooses_its_shards() {
    for (fixed, expected) in [(None, 4), (Some(1), 1)] {
        let app = move || fixed.into_iter().fold(App::new().server(TILLS).stream(SALES), App::shards);
        let test = move |world: sim::World| async move {
            let nodes = world.start(1, move |builder| start(app(), builder)).await?;
            nodes.on("n1", |node| node.get(TILLS).key("front").sell(5).into_future()).await??.unwrap();
            let _joined = [world.join(), world.join(), world.join()];
            world.run_for(150 * SECOND).await;
            let shards = nodes.on("n1", |node| async move { node.store().status().unwrap().shards.len() });
            assert_eq!(shards.await?, expected);
            assert_eq!(
                nodes.on("n4", |node| node.get(TILLS).key("front").sell(2).into_future()).await??,
                Ok(7)
            );
            Ok(())
        };
        Simulation::new(test).self_check(0).run(0..1);
    }
}

#[tier::slow]
#[test]
fn a_new_store_has_transactions_if_a_node_dies_as_soon_as_it_is_ready() {
    sim::run(0..4, |world| async move {
        let nodes = world.start(3, |builder| start(app().shards(4), builder)).await?;
        nodes.on("n1", |node| async move { node.store().ready(60 * SECOND).await }).await??;
        world.crash("n3");
        let transact = |node: Arc<Node>| async move {
            for number in 0..8 {
                let till = |name| node.get(TILLS).key(format!("{name}{number}"));
                let sold =
                    node.atomically((till("a").sell(1), till("b").sell(1))).timeout(20 * SECOND).await?;
                assert_eq!(sold.ok(), Some((Ok(2), Ok(2))));
            }
            Ok::<_, durable::Error>(())
        };
        Ok(nodes.on("n1", transact).await??)
    });
}

#[test]
fn a_client_that_is_told_of_a_new_member_does_not_wait_for_the_one_that_hangs() {
    // It follows one of them.
    for hanging in ["n1", "n2", "n3"] {
        sim::run(0..1, move |world| async move {
            world.start(3, |builder: Builder| async { Ok(builder.start().await?) }).await?;
            let clients =
                world.start(1, |builder: client::Builder| async { Ok(builder.connect().await?) }).await?;
            world.run_for(SECOND).await;
            world.pause(hanging);
            let newcomer: NodeId = world.join().parse()?;
            world.run_for(2 * SECOND).await;
            let learn = move |client: Arc<Client>| async move {
                let _named = client.addr::<Other>(&newcomer, "other");
                // The link itself notices the silence after 5 s.
                tokio::time::timeout(3 * SECOND, client.until(|ring| ring.len() == 4)).await.is_ok()
            };
            assert!(clients.on("c1", learn).await?, "while {hanging} hangs");
            Ok(())
        });
    }
}

#[test]
fn a_client_that_loses_a_session_does_not_wait_for_the_member_that_hangs() {
    for (hanging, lost) in [("n1", "n2"), ("n2", "n3"), ("n3", "n1")] {
        sim::run(0..1, move |world| async move {
            world.start(3, |builder: Builder| async { Ok(builder.start().await?) }).await?;
            let connect = |builder: client::Builder| async {
                let client = builder.connect().await?;
                client.ring().nodes().for_each(|member| drop(client.addr::<Other>(&member.id, "other")));
                Ok(client)
            };
            let clients = world.start(1, connect).await?;
            world.run_for(SECOND).await;
            world.pause(hanging);
            let _newcomer = world.join();
            world.run_for(SECOND).await;
            world.kill(lost);
            let learn = |client: Arc<Client>| async move {
                tokio::time::timeout(3 * SECOND, client.until(|ring| ring.len() == 4)).await.is_ok()
            };
            assert!(clients.on("c1", learn).await?, "while {hanging} hangs");
            Ok(())
        });
    }
}
