//! `#[server]`: splits an `impl` block into messages and hooks, and writes `GenServer` and the trait of typed methods.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::ext::IdentExt as _;
use syn::{Attribute, Error, FnArg, Ident, ImplItem, ImplItemFn, Item, ItemImpl, Result, Type, Visibility};

use crate::constructor;
use crate::hook::Hook;
use crate::message::{Message, Role, is_ours};
use crate::syntax::{Root, at, last_segment};

/// The type of the `impl` block.
pub(crate) struct Server {
    pub(crate) of: Type,
    /// The prefix of the generated names.
    pub(crate) name: Ident,
    pub(crate) root: Root,
}

/// What the methods of the block are.
#[derive(Default)]
struct Methods {
    messages: Vec<Message>,
    /// Methods of `impl GenServer`.
    hooks: Vec<TokenStream>,
    /// Statements of `GenServer::routes`.
    routes: Vec<TokenStream>,
}

/// The user's block and every sound method are written even after an error, so that one mistake gives one error.
pub(crate) fn expand(options: &TokenStream, item: TokenStream, root: Root) -> TokenStream {
    let mut block = match syn::parse2(item.clone()) {
        Ok(Item::Impl(block)) => block,
        Ok(_) => {
            let advice = "`#[server]` belongs on the `impl` block that has the server's methods";
            let error = Error::new(proc_macro2::Span::call_site(), advice).into_compile_error();
            return quote!(#error #item);
        }
        // The compiler reports the syntax error.
        Err(_) => return item,
    };
    let mut errors = Vec::new();
    if !options.is_empty() {
        errors.push(Error::new_spanned(options, "`#[server]` has no options: `#[call]` and `#[cast]` have"));
    }
    let generated = Server::of(&block, root).map(|server| {
        let mut methods = Methods::default();
        for item in &block.items {
            if let ImplItem::Fn(method) = item {
                errors.extend(methods.add(method, &server).err());
            }
        }
        methods.expand(&server)
    });
    let generated = generated.unwrap_or_else(Error::into_compile_error);
    for item in &mut block.items {
        if let ImplItem::Fn(method) = item {
            strip(method);
        }
    }
    let errors = errors.iter().map(Error::to_compile_error);
    quote! {
        #(#errors)*
        // A handler need not await, need not use the state, and has to own its arguments. HTTP serves a `pub` one from any module.
        #[allow(unreachable_pub, clippy::unused_async, clippy::unused_self, clippy::needless_pass_by_value)]
        #block
        #generated
    }
}

impl Server {
    fn of(block: &ItemImpl, root: Root) -> Result<Self> {
        if let Some((path, _)) = &block.trait_ {
            return Err(Error::new_spanned(
                path,
                "`#[server]` belongs on a plain `impl` block, without a trait",
            ));
        }
        if !block.generics.params.is_empty() {
            let advice = "`#[server]` needs a concrete type: implement `GenServer` by hand for a generic one";
            return Err(Error::new_spanned(&block.generics, advice));
        }
        let unnamed = || Error::new_spanned(&block.self_ty, "a server is a struct or an enum");
        let name = last_segment(&block.self_ty).ok_or_else(unnamed)?.ident.unraw();
        Ok(Self { of: (*block.self_ty).clone(), name, root })
    }
}

impl Methods {
    fn add(&mut self, method: &ImplItemFn, server: &Server) -> Result<()> {
        let marker = method.attrs.iter().find(|attribute| is_ours(attribute));
        if let Some(hook) = Hook::of(method) {
            let (cfgs, tokens) = (named(&method.attrs, &["cfg"]), hook.expand(&method.sig, server.root)?);
            let list = if hook == Hook::Routes { &mut self.routes } else { &mut self.hooks };
            list.push(quote!(#(#cfgs)* #tokens));
            if let Some(marker) = marker {
                let advice =
                    format!("`{}` is a hook of every server, not a message: rename it", method.sig.ident);
                return Err(Error::new_spanned(marker, advice));
            }
        } else if method.sig.receiver().is_some() || marker.is_some() {
            let message = Message::parse(method, server)?;
            self.check_unique(&message)?;
            self.routes.extend(message.route());
            self.messages.push(message);
        }
        Ok(())
    }

    /// Methods under `cfg` may exclude each other. Their routes are checked when the server starts.
    fn check_unique(&self, new: &Message) -> Result<()> {
        let Some(identity) = new.identity.as_ref().filter(|_| new.cfgs.is_empty()) else { return Ok(()) };
        let is_twin = |old: &&Message| old.cfgs.is_empty() && old.identity == new.identity;
        let Some(Message { method, .. }) = self.messages.iter().find(is_twin) else { return Ok(()) };
        let (tag, version) = (&identity.tag, identity.version);
        let advice =
            format!("`{method}` already has the tag `{tag}` with version {version}: change one of them");
        Err(Error::new(new.method.span(), advice))
    }

    fn expand(&self, server: &Server) -> TokenStream {
        let (Self { messages, hooks, routes }, Server { of, name, root }) = (self, server);
        let genserver = root.at(proc_macro2::Span::call_site());
        let items = messages.iter().map(|message| message.items(server));
        let typed_methods = messages.iter().map(|message| message.typed_method(*root));
        let descriptions = messages.iter().filter_map(|message| message.description(*root));
        let visibility =
            messages.iter().map(|message| &message.visibility).max_by_key(|visibility| width(visibility));
        let methods = format_ident!("{name}Methods", span = at(name.span()));
        let doc = format!("The messages of `{name}`, as methods of its addresses.");
        let has_constructor = messages.iter().any(|message| matches!(message.role, Role::Constructor { .. }));
        let without_default = has_constructor.then(|| constructor::without_default(server));
        quote! {
            #(#items)*
            #without_default

            #[allow(unused_mut, unused_variables)]
            impl #genserver::GenServer for #of {
                fn routes(routes: &mut #genserver::Routes<Self>) {
                    #(#routes)*
                }
                #(#hooks)*
                #genserver::__with_schema! {
                    #[allow(deprecated, unused_imports)]
                    fn __describe(__methods: &mut #genserver::schema::Descriptions) {
                        use #genserver::schema::Fallback as _;
                        #(#descriptions)*
                    }
                }
            }

            #[doc = #doc]
            // Each message type is as visible as its method, which decides who may use the typed method.
            #[allow(dead_code, private_bounds, private_interfaces, clippy::too_many_arguments)]
            #visibility trait #methods: #genserver::methods::Address<Server = #of> {
                #(#typed_methods)*
            }

            impl<AnyAddress: #genserver::methods::Address<Server = #of>> #methods for AnyAddress {}
        }
    }
}

/// Orders visibilities from private to public.
fn width(visibility: &Visibility) -> u8 {
    match visibility {
        Visibility::Inherited => 0,
        Visibility::Restricted(restricted) if restricted.path.is_ident("self") => 0,
        Visibility::Restricted(restricted) if restricted.path.is_ident("super") => 1,
        Visibility::Restricted(restricted) if !restricted.path.is_ident("crate") => 2,
        Visibility::Restricted(_) => 3,
        Visibility::Public(_) => 4,
    }
}

/// Removes the attributes that only this macro understands.
fn strip(method: &mut ImplItemFn) {
    method.attrs.retain(|attribute| !is_ours(attribute));
    for input in &mut method.sig.inputs {
        if let FnArg::Typed(input) = input {
            input.attrs.retain(|attribute| !attribute.path().is_ident("serde"));
        }
    }
}

/// The attributes that have one of these names.
pub(crate) fn named(attributes: &[Attribute], names: &[&str]) -> Vec<Attribute> {
    let is_wanted = |attribute: &&Attribute| names.iter().any(|name| attribute.path().is_ident(name));
    attributes.iter().filter(is_wanted).cloned().collect()
}
