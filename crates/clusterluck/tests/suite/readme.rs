//! The program in the repository's README is the compiled example, to the letter.

#[test]
fn the_pages_show_the_examples_that_compile() {
    for (page, example) in [
        ("README.md", include_str!("../../examples/survivor.rs")),
        ("docs/pages/apps.md", include_str!("../../examples/laptop.rs")),
    ] {
        // A published package does not contain the repository's pages.
        let Ok(text) = std::fs::read_to_string(format!("{}/../../{page}", env!("CARGO_MANIFEST_DIR"))) else {
            return;
        };
        let (title, program) = example.split_once("\n\n").expect("a title line, then the program");
        assert!(text.contains(&format!("\n{program}```")), "{page} differs from its example: {title}");
    }
}
