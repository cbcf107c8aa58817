//! Text as editors and shells save it, converted to UTF-8 whose lines end with `\n`.
//!
//! - The input is UTF-8, UTF-16 or UTF-32. A byte-order mark decides, or else the zero bytes of the first character.
//! - CRLF and a lone CR end a line.
//! - A byte-order mark is dropped at the start of every line, because files get concatenated.
//! - Nothing is replaced or skipped: invalid input stays invalid UTF-8, so the caller can reject exactly that line.

use std::io::{self, BufRead, Read};
use std::ops::Deref;

use thiserror::Error;
use zeroize::Zeroizing;

use super::BYTE_ORDER_MARK;

/// The input is binary, or in a legacy encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("line {line} is not UTF-8 or UTF-16 text: save it as UTF-8")]
pub struct NotText {
    line: usize,
}

/// Converts a whole input. The text is zeroed on drop and leaves no copy in memory, so the input may be a secret.
///
/// # Errors
///
/// [`NotText`]
pub fn decode(input: &[u8]) -> Result<impl Deref<Target = String> + use<>, NotText> {
    checked(&convert(input))
}

/// Like [`decode`], but keeps line ends and later marks. They are part of a passphrase.
#[doc(hidden)]
pub fn decode_verbatim(input: &[u8]) -> Result<Zeroizing<String>, NotText> {
    checked(&State { is_verbatim: true, ..State::default() }.convert_all(input))
}

/// Like [`decode`], for a format that ignores parts of its input. The result may be invalid UTF-8.
#[doc(hidden)]
pub fn convert(input: &[u8]) -> Zeroizing<Vec<u8>> {
    State::default().convert_all(input)
}

fn checked(bytes: &[u8]) -> Result<Zeroizing<String>, NotText> {
    let text = str::from_utf8(bytes);
    text.map(|text| Zeroizing::new(text.to_owned()))
        .map_err(|error| NotText { line: bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count() })
}

/// Converts an input that arrives in pieces. A line is available as soon as its end has arrived.
#[derive(Debug, Default)]
pub struct Decoder {
    state: State,
    /// The start of a character whose rest has not arrived.
    pending: Vec<u8>,
}

impl Decoder {
    /// Appends the text of the next piece to `out`. An empty piece is the end of the input.
    pub fn push(&mut self, piece: &[u8], out: &mut Vec<u8>) {
        self.pending.extend_from_slice(piece);
        let used = self.state.convert(&self.pending, piece.is_empty(), out);
        self.pending.drain(..used);
    }
}

/// Converts a blocking input.
#[derive(Debug)]
pub struct Reader<R> {
    input: R,
    decoder: Decoder,
    text: Vec<u8>,
    consumed: usize,
}

impl<R: BufRead> Reader<R> {
    /// Reads nothing yet.
    pub fn new(input: R) -> Self {
        Self { input, decoder: Decoder::default(), text: Vec::new(), consumed: 0 }
    }
}

impl<R: BufRead> BufRead for Reader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.text.len() {
            let piece = self.input.fill_buf()?;
            let len = piece.len();
            self.text.clear();
            self.consumed = 0;
            self.decoder.push(piece, &mut self.text);
            self.input.consume(len);
            if len == 0 {
                break;
            }
        }
        Ok(&self.text[self.consumed..])
    }

    fn consume(&mut self, amount: usize) {
        self.consumed += amount;
    }
}

impl<R: BufRead> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.fill_buf()?.read(buffer)?;
        self.consume(len);
        Ok(len)
    }
}

#[derive(Debug, Default)]
struct State {
    encoding: Option<Encoding>,
    is_verbatim: bool,
    is_within_line: bool,
    is_after_return: bool,
}

impl State {
    fn convert_all(mut self, input: &[u8]) -> Zeroizing<Vec<u8>> {
        // Reallocation would leave copies of a secret.
        let mut out = Zeroizing::new(Vec::with_capacity(2 * input.len()));
        self.convert(input, true, &mut out);
        out
    }

    /// Returns how many bytes it has used.
    fn convert(&mut self, input: &[u8], is_last: bool, out: &mut Vec<u8>) -> usize {
        self.encoding = self.encoding.or_else(|| Encoding::of(input, is_last));
        let Some(encoding) = self.encoding else { return 0 };
        let mut rest = input;
        while !rest.is_empty() {
            if encoding == Encoding::Utf8 && self.is_within_line {
                let len = rest.iter().position(|byte| matches!(byte, b'\r' | b'\n')).unwrap_or(rest.len());
                out.extend_from_slice(&rest[..len]);
                rest = &rest[len..];
            }
            let (unit, len) = match encoding.first(rest) {
                Some(first) => first,
                None if is_last && !rest.is_empty() => (Unit::Byte(INVALID), rest.len()),
                None => break,
            };
            self.write(unit, out);
            rest = &rest[len..];
        }
        input.len() - rest.len()
    }

    fn write(&mut self, unit: Unit, out: &mut Vec<u8>) {
        let is_after_return = std::mem::take(&mut self.is_after_return);
        match unit {
            Unit::Character(BYTE_ORDER_MARK) if !self.is_within_line => {}
            Unit::Character('\n') if is_after_return => {}
            Unit::Character(end @ ('\r' | '\n')) if !self.is_verbatim => {
                out.push(b'\n');
                (self.is_within_line, self.is_after_return) = (false, end == '\r');
            }
            Unit::Character(character) => {
                out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                self.is_within_line = true;
            }
            Unit::Byte(byte) => {
                out.push(byte);
                self.is_within_line = true;
            }
        }
    }
}

