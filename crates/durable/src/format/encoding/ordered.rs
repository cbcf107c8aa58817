//! The rows of [ordered keys](values::keys::ordered).

use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use serde::Serialize;
use shards::rows::Span;
use values::keys::ordered::{ABOVE, elements};
pub(crate) use values::keys::ordered::{
    END, decode, encode, joined, number, rest, split, text_key, text_key_from, text_start,
};

/// All keys.
pub(crate) fn all() -> Span {
    Span::new(Bytes::new(), Bytes::from_static(&[ABOVE]))
}

/// The keys in a range, whatever follows them.
pub(crate) fn range<K: Serialize + ?Sized>(range: &impl RangeBounds<K>) -> Result<Span, String> {
    let below = |key| elements(key).map(|bytes| joined(&bytes, &[END]));
    let above = |key| elements(key).map(|bytes| joined(&bytes, &[END, ABOVE]));
    let from = match range.start_bound() {
        Bound::Included(key) => below(key)?,
        Bound::Excluded(key) => above(key)?,
        Bound::Unbounded => all().from,
    };
    let until = match range.end_bound() {
        Bound::Included(key) => above(key)?,
        Bound::Excluded(key) => below(key)?,
        Bound::Unbounded => all().until,
    };
    Ok(Span::new(from, until))
}

/// The keys that begin with these elements.
pub(crate) fn prefix<P: Serialize + ?Sized>(prefix: &P) -> Result<Span, String> {
    Ok(with_elements(&elements(prefix)?))
}

/// Like [`prefix`], for elements that are encoded.
pub(crate) fn with_elements(bytes: &[u8]) -> Span {
    Span::new(joined(bytes, &[]), joined(bytes, &[ABOVE]))
}

/// All keys with these first bytes, which may end within an element.
pub(crate) fn starting_with(start: &[u8]) -> Span {
    let Some(last) = start.iter().rposition(|byte| *byte < u8::MAX) else { return all() };
    Span::new(Bytes::copy_from_slice(start), joined(&start[..last], &[start[last] + 1]))
}

/// The rows that have `prefix` before the keys of a span.
pub(crate) fn under(prefix: &[u8], span: &Span) -> Span {
    Span { from: joined(prefix, &span.from), until: joined(prefix, &span.until), is_reverse: span.is_reverse }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Key = (i8, String, Option<Option<bool>>);

    fn keys() -> impl Strategy<Value = Key> {
        (-1..=1_i8, "[\0a]{0,2}", any::<Option<Option<bool>>>())
    }

    proptest! {
        #[test]
        fn a_span_has_the_rows_of_its_keys(key in keys(), other in keys()) {
            let row = joined(&encode(&key).unwrap(), b"rest");
            let holds = |span: Result<Span, String>| span.map(|span| (span.from..span.until).contains(&row));
            prop_assert_eq!(holds(prefix(&(other.0, &other.1))), Ok((key.0, &key.1) == (other.0, &other.1)));
            prop_assert_eq!(holds(prefix(&(key.0, &key.1, other.2))), Ok(key.2 == other.2));
            prop_assert_eq!(holds(range::<Key>(&(..=&other))), Ok(key <= other));
            prop_assert_eq!(holds(range::<Key>(&(..=&key))), Ok(true));
            prop_assert_eq!(holds(range::<Key>(&(Bound::Excluded(&key), Bound::Unbounded))), Ok(false));
        }
    }
}
