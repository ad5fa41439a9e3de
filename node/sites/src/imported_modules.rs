//! The names of the modules and packages that code imports.

use crate::file_tree::extension;
use crate::script_tokens::Token::{self, Sign, Text, Word};
use crate::script_tokens::tokens;
use crate::script_urls::imports;

/// Returns the names of the modules that a script imports or requires.
pub(crate) fn modules<'a>(tokens: &[Token<'a>]) -> impl Iterator<Item = &'a str> {
    let required = tokens.windows(4).filter_map(|call| match *call {
        [Word("require"), Sign('('), Text(name), Sign(')')] => Some(name),
        _ => None,
    });
    imports(tokens).chain(required)
}

/// Returns the names with dots of what Python imports. Each name after `from … import` can be a module too.
pub(crate) fn python_modules(text: &str) -> Vec<String> {
    let first_words = |list: &str| -> Vec<String> {
        list.split([',', '(']).filter_map(|item| item.split_whitespace().next()).map(str::to_owned).collect()
    };
    let mut names = Vec::new();
    for statement in text.lines().flat_map(|line| line.split(';')).map(str::trim_start) {
        if let Some(list) = statement.strip_prefix("import ") {
            names.extend(first_words(list));
        } else if let Some((package, list)) =
            statement.strip_prefix("from ").and_then(|rest| rest.split_once(" import"))
        {
            names.push(package.trim().to_owned());
            names.extend(first_words(list).iter().map(|name| format!("{}.{name}", package.trim())));
        }
    }
    names
}

/// Returns whether the code in a file imports one of these packages, or a part of one.
pub(crate) fn imports_package(path: &str, text: &str, packages: &[&str]) -> bool {
    if !packages.iter().any(|name| text.contains(name)) {
        return false;
    }
    let is_listed = |name: &str| {
        // Deno and Node.js can name the source, and Deno a version.
        let name =
            ["npm:", "jsr:", "node:"].iter().find_map(|source| name.strip_prefix(source)).unwrap_or(name);
        name.strip_prefix('@')
            .unwrap_or(name)
            .split(['/', '@'])
            .next()
            .is_some_and(|package| packages.contains(&package))
    };
    match extension(path) {
        // A source map has the code in strings.
        "map" => ["from ", "require("]
            .into_iter()
            .flat_map(|start| text.split(start).skip(1))
            .any(|rest| rest.split(['\\', '"', '\'']).find(|part| !part.is_empty()).is_some_and(is_listed)),
        "py" => python_modules(text).iter().filter_map(|name| name.split('.').next()).any(is_listed),
        _ => {
            // While a file is edited, an open template can hide the rest of it.
            let closed = (text.matches('`').count() % 2 == 1).then(|| text.replace('`', ""));
            [Some(text), closed.as_deref()]
                .into_iter()
                .flatten()
                .any(|text| modules(&tokens(text)).any(is_listed))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_is_found_under_each_of_its_names() {
        for (path, text, expected) in [
            ("a.ts", "import a from 'npm:hono@4'", true),
            ("a.ts", "import a from 'jsr:@hono/hono'", true),
            ("a.js", "require('hono/tiny')", true),
            ("a.js", "import './hono'; import '@/honour'; import 'https://a.test/hono'", false),
            ("a.js", "a = `b\nrequire('hono')", true),
            ("a.py", "import os, hono as h", true),
            ("a.py", "import os; from hono.app import (a, b)", true),
            ("a.py", "from . import hono\n# import hono", false),
        ] {
            assert_eq!(imports_package(path, text, &["hono"]), expected, "{text}");
        }
    }
}
