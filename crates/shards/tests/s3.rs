//! An archive on a real S3 server. The variable `WEED` names the program of SeaweedFS, which runs on the loopback interface only.
//!
//! The client takes its settings from the environment, so the test starts itself again with them.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../examples/key-value/store.rs"]
mod store;

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use netkernel::host::time_of_day;
use netkernel::{Config, Insecure, Kernel, Net};
use shards::{Archive, ArchiveError, Settings};
use testkit::{PATIENCE, S3Server, eventually, poll_pause, this_test, until};

use crate::store::Node;

const TEST: &str = "a_store_is_restored_from_a_bucket_and_wrong_credentials_are_named";
const ROLE: &str = "S3_TEST_ROLE";
const LOCATION: &str = "s3://backups/shop/eu";

#[tokio::test(flavor = "multi_thread")]
async fn a_store_is_restored_from_a_bucket_and_wrong_credentials_are_named() {
    let folder = tempfile::tempdir().unwrap();
    match std::env::var(ROLE).as_deref() {
        Ok("right-secret") => return back_up_and_restore(folder.path()).await,
        Ok(_) => return be_refused().await,
        Err(_) => {}
    }
    let weed = std::env::var_os("WEED").expect("`WEED` names the program `weed`");
    let server = S3Server::start(weed.as_ref(), folder.path()).unwrap();
    let get = |target: &str| until(PATIENCE, || server.request("GET", target, "")).unwrap();
    assert!(get("/backups?versioning").contains("Enabled"));
    for secret in ["right-secret", "wrong-secret"] {
        let [program, arguments @ ..] = this_test(TEST);
        let mut client = Command::new(program);
        server.configure(&mut client);
        client.args(arguments).env(ROLE, secret).env("AWS_SECRET_ACCESS_KEY", secret);
        assert!(client.status().unwrap().success(), "with the {secret}");
    }
    assert!(get("/backups?versions").contains("<DeleteMarker>"));
}

#[tokio::test]
async fn a_variable_is_refused_at_once_or_its_requests_reach_the_server() {
    let parse = || LOCATION.parse::<Archive>();
    match std::env::var(ROLE).as_deref() {
        Ok("accepted") => {
            let error = parse().unwrap().history().await.map(drop).unwrap_err().to_string();
            return assert!(error.contains("refused the credentials"), "{error}");
        }
        Ok(name) => return assert!(parse().unwrap_err().to_string().contains(name)),
        Err(_) => {}
    }
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = server.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut client in server.incoming().flatten() {
            BufReader::new(&client).lines().find(|line| line.as_ref().unwrap().is_empty());
            client.write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n").unwrap();
        }
    });
    for (name, value, is_accepted) in [
        ("AWS_ENDPOINT", address.as_str(), false),
        ("AWS_ENDPOINT", &format!("'http://{address}/'\n"), true),
        ("AWS_ALLOW_HTTP", "", false),
        ("AWS_ACCESS_KEY_ID", "dummy\n", true),
        ("AWS_REGION", "us-east-1\r", true),
        ("AWS_SESSION_TOKEN", "two\nlines", false),
    ] {
        let [program, arguments @ ..] =
            this_test("a_variable_is_refused_at_once_or_its_requests_reach_the_server");
        let mut client = Command::new(program);
        client.args(arguments).env_clear().env("AWS_ENDPOINT", format!("http://{address}"));
        client.envs([
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "dummy"),
            ("AWS_SECRET_ACCESS_KEY", "dummy"),
        ]);
        client.env(name, value).env(ROLE, if is_accepted { "accepted" } else { name });
        assert!(client.status().unwrap().success(), "{name}={value:?}");
    }
}

async fn open(folder: &Path, settings: Settings) -> Node {
    let config = Config::builder("ash".parse().unwrap(), Insecure).listen("127.0.0.1:0".parse().unwrap());
    let kernel = Kernel::bind(config.build().unwrap()).await.unwrap();
    let me = kernel.local();
    Node::open(&kernel, &[(me.id, me.address)], folder, settings).await.unwrap()
}

async fn back_up_and_restore(folder: &Path) {
    // It merges after the shortest window, and is too young to be pruned.
    let archive = LOCATION.parse::<Archive>().unwrap().keep(Duration::from_secs(600));
    let node = open(&folder.join("first"), Settings::default().shards(2).archive(archive.clone())).await;
    let has = async |time| {
        let periods = archive.history().await.map(|history| history.periods());
        periods.is_ok_and(|periods| periods.last().is_some_and(|period| period.until >= time))
    };
    eventually("the archive has begun", async || has(std::time::UNIX_EPOCH).await).await;
    node.put("tea", 1, "sencha").await.unwrap();
    let written = time_of_day();
    let mut version = 0;
    eventually("the archive has the write", async || {
        version += 1;
        node.put("other", version, "later").await.unwrap();
        has(written).await
    })
    .await;
    node.put("tea", 2, "matcha").await.unwrap();
    let mut objects_max = 0;
    let began = tokio::time::Instant::now();
    loop {
        assert!(began.elapsed() < Duration::from_secs(600), "no segments are merged");
        version += 1;
        node.put("other", version, "later").await.unwrap();
        let objects = archive.history().await.unwrap().verify(drop).await.unwrap().objects;
        if objects < objects_max {
            break;
        }
        objects_max = objects;
        tokio::time::sleep(poll_pause(began.elapsed())).await;
    }
    node.host.abort();

    let (history, second) = (archive.history().await.unwrap(), folder.join("second"));
    let verified = history.verify(drop).await.unwrap();
    assert!(verified.damaged.is_empty() && verified.objects >= 6, "{verified:?}");
    history
        .restore(Some(written), (&second, &"ash".parse().unwrap()), &Settings::default(), drop)
        .await
        .unwrap();
    assert_eq!(open(&second, Settings::default()).await.get("tea").await.unwrap().value, "sencha");

    let beside: Archive = "s3://backups/shop/e".parse().unwrap();
    assert!(matches!(beside.history().await, Err(ArchiveError::Empty { .. })));
    let missing = "s3://missing/shop".parse::<Archive>().unwrap().history().await.unwrap_err().to_string();
    assert!(missing.contains("the bucket does not exist"), "{missing}");
}

async fn be_refused() {
    let refusal = LOCATION.parse::<Archive>().unwrap().history().await.unwrap_err().to_string();
    assert!(refusal.contains("refused the credentials") && !refusal.contains("wrong-secret"), "{refusal}");
}
