//! Streams that are attached to a server.

use std::future::poll_fn;
use std::sync::{Arc, Mutex};

use futures_util::stream::{self, Stream, StreamExt};
use genserver::macros::server;
use genserver::{Attachment, Child, Cx, Exit, Info, LocalAddr, Stepped, Stop, Strategy, Supervisor, System};
use tokio::sync::mpsc;

use crate::common::{MS, SECOND, pass, settle};

type Numbers = std::pin::Pin<Box<dyn Stream<Item = u64> + Send>>;
type Log = Arc<Mutex<Vec<u64>>>;

/// In the log, the end of the stream.
const END: u64 = u64::MAX;

/// Logs the numbers of a stream, and takes a millisecond for each.
struct Reader {
    numbers: Option<Numbers>,
    attachment: Option<Attachment>,
    log: Log,
}

#[server]
impl Reader {
    fn new(numbers: impl Stream<Item = u64> + Send + 'static, log: &Log) -> Self {
        Self { numbers: Some(Box::pin(numbers)), attachment: None, log: Arc::clone(log) }
    }

    async fn init(&mut self, cx: &mut Cx<Self>) {
        let items = self.numbers.take().unwrap().map(|number| ReaderItem { number });
        self.attachment = Some(cx.attach_stream(items));
    }

    async fn info(&mut self, info: Info) {
        assert!(matches!(info, Info::StreamEnded(ended) if Some(ended) == self.attachment));
        self.log.lock().unwrap().push(END);
    }

    #[cast]
    async fn item(&mut self, number: u64) {
        self.log.lock().unwrap().push(number);
        pass(MS).await;
    }

    async fn detach(&mut self, cx: &mut Cx<Self>) {
        cx.detach_stream(self.attachment.unwrap());
    }

    async fn seven(&mut self) -> u64 {
        7
    }
}

async fn read(numbers: impl Stream<Item = u64> + Send + 'static) -> (LocalAddr<Reader>, Log) {
    let log = Log::default();
    (System::local().spawn("reader", Reader::new(numbers, &log)).mailbox(1).await.unwrap(), log)
}

/// An endless stream, which logs the numbers that are taken from it.
fn endless(taken: &Log) -> impl Stream<Item = u64> + use<> {
    let taken = Arc::clone(taken);
    stream::iter(0..).inspect(move |number| taken.lock().unwrap().push(*number))
}

fn entries(log: &Log) -> Vec<u64> {
    log.lock().unwrap().clone()
}

#[tokio::test(start_paused = true)]
async fn items_arrive_in_order_and_then_the_end() {
    let (reader, log) = read(stream::iter(0..3)).await;
    settle().await;
    assert_eq!(entries(&log), [0, 1, 2, END]);
    assert_eq!(reader.detach().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_silent_stream_uses_no_capacity_and_a_paused_server_takes_no_item() {
    let (sender, mut receiver) = mpsc::channel(1);
    let (reader, log) = read(stream::poll_fn(move |context| receiver.poll_recv(context))).await;
    settle().await;
    reader.try_cast(ReaderItem { number: 0 }).unwrap();
    settle().await;
    reader.pause();
    sender.try_send(1).unwrap();
    // Longer than the timeout of a cast.
    pass(60 * SECOND).await;
    assert!(sender.try_send(2).is_err());
    reader.resume();
    drop(sender);
    settle().await;
    assert_eq!(entries(&log), [0, 1, END]);
}

#[tokio::test(start_paused = true)]
async fn an_endless_stream_delays_no_call_or_stop_and_loses_no_item() {
    for (stop, exit) in [(Stop::graceful(SECOND), Exit::Shutdown), (Stop::Now, Exit::Killed)] {
        let taken = Log::default();
        let (reader, log) = read(endless(&taken)).await;
        settle().await;
        assert_eq!(reader.seven().timeout(5 * MS).await, Ok(7));
        assert_eq!(reader.stop(stop).await, exit);
        assert_eq!(Arc::strong_count(&taken), 1, "the stream is dropped");
        assert!(entries(&log).len() > 10);
        assert_eq!(entries(&log), entries(&taken));
    }
}

#[tokio::test(start_paused = true)]
async fn a_detached_stream_is_dropped_and_sends_nothing_more() {
    let taken = Log::default();
    let (reader, log) = read(endless(&taken)).await;
    settle().await;
    reader.detach().await.unwrap();
    assert_eq!(Arc::strong_count(&taken), 1);
    settle().await;
    assert_eq!(entries(&log), entries(&taken));
    reader.try_cast(ReaderItem { number: 0 }).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_panicking_stream_ends_its_server_whose_restart_attaches_a_new_one() {
    let system = System::local();
    let log = Log::default();
    let shared = Arc::clone(&log);
    let child = Child::new("reader", move || {
        let is_restart = !entries(&shared).is_empty();
        Reader::new(
            stream::iter(0..3).inspect(move |number| assert!(is_restart || *number < 2, "torn")),
            &shared,
        )
    });
    system.spawn("supervisor", Supervisor::new(Strategy::OneForOne).child(child)).await.unwrap();
    let first = system.whereis::<Reader>("reader").unwrap();
    assert_eq!(first.ended().await, Exit::Panicked { message: "torn".into() });
    settle().await;
    assert_eq!(entries(&log), [0, 1, 0, 1, 2, END]);
}

#[tokio::test(start_paused = true)]
async fn a_stream_may_call_its_own_server() {
    let system = System::local();
    let log = Log::default();
    let reader = system.addr::<Reader>(system.node(), "reader");
    let numbers = stream::once(async move { reader.seven().await.unwrap() });
    system.spawn("reader", Reader::new(numbers, &log)).await.unwrap();
    settle().await;
    assert_eq!(entries(&log), [7, END]);
}

#[tokio::test(start_paused = true)]
async fn a_stepped_server_has_a_turn_for_each_item() {
    let log = Log::default();
    let mut reader =
        Stepped::new(&System::local(), Reader::new(stream::iter(0..2), &log), "reader", ()).unwrap();
    poll_fn(|context| reader.poll_turn(context)).await.unwrap();
    assert!(reader.has_background());
    for _ in 0..3 {
        poll_fn(|context| reader.poll_stage_own(context)).await;
        poll_fn(|context| reader.poll_turn(context)).await.unwrap();
    }
    assert_eq!(entries(&log), [0, 1, END]);
}
