//! Text that is read line by line: UTF-8, or UTF-16 with a byte-order mark.

use std::io::{self, BufRead, BufReader};

use anyhow::{Context, Result};
use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};

pub(crate) struct Text<R> {
    /// The input as UTF-8, without its mark. Each line must pass [`Self::checked`].
    pub(crate) bytes: BufReader<DecodeReaderBytes<R, Vec<u8>>>,
    pub(crate) is_utf_16: bool,
}

impl<R: BufRead> Text<R> {
    pub(crate) fn new(mut input: R) -> io::Result<Self> {
        let is_utf_16 = Encoding::for_bom(input.fill_buf()?).is_some_and(|(encoding, _)| encoding != UTF_8);
        let decoded = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input);
        Ok(Self { bytes: BufReader::new(decoded), is_utf_16 })
    }

    /// Rejects invalid UTF-8, the character that replaces invalid UTF-16, and NUL. Unmarked UTF-16 is valid UTF-8 with NULs.
    pub(crate) fn checked(&self, line: Vec<u8>) -> Result<String> {
        let is_replaced = |line: &str| self.is_utf_16 && line.contains(char::REPLACEMENT_CHARACTER);
        String::from_utf8(line)
            .ok()
            .filter(|line| !line.contains('\0') && !is_replaced(line))
            .context(NOT_TEXT)
    }
}

pub(crate) const NOT_TEXT: &str = "this line is not UTF-8 or UTF-16 text: save it as UTF-8";

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn read(file: &[u8]) -> Result<String> {
        let mut text = Text::new(file)?;
        let mut line = Vec::new();
        text.bytes.read_to_end(&mut line)?;
        text.checked(line)
    }

    #[test]
    fn a_mark_decides_the_encoding_and_no_character_is_replaced() {
        for file in [&b"a\xc3\xa9"[..], b"\xef\xbb\xbfa\xc3\xa9", b"\xff\xfea\0\xe9\0", b"\xfe\xff\0a\0\xe9"]
        {
            assert_eq!(read(file).unwrap(), "a\u{e9}");
        }
        assert_eq!(read("\u{feff}\u{fffd}".as_bytes()).unwrap(), "\u{fffd}");
        // Latin-1, unmarked UTF-16, UTF-32, half a surrogate pair, and half a unit.
        for file in [
            &b"\xef\xbb\xbf\xe9"[..],
            b"a\0b\0",
            b"\xff\xfe\0\0a\0\0\0",
            b"\xff\xfe\x3d\xd8b\0",
            b"\xff\xfea\0b",
        ] {
            assert_eq!(read(file).unwrap_err().to_string(), NOT_TEXT, "{file:?}");
        }
    }
}
