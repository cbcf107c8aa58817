//! An archive on a real S3 server. The variable `WEED` names the program of SeaweedFS, which runs on the loopback interface only.
//!
//! The client takes its settings from the environment, so the test starts itself again with them.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../examples/key-value/store.rs"]
mod store;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use netkernel::host::time_of_day;
use netkernel::{Config, Insecure, Kernel, Net};
use shards::{Archive, ArchiveError, Settings};
use testkit::{Process, eventually, free_ports, this_test};

use crate::store::Node;

const TEST: &str = "a_store_is_restored_from_a_bucket_and_wrong_credentials_are_named";
const ROLE: &str = "S3_TEST_ROLE";
const LOCATION: &str = "s3://backups/shop/eu";
const IDENTITIES: &str = r#"{"identities": [{"name": "test", "credentials": [{"accessKey": "test", "secretKey": "right-secret"}],
    "actions": ["Admin", "Read", "List", "Write"]}]}"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_store_is_restored_from_a_bucket_and_wrong_credentials_are_named() {
    let folder = tempfile::tempdir().unwrap();
    match std::env::var(ROLE).as_deref() {
        Ok("right-secret") => return back_up_and_restore(folder.path()).await,
        Ok(_) => return be_refused().await,
        Err(_) => {}
    }
    let (_server, port) = start_server(folder.path()).await;
    for secret in ["right-secret", "wrong-secret"] {
        let [program, arguments @ ..] = this_test(TEST);
        let mut client = Command::new(program);
        client
            .args(arguments)
            .env_clear()
            .env(ROLE, secret)
            .env("AWS_ENDPOINT", format!("http://127.0.0.1:{port}"));
        client.envs([
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "test"),
            ("AWS_SECRET_ACCESS_KEY", secret),
        ]);
        assert!(client.status().unwrap().success(), "with the {secret}");
    }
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

/// Returns the port of its S3 gateway.
async fn start_server(folder: &Path) -> (Process, u16) {
    std::fs::write(folder.join("identities.json"), IDENTITIES).unwrap();
    let mut server = Command::new(std::env::var_os("WEED").expect("`WEED` names the program `weed`"));
    server.current_dir(folder).args(["server", "-ip=127.0.0.1", "-dir=.", "-master.volumeSizeLimitMB=16"]);
    server.args(["-s3", "-s3.config=identities.json", "-s3.port.iceberg=0", "-master.telemetry=false"]);
    let (ports, parts) = (free_ports::<8>().unwrap(), ["s3", "master", "volume", "filer"]);
    for (part, ports) in parts.into_iter().zip(ports.chunks(2)) {
        server.args([format!("-{part}.port={}", ports[0]), format!("-{part}.port.grpc={}", ports[1])]);
    }
    server.args(["-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"]);
    let server = Process::silent(&mut server).unwrap();
    eventually("the bucket exists", async || {
        create_bucket(ports[6]).is_ok_and(|answer| answer.contains(" 201 "))
    })
    .await;
    (server, ports[0])
}

/// A bucket is a folder of the server's filer.
fn create_bucket(port: u16) -> std::io::Result<String> {
    let mut filer = TcpStream::connect(("127.0.0.1", port))?;
    filer.write_all(b"POST /buckets/backups/ HTTP/1.0\r\nContent-Length: 0\r\n\r\n")?;
    std::io::read_to_string(filer)
}

async fn open(folder: &Path, settings: Settings) -> Node {
    let config = Config::builder("ash".parse().unwrap(), Insecure).listen("127.0.0.1:0".parse().unwrap());
    let kernel = Kernel::bind(config.build().unwrap()).await.unwrap();
    let me = kernel.local();
    Node::open(&kernel, &[(me.id, me.address)], folder, settings).await.unwrap()
}

async fn back_up_and_restore(folder: &Path) {
    let archive: Archive = LOCATION.parse().unwrap();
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
    node.host.abort();

    let (history, second) = (archive.history().await.unwrap(), folder.join("second"));
    let verified = history.verify(drop).await.unwrap();
    assert!(verified.damaged.is_empty() && verified.objects >= 6, "{verified:?}");
    history.restore(None, (&second, &"ash".parse().unwrap()), &Settings::default(), drop).await.unwrap();
    assert_eq!(open(&second, Settings::default()).await.get("tea").await.unwrap().value, "sencha");

    let beside: Archive = "s3://backups/shop/e".parse().unwrap();
    assert!(matches!(beside.history().await, Err(ArchiveError::Empty { .. })));
}

async fn be_refused() {
    let refusal = LOCATION.parse::<Archive>().unwrap().history().await.unwrap_err().to_string();
    assert!(refusal.contains("refused the credentials") && !refusal.contains("wrong-secret"), "{refusal}");
}
