//! Hash maps and hash sets, whose order differs between equal values.

/// serde says in no other way than by its name which collection it reads or writes.
pub(crate) fn is_hashed(type_name: &str) -> bool {
    let path = type_name.split('<').next().unwrap_or_default();
    (path.ends_with("HashMap") || path.ends_with("HashSet")) && !path.contains("Linked")
}

/// A collection with a fixed hasher is not sorted, because the receipts of earlier releases have its own order.
pub(crate) fn needs_sorting(type_name: &str) -> bool {
    is_hashed(type_name)
        && !["BuildHasherDefault<", "FxBuildHasher", "FixedState"]
            .iter()
            .any(|fixed| type_name.contains(fixed))
}

pub(crate) fn exact_length(items: &impl Iterator) -> Option<usize> {
    let (least, most) = items.size_hint();
    most.filter(|most| *most == least)
}

/// Sorts the encoded items at the end of `bytes`, which begin at `starts`.
pub(crate) fn sort_items(bytes: &mut [u8], starts: &[usize]) {
    let [first, later @ ..] = starts else { return };
    let ends = later.iter().copied().chain([bytes.len()]);
    let mut items: Vec<_> = starts.iter().zip(ends).map(|(start, end)| &bytes[*start..end]).collect();
    items.sort_unstable();
    let sorted = items.concat();
    bytes[*first..].copy_from_slice(&sorted);
}

/// A hash of an encoded value that ignores the order of its bytes, and so that of any map or set. It is never stored.
#[must_use]
pub fn fingerprint(encoded: &[u8]) -> u64 {
    let hash = |byte: &u8| crate::remote::compact::mix((*byte).into(), 1);
    super::unmarked(encoded).iter().map(hash).fold(0, u64::wrapping_add)
}
