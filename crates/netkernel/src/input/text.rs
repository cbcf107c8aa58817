//! Text files: UTF-8, or UTF-16 with a byte-order mark.

use encoding_rs::{DecoderResult, UTF_8};
use thiserror::Error;
use zeroize::Zeroizing;

/// The input is binary, or in another encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("line {line} is not UTF-8 or UTF-16 text: save it as UTF-8")]
pub struct NotText {
    line: usize,
}

/// The text of a whole input, without its mark. It is zeroed on drop and leaves no copy in memory, so the input may be a secret.
///
/// # Errors
///
/// [`NotText`], also for a NUL. UTF-32 and unmarked UTF-16 would otherwise pass as another text.
pub fn decode(input: &[u8]) -> Result<Zeroizing<String>, NotText> {
    let mut decoder = UTF_8.new_decoder();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(input.len());
    let mut text = Zeroizing::new(String::with_capacity(capacity.expect("the input fits in memory")));
    let (result, _) = decoder.decode_to_string_without_replacement(input, &mut text, true);
    match text.find('\0') {
        None if result == DecoderResult::InputEmpty => Ok(text),
        nul => Err(NotText { line: text[..nul.unwrap_or(text.len())].split('\n').count() }),
    }
}

/// The text in each encoding that is read.
#[cfg(test)]
pub(crate) fn as_saved(text: &str) -> [Vec<u8>; 4] {
    let marked = format!("\u{feff}{text}");
    [
        text.into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        marked.into_bytes(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_gives_the_same_text_with_its_line_ends() {
        for text in ["", "a", "caf\u{e9}\r\n\r\u{ff21}\u{a0d} \u{1f511}\n\u{feff}in\u{fffd}side"] {
            for file in as_saved(text) {
                assert_eq!(*decode(&file).unwrap(), text, "{file:?}");
            }
        }
    }

    #[test]
    fn invalid_input_is_rejected_with_its_line() {
        // Latin-1, half a character, NUL, half a unit, and each half of a surrogate pair.
        for file in [
            &b"a\ncaf\xe9"[..],
            b"a\n\xef\xbb",
            b"a\nb\0\n\xe9",
            b"\xff\xfea\0\n\0b",
            b"\xff\xfea\0\n\0\x3d\xd8b\0",
            b"\xff\xfea\0\n\0\x11\xdd",
        ] {
            assert_eq!(decode(file).err(), Some(NotText { line: 2 }), "{file:?}");
        }
    }

    #[test]
    fn utf_32_and_unmarked_utf_16_are_rejected() {
        let utf_16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter("secret".encode_utf16().flat_map(unit));
        let mut files = vec![utf_16(u16::to_le_bytes), utf_16(u16::to_be_bytes)];
        for text in ["secret", "\u{feff}secret"] {
            files.push(text.chars().map(u32::from).flat_map(u32::to_le_bytes).collect());
            files.push(text.chars().map(u32::from).flat_map(u32::to_be_bytes).collect());
        }
        for file in files {
            assert_eq!(decode(&file).err(), Some(NotText { line: 1 }), "{file:?}");
        }
    }
}
