#![doc = include_str!("../README.md")]

use proc_macro::TokenStream;
use quote::{ToTokens, quote};
use syn::{
    ItemFn, Lifetime, Receiver, ReceiverKind, ReturnType, TypeReference, parse_macro_input, parse_quote,
    visit_mut::VisitMut,
};

/// Boxes the future of an `async fn`.
#[proc_macro_attribute]
pub fn boxed(_: TokenStream, function: TokenStream) -> TokenStream {
    let mut function = parse_macro_input!(function as ItemFn);
    let signature = &mut function.sig;
    if signature.asyncness.take().is_none() {
        return syn::Error::new_spanned(signature, "only an `async fn` can be boxed")
            .into_compile_error()
            .into();
    }

    let mut references = References::default();
    for argument in &mut signature.inputs {
        references.visit_fn_arg_mut(argument);
    }
    let lifetime = references.lifetime.iter();
    let output = match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    signature.output = parse_quote! {
        -> ::core::pin::Pin<Box<dyn ::core::future::Future<Output = #output> + Send #(+ #lifetime)*>>
    };
    if let Some(lifetime) = references.lifetime {
        signature.generics.params.push(parse_quote!(#lifetime));
    }

    let body = &function.block;
    function.block.stmts = parse_quote!(Box::pin(async move #body));
    function.into_token_stream().into()
}

/// Names the elided lifetimes of references. What a reference points to outlives it, and is left alone.
#[derive(Default)]
struct References {
    /// It is `None` until a reference has got it.
    lifetime: Option<Lifetime>,
}

impl References {
    fn name(&mut self, lifetime: &mut Option<Lifetime>) {
        if lifetime.is_none() {
            *lifetime = Some(self.lifetime.get_or_insert_with(|| parse_quote!('future)).clone());
        }
    }
}

impl VisitMut for References {
    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        match &mut receiver.kind {
            ReceiverKind::Reference(_, lifetime, _) => self.name(lifetime),
            _ => syn::visit_mut::visit_receiver_mut(self, receiver),
        }
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        self.name(&mut reference.lifetime);
    }
}