#[derive(Clone, Copy)]
enum Unit {
    Character(char),
    /// It is copied as it is.
    Byte(u8),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Utf8,
    /// UTF-16 or UTF-32.
    Wide {
        unit_bytes: usize,
        is_big_endian: bool,
    },
}

impl Encoding {
    /// `None` if more input is needed. An unmarked input is taken to begin with an ASCII character, as in RFC 4627.
    fn of(start: &[u8], is_last: bool) -> Option<Self> {
        let wide = |unit_bytes, is_big_endian| Some(Self::Wide { unit_bytes, is_big_endian });
        match start {
            [1..0xfe, 1..0xfe, ..] => Some(Self::Utf8),
            _ if start.len() < 4 && !is_last => None,
            [0xff, 0xfe, 0, 0, ..] | [1..0x80, 0, 0, 0, ..] => wide(4, false),
            [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..0x80, ..] => wide(4, true),
            [0xff, 0xfe, ..] | [1..0x80, 0, ..] => wide(2, false),
            [0xfe, 0xff, ..] | [0, 1..0x80, ..] => wide(2, true),
            _ => Some(Self::Utf8),
        }
    }

    /// The first unit of the input, and its length. `None` if it is incomplete.
    fn first(self, input: &[u8]) -> Option<(Unit, usize)> {
        let Self::Wide { unit_bytes, is_big_endian } = self else {
            return match input {
                [] | [0xef] | [0xef, 0xbb] => None,
                [0xef, 0xbb, 0xbf, ..] => Some((Unit::Character(BYTE_ORDER_MARK), 3)),
                [byte @ ..0x80, ..] => Some((Unit::Character(char::from(*byte)), 1)),
                [byte, ..] => Some((Unit::Byte(*byte), 1)),
            };
        };
        let mut units = input.chunks_exact(unit_bytes).map(|bytes| {
            let append = |unit: u32, byte: &u8| unit << 8 | u32::from(*byte);
            if is_big_endian { bytes.iter().fold(0, append) } else { bytes.iter().rfold(0, append) }
        });
        let (code, len) = match units.next()? {
            high @ 0xd800..0xdc00 if unit_bytes == 2 => match units.next()? {
                low @ 0xdc00..0xe000 => (0x1_0000 + ((high - 0xd800) << 10) + (low - 0xdc00), 4),
                _ => (high, 2),
            },
            code => (code, unit_bytes),
        };
        Some((char::from_u32(code).map_or(Unit::Byte(INVALID), Unit::Character), len))
    }
}

/// It occurs in no UTF-8 text.
const INVALID: u8 = 0xff;

/// The text in every encoding, with and without a mark, and with every kind of line end.
#[cfg(any(test, feature = "test-util"))]
pub fn as_saved(text: &str) -> Vec<Vec<u8>> {
    let mut files = Vec::new();
    for (mark, end) in
        ["", "\u{feff}"].into_iter().flat_map(|mark| ["\n", "\r\n", "\r"].map(|end| (mark, end)))
    {
        let text = format!("{mark}{}", text.replace('\n', end));
        files.extend([
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            text.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(),
            text.chars().map(u32::from).flat_map(u32::to_be_bytes).collect(),
            text.into_bytes(),
        ]);
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text_in_pieces_of_any_size() {
        for text in ["", "a", "\n", "get caf\u{e9}\n\n\u{ff21}\u{a0d} \u{1f511}\nin\u{feff}side\u{fefb}"] {
            for file in as_saved(text) {
                assert_eq!(*decode(&file).unwrap(), text, "{file:?}");
                for piece_bytes in 1..8 {
                    let input = io::BufReader::with_capacity(piece_bytes, &*file);
                    assert_eq!(io::read_to_string(Reader::new(input)).unwrap(), text, "{file:?}");
                }
            }
        }
    }

    #[test]
    fn concatenated_files_lose_all_their_marks() {
        assert_eq!(*decode("\u{feff}\u{feff}a\r\n\u{feff}b\n".as_bytes()).unwrap(), "a\nb\n");
    }

    #[test]
    fn a_passphrase_loses_only_its_first_mark() {
        assert_eq!(*decode_verbatim("\u{feff}a\r\n\u{feff}b\r".as_bytes()).unwrap(), "a\r\n\u{feff}b\r");
    }

    #[test]
    fn a_line_is_available_before_the_input_ends() {
        for line in [&b"a\n"[..], b"a\r", b"\xef\xbb\xbfa\r\n", b"\xff\xfea\0\n\0"] {
            let mut text = Vec::new();
            Decoder::default().push(line, &mut text);
            assert_eq!(text, b"a\n", "{line:?}");
        }
    }

    #[test]
    fn invalid_input_is_rejected_with_its_line() {
        // Latin-1, half a mark, half a unit, and each half of a surrogate pair.
        let files =
            [&b"a\ncaf\xe9"[..], b"a\n\xef\xbb", b"a\0\n\0b", b"a\0\n\0\x3d\xd8b\0", b"a\0\n\0\x11\xdd"];
        for file in files {
            assert_eq!(decode(file).err(), Some(NotText { line: 2 }), "{file:?}");
        }
    }
}
