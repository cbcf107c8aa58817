//! Replays the committed inputs of the fuzz target.

#[path = "../decoders/mod.rs"]
mod decoders;

#[test]
fn a_forged_file_is_read_or_rejected() {
    testkit::corpus::replay("sorted_file", decoders::file);
}

#[test]
fn no_forged_byte_makes_a_reader_panic_or_hang() {
    let file = crate::golden::FORMAT_1;
    let forged = |at: usize, mask: u8| [&file[..at], &[file[at] ^ mask], &file[at + 1..]].concat();
    let accepted = (0..file.len()).flat_map(|at| [1, 0x80].map(|mask| decoders::file(&forged(at, mask))));
    assert!(accepted.filter(|is_accepted| !is_accepted).count() > file.len() / 4);
}
