//! Byte streams between two nodes: what arrives, how they end, and that nobody else is disturbed.

use std::time::Duration;

use bytes::Bytes;
use netkernel::{ByteStream, CallError, MemoryNetwork, Net, Refusal, Role, StreamError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::common::{SECOND, TestNode, config, id, node, server, settle, start};

/// The caller's end and the server's of a new stream.
async fn open(from: &TestNode, to: &mut TestNode) -> (ByteStream, ByteStream) {
    let opening = from.kernel.open(&to.id(), &server("hold"), Bytes::from("what"), SECOND);
    let answering = async { to.held.recv().await.unwrap().open(Bytes::from("that")).expect("a stream") };
    let (opened, there) = tokio::join!(opening, answering);
    let (reply, here) = opened.unwrap();
    assert_eq!(reply, "that");
    (here.expect("a stream"), there)
}

pub(crate) async fn connected(network: &MemoryNetwork) -> (TestNode, TestNode) {
    let (a, b) = (node(network, "a").await, node(network, "b").await);
    a.connect(&b);
    b.connect(&a);
    a.echo(&b, "up").await.unwrap();
    (a, b)
}

/// Why the next read fails.
pub(crate) async fn broken(stream: &mut ByteStream) -> StreamError {
    let error = stream.read_to_end(&mut Vec::new()).await.expect_err("the stream is broken");
    StreamError::of(&error).expect("the error of a stream").clone()
}

#[tokio::test(start_paused = true)]
async fn each_direction_carries_its_bytes_and_ends_by_itself() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    let (mut here, mut there) = open(&a, &mut b).await;
    let sent: Vec<u8> = (0..3_000_000_u32).map(|place| (place % 251) as u8).collect();
    let upload = async {
        here.write_all(&sent).await.unwrap();
        here.shutdown().await.unwrap();
        assert_eq!(here.write_all(b"x").await.unwrap_err().kind(), std::io::ErrorKind::BrokenPipe);
    };
    let (received, ()) = tokio::join!(there.collect(sent.len()), upload);
    assert!(received.unwrap() == sent, "bytes were lost or changed");
    there.write_all(b"all of it").await.unwrap();
    there.shutdown().await.unwrap();
    drop(there);
    assert_eq!(here.collect(100).await.unwrap(), "all of it");
}

#[tokio::test(start_paused = true)]
async fn chunks_of_any_size_arrive_in_order() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    let (mut here, mut there) = open(&a, &mut b).await;
    let sizes = [1, 65_536, 64_900, 3, 0, 16_384, 500_000, 64_000, 900, 70_000].repeat(5);
    let total = sizes.iter().sum::<usize>();
    let pattern: Bytes = (0..total).map(|place| (place % 251) as u8).collect();
    let upload = async {
        let mut rest = pattern.clone();
        for size in sizes {
            here.write_chunk(rest.split_to(size)).await.unwrap();
        }
        here.shutdown().await.unwrap();
    };
    let download = async {
        let mut read_bytes = 0;
        while let Some(chunk) = there.read_chunk().await.unwrap() {
            assert!(chunk == pattern[read_bytes..read_bytes + chunk.len()], "bytes were lost or changed");
            read_bytes += chunk.len();
        }
        assert_eq!(read_bytes, total);
    };
    tokio::join!(upload, download);
}

/// A server may write first, and the caller need not.
#[tokio::test(start_paused = true)]
async fn a_reply_may_be_a_stream() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    let (mut here, mut there) = open(&a, &mut b).await;
    let download = async {
        there.write_all(&[7; 500_000]).await.unwrap();
        there.shutdown().await.unwrap();
    };
    let (received, ()) = tokio::join!(here.collect(500_000), download);
    assert!(received.unwrap() == vec![7; 500_000]);
}

#[tokio::test(start_paused = true)]
async fn a_node_opens_a_stream_to_itself() {
    let network = MemoryNetwork::new();
    let mut a = node(&network, "a").await;
    let opening = a.kernel.open(&id("a"), &server("hold"), Bytes::new(), SECOND);
    let mut there = a.held.recv().await.unwrap().open(Bytes::new()).expect("a stream");
    let mut here = opening.await.unwrap().1.expect("a stream");
    let upload = async {
        here.write_all(&[7; 500_000]).await.unwrap();
        here.shutdown().await.unwrap();
    };
    let (received, ()) = tokio::join!(there.collect(500_000), upload);
    assert!(received.unwrap() == vec![7; 500_000]);
    there.abort("no more");
    assert_eq!(broken(&mut here).await, StreamError::Aborted { reason: "no more".into() });
}

