//! PEM files. The parser of rustls skips every line that it does not recognise, and with it whole certificates. So this module finds
//! the sections, and rustls only decodes them.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use crate::input::{BYTE_ORDER_MARK, text};

/// All certificates of a file. The error is the reason why one could not be read.
pub(super) fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = text::decode(file).map_err(|error| error.to_string())?;
    let mut certificates = Vec::new();
    let mut lines = lines(&text);
    while let Some(Section { line, label, pem }) = Section::next(&mut lines)? {
        match label.as_str() {
            "CERTIFICATE" => certificates.push(
                CertificateDer::from_pem_slice(pem.as_bytes())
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
pub(super) fn key(text: &str) -> Result<PrivateKeyDer<'static>, String> {
    let mut lines = lines(text);
    while let Ok(Some(section)) = Section::next(&mut lines) {
        if let Ok(key) = PrivateKeyDer::from_pem_slice(section.pem.as_bytes()) {
            return Ok(key);
        }
    }
    Err("it contains no unencrypted PEM private key".to_owned())
}

struct Section {
    line: usize,
    label: String,
    pem: Zeroizing<String>,
}

impl Section {
    /// Text between sections is a comment (RFC 7468), unless it is the remainder of a damaged section.
    fn next<'a>(lines: &mut impl Iterator<Item = (usize, &'a str)>) -> Result<Option<Self>, String> {
        let mut is_commented_out = false;
        while let Some((number, line)) = lines.next() {
            if line.starts_with(BEGIN) {
                return Self::read(number, line, lines).map(Some);
            } else if line.starts_with('#') {
                is_commented_out = line.contains(BEGIN) || (is_commented_out && !line.contains(END));
            } else if line.contains(END) || line.contains("END CERTIFICATE") {
                if !std::mem::take(&mut is_commented_out) {
                    return Err(format!(
                        "line {number}: a section ends that has no `-----BEGIN` line of its own"
                    ));
                }
            } else if line.contains(DASHES_READ_AS_UTF_16) {
                return Err(format!(
                    "line {number} is not PEM: the file mixes encodings, so save it as UTF-8"
                ));
            }
        }
        Ok(None)
    }

    fn read<'a>(
        number: usize,
        begin: &'a str,
        lines: &mut impl Iterator<Item = (usize, &'a str)>,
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
        Ok(Self { line: number, label: label.to_owned(), pem: Zeroizing::new(section.join("\n")) })
    }
}

/// The lines with their numbers, without indentation. Joining files leaves their marks in the text, and puts two lines on one if a
/// file lacks its final line break.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_padding = |letter: char| letter.is_ascii_whitespace() || letter == BYTE_ORDER_MARK;
    (1..).zip(text.lines()).flat_map(move |(number, line)| {
        let line = line.trim_matches(is_padding);
        let next = line.find(BEGIN).filter(|_| line.starts_with(END));
        let (first, second) = line.split_at(next.unwrap_or(line.len()));
        let first = first.trim_end_matches(is_padding);
        [(number, first), (number, second)].into_iter().filter(|(_, line)| !line.is_empty())
    })
}

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
/// What remains of a UTF-8 file that was appended to one in UTF-16.
const DASHES_READ_AS_UTF_16: &str = "\u{2d2d}\u{2d2d}";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::text::as_saved;

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nb25l\n-----END CERTIFICATE-----\n";
    const TWO: &str = "-----BEGIN CERTIFICATE-----\ndHdv\n-----END CERTIFICATE-----\n";
    const KEY: &str = "-----BEGIN PRIVATE KEY-----\na2V5\n-----END PRIVATE KEY-----\n";

    #[test]
    fn every_certificate_is_read_however_the_file_was_saved_or_joined() {
        let mut files = as_saved(&format!("{ONE}{TWO}").replace('\n', "\r\n")).to_vec();
        let joined = [
            format!("\u{feff}{ONE}\u{feff}{TWO}"),
            format!("{}{TWO}", ONE.trim_end()),
            format!("{}\u{feff}{TWO}", ONE.trim_end()),
            format!("  {}{TWO}", ONE.replace('\n', " \n\t")),
            format!("subject=one\n{ONE}{KEY}\n# {}\n{TWO}#{ONE}", ONE.replace('\n', "\n# ")),
        ];
        files.extend(joined.map(String::into_bytes));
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
        files.extend([
            [ONE.into(), utf_16(TWO)].concat(),
            [utf_16(&format!("\u{feff}{ONE}")), TWO.into()].concat(),
        ]);
        for file in files {
            let reason = certificates(&file).unwrap_err();
            assert!(reason.starts_with("line 4") || reason.starts_with("line 6"), "{reason}");
        }
    }

    #[test]
    fn a_key_may_follow_a_certificate() {
        let file = format!("{ONE}  {KEY}").replace('\n', "\r\n");
        assert_eq!(key(&file).unwrap().secret_der(), b"key");
    }
}
