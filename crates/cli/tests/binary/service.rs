//! A user's program that is configured and stopped as `clusterluck start` is.

use std::path::PathBuf;

use clusterluck::prelude::*;
use clusterluck::service::RunError;
use rustix::process::Signal;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

use crate::support::{Place, eventually};

/// The status line of `GET /ready`; `None` while nobody listens.
async fn readiness(port: &str) -> Option<String> {
    status_of(port, "/ready").await
}

async fn status_of(port: &str, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(format!("127.0.0.1:{port}")).await.ok()?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes()).await.ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.ok()?;
    answer.lines().next().map(str::to_owned)
}

/// Has a store's next start wait for a writer of the returned pipe, as it would for a large file.
pub(crate) async fn slow_store(place: &Place) -> PathBuf {
    let folder = place.path().to_str().unwrap();
    let node = place.node("n1", &["--durable", "n1", "--data-dir", folder]).await;
    node.signal(Signal::TERM);
    node.ended().await;
    let pipe = place.path().join("durable/state.rivals");
    assert!(Command::new("mkfifo").arg(&pipe).status().await.unwrap().success());
    pipe
}

/// Lets the start go on when the node has answered both probes.
async fn probe_during_start(port: &str, pipe: PathBuf) {
    // It also writes after a failed assertion. Otherwise the test's runtime would wait for the reader for ever.
    let (_probing, ended) = std::sync::mpsc::sync_channel::<()>(0);
    std::thread::spawn(move || {
        ended.recv().unwrap_err();
        // The node rejects the empty file, and opens its store again.
        let moved = pipe.with_extension("moved");
        std::fs::rename(pipe, &moved).unwrap();
        std::fs::write(moved, "").unwrap();
    });
    eventually("it is live", async || {
        status_of(port, "/live").await.is_some_and(|line| line.contains("200"))
    })
    .await;
    assert!(readiness(port).await.unwrap().contains("503"));
}

#[tier::slow]
#[tokio::test]
async fn a_stock_node_is_live_and_not_ready_while_its_store_opens() {
    let place = Place::new();
    let (pipe, port) = (slow_store(&place).await, place.reserve_port());
    let (folder, address) = (place.path().to_str().unwrap(), format!("127.0.0.1:{port}"));
    let flags = ["--durable", "n1", "--data-dir", folder, "--metrics-listen", &address];
    let mesh = place.reserve_port();
    let diagnose = async {
        let is_opening =
            async || place.run_at(&mesh, &["ping", "--ready"]).await.out.contains("is opening its files");
        eventually("it says why it is not ready", is_opening).await;
        let found = place.run_at(&mesh, &["doctor"]).await.out;
        assert!(found.contains("is opening its files") && !found.contains("delete"), "{found}");
        probe_during_start(&port, pipe).await;
    };
    let (_node, ()) = tokio::join!(place.node_at("n1", &mesh, &flags), diagnose);
    eventually("it is ready", async || readiness(&port).await.is_some_and(|line| line.contains("200"))).await;
}

#[tokio::test]
async fn an_app_is_live_and_not_ready_while_its_store_opens() {
    let place = Place::new();
    let (pipe, port) = (slow_store(&place).await, place.reserve_port());
    let builder = Cluster::builder("n1").cookie_file(place.cookie()).data_dir(place.path());
    let start = clusterluck::app::App::new().start(builder.metrics_listen(format!("127.0.0.1:{port}")));
    let (node, ()) = tokio::join!(start, probe_during_start(&port, pipe));
    let node = node.unwrap();
    assert!(status_of(&port, "/live").await.unwrap().contains("200"));
    assert!(readiness(&port).await.unwrap().contains("503"), "the program may still be starting its servers");

    let mut exporter = node.exporter().await.unwrap().unwrap();
    let is_ready = async || readiness(&port).await.is_some_and(|line| line.contains("200"));
    tokio::select! {
        () = exporter.serve(&node) => unreachable!(),
        () = eventually("it is ready", is_ready) => {}
    }
}

#[tokio::test]
async fn a_program_without_an_app_is_live_while_its_store_opens_and_then_frees_the_address() {
    let place = Place::new();
    let (pipe, port) = (slow_store(&place).await, place.reserve_port());
    let builder = Cluster::builder("n1").cookie_file(place.cookie()).data_dir(place.path());
    let start = async {
        let node = builder.metrics_listen(format!("127.0.0.1:{port}")).start().await?;
        node.open_store(Some("n1"), |same| same).await?;
        Ok::<_, clusterluck::StartError>(node)
    };
    let (node, ()) = tokio::join!(start, probe_during_start(&port, pipe));
    let _node = node.unwrap();
    assert_eq!(readiness(&port).await, None);
}

#[tier::slow]
#[tokio::test]
async fn a_node_that_has_lost_a_task_fails_both_probes_and_the_doctor_names_it() {
    let place = Place::new();
    let port = place.reserve_port();
    let builder = Cluster::builder("n1").cookie_file(place.cookie());
    let node = builder.metrics_listen(format!("127.0.0.1:{port}")).start().await.unwrap();
    node.servers().tasks("a layer").spawn(async { panic!("a bug") });
    node.servers().panics().failed().await;
    let mut exporter = node.exporter().await.unwrap().unwrap();
    for probe in ["/ready", "/live"] {
        tokio::select! {
            () = exporter.serve(&node) => unreachable!(),
            status = status_of(&port, probe) => assert!(status.unwrap().contains("503")),
        }
    }
    let found = place.run_at(&node.address().port().to_string(), &["doctor"]).await;
    assert!(!found.success && found.out.contains("a layer on n1 has lost a task"), "{}", found.out);
}

