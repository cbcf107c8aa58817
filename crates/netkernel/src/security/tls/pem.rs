//! PEM files. The parser of rustls skips every line that it does not recognise, and with it whole certificates. So this module finds
//! the sections, and rustls only decodes them.

use netcore::input::text;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

/// All certificates of a file. The error is the reason why one could not be read.
pub(super) fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let (text, mut certificates) = (text::convert(file), Vec::new());
    let mut lines = lines(&text);
    while let Some(Section { line, label, pem }) = Section::next(&mut lines)? {
        match label.as_str() {
            "CERTIFICATE" => certificates.push(
                CertificateDer::from_pem_slice(&pem)
                    .map_err(|_| format!("line {line}: the certificate is not valid base64"))?,
            ),
            "TRUSTED CERTIFICATE" | "X509 CERTIFICATE" | "PKCS7" => {
                return Err(format!("line {line}: `{label}` is not supported: convert it to `CERTIFICATE`"));
            }
            // One file may serve as both the certificate and the key.
            other if other.ends_with("PRIVATE KEY") || other.ends_with("PARAMETERS") => {}
            _ => tracing::warn!(
                line,
                label,
                "a section of a certificate file is not a certificate, and has no effect"
            ),
        }
    }
    if certificates.is_empty() { Err("it contains no PEM certificate".to_owned()) } else { Ok(certificates) }
}

/// The first private key of a file.
pub(super) fn key(file: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let text = text::convert(file);
    let mut lines = lines(&text);
    while let Ok(Some(section)) = Section::next(&mut lines) {
        if let Ok(key) = PrivateKeyDer::from_pem_slice(&section.pem) {
            return Ok(key);
        }
    }
    Err("it contains no unencrypted PEM private key".to_owned())
}

struct Section {
    line: usize,
    label: String,
    pem: Zeroizing<Vec<u8>>,
}

impl Section {
    /// Text between sections is a comment (RFC 7468), unless it is the remainder of a damaged section.
    fn next<'a>(lines: &mut impl Iterator<Item = (usize, &'a [u8])>) -> Result<Option<Self>, String> {
        let mut is_commented_out = false;
        while let Some((number, line)) = lines.next() {
            let has = |word: &[u8]| line.windows(word.len()).any(|window| window == word);
            if line.starts_with(BEGIN) {
                return Self::read(number, line, lines).map(Some);
            } else if line.starts_with(b"#") {
                is_commented_out = has(BEGIN) || (is_commented_out && !has(END));
            } else if has(END) || has(b"END CERTIFICATE") {
                if !std::mem::take(&mut is_commented_out) {
                    return Err(format!(
                        "line {number}: a section ends that has no `-----BEGIN` line of its own"
                    ));
                }
            } else if line.contains(&0) || has(DASHES_READ_AS_UTF_16) {
                return Err(format!("line {number} is not PEM: the file is binary, or mixes encodings"));
            }
        }
        Ok(None)
    }

    fn read<'a>(
        number: usize,
        begin: &'a [u8],
        lines: &mut impl Iterator<Item = (usize, &'a [u8])>,
    ) -> Result<Self, String> {
        let unended = || format!("line {number}: the section has no matching `-----END` line");
        let label = begin[BEGIN.len()..].strip_suffix(DASHES).ok_or_else(unended)?;
        let mut section = vec![begin];
        for (_, line) in lines {
            section.push(line);
            if line.starts_with(DASHES) {
                break;
            }
        }
        if section.last() != Some(&&*[END, label, DASHES].concat()) {
            return Err(unended());
        }
        let label = String::from_utf8_lossy(label).into_owned();
        Ok(Self { line: number, label, pem: Zeroizing::new(section.join(&b'\n')) })
    }
}

/// The lines with their numbers, without indentation. Joining files that lack a final line break puts two on one line.
fn lines(text: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    // Some libraries end a PEM file with a zero byte.
    let lines = (1..).zip(text.strip_suffix(b"\0").unwrap_or(text).split(|byte| *byte == b'\n'));
    lines.flat_map(|(number, line)| {
        let line = line.trim_ascii();
        let next =
            line.windows(BEGIN.len()).position(|window| window == BEGIN).filter(|_| line.starts_with(END));
        let (first, second) = line.split_at(next.unwrap_or(line.len()));
        let first = first.strip_suffix("\u{feff}".as_bytes()).unwrap_or(first).trim_ascii();
        [(number, first), (number, second)].into_iter().filter(|(_, line)| !line.is_empty())
    })
}

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
const DASHES: &[u8] = b"-----";
/// What remains of a UTF-8 file that was appended to one in UTF-16.
const DASHES_READ_AS_UTF_16: &[u8] = "\u{2d2d}\u{2d2d}".as_bytes();

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::text::as_saved;

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nb25l\n-----END CERTIFICATE-----\n";
    const TWO: &str = "-----BEGIN CERTIFICATE-----\ndHdv\n-----END CERTIFICATE-----\n";
    const KEY: &str = "-----BEGIN PRIVATE KEY-----\na2V5\n-----END PRIVATE KEY-----\n";

    #[test]
    fn every_certificate_is_read_however_the_file_was_saved_or_joined() {
        let mut files = as_saved(&format!("{ONE}{TWO}"));
        let joined = [
            format!("\u{feff}{ONE}\u{feff}{TWO}"),
            format!("{}{TWO}", ONE.trim_end()),
            format!("{}\u{feff}{TWO}\0", ONE.trim_end()),
            format!("  {}{TWO}", ONE.replace('\n', " \n\t")),
            format!("subject=one\n{ONE}{KEY}\n# {}\n{TWO}#{ONE}", ONE.replace('\n', "\n# ")),
        ];
        files.extend(joined.map(String::into_bytes));
        files.push([b"caf\xe9\n", ONE.as_bytes(), TWO.as_bytes()].concat());
        for file in files {
            let read = certificates(&file).unwrap();
            assert_eq!(read, [&b"one"[..], b"two"].map(CertificateDer::from), "{}", file.escape_ascii());
        }
    }

    #[test]
    fn a_damaged_certificate_beside_a_sound_one_is_rejected_with_its_line() {
        let utf_16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        let damaged = [
            TWO[1..].to_owned(),
            TWO[..34].to_owned(),
            TWO[..16].to_owned(),
            format!("{}\n{TWO}", &TWO[..32]),
            format!("\"{TWO}\""),
            TWO.replace('\n', "\\n"),
            TWO.replace('\n', " "),
            TWO.replace("-----", "\u{2014}\u{2013}"),
            TWO.replace("dHdv", "d?dv"),
            TWO.replace("CERT", "TRUSTED CERT"),
        ];
        let mut files = damaged.map(|second| format!("{ONE}{second}").into_bytes()).to_vec();
        files.extend([[ONE.into(), utf_16(TWO)].concat(), [utf_16(ONE), TWO.into()].concat()]);
        for file in files {
            let reason = certificates(&file).unwrap_err();
            assert!(reason.starts_with("line 4") || reason.starts_with("line 6"), "{reason}");
        }
    }

    #[test]
    fn a_key_is_read_however_it_was_saved() {
        for file in as_saved(&format!("{ONE}  {KEY}")) {
            assert_eq!(key(&file).unwrap().secret_der(), b"key");
        }
    }
}
