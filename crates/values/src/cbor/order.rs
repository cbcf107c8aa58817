//! Hash maps and hash sets, whose order differs between equal values.

pub(crate) fn exact_length(items: &impl Iterator) -> Option<usize> {
    let (least, most) = items.size_hint();
    most.filter(|most| *most == least)
}

/// Sorts the encoded items at the end of `bytes`, which begin at `starts`.
#[inline]
pub(crate) fn sort_items(bytes: &mut [u8], starts: &[usize]) {
    if starts.len() > 1 {
        sort_several(bytes, starts);
    }
}

fn sort_several(bytes: &mut [u8], starts: &[usize]) {
    let [first, later @ ..] = starts else { return };
    let ends = later.iter().copied().chain([bytes.len()]);
    let mut items: Vec<_> = starts.iter().zip(ends).map(|(start, end)| &bytes[*start..end]).collect();
    items.sort_unstable();
    let sorted = items.concat();
    bytes[*first..].copy_from_slice(&sorted);
}
