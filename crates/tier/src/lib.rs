//! The two tiers of tests. `cargo test` runs the fast one, and `SLOW_TESTS=1 cargo test` runs both.
//!
//! The switch is read at compile time. Without it a slow test is still type-checked and linted, but no code is generated for it, and it is
//! not listed. Code generation is most of what a matrix of types costs. A Cargo feature would become part of each published crate, and
//! would rebuild the libraries too.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Makes a test part of the slow tier. It stands directly above `#[test]` or `#[tokio::test]`.
#[proc_macro_attribute]
pub fn slow(_arguments: TokenStream, test: TokenStream) -> TokenStream {
    let mut tokens = Vec::from_iter(test);
    let Some(at) = tokens.iter().position(is_test_attribute) else {
        return parse(r##"compile_error!("`#[tier::slow]` must stand above `#[test]`");"##);
    };
    if let (false, TokenTree::Group(attribute)) = (is_on(), &tokens[at]) {
        // Clippy has other rules for tests, so it still sees one.
        let replaced = format!("[cfg_attr(clippy, {})] #[allow(dead_code)]", attribute.stream());
        tokens.splice(at..=at, parse(&replaced));
    }
    parse(REBUILD).into_iter().chain(tokens).collect()
}

/// `pick!(2, 16)` is the first expression in the fast tier, and the second in the slow one. Use it for counts of seeds and rounds.
#[proc_macro]
pub fn pick(expressions: TokenStream) -> TokenStream {
    let mut block = parse(&format!("{REBUILD} let both ="));
    block.extend([TokenTree::from(Group::new(Delimiter::Parenthesis, expressions))]);
    block.extend(parse(&format!("; if {} {{ both.1 }} else {{ both.0 }}", is_on())));
    TokenTree::from(Group::new(Delimiter::Brace, block)).into()
}

fn is_on() -> bool {
    std::env::var_os("SLOW_TESTS").is_some_and(|value| value == "1")
}

fn is_test_attribute(token: &TokenTree) -> bool {
    matches!(token, TokenTree::Group(group) if group.delimiter() == Delimiter::Bracket && names_test(group))
}

/// A macro such as `proptest!` passes an attribute on inside an invisible group.
fn names_test(group: &Group) -> bool {
    group.stream().into_iter().any(|token| match token {
        TokenTree::Ident(name) => name.to_string() == "test",
        TokenTree::Group(inner) => inner.delimiter() == Delimiter::None && names_test(&inner),
        TokenTree::Punct(_) | TokenTree::Literal(_) => false,
    })
}

fn parse(code: &str) -> TokenStream {
    code.parse().expect("it is Rust")
}

/// Cargo rebuilds a crate when a variable that it has read in this way changes.
const REBUILD: &str = r#"const _: Option<&str> = option_env!("SLOW_TESTS");"#;
