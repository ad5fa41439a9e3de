//! The weak signs of a function. They count only where another host looks for functions.

use pop_api_error::Result;

use crate::browser_code::is_script;
use crate::file_tree::{FileTree, extension, original_name, split};
use crate::imported_modules::modules;
use crate::script_tokens::Token::{Sign, Text, Word};
use crate::script_tokens::tokens;
use crate::server_code::{BUNDLE, exports_handler, is_code, needs_server};

/// The ends of the names that hold a secret.
const SECRET_NAMES: [&str; 6] = ["key", "pass", "password", "secret", "token", "authorization"];
/// The names that hosts call, beside `onRequest…` and the default export.
const CALLED_NAMES: [&str; 9] =
    ["scheduled", "queue", "handler", "middleware", "get", "post", "put", "patch", "delete"];

/// Returns whether one of these files can belong to a function. Blocks the thread.
pub(crate) fn has_function<'a>(
    tree: &FileTree<'_>,
    paths: impl IntoIterator<Item = &'a str>,
) -> Result<bool> {
    for path in paths {
        let original = original_name(path);
        let is_derived = matches!(extension(path), "map" | "br" | "gz") && tree.has(original);
        let is_sign = if is_script(path) {
            let text = tree.text(path)?;
            exports_handler(&text)
                || needs_server(path, &text)
                || may_be_function(&text)
                || may_be_function(&uncomment(&text))
        } else if extension(path) == "json" && has_secret(&tree.text(path)?) {
            true
        } else {
            // Browsers run no other code, and install no packages.
            (is_code(original) && !is_derived && !original.ends_with(".d.ts"))
                || split(path).1 == "package.json"
        };
        if is_sign {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether a script in lower case has an export that a host can call, imports a package or code from above, or has a secret.
fn may_be_function(text: &str) -> bool {
    // The exports of a bundle are at its end, which may not have been read.
    if text.len() >= BUNDLE {
        return true;
    }
    let tokens = tokens(text);
    // A library for all platforms asks whether it is a module.
    let is_library =
        tokens.windows(2).any(|pair| matches!(pair, [Word("typeof"), Word("module" | "exports")]));
    let is_called =
        |name: &str| name == "default" || name.starts_with("onrequest") || CALLED_NAMES.contains(&name);
    let is_sign = |at: usize| match tokens.get(at..).unwrap_or_default() {
        [Word("export"), Word("default"), Word("class"), ..] => false,
        [Word("export"), Sign('*'), ..]
        | [Word("require"), Sign('('), ..]
        | [Word("function"), Word("handler" | "main"), Sign('('), Word(_) | Sign('{'), ..]
        | [Word("function"), Word("doget" | "dopost"), ..]
        | [Word("addeventlistener"), Sign('('), Text("fetch"), ..]
        | [Word("async"), Word("fetch"), Sign('('), ..]
        | [Sign(','), Word("env"), Sign(')' | ','), ..]
        | [Word("context" | "ctx"), Sign('.'), Word("env"), ..] => true,
        [Word("export"), rest @ ..] => rest
            .iter()
            .take_while(|token| !matches!(token, Sign('(' | '=' | '}' | ';') | Word("class" | "export")))
            .any(|token| matches!(token, Word(name) if is_called(name))),
        [Word("exports"), Sign('.'), Word(name), ..] if is_called(name) => true,
        [Word("exports"), ..] => !is_library,
        [Word(name) | Text(name), Sign('=' | ':'), Text(value), ..] if is_secret(name) => !value.is_empty(),
        [Text(value), ..] => is_credential(value),
        _ => false,
    };
    (0..tokens.len()).any(is_sign)
        || modules(&tokens).any(|name| !name.starts_with("./") && !name.starts_with('/'))
}

/// Turns the comments of a script into code. A function that is switched off still has its secrets.
fn uncomment(text: &str) -> String {
    let lines: Vec<_> = text.lines().map(|line| line.trim_start().trim_start_matches('/')).collect();
    lines.join("\n").replace("*/", " ")
}

/// Returns whether JSON has a secret. A plain `key` is too common in data.
fn has_secret(json: &str) -> bool {
    tokens(json).windows(3).any(|field| match field {
        [Text(name), Sign(':'), Text(value)] => {
            (*name != "key" && is_secret(name) && !value.is_empty()) || is_credential(value)
        }
        _ => false,
    })
}

fn is_secret(name: &str) -> bool {
    SECRET_NAMES.iter().any(|end| name.ends_with(end))
}

fn is_credential(value: &str) -> bool {
    has_login(value)
        || ["sk_live_", "sk-", "ghp_", "xoxb-", "-----begin"].iter().any(|start| value.starts_with(start))
}

fn has_login(url: &str) -> bool {
    url.split_once("://").and_then(|(_, rest)| rest.split('/').next()).is_some_and(|host| host.contains('@'))
}
