//! The `tracestate` header of [W3C Trace Context](https://www.w3.org/TR/trace-context/#tracestate-header).

/// The header as it is propagated: without optional white space and empty members, and within [`BYTES_MAX`]. It is empty if the
/// header is malformed.
pub(super) fn normalised(header: &str) -> String {
    let members = header.split(',').map(|member| member.trim_matches([' ', '\t']));
    let mut members: Vec<_> = members.filter(|member| !member.is_empty()).take(MEMBERS_MAX + 1).collect();
    if members.len() > MEMBERS_MAX || !members.iter().all(|member| is_member(member)) {
        return String::new();
    }
    // The specification's order: long members go first, and then those at the end.
    while members.iter().map(|member| member.len() + 1).sum::<usize>() > BYTES_MAX + 1 {
        let long = members.iter().rposition(|member| member.len() > LONG_BYTES);
        members.remove(long.unwrap_or(members.len() - 1));
    }
    members.join(",")
}

fn is_member(member: &str) -> bool {
    let Some((key, value)) = member.split_once('=') else { return false };
    let begins_key = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    key.starts_with(begins_key)
        && key.len() <= 256
        && key.chars().all(|letter| begins_key(letter) || "_-*/@".contains(letter))
        && (1..=256).contains(&value.len())
        && value.bytes().all(|byte| (b' '..=b'~').contains(&byte) && byte != b'=')
}

/// What the specification asks every participant to propagate.
pub const BYTES_MAX: usize = 512;
const MEMBERS_MAX: usize = 32;
const LONG_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_header_is_dropped_as_a_whole() {
        assert_eq!(normalised(" a=1 ,,\tt@v=x y"), "a=1,t@v=x y");
        for header in ["a=1,b", "a=1,B=2", "a=1,b=", "a=1,b=\n", "a=1,b=é", "a=1=2", &"a=1,".repeat(33)] {
            assert_eq!(normalised(header), "", "{header}");
        }
    }

    #[test]
    fn a_long_header_loses_its_long_members_and_then_its_last() {
        let member = |key: char, bytes: usize| format!("{key}={}", "x".repeat(bytes - 2));
        let whole = [member('a', 256), member('b', 255)].join(",");
        assert_eq!(normalised(&whole), whole);
        let short: Vec<_> = ('b'..='g').map(|key| member(key, 100)).collect();
        assert_eq!(normalised(&format!("{},{}", member('a', 129), short.join(","))), short[..5].join(","));
    }
}
