//! Helpers for types, names and spans.

use proc_macro2::{Group, Span, TokenStream, TokenTree};
use quote::{ToTokens, quote_spanned};
use syn::ext::IdentExt as _;
use syn::{GenericArgument, Ident, PathArguments, PathSegment, ReturnType, Signature, Type};

/// The path by which a program reaches the crate `genserver`.
#[derive(Clone, Copy)]
pub(crate) struct Root(&'static [&'static str]);

impl Root {
    pub(crate) const UMBRELLA: Self = Self(&["clusterluck", "genserver"]);
    pub(crate) const GENSERVER: Self = Self(&["genserver"]);
    pub(crate) const DURABLE: Self = Self(&["durable", "genserver"]);

    /// The path, located where the compiler should report an error about it.
    pub(crate) fn at(self, span: Span) -> TokenStream {
        let segments = self.0.iter().map(|name| Ident::new(name, span));
        quote_spanned!(span=> #(::#segments)*)
    }
}

/// A span for generated code. Errors point at the user's code, while lints still treat it as a macro's.
pub(crate) fn at(span: Span) -> Span {
    Span::call_site().located_at(span)
}

/// The type without parentheses, and without the invisible group that `macro_rules!` puts around it.
pub(crate) fn ungrouped(of: &Type) -> &Type {
    match of {
        Type::Group(group) => ungrouped(&group.elem),
        Type::Paren(paren) => ungrouped(&paren.elem),
        of => of,
    }
}

/// The last segment of the type's path. A macro cannot resolve names, so `Cx`, `ReplyTo` and `Outcome` are found by this.
pub(crate) fn last_segment(of: &Type) -> Option<&PathSegment> {
    match ungrouped(of) {
        Type::Path(path) => path.path.segments.last(),
        _ => None,
    }
}

pub(crate) fn is_named(of: &Type, name: &str) -> bool {
    last_segment(of).is_some_and(|segment| segment.ident == name)
}

/// The `T` of `ReplyTo<T>`.
pub(crate) fn reply_of(of: &Type) -> Option<&Type> {
    let segment = last_segment(of).filter(|segment| segment.ident == "ReplyTo")?;
    let PathArguments::AngleBracketed(arguments) = &segment.arguments else { return None };
    match arguments.args.first()? {
        GenericArgument::Type(reply) => Some(reply),
        _ => None,
    }
}

/// Whether the type is the handler's context. Fails unless it is borrowed.
pub(crate) fn is_cx(of: &Type) -> syn::Result<bool> {
    match ungrouped(of) {
        Type::Reference(reference) => Ok(is_named(&reference.elem, "Cx")),
        of if is_named(of, "Cx") => {
            Err(syn::Error::new_spanned(of, "write the context as `&mut Cx<Self>`, or as `&Cx<Self>`"))
        }
        _ => Ok(false),
    }
}

/// Whether the type is a `&mut` reference.
pub(crate) fn is_mutable(of: &Type) -> bool {
    matches!(ungrouped(of), Type::Reference(reference) if reference.mutability.is_some())
}

/// The return type, unless it is `()`.
pub(crate) fn returned(signature: &Signature) -> Option<&Type> {
    let ReturnType::Type(_, of) = &signature.output else { return None };
    Some(&**of).filter(|of| !matches!(ungrouped(of), Type::Tuple(tuple) if tuple.elems.is_empty()))
}

/// A call of the user's function, awaited if it is `async`. An inherent function takes precedence over a trait's.
pub(crate) fn invocation(signature: &Signature, arguments: &[TokenStream]) -> TokenStream {
    let (name, span) = (&signature.ident, at(signature.ident.span()));
    let wait = signature.asyncness.map(|_| quote_spanned!(span=> .await));
    quote_spanned!(span=> Self::#name(#(#arguments),*) #wait)
}

/// The tokens with the server's type in place of `Self`, for use outside its `impl` block.
pub(crate) fn without_self(tokens: TokenStream, server: &Type) -> TokenStream {
    let replace = |token| match token {
        TokenTree::Ident(name) if name == "Self" => server.to_token_stream(),
        TokenTree::Group(group) => {
            let mut replaced = Group::new(group.delimiter(), without_self(group.stream(), server));
            replaced.set_span(group.span());
            replaced.into_token_stream()
        }
        token => token.into(),
    };
    tokens.into_iter().map(replace).collect()
}

/// `place_bid` becomes `PlaceBid`.
pub(crate) fn camel_case(name: &Ident) -> String {
    let capitalised = |word: &str| {
        let mut letters = word.chars();
        letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect::<String>()
    };
    name.unraw().to_string().split('_').map(capitalised).collect()
}

/// `ShoppingCart` becomes `shopping_cart`, and `HTTPSession` becomes `http_session`. Stored data depends on this rule.
pub(crate) fn snake_case(name: &Ident) -> String {
    let letters: Vec<char> = name.unraw().to_string().chars().collect();
    let mut snake = String::new();
    for (index, letter) in letters.iter().enumerate() {
        let before = index.checked_sub(1).map(|before| letters[before]).filter(|before| *before != '_');
        let ends_acronym = letters.get(index + 1).is_some_and(|next| next.is_lowercase());
        if letter.is_uppercase() && before.is_some_and(|before| !before.is_uppercase() || ends_acronym) {
            snake.push('_');
        }
        snake.extend(letter.to_lowercase());
    }
    snake
}
