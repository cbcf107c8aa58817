//! `#[create]`: a function without `self` whose message creates a durable key.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::{Error, GenericArgument, PathArguments, Result, Signature, Type, parse_quote};

use crate::server::Server;
use crate::syntax::{at, invocation, returned, ungrouped};

/// The handler of a constructor.
pub(crate) struct Constructor {
    /// What its caller gets: `()`, or a `Result` of that.
    pub(crate) reply: TokenStream,
    pub(crate) body: TokenStream,
    /// Otherwise it can also be cast, because no error would be lost.
    pub(crate) can_fail: bool,
}

impl Constructor {
    pub(crate) fn parse(signature: &Signature, arguments: &[TokenStream]) -> Result<Self> {
        let Some(returned) = returned(signature) else {
            return Err(Error::new(
                signature.ident.span(),
                "a constructor returns `Self` or `Result<Self, E>`",
            ));
        };
        let (call, span) = (invocation(signature, arguments), at(signature.ident.span()));
        let Some(reply) = result_without_value(returned) else {
            let body = quote_spanned! {span=>
                let state: Self = #call;
                let _continues = reply.send(());
                ::core::option::Option::Some(state)
            };
            return Ok(Self { reply: quote!(()), body, can_fail: false });
        };
        let body = quote_spanned! {span=>
            let mut state: ::core::option::Option<Self> = ::core::option::Option::None;
            let _continues = reply.send(#call.map(|created| state = ::core::option::Option::Some(created)));
            state
        };
        Ok(Self { reply: reply.into_token_stream(), body, can_fail: true })
    }
}

/// `Result<(), E>` for `Result<Self, E>`, and `None` for any other type.
fn result_without_value(of: &Type) -> Option<Type> {
    let Type::Path(mut path) = ungrouped(of).clone() else { return None };
    let result = path.path.segments.last_mut().filter(|segment| segment.ident == "Result")?;
    let PathArguments::AngleBracketed(arguments) = &mut result.arguments else { return None };
    *arguments.args.first_mut()? = GenericArgument::Type(parse_quote!(()));
    Some(Type::Path(path))
}

/// Implements `DefaultOrCreate`, unless the type has it through a `Default` of its own. A type that nothing uses then gets it.
pub(crate) fn without_default(Server { of, root, .. }: &Server) -> TokenStream {
    let genserver = root.at(Span::call_site());
    quote! {
        const _: () = {
            #[allow(unused_imports)]
            use #genserver::__private::LacksDefault as _;
            #[allow(dead_code)]
            struct Unused;
            #[doc(hidden)]
            #[allow(private_interfaces)]
            impl #genserver::DefaultOrCreate
                for #genserver::__private::If<{ #genserver::__private::StateOf::<#of>::HAS_DEFAULT }, Unused, #of>
            {
                const DEFAULT: ::core::option::Option<fn() -> Self> = ::core::option::Option::None;
            }
        };
    }
}