#[tokio::test(start_paused = true)]
async fn either_end_gives_up_and_the_other_learns_why() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    for server_gives_up in [false, true] {
        let (mut here, there) = open(&a, &mut b).await;
        here.write_all(b"some").await.unwrap();
        let (gives_up, mut learns) = if server_gives_up { (there, here) } else { (here, there) };
        gives_up.abort("the disk is full\n");
        assert_eq!(broken(&mut learns).await, StreamError::Aborted { reason: "the disk is full ".into() });
        let (here, mut there) = open(&a, &mut b).await;
        drop(here);
        assert_eq!(broken(&mut there).await, StreamError::Dropped);
    }
    // At once, before the caller has the reply.
    let opening = a.kernel.open(&b.id(), &server("hold"), Bytes::new(), SECOND);
    drop(b.held.recv().await.unwrap().open(Bytes::new()));
    assert_eq!(broken(&mut opening.await.unwrap().1.expect("a stream")).await, StreamError::Dropped);
}

#[tokio::test(start_paused = true)]
async fn an_endless_stream_is_collected_up_to_a_limit() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    let (mut here, mut there) = open(&a, &mut b).await;
    let endless = async { while here.write_all(&[0; 10_000]).await.is_ok() {} };
    let (collected, ()) = tokio::join!(there.collect(1_000_000), endless);
    assert_eq!(collected, Err(StreamError::TooLarge { max: 1_000_000 }));
    assert!(matches!(broken(&mut here).await, StreamError::Aborted { .. }));
}

/// A writer whose reader stands still waits, with little under way, and others go on. At last the stream is idle for too long.
#[tokio::test(start_paused = true)]
async fn a_reader_that_stands_still_stops_its_writer_alone() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    let (mut here, mut there) = open(&a, &mut b).await;
    let mut written = 0;
    let writing = async {
        loop {
            match here.write(&[0; 1_000]).await {
                Ok(bytes) => written += bytes,
                Err(error) => return StreamError::of(&error).cloned(),
            }
        }
    };
    let others = async {
        for _call in 0..100 {
            a.echo(&b, "undisturbed").await.unwrap();
        }
    };
    let begun = tokio::time::Instant::now();
    let (error, ()) = tokio::join!(writing, others);
    assert_eq!(error, Some(StreamError::Idle));
    assert!((30..32).contains(&begun.elapsed().as_secs()), "{:?}", begun.elapsed());
    assert!(written < 512 * 1_024, "{written} bytes were taken that nobody reads");
    assert_eq!(broken(&mut there).await, StreamError::Idle);
}

/// What was finished and let go of is sent for as long as the other end reads it.
#[tokio::test(start_paused = true)]
async fn a_stream_that_its_writer_has_left_does_not_wait_for_ever() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    for reads in [true, false] {
        let (mut here, mut there) = open(&a, &mut b).await;
        here.write_all(&[7; 200_000]).await.unwrap();
        here.shutdown().await.unwrap();
        drop(here);
        if reads {
            assert_eq!(there.collect(200_000).await.unwrap().len(), 200_000);
        } else {
            tokio::time::sleep(40 * SECOND).await;
            assert_eq!(broken(&mut there).await, StreamError::Idle);
        }
    }
}

/// Less than the writer is told of at once, for longer than it would wait for an idle reader.
#[tokio::test(start_paused = true)]
async fn a_slow_reader_is_not_idle() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    let (mut here, mut there) = open(&a, &mut b).await;
    let total = 12_000_000;
    let upload = async {
        here.write_all(&vec![7; total]).await.unwrap();
        here.shutdown().await.unwrap();
    };
    let slowly = async {
        let mut piece = [0; 100];
        for _second in 0..100 {
            there.read_exact(&mut piece).await.unwrap();
            tokio::time::sleep(SECOND).await;
        }
        let mut read_bytes = 100 * piece.len();
        // The window grows, and the reader is slow again.
        while let Some(chunk) = there.read_chunk().await.unwrap() {
            read_bytes += chunk.len();
            if (8_000_000..9_000_000).contains(&read_bytes) {
                tokio::time::sleep(10 * SECOND).await;
            }
        }
        assert_eq!(read_bytes, total);
    };
    tokio::join!(upload, slowly);
}

