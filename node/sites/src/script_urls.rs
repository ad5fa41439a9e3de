//! The URLs of the scripts that a browser loads for a page or a script. Comments, strings and the text of a page load nothing.

use crate::script_tokens::{Token, split_at_text, split_while, tokens};

/// The elements whose content a browser neither runs nor loads.
const INERT: [&str; 6] = ["noscript", "style", "template", "textarea", "title", "xmp"];
/// The values of `type` with which a script runs.
const SCRIPT_TYPES: [&str; 5] = ["", "module", "text/javascript", "application/javascript", "text/babel"];

/// A script that a browser loads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScriptUrl<'a> {
    /// The target of an import, relative to the importing file.
    Module(&'a str),
    /// The script of an element or a worker, relative to the page. Nothing uses its exports.
    Entry(&'a str),
}

/// Returns what a page in lower case loads itself.
pub(crate) fn of_page(mut page: &str) -> Vec<ScriptUrl<'_>> {
    let mut urls = Vec::new();
    while let Some((_, rest)) = page.split_once('<') {
        if let Some(comment) = rest.strip_prefix("!--") {
            page = split_at_text(comment, "-->").1;
            continue;
        }
        let (name, rest) = split_while(rest, |letter| letter.is_ascii_alphanumeric() || letter == '-');
        if name.is_empty() {
            page = rest;
            continue;
        }
        let (attributes, rest) = attributes(rest);
        let value =
            |wanted: &str| attributes.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value);
        let has_content = name == "script" || INERT.contains(&name);
        let (content, rest) =
            if has_content { split_at_text(rest, &format!("</{name}")) } else { ("", rest) };
        match (name, value("type").unwrap_or_default()) {
            ("script", "importmap") => urls.extend(mapped_urls(content).into_iter().map(ScriptUrl::Module)),
            ("script", kind) if SCRIPT_TYPES.contains(&kind) => match value("src") {
                Some(url) => urls.push(ScriptUrl::Entry(url)),
                None => urls.extend(of_script(content)),
            },
            ("link", _) if value("rel") == Some("modulepreload") || value("as") == Some("script") => {
                urls.extend(value("href").map(ScriptUrl::Entry));
            }
            _ => {}
        }
        page = rest;
    }
    urls
}

/// Returns what a script in lower case loads itself.
pub(crate) fn of_script(script: &str) -> Vec<ScriptUrl<'_>> {
    use Token::{Sign, Text, Word};
    let tokens = tokens(script);
    let entries = (0..tokens.len()).filter_map(|at| match *tokens.get(at..)? {
        [Word("worker" | "sharedworker" | "importscripts"), Sign('('), Text(url), Sign(')' | ','), ..]
        | [Word("serviceworker"), Sign('.'), Word("register"), Sign('('), Text(url), ..]
        | [Sign('.'), Word("src"), Sign('='), Text(url), ..] => Some(ScriptUrl::Entry(url)),
        [Word("worker" | "sharedworker"), Sign('('), Word("new"), Word("url"), Sign('('), Text(url), ..] => {
            Some(ScriptUrl::Module(url))
        }
        _ => None,
    });
    // Other names need an import map.
    let modules = imports(&tokens).filter(|url| url.starts_with(['.', '/']));
    modules.map(ScriptUrl::Module).chain(entries).collect()
}

/// Returns the names of the modules that a script imports.
pub(crate) fn imports<'a>(tokens: &[Token<'a>]) -> impl Iterator<Item = &'a str> {
    use Token::{Head, Sign, Text, Word};
    (0..tokens.len()).filter_map(move |at| match *tokens.get(at..)? {
        _ if at.checked_sub(1).is_some_and(|before| tokens.get(before) == Some(&Sign('.'))) => None,
        [Word("import" | "from"), Text(name), ..]
        | [Word("import"), Sign('('), Text(name), Sign(')' | ','), ..] => Some(name),
        [Word("import"), Sign('('), Head(start), ..] => Some(start.split_once('?')?.0),
        _ => None,
    })
}

/// Returns the values of an import map.
fn mapped_urls(map: &str) -> Vec<&str> {
    let tokens = tokens(map);
    let values = tokens.windows(2).filter_map(|pair| match *pair {
        [Token::Sign(':'), Token::Text(url)] => Some(url),
        _ => None,
    });
    values.collect()
}

/// Returns the attributes of a tag from the end of its name, and the text after it.
fn attributes(mut tag: &str) -> (Vec<(&str, &str)>, &str) {
    let mut found = Vec::new();
    loop {
        tag = tag.trim_start_matches(|letter: char| letter.is_whitespace() || letter == '/');
        if tag.is_empty() || tag.starts_with('>') {
            return (found, tag);
        }
        let (name, rest) = split_while(tag, |letter| !letter.is_whitespace() && !"=>/".contains(letter));
        let (value, rest) = match rest.trim_start().strip_prefix('=').map(str::trim_start) {
            None => ("", rest),
            Some(value) => match value.split_at_checked(1) {
                Some((quote @ ("\"" | "'"), value)) => split_at_text(value, quote),
                _ => split_while(value, |letter| !letter.is_whitespace() && letter != '>'),
            },
        };
        found.push((name, value.trim()));
        tag = rest;
    }
}

#[cfg(test)]
mod tests;
