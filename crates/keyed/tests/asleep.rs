//! What a key takes of the heap while its server sleeps, counted exactly. With `--nocapture` it prints the figure.
#![expect(unsafe_code, reason = "a counting allocator is one")]

use std::alloc::{GlobalAlloc, Layout, System as Heap};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use genserver::{Config, Cx, GenServer, HandleCast, Outcome, Routes, System, Wire};
use keyed::{Kind, Members, Placement, PlacementId, Servers};
use netkernel::{Address, Cookie, Dispatch, Kernel, MemoryNetwork, NodeId, Noise};
use serde::{Deserialize, Serialize};

thread_local! {
    static BYTES: Cell<usize> = const { Cell::new(0) };
}

/// The system's allocator, counting for each thread. The test runs on one.
struct Counting;

// SAFETY: every request is handed to the system's allocator unchanged; the counter is a plain thread-local cell.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        BYTES.set(BYTES.get().wrapping_add(layout.size()));
        // SAFETY: the caller's promise, passed on.
        unsafe { Heap.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        BYTES.set(BYTES.get().wrapping_sub(layout.size()));
        // SAFETY: the caller's promise, passed on.
        unsafe { Heap.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static COUNTING: Counting = Counting;

/// The only node there is.
struct Alone(NodeId);

impl Placement for Alone {
    fn id(&self) -> PlacementId {
        PlacementId([1; 32])
    }

    fn owner(&self, _name: &str) -> Option<&NodeId> {
        Some(&self.0)
    }

    fn includes(&self, node: &NodeId) -> bool {
        *node == self.0
    }
}

#[derive(Serialize, Deserialize)]
struct Session(String);

impl Wire for Session {
    const TAG: &'static str = "session";
}

#[derive(Serialize, Deserialize)]
struct Touch;

impl Wire for Touch {
    const TAG: &'static str = "touch";
}

impl GenServer for Session {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<Touch>();
    }
}

impl HandleCast<Touch> for Session {
    async fn cast(&mut self, _: Touch, _cx: &mut Cx<Self>) -> Outcome {
        Outcome::Continue
    }
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_sleeping_key_takes_200_bytes_and_its_state() {
    let ash = NodeId::new("ash").unwrap();
    let config =
        netkernel::Config::builder(ash.clone(), Noise::new(&"0".repeat(64).parse::<Cookie>().unwrap()));
    let config = config.transport(MemoryNetwork::new().host("ash")).listen(Address::new("ash", 0).unwrap());
    let kernel = Kernel::bind(config.build().unwrap()).await.unwrap();
    let servers = Servers::new(System::new(Arc::new(kernel.clone()), Config::default()), 1);
    kernel.serve(Arc::new(servers.clone()) as Arc<dyn Dispatch>);
    servers.place(Members { placement: Arc::new(Alone(ash.clone())), present: BTreeSet::from([ash]) });
    let kind = Kind::new(|_: &str| Session("x".repeat(STATE_BYTES))).idle(Duration::from_secs(60));
    let sessions = servers.spawn("sessions", kind).unwrap();
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();

    sessions.key("first").cast(Touch).await.unwrap();
    tokio::time::sleep(Duration::from_secs(600)).await;
    let (bytes_before, tasks_before) = (BYTES.get(), tasks());
    for number in 0..KEYS {
        // In no order, as users come.
        let user = number * 7_919 % KEYS;
        sessions.key(format!("user:{user}")).cast(Touch).await.unwrap();
    }
    assert_eq!(tasks(), tasks_before + KEYS, "all servers run");
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!((tasks(), servers.counts().active), (tasks_before, KEYS + 1), "all sleep");
    let each = (BYTES.get() - bytes_before) / KEYS - STATE_BYTES;
    println!("a sleeping key takes {each} bytes and its state");
    assert!(each <= 200, "{each} bytes");
}

const KEYS: usize = 20_000;
const STATE_BYTES: usize = 100;
