//! A cluster with the certificates that the guide makes.

use std::time::Duration;

use clusterluck::netkernel::Cookie;
use tokio::process::Command;

use crate::guide::read;
use crate::support::{Place, eventually};

/// Makes the certificates of the guide, by its own commands.
async fn make_certificates(place: &Place) {
    let page = read("docs/pages/security.md");
    let (_, script) = page.split_once("```sh\n").expect("the page has a block of commands");
    let (script, _) = script.split_once("```").unwrap();
    let made = Command::new("sh").args(["-ec", script]).current_dir(place.path()).output().await.unwrap();
    assert!(made.status.success(), "is there an OpenSSL 3? {}", String::from_utf8_lossy(&made.stderr));
}

#[tokio::test]
async fn nodes_with_certificates_are_a_cluster_and_others_are_told_what_they_lack() {
    let place = Place::new();
    make_certificates(&place).await;
    let folder = |name: &str| place.path().join(name).display().to_string();
    let (ash, operator) = (folder("ash"), folder("operator"));
    for file in ["ca.crt", "tls.crt", "tls.key"].map(|name| place.path().join("ash").join(name)) {
        let from_windows =
            format!("\u{feff}{}", std::fs::read_to_string(&file).unwrap().replace('\n', "\r\n"));
        std::fs::write(file, from_windows).unwrap();
    }
    let first = place.node("ash", &["--tls", &ash]).await;
    let meet = format!("--meet=127.0.0.1:{}", first.port);
    let birch = place.node("birch", &["--tls", &folder("birch"), &meet]).await;
    let _cedar = place.node("cedar", &["--tls", &folder("cedar"), &meet]).await;
    for node in [&first, &birch] {
        eventually("the three are one ring", async || {
            node.data(&["nodes", "--tls", &operator]).await.as_array().unwrap().len() == 3
        })
        .await;
    }
    let cookie = Cookie::read_file(place.cookie()).unwrap();
    let client = clusterluck::Client::builder().cookie(cookie).tls(&operator);
    let client = client.seed(format!("127.0.0.1:{}", birch.port)).within(Duration::from_secs(30));
    assert_eq!(client.connect().await.unwrap().ring().len(), 3);

    // The file gets as far as the node, which has no use for it.
    let file = place.private_file("file", "some bytes").display().to_string();
    let sent = first.run(&["--text", "--tls", &operator, "send", &file, "birch:nobody"]).await;
    assert!(sent.err.contains("`birch` has no gen_server `nobody`"), "{}", sent.err);

    let without = first.run(&["--text", "nodes"]).await;
    let said = format!(
        "the node at 127.0.0.1:{} uses TLS: give --tls the folder of a certificate, or set CLUSTERLUCK_TLS",
        first.port
    );
    assert!(!without.success && without.err.contains(&said), "{}", without.err);
    let dogwood = place.node("dogwood", &[&meet]).await;
    let alone = dogwood.ready["data"]["alone"].as_str().unwrap();
    assert!(alone.contains("the peer uses TLS, this node the cookie without TLS"), "{alone}");
    let with = dogwood.run(&["--text", "--tls", &operator, "nodes"]).await;
    assert!(!with.success && with.err.contains("does not use TLS: omit --tls"), "{}", with.err);
}

#[tokio::test]
async fn a_node_without_its_certificate_says_what_is_missing() {
    let place = Place::new();
    make_certificates(&place).await;
    let start = async |id: &str, tls: &str| {
        let (cookie, tls) = (place.cookie(), place.path().join(tls).display().to_string());
        let run = place
            .run(&["--text", "--cookie-file", cookie.to_str().unwrap(), "start", id, "--tls", &tls])
            .await;
        assert!(!run.success);
        run.err
    };
    let missing = start("ash", "nowhere").await;
    assert!(missing.contains("give --tls a folder with tls.crt, tls.key and ca.crt"), "{missing}");
    let of_another = start("ash", "birch").await;
    assert!(of_another.contains("`ash` must be among its subject alternative names"), "{of_another}");
    let of_an_operator = start("operator", "operator").await;
    assert!(of_an_operator.contains("it does not name this node"), "{of_an_operator}");
    let unnamed = start("no host", "ash").await;
    assert!(unnamed.contains("with TLS, a node id must be a host name"), "{unnamed}");
}
