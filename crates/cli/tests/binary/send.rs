//! `send`: files to a program's gen_server.

use clusterluck::genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Routes};
use clusterluck::netkernel::Cookie;
use clusterluck::{Cluster, SendFile};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::schemas::assert_valid;
use crate::support::{Place, Run, finished};
use crate::terminal::Terminal;

/// Takes files of any length but none, and says how many zeros they have.
struct Inbox;

impl GenServer for Inbox {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<SendFile>();
    }
}

impl HandleCall<SendFile> for Inbox {
    async fn call(
        &mut self,
        file: SendFile,
        reply: ReplyTo<Result<(), String>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        if file.bytes == 0 {
            return reply.send(Err("it is empty".into()));
        }
        if let Some(mut stream) = reply.open(Ok(())) {
            cx.spawn(async move {
                let Ok(bytes) = stream.collect(3_000_000).await else { return };
                assert_eq!(bytes.len() as u64, file.bytes);
                let zeros = bytes.iter().filter(|byte| **byte == 0).count();
                stream.write_all(format!("{}: {zeros}\n", file.name).as_bytes()).await.unwrap();
                stream.shutdown().await.unwrap();
            });
        }
        Outcome::Continue
    }
}

#[tokio::test]
async fn a_file_is_sent_to_a_gen_server() {
    let place = Place::new();
    let cookie = Cookie::read_file(place.cookie()).unwrap();
    let node = Cluster::builder("birch").cookie(cookie).start().await.unwrap();
    node.spawn("inbox", Inbox).await.unwrap();
    let port = node.address().port().to_string();
    let cookie = place.cookie().display().to_string();
    let options = ["-p", &port, "--cookie-file", &cookie, "send"];
    let file = |name: &str, bytes: usize| {
        let path = place.path().join(name);
        std::fs::write(&path, vec![0; bytes]).unwrap();
        path.display().to_string()
    };
    let (good, large, empty) = (file("good", 2_000_000), file("large", 9_000_000), file("empty", 0));
    let pipe = place.path().join("pipe").display().to_string();
    assert!(finished(Command::new("mkfifo").arg(&pipe)).await.success);
    let send = async |file: &str, to: &str| -> Run { place.run(&[&options[..], &[file, to]].concat()).await };

    let sent = send(&good, "birch:inbox").await.document();
    assert_valid("send", &sent);
    assert_eq!(
        (&sent["data"]["bytes"], &sent["data"]["said"]),
        (&json!(2_000_000), &json!("good: 2000000\n"))
    );

    for (file, to, wanted) in [
        (&*empty, "birch:inbox", "`inbox` rejected the file: it is empty"),
        (&large, "birch:inbox", "more than the limit of 3000000 bytes"),
        (&good, "birch:nobody", "`birch` has no gen_server `nobody`"),
        (&good, "ash:inbox", "cannot reach `ash`"),
        ("/nowhere", "birch:inbox", "cannot open /nowhere"),
        ("/", "birch:inbox", "/ is not a file"),
        (&pipe, "birch:inbox", "pipe is not a file"),
    ] {
        let failure = send(file, to).await.failure();
        assert!(failure.contains(wanted), "{to}: {failure}");
    }

    let mut command = place.binary();
    let mut terminal = Terminal::run(command.args(options).args([&*good, "birch:inbox"]));
    terminal.until(" of 2.0 MB").await;
    terminal.until("sent 2.0 MB to `inbox`").await;
    terminal.until("good: 2000000").await;
}
