//! Queries for tools, whose bounds are JSON. A bound is read as the type of the stored keys, or the query fails.
//!
//! Stored keys do not tell a variant from a text. So variants have the order of their declaration only if this node has their type.

use std::fmt;
use std::ops::Bound;

use shards::rows::Span;
use values::keys::KeyModel;
use values::keys::tool_keys::{self, Role};
use values::stored::Value;

use super::query::Query;
use crate::error::Error;
use crate::format::encoding::ordered;

/// Which rows a tool wants. The keys are in JSON.
#[derive(Debug, Clone)]
pub struct JsonBounds {
    /// As for [`Query::prefix`].
    pub prefix: Option<String>,
    /// The lower bound.
    pub from: Bound<String>,
    /// The upper bound.
    pub to: Bound<String>,
    /// The caller knows that the keys have their stored form.
    pub is_literal: bool,
}

/// A [`Query`] whose bounds are checked when its first row is read.
pub struct ToolQuery<V> {
    query: Query<Value, V>,
    /// `None` once they are part of the query.
    bounds: Option<JsonBounds>,
    /// The range in [padded](tool_keys::padded) keys, if that of the query is [wider](tool_keys::widened).
    exact: Option<Span>,
}

impl<V> ToolQuery<V> {
    /// `query` has no range, and has not been read.
    #[must_use]
    pub fn new(query: Query<Value, V>, bounds: JsonBounds) -> Self {
        Self { query, bounds: Some(bounds), exact: None }
    }

    /// As [`Query::cursor`].
    #[must_use]
    pub fn cursor(&self) -> Option<String> {
        self.query.cursor()
    }

    /// As [`Query::next`].
    ///
    /// # Errors
    ///
    /// Also [`Error::Invalid`] for a bound of another type than the stored keys.
    pub async fn next(&mut self) -> Result<Option<(Value, V)>, Error> {
        let Some(bounds) = self.bounds.clone() else { return self.next_within().await };
        let mut query = self.narrowed(&bounds, &[], None)?;
        let mut row = query.next_within().await?;
        // Usually the first row shows that the bounds are right as they are, and nothing else is read.
        let mut samples = Vec::from_iter(row.as_ref().map(|(key, _)| key.clone()));
        let mut is_right = true;
        for (json, role) in bounds.keys() {
            is_right &= bounds.is_literal || self.sample(json, role, &mut samples).await?;
        }
        // A type may reject bounds that are not converted yet.
        let model = self.query.declared_model();
        if !is_right || model.is_some() {
            query = self.narrowed(&bounds, if is_right { &[] } else { &samples }, model)?;
            row = query.next_within().await?;
        }
        *self = query;
        Ok(row)
    }

    /// As [`Query::count_up_to`].
    ///
    /// # Errors
    ///
    /// As for [`next`](Self::next).
    pub async fn count_up_to(&self, limit: u64) -> Result<u64, Error> {
        let mut all =
            Self { query: self.query.rewound(), bounds: self.bounds.clone(), exact: self.exact.clone() };
        let mut count = 0;
        // The first row settles the bounds.
        while count < limit && all.next().await?.is_some() {
            if all.exact.is_none() {
                return all.query.count_up_to(limit).await;
            }
            count += 1;
        }
        Ok(count)
    }

    async fn next_within(&mut self) -> Result<Option<(Value, V)>, Error> {
        loop {
            let row = self.query.next().await?;
            let (Some((key, _)), Some(exact)) = (&row, &self.exact) else { return Ok(row) };
            // Unlike `encode`, this has no limit that the padding could exceed.
            let key = ordered::range(&(tool_keys::padded(key)..)).map_err(Error::invalid)?.from;
            if exact.from <= key && key < exact.until {
                return Ok(row);
            }
        }
    }

    /// Adds the stored keys that show the type of a bound. Returns whether the bound is right as it is.
    ///
    /// Elements sort by their kind first. So the neighbours of a bound show its type, also where most keys have a `None` or another
    /// variant. Converting one element moves the bound, and its new neighbours show the next element.
    async fn sample(&self, json: &str, role: Role, samples: &mut Vec<Value>) -> Result<bool, Error> {
        let mut visited = Vec::new();
        while visited.len() < MOVES_MAX {
            let read = tool_keys::read(json, role, samples).or_else(|_| tool_keys::read(json, role, &[]));
            let place = read.map_err(Error::invalid)?;
            if visited.contains(&place) {
                break;
            }
            for mut side in [self.query.whole().range(..&place).rev(), self.query.whole().range(&place..)] {
                if tool_keys::is_confirmed(json, role, samples) {
                    return Ok(true);
                }
                samples.extend(side.take(1).await?.into_iter().map(|(key, _)| key));
            }
            visited.push(place);
        }
        Ok(tool_keys::is_confirmed(json, role, samples))
    }

    fn narrowed(
        &self,
        bounds: &JsonBounds,
        samples: &[Value],
        model: Option<KeyModel>,
    ) -> Result<Self, Error> {
        let read = |json: &str, role| tool_keys::read(json, role, samples).map_err(Error::invalid);
        let bound = |bound: &Bound<String>| match bound {
            Bound::Included(json) => read(json, Role::Bound).map(Bound::Included),
            Bound::Excluded(json) => read(json, Role::Bound).map(Bound::Excluded),
            Bound::Unbounded => Ok(Bound::Unbounded),
        };
        let (from, to) = (bound(&bounds.from)?, bound(&bounds.to)?);
        let widened = |bound: &Bound<Value>, is_upper| match bound {
            Bound::Included(key) | Bound::Excluded(key) if !bounds.is_literal && model.is_none() => {
                tool_keys::widened(key, is_upper).map(Bound::Included)
            }
            _ => None,
        };
        let (wide_from, wide_to) = (widened(&from, false), widened(&to, true));
        let mut exact = None;
        if wide_from.is_some() || wide_to.is_some() {
            let padded = (from.as_ref().map(tool_keys::padded), to.as_ref().map(tool_keys::padded));
            exact = Some(ordered::range(&padded).map_err(Error::invalid)?);
        }
        let query = model.into_iter().fold(self.query.unread_copy(), Query::ordered_by);
        let query = query.range((wide_from.unwrap_or(from), wide_to.unwrap_or(to)));
        let query = match &bounds.prefix {
            Some(json) => query.prefix(&read(json, Role::Prefix)?),
            None => query,
        };
        Ok(Self { query, bounds: None, exact })
    }
}

impl JsonBounds {
    fn keys(&self) -> Vec<(&str, Role)> {
        let mut keys = Vec::from_iter(self.prefix.as_deref().map(|json| (json, Role::Prefix)));
        for bound in [&self.from, &self.to] {
            if let Bound::Included(json) | Bound::Excluded(json) = bound {
                keys.push((json, Role::Bound));
            }
        }
        keys
    }
}

impl<V> fmt::Debug for ToolQuery<V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.query.fmt(formatter)
    }
}

/// Each move converts a further element of a tuple, and serde's longest tuple has sixteen.
const MOVES_MAX: usize = 17;
