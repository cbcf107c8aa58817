//! Splits a JSON text without checking it. serde_json checks the syntax, but does not show how a value is spelt.

/// A slice of a JSON text.
#[derive(Debug, Clone, Copy)]
pub struct Token<'a> {
    /// Its offset in bytes.
    pub at: usize,
    /// A string has its quotes.
    pub text: &'a str,
    /// Its role.
    pub kind: TokenKind,
}

/// The role of a [`Token`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenKind {
    /// `[` or `{`.
    Open,
    /// `]` or `}`.
    Close,
    /// The name of a field.
    Key,
    /// Any other string.
    Text,
    /// A number, `true`, `false` or `null`.
    Word,
}

/// The tokens of a text, without its commas, colons and spaces. They end at a string that is not closed.
#[inline]
pub fn tokens(json: &str) -> impl Iterator<Item = Token<'_>> {
    let bytes = json.as_bytes();
    let mut end = 0;
    std::iter::from_fn(move || {
        let at = end + bytes[end..].iter().position(|byte| !is_separator(*byte))?;
        let rest = &bytes[at + 1..];
        let (kind, length) = match bytes[at] {
            b'[' | b'{' => (TokenKind::Open, 0),
            b']' | b'}' => (TokenKind::Close, 0),
            b'"' => {
                let length = string_length(rest)? + 1;
                let is_key = matches!(rest[length..].trim_ascii_start(), [b':', ..]);
                (if is_key { TokenKind::Key } else { TokenKind::Text }, length)
            }
            _ => (TokenKind::Word, rest.iter().take_while(|byte| !ends_word(**byte)).count()),
        };
        end = at + 1 + length;
        Some(Token { at, text: &json[at..end], kind })
    })
}

#[inline]
fn is_separator(byte: u8) -> bool {
    matches!(byte, b',' | b':' | b' ' | b'\t' | b'\r' | b'\n')
}

#[inline]
fn ends_word(byte: u8) -> bool {
    is_separator(byte) || matches!(byte, b'[' | b']' | b'{' | b'}' | b'"')
}

/// The bytes before the closing quote.
#[inline]
fn string_length(contents: &[u8]) -> Option<usize> {
    let mut length = 0;
    loop {
        length += quote_or_backslash(contents.get(length..)?)?;
        if contents[length] == b'"' {
            return Some(length);
        }
        length += 2;
    }
}

/// Tests eight bytes at once. Most strings are too short to repay a call of `memchr`.
#[inline]
fn quote_or_backslash(bytes: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let (words, rest) = bytes.as_chunks::<8>();
    for (nth, word) in words.iter().enumerate() {
        // The lowest bit that is set lies in the first byte that matches. Higher ones may be false.
        let matches = |byte: u8| {
            let differences = u64::from_le_bytes(*word) ^ u64::from_le_bytes([byte; 8]);
            differences.wrapping_sub(ONES) & !differences & (ONES << 7)
        };
        let found = matches(b'"') | matches(b'\\');
        if found != 0 {
            return Some(8 * nth + found.trailing_zeros() as usize / 8);
        }
    }
    Some(8 * words.len() + rest.iter().position(|byte| matches!(byte, b'"' | b'\\'))?)
}
