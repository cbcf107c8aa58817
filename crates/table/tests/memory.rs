//! The resident memory of a key, which includes the gaps in the heap. The test needs a process of its own.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

use table::{Table, Tables};
use tokio::task::JoinSet;

#[tier::slow]
#[tokio::test]
async fn a_key_with_a_value_of_100_bytes_takes_less_than_550() {
    let tables = Tables::new(genserver::System::local(), None);
    let table = tables.table::<String>("sized").open().await.unwrap();
    // The first keys also allocate each partition's tree.
    write(&table, 0).await;
    let before = resident_bytes();
    write(&table, KEYS).await;
    let bytes = resident_bytes().saturating_sub(before) / KEYS;
    println!("a key takes {bytes} bytes");
    assert!(bytes < 550, "{bytes} bytes");
}

async fn write(table: &Table<String>, first: usize) {
    let writers = (0..WRITERS).map(|writer| {
        let table = table.clone();
        async move {
            for key in (first + writer..first + KEYS).step_by(WRITERS) {
                table.set(key.to_string(), "x".repeat(100)).await.expect("it is stored");
            }
        }
    });
    writers.collect::<JoinSet<_>>().join_all().await;
}

fn resident_bytes() -> usize {
    let statm = std::fs::read_to_string("/proc/self/statm").expect("Linux has it");
    statm.split_whitespace().nth(1).and_then(|pages| pages.parse::<usize>().ok()).expect("a number of pages")
        * PAGE_BYTES
}

const KEYS: usize = 16_000;
const WRITERS: usize = 64;
const PAGE_BYTES: usize = 4_096;
