//! Rejects positions that no replica can have sent, and that would make openraft panic.

use crate::{Applied, Position, Request, Response, Term, Vote};

/// Whether the terms and indexes of a request leave room to count on.
pub(super) fn is_in_range(request: &Request) -> bool {
    match request {
        // Entries are consecutive, so `previous` bounds them.
        Request::Append { vote, previous, committed, .. } => are_in_range(*vote, [*previous, *committed]),
        Request::Vote { vote, last, .. }
        | Request::PreVote { vote, last }
        | Request::HandOver { vote, last, .. } => are_in_range(*vote, [*last, None]),
    }
}

/// Whether the term and index of a response leave room to count on.
pub(super) fn is_answer(response: &Response) -> bool {
    match response {
        Response::Higher(vote) => are_in_range(*vote, [None; 2]),
        Response::Voted { vote, last, .. } => are_in_range(*vote, [*last, None]),
        Response::Appended | Response::Conflict | Response::HandedOver => true,
    }
}

/// Whether a snapshot leaves room to count on, and includes its own membership.
pub(super) fn is_sound(vote: Vote, applied: &Applied) -> bool {
    let index = |position: Option<Position>| position.map(|position| position.index);
    are_in_range(vote, [applied.position, applied.membership_at])
        && applied.membership_at <= applied.position
        && index(applied.membership_at) <= index(applied.position)
}

/// Whether an append that a replica in `term` would accept has a later entry at or before the index of its `committed` one.
pub(super) fn rewrites(request: &Request, term: Term, committed: Position) -> bool {
    let Request::Append { vote, previous, entries, .. } = request else { return false };
    let positions = previous.iter().chain(entries.iter().map(|entry| &entry.position));
    // A deposed leader may have such entries, and must learn of the higher vote.
    vote.term >= term && positions.take_while(|at| at.index <= committed.index).any(|at| *at > committed)
}

fn are_in_range(vote: Vote, positions: [Option<Position>; 2]) -> bool {
    let numbers = positions.into_iter().flatten().flat_map(|position| [position.term.number, position.index]);
    numbers.chain([vote.term.number]).all(|number| number <= NUMBER_MAX)
}

/// A billion entries a second take over a century to reach it.
const NUMBER_MAX: u64 = 1 << 62;
