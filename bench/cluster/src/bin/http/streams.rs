//! Server-sent events, all from one node.

use clusterluck_bench_cluster::load::median;
use clusterluck_bench_cluster::objects::Connection;
use clusterluck_bench_cluster::pairs::{alternate, print_pairs};
use clusterluck_bench_cluster::{Failure, PATIENCE};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::program;

pub async fn measure() -> Result<(), Failure> {
    many().await?;
    println!("from a call to its event of {LARGE} bytes, beside {STALLED} readers of that log that stall");
    print_pairs(["with them", "alone"], "ms", &alternate(3, [STALLED, 0], delay).await?);
    Ok(())
}

/// Each stream must get each entry of its room, in order.
async fn many() -> Result<(), Failure> {
    let (nodes, ports) = program::start(&std::env::current_exe()?).await?;
    let (node, port) = (&nodes.processes[0], ports[0].listed);
    println!("a node's memory with {STREAMS} streams of {ROOMS} logs\n  before: {} MB", node.resident_mb());
    let mut streams = Vec::new();
    for number in 0..STREAMS {
        streams.push(Stream::open(port, number % ROOMS).await?);
    }
    println!("  open: {} MB", node.resident_mb());
    let (mut writer, began) = (Connection::open(port).await?, Instant::now());
    for entry in 1..=60 {
        let text = format!("{entry:0100}");
        for room in 0..ROOMS {
            say(&mut writer, room, &text).await?;
        }
        for stream in &mut streams {
            stream.expect(&text).await?;
        }
        if entry % 20 == 0 {
            println!(
                "  after {} events in {:.0?}: {} MB",
                entry * STREAMS,
                began.elapsed(),
                node.resident_mb()
            );
        }
    }
    Ok(())
}

/// The median in milliseconds. The entries are many times what a socket's buffers hold.
async fn delay(stalled: usize) -> Result<f64, Failure> {
    let (nodes, ports) = program::start(&std::env::current_exe()?).await?;
    let port = ports[0].listed;
    let mut streams = Vec::new();
    for _ in 0..=stalled {
        streams.push(Stream::open(port, 0).await?);
    }
    let (mut writer, mut delays) = (Connection::open(port).await?, Vec::new());
    let began = Instant::now();
    for entry in 0..1_000 {
        let (text, called) = (format!("{entry:0LARGE$}"), Instant::now());
        say(&mut writer, 0, &text).await?;
        streams[0].expect(&text).await?;
        delays.push(called.elapsed().as_secs_f64() * 1e3);
    }
    let (typical, slowest) = (median(&mut delays), delays[delays.len() - 1]);
    let memory = nodes.processes[0].resident_mb();
    println!(
        "  {stalled} stall for {:.0?}: the slowest event takes {slowest:.0} ms, and the node has {memory} MB",
        began.elapsed()
    );
    Ok(typical)
}

async fn say(writer: &mut Connection, room: usize, text: &str) -> Result<(), Failure> {
    writer.post(&format!("/servers/rooms/{room}/say"), &format!(r#"{{"text":"{text}"}}"#)).await
}

struct Stream(BufReader<TcpStream>);

impl Stream {
    async fn open(port: u16, room: usize) -> Result<Self, Failure> {
        let mut this = Self(BufReader::new(TcpStream::connect(("127.0.0.1", port)).await?));
        let request = format!("GET /servers/rooms/{room}/lines HTTP/1.1\r\nHost: localhost\r\n\r\n");
        this.0.write_all(request.as_bytes()).await?;
        this.field("retry:").await?;
        Ok(this)
    }

    async fn expect(&mut self, text: &str) -> Result<(), Failure> {
        let data = self.field("data:").await?;
        if data.trim_matches('"') == text {
            Ok(())
        } else {
            Err(format!("an unexpected event: {data:.300}").into())
        }
    }

    /// Skips to the next line with this name. An event is one chunk, so no size of a chunk interrupts a line.
    async fn field(&mut self, name: &str) -> Result<String, Failure> {
        let mut line = String::new();
        while timeout(PATIENCE, self.0.read_line(&mut line)).await?? > 0 {
            if let Some(value) = line.strip_prefix(name) {
                return Ok(value.trim().to_owned());
            }
            line.clear();
        }
        Err("a stream has ended".into())
    }
}

const STREAMS: usize = 5_000;
const ROOMS: usize = 100;
const STALLED: usize = 100;
const LARGE: usize = 32_000;
