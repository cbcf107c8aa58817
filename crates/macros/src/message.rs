//! One method of a server as a message type, a handler and a typed method of addresses.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::ext::IdentExt as _;
use syn::spanned::Spanned as _;
use syn::{
    Attribute, Error, FnArg, Ident, ImplItemFn, Meta, Pat, PatType, ReceiverKind, Result, Safety, Signature,
    Type, Visibility,
};

use crate::constructor::Constructor;
use crate::server::{Server, named};
use crate::syntax::{
    Root, at, camel_case, invocation, is_cx, is_mutable, is_named, reply_of, returned, ungrouped,
    without_self,
};
use crate::wire::{Identity, IdentityOptions, set_once};

pub(crate) struct Message {
    pub(crate) method: Ident,
    pub(crate) visibility: Visibility,
    /// `None` if the message is `local`.
    pub(crate) identity: Option<Identity>,
    pub(crate) cfgs: Vec<Attribute>,
    /// The doc comments and deprecation, for the typed method.
    docs: Vec<Attribute>,
    /// The name of the generated struct.
    name: Ident,
    fields: Vec<Field>,
    /// The type of the reply, or `None` for a cast.
    reply: Option<TokenStream>,
    /// The body of the handler.
    body: TokenStream,
    pub(crate) role: Role,
}

/// What a message may do to its server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Read,
    Change,
    Constructor { can_fail: bool },
}

struct Field {
    name: Ident,
    of: TokenStream,
    serde: Vec<Attribute>,
}

/// What `#[call(…)]`, `#[cast(…)]` or `#[create(…)]` says.
#[derive(Default)]
struct Options {
    is_cast: bool,
    is_constructor: bool,
    is_local: bool,
    identity: IdentityOptions,
    name: Option<Ident>,
}

impl Options {
    fn parse(attributes: &[Attribute]) -> Result<Self> {
        let (mut options, mut ours) = (Self::default(), attributes.iter().filter(|found| is_ours(found)));
        let Some(attribute) = ours.next() else { return Ok(options) };
        if let Some(second) = ours.next() {
            return Err(Error::new_spanned(
                second,
                "a method has one `#[call]` or `#[cast]` or `#[create]`, with all its options",
            ));
        }
        options.is_cast = attribute.path().is_ident("cast");
        options.is_constructor = attribute.path().is_ident("create");
        if matches!(attribute.meta, Meta::Path(_)) {
            return Ok(options);
        }
        attribute.parse_nested_meta(|option| {
            if option.path.is_ident("local") {
                options.is_local = true;
            } else if option.path.is_ident("message") {
                set_once(&mut options.name, option.value()?.parse()?, &option)?;
            } else if !options.identity.parse(&option)? {
                return Err(option.error("unknown option: expected `tag`, `version`, `message` or `local`"));
            }
            Ok(())
        })?;
        if options.is_local && options.identity.is_given() {
            return Err(Error::new_spanned(attribute, "a `local` message has no tag or version"));
        }
        if options.is_local && options.is_constructor {
            return Err(Error::new_spanned(
                attribute,
                "a constructor creates a durable key, so it cannot be `local`",
            ));
        }
        Ok(options)
    }
}

/// Whether the attribute is one that the macro consumes.
pub(crate) fn is_ours(attribute: &Attribute) -> bool {
    ["call", "cast", "create"].iter().any(|name| attribute.path().is_ident(name))
}

