//! The columns of a type. An export and an import take them from its description, and never from the data.

use ::values::signature::{Member, Structure, TimeKind};
use ::values::stored::Tree;

use super::columns::is_header;
use super::times;

/// The type of a state, of a collection's rows, or of a method's arguments.
#[derive(Debug, Clone)]
pub(crate) struct Shape {
    pub(crate) structure: Structure,
    /// The fields that a first state has. A flattened struct or a tagged enum lists none itself, and may have others.
    pub(crate) first_fields: Vec<Member>,
}

impl Shape {
    /// `written` are the fields of a first state, if there is one.
    pub(crate) fn new(structure: Structure, written: &[String]) -> Self {
        let is_flattened = structure == Structure::Any;
        let member =
            |name: &String| Member { names: vec![name.clone()], of: Structure::Any, is_required: false };
        let first_fields = written.iter().filter(|_| is_flattened).map(member).collect();
        Self { structure, first_fields }
    }

    pub(crate) fn is_flattened(&self) -> bool {
        !self.first_fields.is_empty()
    }

    /// The fields that have columns of their own. Without any, the whole value has one.
    pub(crate) fn fields(&self) -> &[Member] {
        if let Structure::Struct(members) = &self.structure { members } else { &self.first_fields }
    }

    /// Whether only the type itself knows which fields it takes. Its errors then name none.
    pub(crate) fn is_open(&self) -> bool {
        match inner(&self.structure) {
            Structure::Map(_, values) => **values == Structure::Any,
            other => *other == Structure::Any,
        }
    }

    /// Forgets the aliases of the fields that a first state has.
    pub(crate) fn without_aliases(mut self, written: &[String]) -> Self {
        if let Structure::Struct(members) = &mut self.structure {
            for member in
                members.iter_mut().filter(|member| member.names.iter().any(|name| written.contains(name)))
            {
                member.names.retain(|name| written.contains(name));
            }
        }
        self
    }
}

/// Without its `Option`s.
pub(crate) fn inner(of: &Structure) -> &Structure {
    if let Structure::Option(within) = of { inner(within) } else { of }
}

/// The type of a field, a variant or an entry.
pub(crate) fn part<'a>(of: &'a Structure, name: &str) -> &'a Structure {
    match inner(of) {
        Structure::Struct(members) | Structure::Enum(members) => {
            let member = members.iter().find(|member| member.names.iter().any(|own| own == name));
            member.map_or(&Structure::Any, |member| &member.of)
        }
        Structure::Map(_, values) => values,
        _ => &Structure::Any,
    }
}

/// Whether a stored value is what its type would write now: it has each field, under its only name and in its readable form.
pub(crate) fn is_current(tree: &Tree, of: &Structure) -> bool {
    let is_member = |member: &Member, name: &Tree, value: &Tree| {
        matches!((&member.names[..], name), ([own], Tree::Text(name)) if own == name)
            && is_current(value, &member.of)
    };
    match (tree, of) {
        (Tree::Null, Structure::Option(_) | Structure::Unit | Structure::Any)
        | (Tree::Bool(_), Structure::Bool | Structure::Any)
        | (Tree::Unsigned(_) | Tree::Negative(_), Structure::Integer { .. } | Structure::Any)
        | (Tree::F32(_), Structure::F32)
        | (Tree::F64(_), Structure::F64 | Structure::Any)
        | (Tree::Bytes(_), Structure::Bytes)
        | (Tree::Text(_), Structure::Text | Structure::Decimal | Structure::Time(_) | Structure::Any) => true,
        (Tree::Map(_), _) if is_header(tree) || tree.raw_json().is_some() => true,
        (_, Structure::Option(inner)) => is_current(tree, inner),
        (Tree::Map(fields), Structure::Time(TimeKind::SystemTime)) => times::is_struct_of_time(fields),
        (Tree::List(items), Structure::List(of)) => items.iter().all(|item| is_current(item, of)),
        (Tree::List(items), Structure::Tuple(parts)) => {
            items.len() == parts.len() && items.iter().zip(parts).all(|(item, of)| is_current(item, of))
        }
        (Tree::Map(entries), Structure::Map(keys, values)) if **values != Structure::Any => {
            entries.iter().all(|(key, value)| is_current(key, keys) && is_current(value, values))
        }
        (Tree::Map(fields), Structure::Struct(members)) => {
            let is_listed = |(at, (name, value)): (usize, &(Tree, Tree))| {
                members[at..].iter().chain(&members[..at]).any(|member| is_member(member, name, value))
            };
            fields.len() == members.len() && fields.iter().enumerate().all(is_listed)
        }
        (Tree::Text(_), Structure::Enum(variants)) => {
            variants.iter().any(|variant| is_member(variant, tree, &Tree::Null))
        }
        (Tree::Map(entries), Structure::Enum(variants)) => {
            matches!(&entries[..], [(name, value)] if variants.iter().any(|variant| is_member(variant, name, value)))
        }
        _ => false,
    }
}

/// The values for which a type commonly leaves a field out.
pub(crate) fn usual_defaults(of: &Structure) -> Vec<Tree> {
    let text = |text: &str| Tree::Text(text.to_owned());
    match of {
        Structure::Option(inner) => [vec![Tree::Null], usual_defaults(inner)].concat(),
        Structure::Any => {
            let parts = [Structure::Unit, Structure::Text, Structure::Bool, Structure::F64];
            let empty = [Tree::Unsigned(0), Tree::List(Vec::new()), Tree::Map(Vec::new())];
            parts.iter().flat_map(usual_defaults).chain(empty).collect()
        }
        Structure::Unit => vec![Tree::Null],
        Structure::Bool => vec![Tree::Bool(false), Tree::Bool(true)],
        Structure::Integer { .. } => vec![Tree::Unsigned(0), Tree::Unsigned(1)],
        Structure::F32 => [0.0, 1.0].map(|float: f32| Tree::F32(float.to_bits())).into(),
        Structure::F64 => [0.0, 1.0].map(|float: f64| Tree::F64(float.to_bits())).into(),
        Structure::Decimal => vec![text("0"), text("1")],
        Structure::Text => vec![text("")],
        Structure::Bytes => vec![Tree::Bytes(Vec::new())],
        Structure::List(_) => vec![Tree::List(Vec::new())],
        Structure::Map(..) => vec![Tree::Map(Vec::new())],
        Structure::Struct(members) => {
            let first = |member: &Member| {
                Some((text(member.names.first()?), usual_defaults(&member.of).into_iter().next()?))
            };
            vec![Tree::Map(Vec::new()), Tree::Map(members.iter().filter_map(first).collect())]
        }
        Structure::Enum(variants) => {
            variants.iter().flat_map(|variant| &variant.names).map(|name| text(name)).collect()
        }
        Structure::Time(_)
        | Structure::Tuple(_)
        | Structure::Log(_)
        | Structure::Rows(..)
        | Structure::Closed(_)
        | Structure::Set(_)
        | Structure::Ignored => Vec::new(),
    }
}
