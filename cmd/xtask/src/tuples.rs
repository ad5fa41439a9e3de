//! The rule that the number of tuples that are assigned to tuples does not grow.

use std::cmp::Ordering;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use crate::finding::Finding;

/// The number of such statements in all Rust files, with tests. It may only be lowered.
const LIMIT: usize = 2482;
/// The file with the limit.
const LOCATION: &str = "cmd/xtask/src/tuples.rs";

/// Returns an error if the texts of the source files have more such statements than the limit, and a warning for fewer.
pub(crate) fn check<'a>(sources: impl Iterator<Item = &'a str>) -> Option<Finding> {
    compare(sources.map(count_in_source).sum(), LIMIT)
}

fn compare(count: usize, limit: usize) -> Option<Finding> {
    let problem = format!("{count} statements assign a tuple to a tuple, and the limit is {limit}");
    match count.cmp(&limit) {
        Ordering::Greater => {
            let fix = "write one assignment for each line: `let a = x;` and `let b = y;` for `let (a, b) = (x, y);`";
            Some(Finding::error(LOCATION, "tuples", problem, fix))
        }
        Ordering::Less => Some(
            Finding::error(LOCATION, "tuples", problem, format!("lower LIMIT to {count}")).into_warning(),
        ),
        Ordering::Equal => None,
    }
}

/// The compiler reports a file that does not consist of tokens.
fn count_in_source(text: &str) -> usize {
    text.parse().map_or(0, count_in_tokens)
}

/// Works on tokens, because a syntax tree does not have the statements in macros.
fn count_in_tokens(tokens: TokenStream) -> usize {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut count = 0;
    for (index, token) in tokens.iter().enumerate() {
        if let TokenTree::Group(group) = token {
            count += usize::from(is_assignment(tokens[..index].last(), token, &tokens[index + 1..]));
            count += count_in_tokens(group.stream());
        }
    }
    count
}

/// Returns whether `target` is a tuple to which the tokens `after` it assign a tuple.
fn is_assignment(before: Option<&TokenTree>, target: &TokenTree, after: &[TokenTree]) -> bool {
    let is_let = before.is_some_and(|token| is_word(token, "let"));
    if !is_let && !before.is_none_or(precedes_statement) {
        return false;
    }
    let has_type = is_let && after.first().is_some_and(|token| is_punct(token, ":"));
    let mut rest = after.iter().skip_while(|token| has_type && !is_punct(token, "=;"));
    if !rest.next().is_some_and(|token| is_punct(token, "=")) {
        return false;
    }
    let Some(value) = rest.next() else { return false };
    // Anything else continues the expression, or makes it the condition of an `if let`.
    let is_whole = rest.next().is_none_or(|token| is_punct(token, ";,") || is_word(token, "else"));
    is_whole && is_list(target) && is_tuple(value)
}

/// Returns whether a statement, or the body of a closure or of a match arm, can follow a token.
fn precedes_statement(token: &TokenTree) -> bool {
    is_punct(token, ";|>")
        || matches!(token, TokenTree::Group(group) if group.delimiter() == Delimiter::Brace)
}

/// Returns whether a token is a list in parentheses, of patterns or of places.
fn is_list(token: &TokenTree) -> bool {
    let TokenTree::Group(group) = token else { return false };
    group.delimiter() == Delimiter::Parenthesis
        && group.stream().into_iter().any(|inner| is_punct(&inner, ","))
}

fn is_tuple(token: &TokenTree) -> bool {
    matches!(syn::parse2::<syn::Expr>(token.clone().into()), Ok(syn::Expr::Tuple(_)))
}

/// Returns whether a token is one of these characters.
fn is_punct(token: &TokenTree, characters: &str) -> bool {
    matches!(token, TokenTree::Punct(punct) if characters.contains(punct.as_char()))
}

fn is_word(token: &TokenTree, word: &str) -> bool {
    matches!(token, TokenTree::Ident(ident) if *ident == word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_written_tuple_that_is_assigned_to_a_tuple_counts() {
        for (body, expected) in [
            ("let (a, mut b) = (x, y);", 1),
            ("let (a, b): (u8, Vec<u8>) = (x, y);", 1),
            ("let (Some(a), b) = (x, y) else { return };", 1),
            ("(a.x, *b) = (x, y);", 1),
            ("if c { f() } (a, b) = (b, a)", 1),
            ("match c { 1 => (a, b) = (x, y), _ => {} }", 1),
            ("let (a, b) = (|| { let (c, d) = (x, y); }, z);", 2),
            ("select! { () = stop => { let (a, b) = (x, y); } }", 1),
            ("let (a, b) = pair(x, y);", 0),
            ("let (a, b) = (x, y).into();", 0),
            ("let (a, b) = (pair::<u8, u8>());", 0),
            ("let (a, b): (u8, u8); c = (x, y);", 0),
            ("let pair = (x, y);", 0),
            ("(*pair) = (x, y);", 0),
            ("*get(a, b) = (x, y);", 0),
            ("(a, b) == (x, y);", 0),
            ("if let (Some(a), Some(b)) = (x, y) {}", 0),
            ("match c { (a, b) => (x, y), }", 0),
            ("f(\"let (a, b) = (x, y);\"); // let (a, b) = (x, y);", 0),
        ] {
            assert_eq!(count_in_source(&format!("fn f() {{ {body}\n}}")), expected, "{body}");
        }
    }

    #[test]
    fn a_higher_count_is_an_error_and_a_lower_one_asks_for_a_lower_limit() {
        let higher = compare(8, 7).unwrap();
        assert!(higher.is_error() && higher.problem.starts_with("8 statements"), "{higher}");
        let lower = compare(6, 7).unwrap();
        assert!(!lower.is_error() && lower.fix == "lower LIMIT to 6", "{lower}");
        assert_eq!(compare(7, 7), None);
    }
}
