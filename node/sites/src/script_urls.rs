//! The URLs of the scripts that a browser loads for a page or a script. Comments, strings and the text of a page load nothing.

/// The elements whose content a browser neither runs nor loads.
const INERT: [&str; 6] = ["noscript", "style", "template", "textarea", "title", "xmp"];
/// The values of `type` with which a script runs.
const SCRIPT_TYPES: [&str; 4] = ["", "module", "text/javascript", "application/javascript"];
/// The words after which a slash begins a regular expression. After all others, it divides.
const BEFORE_PATTERN: [&str; 9] = ["await", "case", "do", "else", "in", "of", "return", "typeof", "yield"];

/// A script that a browser loads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScriptUrl<'a> {
    /// The target of an import, relative to the importing file.
    Module(&'a str),
    /// The script of an element or a worker, relative to the page.
    Entry(&'a str),
}

/// A part of a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token<'a> {
    Word(&'a str),
    /// The content of a string, or of a template without expressions.
    Text(&'a str),
    Sign(char),
    /// A regular expression, or a template with expressions.
    Value,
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
    let url_at = |at: usize| match *tokens.get(at..)? {
        _ if at.checked_sub(1).is_some_and(|before| tokens.get(before) == Some(&Sign('.'))) => None,
        [Word("import" | "from"), Text(url), ..]
        | [Word("import"), Sign('('), Text(url), Sign(')' | ','), ..] => {
            // Other names need an import map.
            url.starts_with(['.', '/']).then_some(ScriptUrl::Module(url))
        }
        [Word("worker" | "sharedworker"), Sign('('), Text(url), Sign(')' | ','), ..] => {
            Some(ScriptUrl::Entry(url))
        }
        [Word("worker" | "sharedworker"), Sign('('), Word("new"), Word("url"), Sign('('), Text(url), ..] => {
            Some(ScriptUrl::Module(url))
        }
        _ => None,
    };
    (0..tokens.len()).filter_map(url_at).collect()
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

/// Returns the tokens of a script, without its comments.
fn tokens(mut script: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    // For each open brace, whether it begins an expression in a template.
    let mut braces = Vec::new();
    loop {
        script = script.trim_start();
        let mut letters = script.chars();
        let (Some(first), rest) = (letters.next(), letters.as_str()) else { return tokens };
        let (token, rest) = match first {
            '/' if rest.starts_with('/') => (None, split_at_text(rest, "\n").1),
            '<' if rest.starts_with("!--") => (None, split_at_text(rest, "\n").1),
            '/' if rest.starts_with('*') => (None, split_at_text(rest.get(1..).unwrap_or_default(), "*/").1),
            '/' if begins_pattern(tokens.last()) => (Some(Token::Value), after_pattern(rest)),
            '"' | '\'' => {
                let (text, _, rest) = split_unescaped(rest, |end| end.starts_with([first, '\n']));
                (Some(Token::Text(text)), rest)
            }
            '`' | '}' if first == '`' || braces.pop() == Some(true) => {
                let (text, end, rest) =
                    split_unescaped(rest, |end| end.starts_with('`') || end.starts_with("${"));
                match end {
                    '$' => {
                        braces.push(true);
                        (Some(Token::Sign('{')), rest.get(1..).unwrap_or_default())
                    }
                    _ => (Some(if first == '`' { Token::Text(text) } else { Token::Value }), rest),
                }
            }
            _ if is_in_word(first) => {
                let (word, rest) = split_while(script, is_in_word);
                (Some(Token::Word(word)), rest)
            }
            _ => {
                braces.extend((first == '{').then_some(false));
                (Some(Token::Sign(first)), rest)
            }
        };
        tokens.extend(token);
        script = rest;
    }
}

/// Returns whether a slash after this token begins a regular expression.
fn begins_pattern(before: Option<&Token<'_>>) -> bool {
    match before {
        None => true,
        Some(Token::Word(word)) => BEFORE_PATTERN.contains(word),
        Some(Token::Sign(sign)) => !")]".contains(*sign),
        Some(Token::Text(_) | Token::Value) => false,
    }
}

/// Returns the script after a regular expression, from the end of its first slash.
fn after_pattern(mut script: &str) -> &str {
    loop {
        let (_, end, rest) = split_unescaped(script, |end| end.starts_with(['/', '[', '\n']));
        if end != '[' {
            return rest;
        }
        script = split_unescaped(rest, |end| end.starts_with([']', '\n'])).2;
    }
}

fn is_in_word(letter: char) -> bool {
    letter.is_alphanumeric() || "_$#".contains(letter)
}

/// Splits a text around the first letter without a backslash at which `is_end` is true for the rest. The end of the text counts as
/// the end of a line.
fn split_unescaped(text: &str, is_end: impl Fn(&str) -> bool) -> (&str, char, &str) {
    let mut letters = text.char_indices();
    while let Some((at, letter)) = letters.next() {
        let (before, rest) = text.split_at(at);
        if is_end(rest) {
            return (before, letter, letters.as_str());
        }
        if letter == '\\' && letters.next().is_some_and(|(_, escaped)| escaped == '\r') {
            letters.next();
        }
    }
    (text, '\n', "")
}

/// Splits a text around the first `end`. Without one, all of it comes before.
fn split_at_text<'a>(text: &'a str, end: &str) -> (&'a str, &'a str) {
    text.split_once(end).unwrap_or((text, ""))
}

fn split_while(text: &str, is_part: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|letter| !is_part(letter)).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests;
