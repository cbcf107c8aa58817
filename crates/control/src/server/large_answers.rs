//! Answers that exceed the message limit. The node keeps them briefly, and the operator fetches them in parts.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use crate::protocol::failure::Failure;
use crate::protocol::part::Part;

/// Answers that wait to be fetched.
#[derive(Debug, Default)]
pub(crate) struct Answers(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    /// Each with its number, the oldest first.
    answers: VecDeque<(u64, Vec<u8>)>,
    last: u64,
}

impl Answers {
    /// Stores an answer under a number. If there are too many, the oldest is evicted.
    pub(crate) fn keep(&self, answer: Vec<u8>) -> u64 {
        self.with(|kept| {
            kept.last += 1;
            if kept.answers.len() == ANSWERS_MAX {
                kept.answers.pop_front();
            }
            kept.answers.push_back((kept.last, answer));
            kept.last
        })
    }

    /// Returns a part of an answer, and deletes the answer after its last part.
    pub(crate) fn part(&self, part: &Part) -> Result<Vec<u8>, Failure> {
        self.with(|kept| {
            let position = kept.answers.iter().position(|(number, _)| *number == part.answer);
            let gone = || Failure::Failed { reason: "the answer was not fetched in time; retry".to_owned() };
            let position = position.ok_or_else(gone)?;
            let answer = &kept.answers[position].1;
            let range = range(answer.len(), part.from);
            let bytes = answer[range.clone()].to_vec();
            if range.end == answer.len() {
                kept.answers.remove(position);
            }
            Ok(bytes)
        })
    }

    pub(crate) fn forget(&self, number: u64) {
        self.with(|kept| kept.answers.retain(|(kept, _)| *kept != number));
    }

    fn with<T>(&self, use_them: impl FnOnce(&mut Kept) -> T) -> T {
        use_them(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn range(length: usize, from: u64) -> Range<usize> {
    let from = usize::try_from(from).unwrap_or(usize::MAX).min(length);
    from..length.min(from.saturating_add(PART_BYTES))
}

/// The largest message of a kernel, which the builders of `clusterluck` do not change.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// Small enough that other messages of the session do not wait long.
const PART_BYTES: usize = 1 << 20;
/// Enough for the operators that fetch large answers concurrently. The largest ring's answer has about 200 MB.
const ANSWERS_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_fetched_once_in_parts_and_the_oldest_makes_way() {
        let answers = Answers::default();
        let first = answers.keep(vec![1]);
        let large: Vec<u8> = (0..PART_BYTES + 10).map(|index| index.to_le_bytes()[0]).collect();
        let number = answers.keep(large.clone());
        for _ in 0..ANSWERS_MAX - 1 {
            answers.keep(Vec::new());
        }
        let part = |answer, from| answers.part(&Part { answer, from });
        assert!(part(first, 0).is_err());
        let begin = part(number, 0).unwrap();
        let end = part(number, PART_BYTES as u64).unwrap();
        assert_eq!((begin.len(), [begin, end].concat()), (PART_BYTES, large));
        assert!(part(number, 0).is_err());
    }
}
