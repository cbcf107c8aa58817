//! Two nodes dial each other at once: one session comes of it, whatever the delays of the connections.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use netkernel::{
    Address, BoxFuture, Connection, Listener, MemoryHost, MemoryNetwork, Net, Noise, PeerEvent, Security,
    Transport,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use crate::common::{SECOND, config, cookie, id, node, server, settle, start};
use crate::shim::{CAST, Shim, cast, define, frames, mark, put_varint};

/// The accepting end of a handshake, as the node `a`, up to the dialer's FINISH.
async fn asked(listener: &mut dyn Listener, session: u64) -> Shim {
    let connection = listener.accept().await.unwrap();
    let mut welcome = Shim::hello("a", 1);
    put_varint(&mut welcome, session);
    let noise = Noise::new(&cookie(false));
    let (channel, _hello) = noise.server(connection, welcome, &|| {}).await.unwrap();
    let mut shim = Shim { channel };
    shim.next_record().await.expect("FINISH");
    shim
}

/// `a` has the lower id. It refuses the dial of `z` for its own, or accepts it, as older kernels do. `z` answers the dial of
/// `a` when it knows which.
#[tokio::test(start_paused = true)]
async fn of_two_dials_that_cross_one_makes_the_session_and_no_message_is_lost() {
    for refuses in [true, false] {
        let network = MemoryNetwork::new();
        let mut z = node(&network, "z").await;
        let mut listener = network.host("a").bind(&"a:0".parse().unwrap()).await.unwrap();
        z.kernel.connect(&id("a"), &listener.local_address());
        z.kernel.try_cast(&id("a"), &server("x"), Bytes::from("of z")).unwrap();
        let mut events = z.kernel.events();
        let mut theirs = asked(&mut *listener, 77).await;
        let mut own = Shim::unconfirmed(&network, &z, "a", Shim::hello("a", 1)).await;
        let decides = async {
            settle().await;
            theirs.record(if refuses { &[3] } else { &[0, 0] }).await;
        };
        let (answer, ()) = tokio::join!(own.finish(), decides);
        assert_eq!(answer.unwrap(), if refuses { [0, 0].as_slice() } else { &[3] });
        let session = if refuses { &mut own } else { &mut theirs };
        if refuses {
            session.is_heard().await;
        }
        session.record(&[mark(&[]), define(1, "sink"), cast(1, b"of a")].concat()).await;
        assert_eq!(z.casts.recv().await.unwrap().1, "of a");
        let mut came = Vec::new();
        while came.is_empty() {
            let record = session.next_record().await.unwrap();
            came.extend(frames(&record).iter().filter(|it| it.kind == CAST).map(|cast| cast.body.to_vec()));
        }
        assert_eq!(came, [b"of z"]);
        let status = &z.kernel.peers()[0];
        assert_eq!((status.traffic.sessions, status.connected), (1, true));
        while let Ok(event) = tokio::time::timeout(SECOND / 100, events.recv()).await {
            let event = event.unwrap().unwrap();
            assert!(matches!(event, PeerEvent::Up { .. }), "{event:?}");
        }
    }
}

/// Each connection takes its own time, the same for all that is on it.
#[derive(Debug, Clone)]
pub(crate) struct Far {
    host: MemoryHost,
    way: Duration,
    jitter_us: u64,
    random: Arc<AtomicU64>,
    tasks: Arc<Mutex<JoinSet<()>>>,
}

impl Far {
    /// A host that is always so far from the others, one way.
    pub(crate) fn new(host: MemoryHost, way: Duration) -> Self {
        Self { host, way, jitter_us: 1, random: Arc::default(), tasks: Arc::default() }
    }

    fn takes(&self) -> Duration {
        let next = self
            .random
            .load(Ordering::Relaxed)
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        self.random.store(next, Ordering::Relaxed);
        self.way + Duration::from_micros((next >> 33) % self.jitter_us)
    }

    fn put_off(&self, connection: Connection) -> Connection {
        let takes = self.takes();
        let Connection { mut read, write, remote, .. } = connection;
        let (mut far, near) = tokio::io::duplex(1 << 20);
        let (sender, mut parts) = tokio::sync::mpsc::channel(10_000);
        self.tasks.lock().unwrap().spawn(async move {
            let mut buffer = vec![0; 65_536];
            while let Ok(bytes @ 1..) = read.read(&mut buffer).await {
                if sender.send((tokio::time::Instant::now() + takes, buffer[..bytes].to_vec())).await.is_err()
                {
                    return;
                }
            }
            let _gone = sender.send((tokio::time::Instant::now() + takes, Vec::new())).await;
        });
        self.tasks.lock().unwrap().spawn(async move {
            while let Some((at, part)) = parts.recv().await {
                tokio::time::sleep_until(at).await;
                if part.is_empty() || far.write_all(&part).await.is_err() {
                    return;
                }
            }
        });
        Connection::new(near, write, remote)
    }
}

impl Transport for Far {
    fn bind<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            Ok(Box::new(Hears(self.host.bind(address).await?, self.clone())) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async {
            tokio::time::sleep(2 * self.takes()).await;
            Ok(self.put_off(self.host.connect(address).await?))
        })
    }
}

#[derive(Debug)]
struct Hears(Box<dyn Listener>, Far);

impl Listener for Hears {
    fn local_address(&self) -> Address {
        self.0.local_address()
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async { Ok(self.1.put_off(self.0.accept().await?)) })
    }
}

/// Two kernels that start at about the same moment, some way apart, and cast to each other from the first moment on.
#[tier::slow]
#[tokio::test(start_paused = true)]
async fn nodes_that_start_together_keep_the_link_that_came_up_first() {
    let starts: u64 = 100;
    for (way_ms, jitter_us) in [(15, 500), (15, 5_000), (50, 10_000), (100, 1_000)] {
        let (mut downs, mut lost) = (0, 0);
        for seed in 0..starts {
            let network = MemoryNetwork::new();
            let random = Arc::new(AtomicU64::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
            let far = |name: &str| Far {
                host: network.host(name),
                way: Duration::from_millis(way_ms),
                jitter_us,
                random: Arc::clone(&random),
                tasks: Arc::default(),
            };
            let a = start(config(&network, "a", 1).transport(far("a"))).await;
            let z = start(config(&network, "z", 1).transport(far("z"))).await;
            let mut events = [a.kernel.events(), z.kernel.events()];
            // The higher id lets the lower go first by ten milliseconds: here it began that much earlier, and a little.
            z.connect(&a);
            tokio::time::sleep(
                Duration::from_micros(10_000 + (random.load(Ordering::Relaxed) >> 33) % (4_000 * way_ms))
                    - Duration::from_millis(5),
            )
            .await;
            a.connect(&z);
            let mut calls = Vec::new();
            for _ in 0..40 {
                tokio::time::sleep(Duration::from_millis(way_ms) / 5).await;
                for (from, to) in [(&a, &z), (&z, &a)] {
                    calls.push(from.kernel.call(&to.id(), &server("echo"), Bytes::from("x"), 5 * SECOND));
                }
            }
            for call in calls {
                lost += u64::from(call.await.is_err());
            }
            tokio::time::sleep(SECOND).await;
            for events in &mut events {
                while let Ok(event) = tokio::time::timeout(Duration::ZERO, events.recv()).await {
                    downs += u64::from(matches!(event.unwrap(), Some(PeerEvent::Down { .. })));
                }
            }
        }
        assert_eq!(
            (downs, lost),
            (0, 0),
            "links and calls, one way {way_ms} ms and up to {jitter_us} us more"
        );
    }
}