impl Message {
    pub(crate) fn parse(method: &ImplItemFn, server: &Server) -> Result<Self> {
        let (signature, options) = (&method.sig, Options::parse(&method.attrs)?);
        check_signature(signature, options.is_constructor)?;
        let (mut fields, mut deferred) = (Vec::new(), None);
        let mut arguments = Vec::from_iter((!options.is_constructor).then(|| quote!(self)));
        for input in &signature.inputs {
            let FnArg::Typed(input) = input else { continue };
            // A local cast may carry the `ReplyTo` of an earlier call as data.
            let reply = reply_of(&input.ty).filter(|_| !(options.is_cast && options.is_local));
            if is_cx(&input.ty)? {
                arguments.push(quote!(_cx));
            } else if let Some(reply) = reply {
                if options.is_cast {
                    return Err(Error::new_spanned(input, CAST_WITH_REPLY_TO));
                } else if options.is_constructor {
                    return Err(Error::new_spanned(
                        input,
                        "a constructor replies by returning: remove the `ReplyTo`",
                    ));
                } else if deferred.replace(reply).is_some() {
                    return Err(Error::new_spanned(input, "a call has one reply, so it takes one `ReplyTo`"));
                }
                arguments.push(quote!(reply));
            } else {
                let field = Field::parse(input, server)?;
                let name = &field.name;
                arguments.push(quote!(_message.#name));
                fields.push(field);
            }
        }
        let (reply, body, role) = if options.is_constructor {
            let Constructor { reply, body, can_fail } = Constructor::parse(signature, &arguments)?;
            (Some(reply), body, Role::Constructor { can_fail })
        } else {
            let (reply, body) = handler(server.root, signature, &arguments, options.is_cast, deferred)?;
            let is_read = reply.is_some() && deferred.is_none() && !signature.inputs.iter().any(is_exclusive);
            (reply, body, if is_read { Role::Read } else { Role::Change })
        };
        let name = &signature.ident;
        let identity = (!options.is_local).then(|| options.identity.resolve(name, name.unraw().to_string()));
        let default_name = || format_ident!("{}{}", server.name, camel_case(name), span = at(name.span()));
        Ok(Self {
            method: name.clone(),
            visibility: method.vis.clone(),
            identity: identity.transpose()?,
            cfgs: named(&method.attrs, &["cfg"]),
            docs: named(&method.attrs, &["doc", "deprecated"]),
            name: options.name.unwrap_or_else(default_name),
            fields,
            reply: reply.map(|reply| without_self(reply, &server.of)),
            body,
            role,
        })
    }

    fn span(&self) -> Span {
        at(self.method.span())
    }

    /// The message's type, its traits and its handler.
    pub(crate) fn items(&self, server: &Server) -> TokenStream {
        let Self { cfgs, name, .. } = self;
        let (genserver, text) = (server.root.at(self.span()), name.to_string());
        let (names, types) = self.names_and_types();
        let mut items = self.portable_checks(server.root);
        items.push(self.definition(server));
        // With `for<'any>`, a bound that does not hold omits the implementation, and is no error.
        items.push(quote! {
            impl ::core::clone::Clone for #name where #(for<'any> #types: ::core::clone::Clone,)* {
                fn clone(&self) -> Self {
                    Self { #(#names: ::core::clone::Clone::clone(&self.#names),)* }
                }
            }
        });
        // The arguments may be secrets.
        items.push(quote! {
            impl ::core::fmt::Debug for #name {
                fn fmt(&self, formatter: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    formatter.debug_struct(#text).finish_non_exhaustive()
                }
            }
        });
        if let Some(identity) = &self.identity {
            let differs_from = crate::compare::of_fields(names.iter().zip(&types), &genserver);
            let names = names.iter().map(|name| name.unraw().to_string());
            items.push(quote_spanned! {self.span()=>
                impl #genserver::Wire for #name {
                    #identity
                    const ARGUMENTS: ::core::option::Option<&'static [&'static str]> =
                        ::core::option::Option::Some(&[#(#names),*]);
                    #differs_from
                }
            });
        }
        if let Some(reply) = &self.reply {
            let read_back = self.identity.as_ref().map(|_| crate::wire::read_back(&genserver));
            items.push(
                quote_spanned!(self.span()=> impl #genserver::Request for #name { type Reply = #reply; #read_back }),
            );
        }
        items.extend(self.handlers(server));
        items.iter().map(|item| quote!(#(#cfgs)* #item)).collect()
    }

    fn handlers(&self, server: &Server) -> Vec<TokenStream> {
        let Self { name, body, reply, .. } = self;
        let (of, genserver) = (&server.of, server.root.at(self.span()));
        let handler = |reply: Option<&TokenStream>, body: &TokenStream| {
            let (handle, method) =
                if reply.is_some() { (quote!(HandleCall), "call") } else { (quote!(HandleCast), "cast") };
            let method = Ident::new(method, self.span());
            let reply = reply.map(|reply| quote!(reply: #genserver::ReplyTo<#reply>,));
            let is_read = (self.role == Role::Read).then(|| {
                quote!(
                    const IS_READ: bool = true;
                )
            });
            quote_spanned! {self.span()=>
                #[allow(deprecated)]
                impl #genserver::#handle<#name> for #of {
                    #is_read

                    async fn #method(&mut self, _message: #name, #reply _cx: &mut #genserver::Cx<Self>) -> #genserver::Outcome {
                        #body
                    }
                }
            }
        };
        let Role::Constructor { can_fail } = self.role else { return vec![handler(reply.as_ref(), body)] };
        let create = quote_spanned! {self.span()=>
            #[allow(deprecated)]
            impl #genserver::HandleCreate<#name> for #of {
                async fn create(
                    _message: #name,
                    reply: #genserver::ReplyTo<#reply>,
                    _cx: &mut #genserver::Cx<Self>,
                ) -> ::core::option::Option<Self> {
                    #body
                }
            }
        };
        // Addresses send only what a server handles. The store rejects this message before a key with a state sees it.
        let ignored = quote!(#genserver::Outcome::Continue);
        let call = handler(reply.as_ref(), &quote!(::core::mem::drop(reply); #ignored));
        [create, call].into_iter().chain((!can_fail).then(|| handler(None, &ignored))).collect()
    }

    fn definition(&self, server: &Server) -> TokenStream {
        let Self { visibility, name, method, .. } = self;
        let doc = format!("The message of `{}::{}`.", server.name, method.unraw());
        let is_remote = self.identity.is_some();
        let serde = is_remote.then(|| {
            let genserver = server.root.at(self.span());
            let path = format!("{genserver}::__private::serde");
            quote_spanned! {self.span()=>
                #[derive(#genserver::__private::serde::Serialize, #genserver::__private::serde::Deserialize)]
                #[serde(crate = #path, deny_unknown_fields)]
            }
        });
        let fields = self.fields.iter().map(|Field { name, of, serde }| {
            let doc = format!("The argument `{}`.", name.unraw());
            let serde = serde.iter().filter(|_| is_remote);
            quote!(#[doc = #doc] #(#serde)* #visibility #name: #of)
        });
        let fields = if self.fields.is_empty() { quote!(;) } else { quote!({ #(#fields),* }) };
        quote_spanned! {self.span()=>
            #[doc = #doc]
            #serde
            #visibility struct #name #fields
        }
    }

    /// Items that fail to compile, with advice, if an argument or the reply cannot be serialised.
    fn portable_checks(&self, root: Root) -> Vec<TokenStream> {
        let types = self.fields.iter().map(|field| &field.of).chain(&self.reply);
        let check = |of: &TokenStream| {
            let span = at(of.span());
            let genserver = root.at(span);
            quote_spanned!(span=> const _: ::core::option::Option<#genserver::__private::IsPortable<#of>> = ::core::option::Option::None;)
        };
        types.filter(|_| self.identity.is_some()).map(check).collect()
    }

    /// A statement of `GenServer::routes`.
    pub(crate) fn route(&self) -> Option<TokenStream> {
        let Self { cfgs, name, .. } = self;
        let routes: &[&str] = match self.role {
            Role::Constructor { can_fail: true } => &["create"],
            Role::Constructor { can_fail: false } => &["create", "cast"],
            _ if self.reply.is_some() => &["call"],
            _ => &["cast"],
        };
        let routes = routes.iter().map(|route| Ident::new(route, self.span()));
        self.identity
            .as_ref()
            .map(|_| quote_spanned!(self.span()=> #(#cfgs)* routes #(.#routes::<#name>())*;))
    }

    /// A statement of `GenServer::__describe`.
    pub(crate) fn description(&self, root: Root) -> Option<TokenStream> {
        self.identity.as_ref()?;
        let Self { cfgs, name, .. } = self;
        let genserver = root.at(Span::call_site());
        let schema = quote!(#genserver::schema);
        let docs = named(&self.docs, &["doc"]);
        let docs = docs.iter().filter_map(|doc| Some(&doc.meta.require_name_value().ok()?.value));
        let arguments =
            match self.fields.iter().map(|field| field.description(&schema)).collect::<Option<Vec<_>>>() {
                Some(arguments) => quote!(::core::option::Option::Some(::std::vec![#(#arguments),*])),
                None => quote!(::core::option::Option::None),
            };
        let reply = self.reply.clone().unwrap_or_else(|| quote!(()));
        let is_public = matches!(self.visibility, Visibility::Public(_));
        let is_read = self.role == Role::Read;
        Some(quote! {
            #(#cfgs)*
            __methods.add::<#name>(#schema::Description {
                is_public: #is_public,
                is_read: #is_read,
                docs: &[#(#docs),*],
                arguments: #arguments,
                value: #schema::Probe::<#reply>::NEW.sides().0.schema(),
                error: #schema::Probe::<#reply>::NEW.sides().1.map(|__error| __error.schema()),
            });
        })
    }

    /// The method of addresses. It returns what the address's own `call` or `cast` returns, with all its options.
    pub(crate) fn typed_method(&self, root: Root) -> TokenStream {
        let Self { cfgs, docs, method, name, .. } = self;
        let (names, types) = self.names_and_types();
        let sends = if self.reply.is_some() { quote!(Calls) } else { quote!(Casts) };
        let genserver = root.at(Span::call_site());
        let sends = quote!(#genserver::methods::#sends<#name>);
        let has_docs = docs.iter().any(|attribute| attribute.path().is_ident("doc"));
        let default_doc = (!has_docs).then(|| format!("Sends a `{name}`.")).into_iter();
        quote_spanned! {self.span()=>
            #(#cfgs)* #(#docs)* #(#[doc = #default_doc])*
            fn #method(&self, #(#names: #types),*) -> <Self as #sends>::Pending where Self: #sends {
                <Self as #sends>::pending(self, #name { #(#names),* })
            }
        }
    }

    fn names_and_types(&self) -> (Vec<&Ident>, Vec<&TokenStream>) {
        self.fields.iter().map(|field| (&field.name, &field.of)).unzip()
    }
}

impl Field {
    /// `None` if it has an attribute of serde other than `default`.
    fn description(&self, schema: &TokenStream) -> Option<TokenStream> {
        let is_default = |attribute: &Attribute| {
            attribute.parse_args::<Meta>().is_ok_and(|option| option.path().is_ident("default"))
        };
        let of = &self.of;
        let probe = quote!(#schema::Probe::<#of>::NEW);
        let is_required = if self.serde.is_empty() { quote!(#probe.is_required()) } else { quote!(false) };
        let name = self.name.unraw().to_string();
        self.serde.iter().all(is_default).then(
            || quote!(#schema::Argument { name: #name, schema: #probe.schema(), is_required: #is_required }),
        )
    }

    fn parse(input: &PatType, server: &Server) -> Result<Self> {
        let Pat::Ident(pattern) = &*input.pat else {
            return Err(Error::new_spanned(&input.pat, "give this argument a name: callers in JSON use it"));
        };
        check_owned(&input.ty)?;
        // An unused argument keeps its name on the wire.
        let text = pattern.ident.to_string();
        let bare = text.strip_prefix('_').and_then(|bare| syn::parse_str::<Ident>(bare).ok());
        let mut name = bare.unwrap_or_else(|| pattern.ident.clone());
        name.set_span(at(pattern.ident.span()));
        let of = without_self(input.ty.to_token_stream(), &server.of);
        Ok(Self { name, of, serde: named(&input.attrs, &["serde"]) })
    }
}

/// The type of the reply, unless it is a cast, and the body of the handler.
fn handler(
    root: Root,
    signature: &Signature,
    arguments: &[TokenStream],
    is_cast: bool,
    deferred: Option<&Type>,
) -> Result<(Option<TokenStream>, TokenStream)> {
    let (call, span) = (invocation(signature, arguments), at(signature.ident.span()));
    let returned = returned(signature);
    let is_outcome = returned.is_some_and(|of| is_named(of, "Outcome"));
    if !is_cast && deferred.is_none() {
        if is_outcome {
            return Err(Error::new_spanned(returned, OUTCOME_AS_REPLY));
        }
        returned.map(check_owned).transpose()?;
        let reply = returned.map_or_else(|| quote!(()), ToTokens::to_token_stream);
        return Ok((Some(reply), quote_spanned!(span=> let value = #call; reply.send(value))));
    }
    let genserver = root.at(span);
    let body = match returned {
        None => quote_spanned!(span=> #call; #genserver::Outcome::Continue),
        Some(_) if is_outcome => call,
        Some(of) => {
            return Err(Error::new_spanned(of, if is_cast { CAST_RETURNS } else { DEFERRED_RETURNS }));
        }
    };
    Ok((deferred.map(ToTokens::to_token_stream), body))
}

/// Whether it is `&mut self` or `&mut Cx`. No other argument is a reference.
fn is_exclusive(input: &FnArg) -> bool {
    match input {
        FnArg::Receiver(receiver) => matches!(receiver.kind, ReceiverKind::Reference(_, _, Some(_))),
        FnArg::Typed(input) => is_mutable(&input.ty),
    }
}

fn check_signature(signature: &Signature, is_constructor: bool) -> Result<()> {
    let name = &signature.ident;
    match signature.receiver() {
        None if is_constructor => {}
        None => return Err(Error::new(name.span(), "a message needs `&mut self` or `&self`")),
        Some(receiver) if is_constructor => {
            return Err(Error::new_spanned(
                receiver,
                "a constructor has no `self`: it returns the new state",
            ));
        }
        Some(receiver) if !matches!(receiver.kind, ReceiverKind::Reference(..)) => {
            let advice = "a message takes `&mut self` or `&self`; to stop the server, return `Outcome::Stop`";
            return Err(Error::new_spanned(receiver, advice));
        }
        Some(_) => {}
    }
    if !signature.generics.params.is_empty() {
        let advice = "a message cannot be generic; put helper methods in another `impl` block";
        return Err(Error::new_spanned(&signature.generics, advice));
    }
    if matches!(signature.safety, Safety::Unsafe(_)) {
        return Err(Error::new(name.span(), "a message cannot be `unsafe`: any caller may send it"));
    }
    if METHODS_OF_ADDRESSES.iter().any(|taken| name == taken) {
        let advice = format!(
            "rename this one; `tag = \"{name}\"` in `#[call]` or `#[cast]` keeps its name on the wire"
        );
        return Err(Error::new(name.span(), format!("addresses already have a method `{name}`: {advice}")));
    }
    Ok(())
}

/// Rejects the types that a message cannot hold.
fn check_owned(of: &Type) -> Result<()> {
    let advice = match ungrouped(of) {
        Type::Reference(reference)
            if reference.lifetime.as_ref().is_none_or(|life| life.ident != "static") =>
        {
            "a message and its reply own their data: use an owned type, such as `String` for `&str`"
        }
        Type::ImplTrait(_) => "a message and its reply have concrete types: replace `impl …` with one",
        _ => return Ok(()),
    };
    Err(Error::new_spanned(of, advice))
}

/// These would silently take precedence over a typed method of the same name, or make a call of it ambiguous.
const METHODS_OF_ADDRESSES: &[&str] = &[
    "addr",
    "call",
    "call_json",
    "cast",
    "cast_json",
    "clone",
    "clone_from",
    "discard_failing",
    "ended",
    "eq",
    "idle",
    "info",
    "inspect",
    "into",
    "is_open",
    "key",
    "ne",
    "node",
    "owner",
    "pause",
    "peek",
    "pid",
    "reclaim",
    "resume",
    "serialize",
    "stop",
    "to_owned",
    "to_string",
    "try_cast",
    "try_into",
];
const CAST_WITH_REPLY_TO: &str =
    "a cast has no reply: remove `#[cast]`, or write `#[cast(local)]` to pass on the `ReplyTo` of a call";
const CAST_RETURNS: &str = "a cast has no reply: return nothing or an `Outcome`, or remove `#[cast]`";
const DEFERRED_RETURNS: &str = "this call replies through its `ReplyTo`: return nothing or an `Outcome`";
const OUTCOME_AS_REPLY: &str =
    "`Outcome` is not a reply: take `reply: ReplyTo<T>` and send one, or mark the method `#[cast]`";
