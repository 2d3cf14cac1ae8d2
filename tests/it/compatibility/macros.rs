//! The linked types that macros define. `syn` does not expand macros.

use syn::parse::ParseStream;
use syn::{Attribute, Ident, Item, LitStr, Macro, Token, Type, Variant, parse_quote};

/// Returns the types that an invocation defines, as far as their encoding is concerned.
pub(super) fn expand(invocation: &Macro) -> Vec<Item> {
    if invocation.path.is_ident("queries") {
        invocation.parse_body_with(query_enums).unwrap()
    } else if invocation.path.is_ident("problem_kinds") {
        vec![parse_quote!(
            type ProblemKind = ProblemType;
        )]
    } else {
        vec![]
    }
}

/// Parses lines of the form `"name" Variant(Argument) -> Result;`.
fn query_enums(input: ParseStream<'_>) -> syn::Result<Vec<Item>> {
    let mut queries: Vec<Variant> = vec![];
    let mut results: Vec<Variant> = vec![];
    while !input.is_empty() {
        let attributes = input.call(Attribute::parse_outer)?;
        input.parse::<LitStr>()?;
        let variant: Ident = input.parse()?;
        let argument: Type = input.parse()?;
        input.parse::<Token![->]>()?;
        let result: Type = input.parse()?;
        input.parse::<Token![;]>()?;

        queries.push(parse_quote!(#(#attributes)* #variant(#argument)));
        results.push(parse_quote!(#(#attributes)* #variant(#result)));
    }
    Ok(vec![
        parse_quote!(#[derive(Deserialize)] enum Query { #(#queries),* }),
        parse_quote!(#[derive(Deserialize)] enum QueryResult { #(#results),* }),
    ])
}