#[tokio::test(start_paused = true)]
async fn a_stream_in_use_is_never_idle() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    let (mut here, mut there) = open(&a, &mut b).await;
    there.set_idle_timeout(10 * SECOND);
    let slowly = async {
        for _byte in 0..10 {
            tokio::time::sleep(9 * SECOND).await;
            here.write_all(b"x").await.unwrap();
        }
        tokio::time::sleep(11 * SECOND).await;
    };
    let mut read = Vec::new();
    let (end, ()) = tokio::join!(there.read_to_end(&mut read), slowly);
    assert_eq!(StreamError::of(&end.unwrap_err()), Some(&StreamError::Idle));
    assert_eq!(read.len(), 10);
}

/// The other end may be patient, and this one may have had nothing to say.
#[tokio::test(start_paused = true)]
async fn a_pause_before_a_wait_is_no_idle_time() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    let (mut here, mut there) = open(&a, &mut b).await;
    there.set_idle_timeout(600 * SECOND);
    let answers = async {
        while let Some(chunk) = there.read_chunk().await.unwrap() {
            tokio::time::sleep(20 * SECOND).await;
            there.write_chunk(chunk).await.unwrap();
        }
    };
    let asks = async {
        for _question in 0..3 {
            tokio::time::sleep(40 * SECOND).await;
            here.write_all(b"?").await.unwrap();
            assert_eq!(here.read_chunk().await.unwrap().unwrap(), "?");
        }
        tokio::time::sleep(40 * SECOND).await;
        // More than is taken at once: the writer waits.
        here.write_all(&[0; 300_000]).await.unwrap();
        here.abort("enough");
    };
    tokio::select! {
        () = answers => unreachable!("the stream has no end"),
        () = asks => {}
    }
}

/// A read that was given up is no wait that goes on.
#[tokio::test(start_paused = true)]
async fn a_question_after_a_pause_has_its_time_though_a_read_was_given_up_before() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    let (mut here, mut there) = open(&a, &mut b).await;
    tokio::time::timeout(SECOND, here.read_chunk()).await.expect_err("nothing was written");
    tokio::time::sleep(40 * SECOND).await;
    let asks = async {
        here.write_all(b"?").await.unwrap();
        here.read_chunk().await
    };
    let answers = async {
        let question = there.read_chunk().await?;
        there.write_chunk(question.unwrap()).await
    };
    assert_eq!(tokio::join!(asks, answers), (Ok(Some("?".into())), Ok(())));
}

/// Asked, opened, in mid-stream, with one direction ended: both ends learn it, and the next session has streams as well.
#[tokio::test(start_paused = true)]
async fn a_link_cut_in_any_phase_ends_its_streams() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    let cut = async |a: &TestNode| {
        network.reset("a", "b");
        settle().await;
        a.kernel.call(&b_id(), &server("echo"), Bytes::new(), 10 * SECOND).await.unwrap();
    };
    let opening = a.kernel.open(&b.id(), &server("hold"), Bytes::new(), 60 * SECOND);
    let asked = b.held.recv().await.unwrap();
    cut(&a).await;
    assert_eq!(opening.await.unwrap_err(), CallError::LinkDown);
    assert!(asked.open(Bytes::new()).is_none());
    for phase in 0..3 {
        let (mut here, mut there) = open(&a, &mut b).await;
        if phase > 0 {
            here.write_all(b"some").await.unwrap();
        }
        if phase > 1 {
            here.shutdown().await.unwrap();
            assert_eq!(there.collect(4).await.unwrap(), "some");
        }
        cut(&a).await;
        assert_eq!(broken(&mut here).await, StreamError::LinkDown, "in phase {phase}");
        let error = there.write_all(b"x").await.unwrap_err();
        assert_eq!(StreamError::of(&error), Some(&StreamError::LinkDown), "in phase {phase}");
    }
    let (mut here, mut there) = open(&a, &mut b).await;
    here.shutdown().await.unwrap();
    assert_eq!(there.collect(0).await.unwrap(), "");
}

#[tokio::test(start_paused = true)]
async fn caller_and_server_need_not_agree_on_a_stream() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    // The server opens one that the caller does not take: it has the reply.
    let call = a.kernel.call(&b.id(), &server("hold"), Bytes::new(), SECOND);
    assert!(b.held.recv().await.unwrap().open(Bytes::from("reply")).is_none());
    assert_eq!(call.await.unwrap(), "reply");
    // The caller takes one that the server does not open.
    let opening = a.kernel.open(&b.id(), &server("echo"), Bytes::from("reply"), SECOND);
    assert!(matches!(opening.await, Ok((reply, None)) if reply == "reply"));
    let opening = a.kernel.open(&b.id(), &server("nobody"), Bytes::new(), SECOND);
    assert_eq!(opening.await.unwrap_err(), CallError::Refused(Refusal::NoProc));
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_takes_its_stream_back() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    let opening = a.kernel.open(&b.id(), &server("hold"), Bytes::new(), SECOND);
    let responder = b.held.recv().await.unwrap();
    // Both on their way at once: the reply, and the news that nobody waits.
    let there = responder.open(Bytes::new());
    drop(opening);
    assert_eq!(broken(&mut there.expect("a stream")).await, StreamError::Dropped);
}

