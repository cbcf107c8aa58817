//! Error messages quote their input, which can be megabytes long. This module shortens them.

/// Shortens an error message, so that it quotes a few hundred bytes of its input at most.
///
/// Each long quotation or word keeps its start and its end, so the reason and the position around it survive. Input that has
/// spaces and quotes of its own looks like prose. So a message that is still too long loses its middle too.
#[must_use]
pub fn shortened(message: &str) -> String {
    let mut short = String::new();
    let mut rest = message;
    while !rest.is_empty() {
        let (word, after) = rest.split_at(word_len(rest));
        if word.len() > WORD_BYTES_MAX {
            short.push_str(&ends(word, WORD_END_BYTES));
        } else {
            short.push_str(word);
        }
        rest = after;
    }
    if short.len() > MESSAGE_BYTES_MAX { ends(&short, MESSAGE_END_BYTES) } else { short }
}

/// The length of the first word, with the space after it. A quotation is one word.
fn word_len(text: &str) -> usize {
    let closing = match text.as_bytes() {
        bytes @ [quote @ (b'`' | b'"' | b'\''), ..] => {
            bytes.windows(2).position(|pair| pair[0] != b'\\' && pair[1] == *quote).map_or(0, |at| at + 1)
        }
        _ => 0,
    };
    text[closing..].find(' ').map_or(text.len(), |space| closing + space + 1)
}

/// The first and the last `bytes` of a text that is more than twice as long, without split characters.
fn ends(text: &str, bytes: usize) -> String {
    let head = (0..=bytes).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0);
    let tail = (text.len() - bytes..text.len()).find(|at| text.is_char_boundary(*at)).unwrap_or(text.len());
    format!("{}[…]{}", &text[..head], &text[tail..])
}

/// Room for the longest name, which has 255 bytes, and its punctuation.
const WORD_BYTES_MAX: usize = 300;
const WORD_END_BYTES: usize = 100;
/// Room for a message that lists choices or risks.
const MESSAGE_BYTES_MAX: usize = 1_500;
/// Room for the context before a quotation, and for the reason and the advice after it.
const MESSAGE_END_BYTES: usize = 350;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prose_and_the_longest_name_stay_whole() {
        let list = format!("the node's kinds are {}", ["`accounts`"; 100].join(", "));
        for message in ["", "'", "`a", &list, &format!("(`{}`): unknown", "x".repeat(255))] {
            assert_eq!(shortened(message), message);
        }
    }

    #[test]
    fn the_text_between_long_quotations_survives() {
        for (quote, filler) in [("`", "a \"b\" "), ("\"", "a \\\" "), ("'", "é "), ("", "語")] {
            let input = format!("{quote}start{}end{quote}", filler.repeat(10_000));
            let short = shortened(&format!("string {input} is no key of {input}, at column 7"));
            assert!(short.len() < 500 && short.starts_with(&format!("string {quote}start")), "{short}");
            assert!(short.contains(&format!("end{quote} is no key of {quote}start")), "{short}");
            assert!(short.ends_with(&format!("end{quote}, at column 7")), "{short}");
            assert_eq!(shortened(&short), short);
        }
    }

    #[test]
    fn input_that_looks_like_prose_loses_its_middle() {
        for filler in ["é ", "`a` ", "' ", "\" \\"] {
            let short = shortened(&format!("cannot open {}: too long", filler.repeat(100_000)));
            assert!(short.len() < 750, "{short}");
            assert!(short.starts_with("cannot open ") && short.ends_with(": too long"), "{short}");
        }
    }
}
