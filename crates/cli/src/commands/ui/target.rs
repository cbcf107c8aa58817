//! A request's path and parameters, decoded.

use hyper::Uri;

/// A request's URL.
pub(super) struct Target {
    /// The parts of the path, such as `["call", "echo", "say"]`. The path `/` has none.
    pub(super) path: Vec<String>,
    parameters: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Target {
    pub(super) fn of(uri: &Uri) -> Self {
        let path = uri.path().split('/').filter(|part| !part.is_empty());
        let path = path.map(|part| String::from_utf8_lossy(&decoded(part)).into_owned()).collect();
        let pairs =
            uri.query().unwrap_or_default().split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        // In a query, and only there, a plus is a space.
        let pairs = pairs.map(|(name, value)| [name, value].map(|text| decoded(&text.replace('+', " "))));
        Self { path, parameters: pairs.map(|[name, value]| (name, value)).collect() }
    }

    /// A parameter, as raw bytes.
    pub(super) fn bytes(&self, name: &str) -> Option<&[u8]> {
        let found = self.parameters.iter().find(|(of, _)| of == name.as_bytes());
        found.map(|(_, value)| value.as_slice())
    }

    /// A parameter, as UTF-8.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        self.bytes(name).map(|bytes| String::from_utf8_lossy(bytes).into_owned())
    }
}

/// Decodes percent escapes such as `%2F`. Invalid escapes stay unchanged.
fn decoded(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let byte = part.get(..2).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        match byte.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => {
                bytes.push(byte);
                bytes.extend(&part.as_bytes()[2..]);
            }
            None => {
                bytes.push(b'%');
                bytes.extend(part.as_bytes());
            }
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_decoded_part_by_part() {
        let target =
            Target::of(&"/call/a%2Fb/say%401+?key=a%00+%ff&on=&x".parse().expect("it is an address"));
        assert_eq!(target.path, ["call", "a/b", "say@1+"]);
        assert_eq!(target.bytes("key"), Some(&b"a\0 \xff"[..]));
        assert_eq!(
            (target.text("on"), target.text("x"), target.text("y")),
            (Some(String::new()), Some(String::new()), None)
        );
        assert!(Target::of(&"/".parse().expect("it is an address")).path.is_empty());
    }

    #[test]
    fn a_sign_that_stands_for_nothing_stays() {
        for text in ["%", "%2", "%+1", "%zz", "100%é"] {
            assert_eq!(decoded(text), text.as_bytes(), "{text}");
        }
    }
}