#[tokio::test(start_paused = true)]
async fn a_session_has_so_many_streams_and_a_place_is_given_back() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    let mut open_ones = Vec::new();
    for _stream in 0..256 {
        open_ones.push(open(&a, &mut b).await);
    }
    let again = || a.kernel.open(&b_id(), &server("hold"), Bytes::new(), SECOND);
    assert_eq!(again().await.unwrap_err(), CallError::Busy { node: b_id() });
    open_ones.pop();
    settle().await;
    open(&a, &mut b).await;
}

/// Places are taken when calls are made, and not when they are answered: whoever gets none learns it before a server does anything.
#[tokio::test(start_paused = true)]
async fn of_too_many_openings_at_once_the_rest_fail_at_their_callers() {
    let network = MemoryNetwork::new();
    let (mut a, mut b) = connected(&network).await;
    let opening = |from: &TestNode, to: &TestNode| {
        from.kernel.open(&to.id(), &server("hold"), Bytes::new(), 10 * SECOND)
    };
    let openings: Vec<_> = (0..400).flat_map(|_| [opening(&a, &b), opening(&b, &a)]).collect();
    let mut servers = Vec::new();
    for _call in 0..256 {
        servers.push(a.held.recv().await.unwrap().open(Bytes::new()));
        servers.push(b.held.recv().await.unwrap().open(Bytes::new()));
    }
    let (mut streams, mut busy) = (Vec::new(), 0);
    for opening in openings {
        match opening.await {
            Ok((_, Some(stream))) => streams.push(stream),
            Err(CallError::Busy { .. }) => busy += 1,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!((streams.len(), busy), (512, 288));
    assert!(servers.iter().all(Option::is_some));
}

/// However a call ends that might have opened a stream.
#[tokio::test(start_paused = true)]
async fn a_call_that_opens_no_stream_gives_its_place_back() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    for _round in 0..100 {
        let opening = |name| a.kernel.open(&b_id(), &server(name), Bytes::new(), SECOND);
        let (left, answered, refused, late) =
            (opening("hold"), opening("echo"), opening("nobody"), opening("hold"));
        drop(left);
        assert!(matches!(answered.await, Ok((_, None))));
        assert_eq!(refused.await.unwrap_err(), CallError::Refused(Refusal::NoProc));
        assert!(matches!(late.await, Err(CallError::Timeout { .. })));
        settle().await;
        while let Ok(responder) = b.held.try_recv() {
            assert!(responder.open(Bytes::new()).is_none());
        }
    }
    open(&a, &mut b).await;
}

/// The server's end counts for as long as the server has it.
#[tokio::test(start_paused = true)]
async fn a_server_that_keeps_its_streams_is_overloaded() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    let mut servers = Vec::new();
    for _stream in 0..256 {
        servers.push(open(&a, &mut b).await.1);
    }
    let again = || a.kernel.open(&b_id(), &server("hold"), Bytes::new(), SECOND);
    assert_eq!(again().await.unwrap_err(), CallError::Refused(Refusal::Overloaded));
    servers.pop();
    open(&a, &mut b).await;
}

fn b_id() -> netkernel::NodeId {
    id("b")
}

/// A command line's calls to servers are refused, with a stream or without.
#[tokio::test(start_paused = true)]
async fn the_control_role_opens_no_stream_to_a_server() {
    let network = MemoryNetwork::new();
    let b = node(&network, "b").await;
    let operator = start(config(&network, "operator", 1).role(Role::Control)).await;
    operator.connect(&b);
    let opening = operator.kernel.open(&b.id(), &server("hold"), Bytes::new(), SECOND);
    assert_eq!(opening.await.unwrap_err(), CallError::Refused(Refusal::NotAllowed));
}

/// A shutdown waits for no stream.
#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_the_streams() {
    let network = MemoryNetwork::new();
    let (a, mut b) = connected(&network).await;
    let (mut here, mut there) = open(&a, &mut b).await;
    let begun = tokio::time::Instant::now();
    a.kernel.shutdown(60 * SECOND).await;
    assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
    assert_eq!(broken(&mut here).await, StreamError::LinkDown);
    assert_eq!(broken(&mut there).await, StreamError::LinkDown);
}
