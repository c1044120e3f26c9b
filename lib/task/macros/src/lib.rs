//! The attribute `fairlead_task::compiled_once`.

use proc_macro::TokenStream;
use quote::{ToTokens as _, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{Error, FnArg, ItemFn, Lifetime, Pat, Receiver, ReturnType, TypeReference, parse_quote};

/// Makes an `async fn` return a boxed future that is `Send` and `Sync`, at the cost of one allocation per call.
///
/// The body of a plain `async fn`, with everything that it awaits, is compiled in each crate that polls it, at that crate's
/// optimization level. With this attribute it is compiled in its own crate only. Arguments live as long as they do without it.
#[proc_macro_attribute]
pub fn compiled_once(_: TokenStream, item: TokenStream) -> TokenStream {
    let function = syn::parse(item).and_then(box_future);
    function.map_or_else(Error::into_compile_error, |function| function.into_token_stream()).into()
}

fn box_future(mut function: ItemFn) -> Result<ItemFn, Error> {
    let signature = &mut function.sig;
    if signature.asyncness.take().is_none() || !signature.generics.params.is_empty() {
        return Err(Error::new_spanned(signature, "expected an async fn without generic parameters"));
    }
    let mut elided = ElidedLifetimes { found: false };
    elided.visit_signature_mut(signature);
    let lifetime = if elided.found { quote!('future) } else { quote!('static) };
    if elided.found {
        signature.generics = parse_quote!(<'future>);
    }

    // An async block captures only the fields that it names. The others, such as a lock's guard, would be dropped before it runs.
    let mut captures = Vec::new();
    for input in &mut signature.inputs {
        captures.push(match input {
            FnArg::Receiver(Receiver { self_token, .. }) => quote!(let _ = &#self_token;),
            FnArg::Typed(argument) => {
                let Pat::Ident(binding) = &mut *argument.pat else {
                    return Err(Error::new_spanned(argument, "expected a name, not a pattern"));
                };
                let (mutability, name) = (binding.mutability.take(), &binding.ident);
                quote!(let #mutability #name = #name;)
            }
        });
    }

    let output = match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => output.to_token_stream(),
    };
    signature.output = parse_quote!(-> ::fairlead_task::SyncFuture<::fairlead_task::BoxFuture<#lifetime, #output>>);
    function.attrs.push(parse_quote!(#[must_use = "futures do nothing unless they are awaited"]));
    let body = &function.block.stmts;
    function.block = parse_quote!({
        ::fairlead_task::SyncFuture::new(::fairlead_task::boxed::<#output>(async move { #(#captures)* #(#body)* }))
    });
    Ok(function)
}

/// Names every elided lifetime `'future`.
struct ElidedLifetimes {
    found: bool,
}

impl VisitMut for ElidedLifetimes {
    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        if let syn::ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
            lifetime.get_or_insert_with(|| parse_quote!('_));
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(|| parse_quote!('_));
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('future);
            self.found = true;
        }
    }
}
