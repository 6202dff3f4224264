//! The derive macro `ThreadSafe`.
//!
//! To decide whether a type is `Send` or `Sync`, the compiler visits all types that it contains. A database contains
//! thousands, and the compiler repeats this for almost each asynchronous function. That was three quarters of the time to
//! compile the server. The macro lets it check the fields once, and states the result.

use proc_macro::TokenStream;
use quote::quote;
use syn::{Data, DeriveInput, Error, parse_macro_input};

/// Implements `Send` and `Sync` for a struct without type parameters. It compiles only if all fields have both traits.
///
/// ```
/// #[derive(blockdb_derive::ThreadSafe)]
/// struct Shared(std::sync::Arc<u64>, Option<Box<Shared>>);
/// ```
///
/// ```compile_fail,E0277
/// #[derive(blockdb_derive::ThreadSafe)]
/// struct Local(u64, std::cell::Cell<u64>);
/// ```
#[proc_macro_derive(ThreadSafe)]
pub fn thread_safe(input: TokenStream) -> TokenStream {
    let DeriveInput { ident, generics, data, .. } = parse_macro_input!(input);
    let fields = match data {
        Data::Struct(data) if generics.params.is_empty() => data.fields,
        _ => {
            let problem = "ThreadSafe needs a struct without parameters";
            return Error::new(ident.span(), problem).into_compile_error().into();
        }
    };
    let types = fields.iter().map(|field| &field.ty);
    // SAFETY: the compiler would implement both traits by itself under the condition that the constant checks.
    quote! {
        unsafe impl ::core::marker::Send for #ident {}
        unsafe impl ::core::marker::Sync for #ident {}
        const _: () = {
            const fn is_thread_safe<T: ::core::marker::Send + ::core::marker::Sync>() {}
            #(is_thread_safe::<#types>();)*
        };
    }
    .into()
}