#[tokio::test]
async fn a_program_takes_its_settings_from_the_environment_and_hands_over_on_sigterm() {
    if std::env::var_os(PROGRAM).is_some() {
        let cluster = Builder::from_env().unwrap().start().await.unwrap();
        let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let other = Cluster::builder("other").cookie(Cookie::generate().unwrap());
        let other = other.metrics_listen(taken.local_addr().unwrap().to_string()).start().await.unwrap();
        assert!(matches!(other.run_until_signal().await, Err(RunError::Metrics { .. })));
        return cluster.run_until_signal().await.unwrap();
    }
    let place = Place::new();
    let one = place.node("n1", &["--table", "t:1"]).await;
    let (port, probes) = (place.reserve_port(), place.reserve_port());
    let test = "service::a_program_takes_its_settings_from_the_environment_and_hands_over_on_sigterm";
    let mut command = place.command(&testkit::this_test(test));
    command.env_clear().env(PROGRAM, "1");
    for (name, value) in [
        ("ID", "program\n"),
        ("LISTEN", &format!("127.0.0.1:{port}")),
        ("METRICS_LISTEN", &format!("127.0.0.1:{probes}")),
        ("COOKIE", &std::fs::read_to_string(place.cookie()).unwrap()),
        ("MEET", &format!("dns:127.0.0.1:{},", one.port)),
        ("ADVERTISE", ""),
        ("WEIGHT", "900"),
        ("ZONE", "north"),
        ("TAGS", "role=shop, tier=1"),
        ("TABLES", "t:1"),
        ("IN_MEMORY", "true"),
        ("GRACE", "2m"),
        ("LEAVE_ON_EXIT", "true"),
    ] {
        command.env(format!("CLUSTERLUCK_{name}"), value);
    }
    let program = place.spawn("program", &port, command);
    eventually("it is ready", async || readiness(&probes).await.is_some_and(|line| line.contains("200")))
        .await;
    let member = program.data(&["members"]).await[1].take();
    assert_eq!(
        (&member["weight"], &member["zone"], &member["tags"]),
        (&json!(900), &json!("north"), &json!({"role": "shop", "tier": "1"}))
    );
    for key in ["a", "b", "c", "d"] {
        eventually("a write succeeds", async || program.run(&["table", "t", "set", key, "1"]).await.success)
            .await;
    }

    program.signal(Signal::TERM);
    let (is_graceful, log) = program.ended().await;
    assert!(is_graceful, "{log}");
    assert_eq!(one.data(&["has", "program"]).await, false);
    eventually("n1 has every key", async || one.data(&["info"]).await["tables"][0]["keys"] == 4).await;
}

#[tokio::test]
async fn every_variable_of_start_is_read_by_a_program() {
    use std::os::unix::ffi::OsStringExt;
    let variables = |help: String| -> Vec<String> {
        let words = help.split(|letter: char| !letter.is_ascii_uppercase() && letter != '_');
        words.filter(|word| word.starts_with("CLUSTERLUCK_")).map(str::to_owned).collect()
    };
    let place = Place::new();
    let of_any_command = variables(place.run(&["ping", "--help"]).await.out);
    let mut of_start = variables(place.run(&["start", "--help"]).await.out);
    of_start.retain(|name| !of_any_command.contains(name));
    assert!(of_start.len() > 15, "{of_start:?}");
    of_start.extend(["CLUSTERLUCK_COOKIE", "CLUSTERLUCK_COOKIE_FILE", "CLUSTERLUCK_TLS"].map(String::from));
    for name in of_start {
        let not_text = std::ffi::OsString::from_vec(vec![0xff]);
        let error = Builder::from_vars([("CLUSTERLUCK_ID", "n1".into()), (&name, not_text)]).unwrap_err();
        assert_eq!(error.variable, name);
    }
}

#[test]
fn a_wrong_variable_is_named_and_a_cookie_is_not_shown() {
    for (name, value, reason) in [
        ("ID", " ", "set it to the node's id"),
        ("MEET", "ash:1,birch", "invalid value `birch`"),
        ("WEIGHT", "-1", "a weight is a whole number"),
        ("GRACE", "soon", "such as 500ms"),
        ("PACE", "fast", "lan, wan or busy"),
        ("TAGS", "=1", "key=value"),
        ("TABLES", "t:many", "name:replicas"),
        ("COOKIE", "", "empty"),
        ("COOKIE", "open sesame", "64 hexadecimal digits"),
    ] {
        let name = format!("CLUSTERLUCK_{name}");
        let error = Builder::from_vars([("CLUSTERLUCK_ID", "n1"), (&name, value)]).unwrap_err().to_string();
        assert!(error.starts_with(&name) && error.contains(reason) && !error.contains("sesame"), "{error}");
    }
}

#[tokio::test]
async fn a_metrics_address_that_is_malformed_is_an_error() {
    let builder = Cluster::builder("n1").cookie(Cookie::generate().unwrap());
    let error = builder.metrics_listen("nowhere").start().await.unwrap_err().to_string();
    assert!(error.starts_with("`nowhere` is not an address"), "{error}");
}

/// With this variable the test is its own program.
const PROGRAM: &str = "TEST_SERVICE_PROGRAM";
