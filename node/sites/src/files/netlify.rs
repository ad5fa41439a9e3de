//! Converts the redirects and headers in `netlify.toml` to lines of `_redirects` and `_headers`.
//!
//! Only these lines become public. The rest of the file can have secrets.

use toml_edit::{Document, Item, TableLike, Value};

/// The name of the file.
pub(crate) const FILE_NAME: &str = "netlify.toml";

/// Returns the bytes of memory that the parser takes at most for a text. A dot or a brace can begin a table, and the other signs a value.
pub(crate) fn memory_to_parse(text: &str) -> usize {
    let of_byte = |byte: u8| match byte {
        b'.' | b'{' => 1200,
        b',' | b'=' | b'[' => 450,
        _ => 25,
    };
    text.bytes().map(of_byte).sum()
}

/// A line of a file with rules, and the number of the line that it comes from.
pub(crate) type RuleLine = (usize, String);

/// The rules of a `netlify.toml`.
#[derive(Debug, Default)]
pub(crate) struct NetlifyRules {
    pub(crate) redirects: Vec<RuleLine>,
    pub(crate) headers: Vec<RuleLine>,
    /// The lines that are not converted, each with the reason.
    pub(crate) skipped: Vec<RuleLine>,
    /// The lines with a password or a role.
    pub(crate) protections: Vec<usize>,
}

impl NetlifyRules {
    pub(crate) fn parse(text: &str) -> Self {
        let starts: Vec<_> = text.match_indices('\n').map(|(at, _)| at).collect();
        let line_of = |span: Option<std::ops::Range<usize>>| {
            starts.partition_point(|at| *at < span.as_ref().map_or(0, |span| span.start)) + 1
        };
        let mut rules = Self::default();
        let document = match Document::parse(text) {
            Ok(document) => document,
            Err(error) => {
                let why =
                    format!("it is not valid TOML, so no rule of the file applies: {}", error.message());
                let has_rules = text.contains("redirects") || text.contains("headers");
                rules.skipped.extend(has_rules.then(|| (line_of(error.span()), why)));
                return rules;
            }
        };
        for (span, entry) in entries(document.get("redirects")) {
            rules.add_redirect(line_of(span), entry);
        }
        for (span, entry) in entries(document.get("headers")) {
            rules.add_headers(line_of(span), entry, &|item| line_of(item.span()));
        }
        for (span, _) in ["redirect", "header"].into_iter().flat_map(|key| entries(document.get(key))) {
            rules.skipped.push((line_of(span), "write [[redirects]] or [[headers]]".to_owned()));
        }
        let contexts =
            document.get("context").and_then(Item::as_table_like).into_iter().flat_map(TableLike::iter);
        for (_, context) in contexts {
            for (span, _) in ["redirects", "headers"].into_iter().flat_map(|key| entries(context.get(key))) {
                rules.skipped.push((line_of(span), "as on Netlify, a context cannot have rules".to_owned()));
            }
        }
        rules
    }

    fn add_redirect(&mut self, line: usize, entry: &dyn TableLike) {
        let get = |names: &[&str]| names.iter().find_map(|name| entry.get(name));
        let pairs =
            |names: &[&str]| get(names).and_then(Item::as_table_like).into_iter().flat_map(TableLike::iter);
        if pairs(&["conditions"]).any(|(name, _)| name.eq_ignore_ascii_case("role")) {
            return self.protections.push(line);
        }
        let word = |names: &[&str]| {
            get(names).map(|item| as_word(&text_of(item, ","))).filter(|word| !word.is_empty())
        };
        let Some(from) = word(&["from", "origin"]) else {
            return self.skipped.push((line, "a redirect needs from".to_owned()));
        };
        let status = word(&["status"]).unwrap_or_else(|| "301".to_owned());
        let force = if word(&["force"]).is_some_and(|force| force == "true") { "!" } else { "" };
        // Unlike in `_redirects`, a target can lack its slash.
        let to = word(&["to", "destination"])
            .map(|to| if to.starts_with('/') || to.contains("://") { to } else { format!("/{to}") });
        let pair = |(name, value): (&str, &Item)| {
            as_word(&format!("{name}={}", text_of(value, ",").replace(", ", ",")))
        };
        let mut words = vec![if from.starts_with('#') { format!("/{from}") } else { from }];
        words.extend(pairs(&["query", "params", "parameters"]).map(pair).chain(to));
        words.push(format!("{}{force}", status.trim_end_matches('!')));
        words.extend(pairs(&["conditions"]).map(pair));
        self.redirects.push((line, words.join(" ")));
    }

    fn add_headers(&mut self, line: usize, entry: &dyn TableLike, line_of: &dyn Fn(&Item) -> usize) {
        let (Some(path), Some(values)) =
            (entry.get("for").and_then(Item::as_str), entry.get("values").and_then(Item::as_table_like))
        else {
            return self.skipped.push((line, "headers need for and values".to_owned()));
        };
        let path = as_word(path);
        self.headers.push((
            line,
            if path.starts_with('/') || path.contains("://") { path } else { format!("/{path}") },
        ));
        for (name, value) in values.iter() {
            let (line, value) =
                (line_of(value), text_of(value, ", ").split_whitespace().collect::<Vec<_>>().join(" "));
            if name.trim().eq_ignore_ascii_case("basic-auth") {
                self.protections.push(line);
            } else if http::HeaderName::try_from(name).is_err() || name.starts_with(['!', '#']) {
                self.skipped.push((line, "invalid header name".to_owned()));
            } else {
                // On Netlify, the last value wins.
                self.headers.extend([(line, format!("  ! {name}")), (line, format!("  {name}: {value}"))]);
            }
        }
    }
}

/// Returns the tables of an array with their places, in either spelling.
fn entries(item: Option<&Item>) -> Vec<(Option<std::ops::Range<usize>>, &dyn TableLike)> {
    let mut found: Vec<(_, &dyn TableLike)> = Vec::new();
    for table in item.and_then(Item::as_array_of_tables).into_iter().flatten() {
        found.push((table.span(), table));
    }
    for table in item.and_then(Item::as_array).into_iter().flatten().filter_map(Value::as_inline_table) {
        found.push((table.span(), table));
    }
    found
}

/// Returns a value as text. The members of an array are joined.
fn text_of(item: &Item, separator: &str) -> String {
    let plain = |value: &Value| {
        let number = || value.as_integer().map(|number| number.to_string());
        value
            .as_str()
            .map(str::to_owned)
            .or_else(number)
            .or_else(|| value.as_bool().map(|flag| flag.to_string()))
    };
    let values =
        item.as_array().map_or_else(|| Vec::from_iter(item.as_value()), |array| array.iter().collect());
    values.into_iter().filter_map(plain).collect::<Vec<_>>().join(separator)
}

/// Makes a text one word of a line.
fn as_word(text: &str) -> String {
    let encode = |letter: char| {
        if pop_os::text::is_blank(letter) || letter.is_control() {
            pop_web_rules::encode_segment(letter.encode_utf8(&mut [0; 4]))
        } else {
            letter.to_string()
        }
    };
    pop_os::text::trim(text).chars().map(encode).collect()
}
