//! Has a type settle the doubtful cells of many rows. Each row asks one question at a time, and a round sends those of all.

use std::cell::{self, RefCell};
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

use ::values::stored::{self, Tree};
use anyhow::Result;
use clusterluck::durable::seams::import::ImportRow;

use super::headers::take_headers;
use crate::commands::durable::types::{Reader, Types};
use crate::datafiles::Fault;
use crate::datafiles::convert::Converter;
use crate::datafiles::draft::{Cause, Draft, Judge, Readings};
use crate::datafiles::records::Cell;

pub(super) struct Doubtful<'a> {
    pub(super) key: &'a str,
    pub(super) version: Option<u32>,
    pub(super) draft: Draft,
}

/// Where one row leaves its question, and finds the answer.
struct Slot<'a> {
    converter: &'a RefCell<Converter>,
    question: cell::Cell<Option<Tree>>,
    answer: cell::Cell<Option<Result<Tree, Cause>>>,
}

impl Judge for Slot<'_> {
    async fn read(&self, value: Tree) -> Result<Tree, Cause> {
        self.question.set(Some(value));
        poll_fn(|_| self.answer.take().map_or(Poll::Pending, Poll::Ready)).await
    }

    fn other_readings(&self, cell: &Cell, line: u64) -> Readings {
        self.converter.borrow_mut().other_readings(cell, line)
    }

    fn may_misread(&self, text: &str) -> bool {
        self.converter.borrow().may_misread(text)
    }

    fn as_decimal(&self, cell: &Cell, line: u64) -> Result<Tree, String> {
        self.converter.borrow_mut().as_decimal(cell, line)
    }
}

/// The value of each row.
pub(super) fn settle(
    rows: Vec<Doubtful<'_>>,
    (types, reader): (&Types, &Reader),
    converter: &RefCell<Converter>,
) -> Result<Vec<Result<Tree, Fault>>> {
    let slots =
        Vec::from_iter(rows.iter().map(|_| Slot { converter, question: None.into(), answer: None.into() }));
    let (mut values, mut open) = (Vec::from_iter(rows.iter().map(|_| None)), Vec::new());
    for (at, Doubtful { key, version, draft }) in rows.into_iter().enumerate() {
        open.push((at, key, version, Box::pin(draft.settle(&slots[at]))));
    }
    while !open.is_empty() {
        let (mut asking, mut questions) = (Vec::new(), Vec::new());
        open.retain_mut(|(at, key, version, settling)| {
            if let Poll::Ready(value) = settling.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                values[*at] = Some(value);
                return false;
            }
            let slot = &slots[*at];
            let mut tree = slot.question.take().expect("a row waits only for an answer");
            take_headers(&mut tree, "", &mut Vec::new());
            match super::reading::encode(&tree) {
                Ok(value) => {
                    questions.push(ImportRow {
                        key: (*key).to_owned(),
                        version: *version,
                        value,
                        ..ImportRow::default()
                    });
                    asking.push(slot);
                }
                Err(reason) => slot.answer.set(Some(Err(Cause::of(&reason)))),
            }
            true
        });
        for (slot, written) in asking.into_iter().zip(types.read(reader, false, questions)?) {
            let written = written.map(|cbor| stored::decode(&cbor).unwrap_or(Tree::Null));
            slot.answer.set(Some(written.map_err(|reason| Cause::of(&reason))));
        }
    }
    Ok(values.into_iter().flatten().collect())
}
