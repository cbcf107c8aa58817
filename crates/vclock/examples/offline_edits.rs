//! A phone edits a note offline while a laptop changes it. Only the server is an actor, so the clock stays small.
//!
//! `cargo run -p clusterluck-vclock --example offline_edits`

use std::error::Error;

use vclock::{DvvSet, VClock};

type Note = DvvSet<String, String>;

/// The reply to each request. A device stores both fields together.
struct Reply {
    texts: Vec<String>,
    token: String,
}

fn get(note: &Note) -> Reply {
    Reply { texts: note.values().cloned().collect(), token: note.context().to_token() }
}

/// Replaces the texts that the device had read, and keeps all others.
fn put(note: &mut Note, token: &str, text: &str) -> Result<Reply, Box<dyn Error>> {
    // `meet` drops events that this server has not seen, so a device cannot enlarge the clock.
    let read = VClock::from_token(token)?.meet(note.context());
    note.write(&read, text.to_owned(), "server-1".to_owned())?;
    Ok(get(note))
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut note = Note::new();
    let laptop = get(&note);
    let laptop = put(&mut note, &laptop.token, "bread")?;

    // The phone reads the note and goes offline. Meanwhile the laptop changes it.
    let phone = get(&note);
    put(&mut note, &laptop.token, "bread, wine")?;

    // The phone reconnects, and sends its edit with its old token. Both edits are kept.
    let phone = put(&mut note, &phone.token, "bread, apples")?;
    assert_eq!(phone.texts, ["bread, wine", "bread, apples"]);

    // The phone merges them. Its new token covers both, so the result replaces them.
    let phone = put(&mut note, &phone.token, "bread, wine, apples")?;
    assert_eq!(phone.texts, ["bread, wine, apples"]);

    println!("{:?}, with the token {}", phone.texts, phone.token);
    Ok(())
}
