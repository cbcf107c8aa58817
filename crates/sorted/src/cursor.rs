//! A position among the entries of one file.

use std::sync::Arc;

use bytes::Bytes;

use crate::access::Access;
use crate::block::Block;
use crate::error::Error;
use crate::file::SortedFile;
use crate::layers::{Entry, Order};

pub(crate) struct Cursor<'a> {
    file: &'a Arc<SortedFile>,
    access: Access<'a>,
    /// The top, an index and a block of rows, each with a position in it. It is empty beyond the file's ends.
    path: Vec<(Arc<Block>, usize)>,
}

impl<'a> Cursor<'a> {
    /// At the first entry with at least this key.
    pub(crate) fn at(file: &'a Arc<SortedFile>, key: &[u8], access: Access<'a>) -> Result<Self, Error> {
        let (top, mut cursor) = (file.top(access)?, Self { file, access, path: Vec::with_capacity(LEVELS) });
        let part = top.seek(key);
        if top.positions().contains(&part) {
            cursor.path.push((Arc::clone(top), part));
            cursor.descend(|block| file.seek_within(block, key, access))?;
        }
        Ok(cursor)
    }

    /// At the last entry below this key.
    pub(crate) fn below(file: &'a Arc<SortedFile>, key: &[u8], access: Access<'a>) -> Result<Self, Error> {
        let mut cursor = Self::at(file, key, access)?;
        if cursor.path.is_empty() {
            let top = file.top(access)?;
            cursor.path.push((Arc::clone(top), top.positions().end));
        }
        cursor.step(Order::Descending)?;
        Ok(cursor)
    }

    /// The key before the one that [`at`](Self::at) has found. Indexes have the last key of each block, so it reads nothing.
    pub(crate) fn previous_key(&self) -> Result<Option<Bytes>, Error> {
        let before =
            |block: &Block, position: usize| Some(block.share(block.entry(position.checked_sub(1)?).0));
        if self.path.is_empty() {
            let top = self.file.top(self.access)?;
            return Ok(before(top, top.positions().end));
        }
        Ok(self.path.iter().rev().find_map(|(block, position)| before(block, *position)))
    }

    pub(crate) fn entry(&self) -> Option<Entry> {
        let (rows, position) = self.path.last()?;
        let (key, body) = rows.entry(*position);
        Some(Entry { key: rows.share(key), value: self.file.value(rows, body) })
    }

    pub(crate) fn step(&mut self, order: Order) -> Result<(), Error> {
        while let Some((block, position)) = self.path.last_mut() {
            let next = match order {
                Order::Ascending => position.checked_add(1),
                Order::Descending => position.checked_sub(1),
            };
            if let Some(next) = next.filter(|next| block.positions().contains(next)) {
                *position = next;
                return self.descend(|block| {
                    Ok(if order == Order::Ascending { 0 } else { block.positions().end - 1 })
                });
            }
            self.path.pop();
        }
        Ok(())
    }

    /// Completes the path. `choose` gives the position in each block that is read.
    fn descend(&mut self, choose: impl Fn(&Block) -> Result<usize, Error>) -> Result<(), Error> {
        loop {
            let child = match &self.path[..] {
                [(top, position)] => self.file.index(top, *position, self.access)?,
                [_, (index, position)] => self.file.rows(index, *position, self.access)?,
                _ => return Ok(()),
            };
            let position = choose(&child)?;
            self.path.push((child, position));
        }
    }
}

const LEVELS: usize = 3;
