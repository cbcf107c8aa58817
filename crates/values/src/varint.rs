//! Postcard's numbers and bytes for signatures and the headers of messages, written by hand because serde takes ten times as long.

/// Appends a number, seven bits a byte, the lowest first.
#[inline]
pub fn put_number(body: &mut Vec<u8>, mut number: u64) {
    while number > 0x7f {
        body.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    body.push(number.to_le_bytes()[0]);
}

/// Appends some bytes after their length.
#[inline]
pub fn put_bytes(body: &mut Vec<u8>, bytes: &[u8]) {
    put_number(body, bytes.len() as u64);
    body.extend_from_slice(bytes);
}

/// How many bytes [`put_bytes`] appends.
#[inline]
pub fn size(bytes: &[u8]) -> usize {
    (bytes.len() | 1).ilog2() as usize / 7 + 1 + bytes.len()
}

/// Removes the first byte.
#[inline]
pub fn take_byte(bytes: &mut &[u8]) -> Option<u8> {
    let (&first, rest) = bytes.split_first()?;
    *bytes = rest;
    Some(first)
}

/// The reverse of [`put_number`]. `None` if the number is cut off, or has over 64 bits.
#[inline]
pub fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    match **bytes {
        [0..0x80, ..] => take_byte(bytes).map(u64::from),
        _ => take_long_number(bytes),
    }
}

fn take_long_number(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = take_byte(bytes)?;
        let bits = u64::from(byte & 0x7f);
        if bits << shift >> shift != bits {
            return None;
        }
        number |= bits << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// The reverse of [`put_bytes`]. `None` if they are cut off.
#[inline]
pub fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_number(bytes)?).ok()?;
    let (taken, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(taken)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_bytes_are_postcards() {
        for number in (0..64).flat_map(|bit| [1 << bit, (1 << bit) - 1, u64::MAX >> bit]) {
            let mut body = Vec::new();
            put_number(&mut body, number);
            put_bytes(&mut body, &[7; 200]);
            assert_eq!(body, postcard::to_vec(&(number, vec![7_u8; 200])).unwrap());
            let mut rest = &body[..];
            assert_eq!((take_number(&mut rest), take_bytes(&mut rest)), (Some(number), Some(&[7; 200][..])));
            assert!(rest.is_empty() && take_byte(&mut rest).is_none());
        }
    }

    #[test]
    fn what_is_no_number_or_too_short_is_refused() {
        let too_large = [&[0xff; 9][..], &[2]].concat();
        for mut bytes in [&too_large[..], &[0x80; 11], &[0x80]] {
            assert_eq!(take_number(&mut bytes), None);
        }
        assert_eq!(take_bytes(&mut &[3, 1, 2][..]), None);
    }
}
