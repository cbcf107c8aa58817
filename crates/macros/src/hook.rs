//! The methods that `GenServer` calls: `init`, `info`, `terminate` and `routes`.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::{Error, FnArg, ImplItemFn, ReceiverKind, Result, Signature, Type};

use crate::syntax::{Root, at, invocation, is_cx, is_named, returned};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hook {
    Init,
    Info,
    Terminate,
    Routes,
}

impl Hook {
    pub(crate) fn of(method: &ImplItemFn) -> Option<Self> {
        match method.sig.ident.to_string().as_str() {
            "init" => Some(Self::Init),
            "info" => Some(Self::Info),
            "terminate" => Some(Self::Terminate),
            "routes" => Some(Self::Routes),
            _ => None,
        }
    }

    /// A method of `impl GenServer`. For `Routes` it is a statement, since the macro adds its own routes.
    pub(crate) fn expand(self, signature: &Signature, root: Root) -> Result<TokenStream> {
        let span = at(signature.ident.span());
        let arguments = self.arguments(signature)?.ok_or_else(|| self.misused(signature))?;
        let (call, genserver) = (invocation(signature, &arguments), root.at(span));
        Ok(match (self, returned(signature)) {
            (Self::Init, returned) => {
                let check = returned.map(|_| quote_spanned!(span=> ?));
                quote_spanned! {span=>
                    async fn init(&mut self, _cx: &mut #genserver::Cx<Self>) -> ::core::result::Result<(), #genserver::InitError> {
                        let () = #call #check;
                        ::core::result::Result::Ok(())
                    }
                }
            }
            (Self::Info, returned) if returned.is_none_or(|of| is_named(of, "Outcome")) => {
                let go_on = returned.is_none().then(|| quote!(; #genserver::Outcome::Continue));
                quote_spanned! {span=>
                    async fn info(&mut self, info: #genserver::Info, _cx: &mut #genserver::Cx<Self>) -> #genserver::Outcome {
                        #call #go_on
                    }
                }
            }
            (Self::Terminate, None) => quote_spanned! {span=>
                async fn terminate(mut self, _exit: #genserver::Exit) {
                    #call;
                }
            },
            (Self::Routes, None) if signature.asyncness.is_none() => quote_spanned!(span=> #call;),
            _ => return Err(self.misused(signature)),
        })
    }

    /// The expressions to pass to the user's method, or `None` if it is not of this hook's form.
    fn arguments(self, signature: &Signature) -> Result<Option<Vec<TokenStream>>> {
        let mut arguments = Vec::new();
        for input in &signature.inputs {
            arguments.push(match (self, input) {
                (Self::Routes, FnArg::Typed(_)) => quote!(routes),
                (Self::Routes, FnArg::Receiver(_)) => return Ok(None),
                (_, FnArg::Receiver(receiver)) => match (self, &receiver.kind) {
                    (Self::Terminate, ReceiverKind::Reference(..)) => quote!(&mut self),
                    (Self::Terminate, ReceiverKind::Value) | (_, ReceiverKind::Reference(..)) => quote!(self),
                    _ => return Ok(None),
                },
                (Self::Init | Self::Info, FnArg::Typed(input)) if is_cx(&input.ty)? => quote!(_cx),
                (Self::Info, FnArg::Typed(input)) if is_named(&input.ty, "Info") => quote!(info),
                (Self::Terminate, FnArg::Typed(input)) if is_named(&input.ty, "Exit") => quote!(_exit),
                _ => return Ok(None),
            });
        }
        let takes = |is_wanted: fn(&Type) -> bool| {
            signature.inputs.iter().any(|input| matches!(input, FnArg::Typed(input) if is_wanted(&input.ty)))
        };
        let has_receiver = signature.receiver().is_some();
        let is_complete = match self {
            Self::Init | Self::Terminate => has_receiver,
            Self::Info => has_receiver && takes(|of| is_named(of, "Info")),
            Self::Routes => arguments.len() == 1,
        };
        Ok(is_complete.then_some(arguments))
    }

    fn misused(self, signature: &Signature) -> Error {
        let form = match self {
            Self::Init => "async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError>",
            Self::Info => "async fn info(&mut self, info: Info, cx: &mut Cx<Self>) -> Outcome",
            Self::Terminate => "async fn terminate(self, exit: Exit)",
            Self::Routes => "fn routes(routes: &mut Routes<Self>)",
        };
        let name = &signature.ident;
        Error::new(name.span(), format!("`{name}` is a hook of every server: write `{form}`, or rename it"))
    }
}
