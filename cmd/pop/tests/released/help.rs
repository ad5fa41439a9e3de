//! Commands, flags and exit codes, as the help texts and the parser of a program show them.

use std::collections::BTreeSet;
use std::path::Path;

use pop_testkit::Node;

use crate::record::{REQUIRES, Surface};

/// Commands that no help text lists.
const HIDDEN: [&str; 3] = ["sim", "config get", "config list"];

/// Adds the facts of all commands that are listed, hidden, or in `released`.
pub(crate) fn observe(program: &Path, folder: &Path, released: &Surface, surface: &mut Surface) {
    let pop = Node::create(program, &folder.join("help"), &[]).unwrap();
    let known = released.subjects().filter_map(|subject| subject.strip_prefix("command "));
    let mut unread: Vec<String> = known.chain(HIDDEN).chain([""]).map(str::to_owned).collect();
    let mut read = BTreeSet::new();
    while let Some(command) = unread.pop() {
        if !read.insert(command.clone()) {
            continue;
        }
        let run = |flags: &[&str]| {
            pop.command(&command.split_whitespace().collect::<Vec<_>>()).args(flags).output().unwrap()
        };
        let output = run(&["--help"]);
        if !output.status.success() {
            continue;
        }
        let (help, subject) = (String::from_utf8(output.stdout).unwrap(), format!("command {command}"));
        let subject = subject.trim_end();
        unread.extend(subcommands(&help).map(|name| format!("{command} {name}").trim_start().to_owned()));
        // The options that all commands have are facts of the program itself.
        let own = help.split("\nGlobal options:").flat_map(|own| own.split("\nEverywhere:")).next().unwrap();
        add_arguments(subject, if command.is_empty() { &help } else { own }, surface);
        for flag in released
            .values(subject, "flags")
            .filter(|flag| !surface.has(subject, "flags", flag))
            .collect::<Vec<_>>()
        {
            let output = run(&[flag.trim_end_matches('='), "--help"]);
            let needs_value = String::from_utf8_lossy(&output.stderr).contains("a value is required");
            if if flag.ends_with('=') { needs_value } else { output.status.success() } {
                surface.add(subject, "flags", flag);
            }
        }
    }
}

/// Returns the names and aliases of the commands that a help text lists.
fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let lists = help.split("\n\n").filter(|section| section.starts_with("Commands"));
    let names = lists.flat_map(|list| {
        let names = list.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        names.chain(bracketed(list, "[alias:"))
    });
    names.filter(|name| !["", "help"].contains(name))
}

/// Returns the words between each `start` and the next `]`.
fn bracketed<'a>(text: &'a str, start: &'a str) -> impl Iterator<Item = &'a str> {
    let lists = text.split(start).skip(1).filter_map(|rest| rest.split(']').next());
    lists.flat_map(|list| list.split([',', ' ', '\n'])).filter(|word| !word.is_empty())
}

/// Adds the flags of a command, with `=` if they take a value, and what else its help promises.
fn add_arguments(subject: &str, help: &str, surface: &mut Surface) {
    let mut flag = String::new();
    for line in help.lines() {
        let (indentation, text) = (line.len() - line.trim_start().len(), line.trim_start());
        if let Some(usage) = line.strip_prefix("Usage: ") {
            add_usage(subject, usage, surface);
        } else if text.starts_with('-') && [2, 6].contains(&indentation) {
            let declaration = text.split("  ").next().unwrap();
            let suffix = if declaration.contains(" <") { "=" } else { "" };
            for name in declaration.split([',', ' ', '.', '[']).filter(|word| word.starts_with('-')) {
                flag = format!("{name}{suffix}");
                surface.add(subject, "flags", &flag);
            }
        } else if let Some((value, _)) = text.strip_prefix("- ").and_then(|item| item.split_once(':')) {
            surface.add(subject, "values", format!("{flag}{value}"));
        }
    }
    bracketed(help, "[possible values:").for_each(|value| surface.add(subject, "values", value));
    bracketed(help, "[env:")
        .for_each(|name| surface.add(subject, "variables", name.split('=').next().unwrap()));
    bracketed(help, "[alias:")
        .filter(|name| name.starts_with('-'))
        .for_each(|name| surface.add(subject, "flags", name));
    let codes = help.split("Exit codes:").skip(1).flat_map(str::split_whitespace);
    codes.filter(|word| word.parse::<u8>().is_ok()).for_each(|code| surface.add(subject, "exit codes", code));
}

/// Adds the required flags, and the positions of the arguments, whose names do not matter.
fn add_usage(subject: &str, usage: &str, surface: &mut Surface) {
    let (mut words, mut position) = (usage.split(' ').filter(|word| *word != "[OPTIONS]"), 0);
    while let Some(word) = words.next() {
        if word.starts_with('-') {
            surface.add(subject, REQUIRES, word);
            words.next();
        } else if word.starts_with(['<', '[']) {
            position += 1;
            surface.add(subject, "arguments", position);
            if word.ends_with("...") {
                surface.add(subject, "arguments", "more");
            }
            if word.starts_with('<') {
                surface.add(subject, REQUIRES, position);
            }
        }
    }
}
