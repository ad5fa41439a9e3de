mod search;

use pop_rpc::{RuleEdit, ZoneEdit};
use pop_web_rules::{AUTH_AT_HOLDER, AccessRules, ClientOrigin, Condition, SpelledPath};
use serde_json::{Value, json};

use super::HostErrorKind::{Conflict, Elsewhere, NoEffect, Other, Widens};
use super::*;

const NAME: &str = "a.test";
const PREVIEW: &str = "draft.preview.a.test";

/// Returns the text of a hash that stands for a hexadecimal digit.
fn hash(digit: &str) -> String {
    format!("{0}:{0}", digit.repeat(64))
}

/// Reads an entry like `/a login allow=DE`.
fn entry(text: &str) -> AccessEntry {
    let mut words = text.split(' ');
    let mut entry = AccessEntry { path: words.next().unwrap().to_owned(), ..AccessEntry::default() };
    for word in words {
        match word.split_once('=').unwrap_or((word, "")) {
            ("login", _) => entry.login = true,
            ("signed", _) => entry.signed = true,
            ("public", _) => entry.public = true,
            ("password", digit) => entry.password = Some(hash(digit)),
            ("allow", value) => entry.allow.push(value.to_owned()),
            ("deny", value) => entry.deny.push(value.to_owned()),
            ("rate", value) => entry.rate = Some(value.to_owned()),
            (_, value) => entry.forward_auth = Some(value.to_owned()),
        }
    }
    entry
}

fn entries(text: &str) -> Vec<AccessEntry> {
    text.split("; ").filter(|text| !text.is_empty()).map(entry).collect()
}

/// Reads a step like `add /a login`, `zone {"origin": "http://o"}` or `unzone /api/`.
fn step(text: &str) -> HostChange {
    let (verb, rest) = text.split_once(' ').unwrap_or((text, ""));
    match verb {
        "add" => HostChange::Access { edit: AccessEdit::Add, entry: entry(rest) },
        "replace" => HostChange::Access { edit: AccessEdit::Replace, entry: entry(rest) },
        "rm" => HostChange::Access { edit: AccessEdit::Remove, entry: entry(rest) },
        "zone" => HostChange::Zone(serde_json::from_str::<ZoneEdit>(rest).unwrap()),
        "unzone" => HostChange::RemoveZone { path: (!rest.is_empty()).then(|| rest.to_owned()) },
        "rule" => HostChange::Rule(serde_json::from_str::<RuleEdit>(rest).unwrap()),
        "unrule" => HostChange::RemoveRule { zone_path: None, path: rest.to_owned() },
        "rename" => HostChange::Rename { to: rest.to_owned(), take_over: false },
        "remove" => HostChange::Remove,
        _ => panic!("unknown step {text}"),
    }
}

/// Applies each step of a list as a change of its own.
fn run(host: &Host, steps: &str) -> Result<Host, HostError> {
    steps
        .split("; ")
        .filter(|text| !text.is_empty())
        .try_fold(host.clone(), |host, text| apply(&host, &[step(text)]))
}

fn refusal(host: &Host, steps: &str) -> Option<HostErrorKind> {
    run(host, steps).err().map(|error| error.kind)
}

/// Returns a host without routes at a running node with all rights.
fn empty() -> Host {
    Host { name: NAME.to_owned(), ..Host::default() }
}

fn site() -> Host {
    Host { has_site: true, previews: [(PREVIEW.to_owned(), Vec::new())].into(), ..empty() }
}

fn zone(options: &Value) -> Host {
    run(&empty(), &format!("zone {}", json!({"origin": "http://o", "options": options}))).unwrap()
}

/// Adds the member `eu`, which has a zone and some entries in its settings.
fn with_member(mut host: Host, path: &str, declared: &str) -> Host {
    host.member_zones.push(MemberZone { holder: "eu".to_owned(), path: path.to_owned(), kind: None });
    host.members.insert("peer".to_owned(), Declarer { name: "eu".to_owned(), has_route: true });
    host.protection.add(Source::Member("peer".to_owned()), entries(declared));
    host
}

/// Returns the conditions that refuse a request. Visitor 1 has the address 10.0.0.1 and the password 1.
fn obstacles(rules: &AccessRules, path: &str, visitor: u8) -> Vec<Condition> {
    let spelled = SpelledPath::new(path);
    let client = ClientOrigin { address: [10, 0, 0, visitor].into(), country: None, is_proxy: false };
    let matching = || rules.all().iter().filter(|rule| rule.matches(&spelled));
    let is_unlisted = |list: &[String]| !list.contains(&client.address.to_string());
    let refuses = |condition: &Condition| match condition {
        Condition::Login => rules.login_rule(&spelled).is_some(),
        Condition::Password => {
            rules.passwords(&spelled).any(|(_, own)| own.to_string() != hash(&visitor.to_string()))
        }
        Condition::Signed => rules.signature_rule(&spelled).is_some(),
        Condition::ForwardAuth => !rules.auth_servers(path).is_empty(),
        Condition::Allow => rules
            .in_force(&spelled, |entry| !entry.allow.is_empty())
            .any(|(_, rule)| is_unlisted(&rule.entry.allow)),
        Condition::Deny => matching().any(|rule| rule.bans(client)),
    };
    assert!(!rules.is_closed());
    Condition::ALL.into_iter().filter(refuses).collect()
}

fn is_open(protection: &Protection, path: &str, visitor: u8) -> bool {
    obstacles(&AccessRules::of(protection), path, visitor).is_empty()
}

fn of_preview(host: &Host) -> Protection {
    host.protection.for_preview(&host.previews[PREVIEW])
}

/// Changes a host of a node that has only its settings.
fn run_in(config: &mut Config, name: &str, text: &str) -> Result<(), HostError> {
    let before = Host { shared_refusal: None, ..Host::from_config(config, name) };
    let changes = [step(text)];
    write(config, &before, &apply(&before, &changes)?, &changes, |_| None)
}

#[test]
fn one_option_of_a_zone_changes_no_other_and_no_entry() {
    let before = zone(&json!({"signed": true, "app": true}));
    assert_eq!(before.protection, Protection::new(Source::Settings, entries("/* signed")));
    let after =
        run(&before, r#"zone {"origin": "http://o", "options": {"timeout": "90s", "app": false}}"#).unwrap();
    assert_eq!(after.protection, before.protection);
    assert_eq!(
        after.zones[0].policy,
        serde_json::from_value::<ZonePolicy>(json!({"app": true, "timeout": "90s"})).unwrap()
    );
    assert!(run(&after, r#"zone {"unset": ["signed"]}"#).unwrap().protection.is_empty());
}

#[test]
fn the_login_of_a_site_covers_its_api_in_either_order() {
    let api = r#"zone {"path": "/api/", "origin": "http://o"}"#;
    for steps in [format!("add /* login; {api}"), format!("{api}; add /* login")] {
        let host = run(&site(), &steps).unwrap();
        assert_eq!(host.protection, Protection::new(Source::Shared, entries("/* login")));
        let unset = r#"zone {"path": "/api/", "unset": ["login"]}"#;
        assert!(run(&host, unset).unwrap_err().hint.unwrap().contains("pop access rm a.test '/*' --login"));
    }
}

#[test]
fn a_launch_publishes_no_draft() {
    for (steps, kept) in [
        ("add /* login; rm /*", "/* login"),
        ("add /* password=1 signed; rm /* password=1", "/* password=1 signed"),
        ("add /* allow=DE rate=1/s; rm /* allow=all", "/* allow=DE"),
        ("add /* login; add /docs/* public", "/docs/* login"),
        ("add /* password=1; add /* password=2", ""),
        ("add /* allow=DE; add /* allow=FR", ""),
        ("add /* deny=DE; rm /*", ""),
        (r#"zone {"path": "/a/", "origin": "http://o"}; add /a/* auth=http://auth/; rm /a/*"#, "/a/* login"),
        ("add /a/* login; add /* login; rm /a/*", ""),
    ] {
        assert_eq!(run(&site(), steps).unwrap().previews[PREVIEW], entries(kept), "{steps}");
    }
    let closed = run(&site(), "add /* login").unwrap();
    let launched = run(&closed, "rm /*").unwrap();
    assert!(is_open(&launched.protection, "/", 1) && !is_open(&of_preview(&launched), "/", 1));
    assert!(notes(&closed, &launched, &[step("rm /*")])[0].contains(PREVIEW));
    assert!(is_open(&of_preview(&apply_to_preview(&launched, PREVIEW, &[step("rm /*")]).unwrap()), "/", 1));
}

#[test]
fn previews_follow_signed_urls_that_replace_a_password() {
    let host = run(&site(), "add /* password=1").unwrap();
    let swap = [step("add /* signed"), step("rm /* password=1")];
    assert_eq!(apply(&host, &swap).unwrap().previews[PREVIEW], entries(""));
    let emptied = apply(&host, &[&swap[..], &[step("rm /* signed")]].concat()).unwrap();
    assert_eq!(emptied.previews[PREVIEW], entries("/* signed"));
}

#[test]
fn a_new_password_replaces_the_copies_of_the_old_one_and_names_the_others() {
    let mut host = run(&site(), "add /* password=1; add /docs/* public").unwrap();
    host.protection.add(Source::Shared, entries("/hook public password=1"));
    let changed = run(&host, "add /* password=2").unwrap();
    assert!(["/hook", "/a"].iter().all(|path| is_open(&changed.protection, path, 2)));
    assert_eq!(changed.previews[PREVIEW], entries("/docs/* password=2"));
    assert!(notes(&host, &changed, &[step("add /* password=2")]).is_empty());

    let launched = run(&site(), "add /* password=1; rm /*").unwrap();
    let closed = run(&launched, "add /* password=2").unwrap();
    assert!(notes(&launched, &closed, &[step("add /* password=2")])[0].contains(PREVIEW));
}

#[test]
fn a_record_has_the_password_for_settings_that_cannot_change() {
    let mut host =
        Host { settings_refusal: Some(Error::new(ErrorCode::Refused, "no right")), ..zone(&json!({})) };
    host.protection.add(Source::Settings, [entry("/* password=1").with_hidden_password()]);
    assert!(!is_open(&host.protection, "/", 1));
    assert!(is_open(&run(&host, "add /* password=1").unwrap().protection, "/", 1));
}

#[test]
fn a_preview_has_only_entries_of_its_own_to_change() {
    let host = run(&site(), "add /* login password=1").unwrap();
    for (text, expected) in [
        ("add /* password=2", None),
        ("add /* signed", None),
        ("add /a password=2", Some(Conflict)),
        ("add /a public", Some(NoEffect)),
        ("rm /* login", Some(Other(ErrorCode::NotFound))),
        ("add /a auth=http://auth/", Some(Other(ErrorCode::Usage))),
        ("remove", Some(Other(ErrorCode::Usage))),
    ] {
        let outcome = apply_to_preview(&host, "new.preview.a.test", &[step(text)]);
        assert!(outcome.iter().all(|after| after.protection == host.protection), "{text}");
        assert_eq!(outcome.err().map(|error| error.kind), expected, "{text}");
    }
}

#[test]
fn entries_come_before_a_route_and_outlast_it() {
    let closed = run(&empty(), r#"zone {"origin": "http://o", "login": true}"#).unwrap();
    let removed = run(&closed, "unzone").unwrap();
    assert!(notes(&closed, &removed, &[step("unzone")])[0].contains("pop host rm a.test"));
    for host in [removed, run(&empty(), "add /* login").unwrap()] {
        let served = run(&host, r#"zone {"origin": "http://other"}"#).unwrap();
        assert!(!is_open(&served.protection, "/", 1));
        assert_eq!(run(&served, "remove"), Ok(empty()));
    }
}

#[test]
fn a_public_path_is_exempt_from_the_networks_of_the_office() {
    let host = run(&zone(&json!({})), "add /* allow=10.0.0.1; add /hook* public").unwrap();
    assert!(is_open(&host.protection, "/hook", 2) && !is_open(&host.protection, "/", 2));
}

#[test]
fn a_new_condition_comes_with_a_note_on_the_paths_that_stay_public() {
    let host = run(&zone(&json!({})), "add /* signed; add /open/* public").unwrap();
    for (text, expected) in [("add /* login", 1), ("add /* deny=DE", 0), ("add /a login", 0)] {
        let notes = notes(&host, &run(&host, text).unwrap(), &[step(text)]);
        assert_eq!(
            notes.iter().filter(|note| note.starts_with("/open/* is public")).count(),
            expected,
            "{text}"
        );
    }
}

#[test]
fn a_second_holder_has_no_copy_that_locks_a_network_out() {
    let first = run(&zone(&json!({"cluster": true})), "add /* allow=10.0.0.1").unwrap();
    let host = run(&with_member(first, "/", ""), "add /* allow=10.0.0.2").unwrap();
    assert_eq!(host.protection, Protection::new(Source::Shared, entries("/* allow=10.0.0.1 allow=10.0.0.2")));
    let copied = with_member(zone(&json!({"cluster": true})), "/", "/* allow=10.0.0.1");
    let error = run(&copied, "add /* allow=10.0.0.2").unwrap_err();
    assert!(error.kind == NoEffect && error.message.contains("in the settings of eu"), "{error}");
}

#[test]
fn two_holders_add_a_network_to_their_settings_one_after_the_other() {
    let mut before = with_member(zone(&json!({"cluster": true})), "/", "/* allow=10.0.0.1");
    before.protection.add(Source::Settings, entries("/* allow=10.0.0.1"));
    let changes = [step("add /* allow=10.0.0.2")];
    let after = apply(&before, &changes).unwrap();
    assert_eq!(after.protection.of(&Source::Settings), entries("/* allow=10.0.0.1 allow=10.0.0.2"));
    let warnings = notes(&before, &after, &changes).concat();
    assert!(warnings.contains("in the settings of eu; run the command there too"), "{warnings}");
}

#[test]
fn a_step_that_widens_unnamed_or_has_no_effect_is_refused() {
    for (given, text, expected) in [
        ("add /* login", "replace /* rate=1/s", Some(Widens)),
        ("add /* login", "replace /* allow=DE", Some(Widens)),
        ("add /* login deny=DE", "replace /* login", Some(Widens)),
        ("add /* login; add /a deny=DE", "replace /a public", Some(Widens)),
        ("add /* login; add /a login", "replace /a rate=1/s", None),
        ("add /* login; add /a allow=DE", "replace /a public", None),
        ("add /* allow=DE", "replace /* allow=FR", None),
        ("add /* allow=DE", "rm /* allow=DE", Some(Other(ErrorCode::Refused))),
        ("add /* login", "rm /* signed", Some(Other(ErrorCode::NotFound))),
        ("", "add /a public", Some(NoEffect)),
        ("add /* deny=DE rate=1/s", "add /a public", Some(NoEffect)),
        ("add /* allow=DE", "add /* public", Some(NoEffect)),
        ("add /* allow=10.0.0.0/8", "add /a allow=192.0.2.1", Some(NoEffect)),
        ("add /* allow=10.0.0.0/8", "add /a public allow=192.0.2.1", None),
        ("add /* allow=10.0.0.0/8", "add /a allow=10.0.0.1 allow=DE", None),
        ("add /* deny=10.0.0.0/8", "add /* allow=10.0.0.1", Some(NoEffect)),
        ("add /* password=1", "add /a password=2", Some(Conflict)),
        ("add /* password=1", "add /a public password=2", None),
        ("add /* login", r#"zone {"share": true}"#, Some(Conflict)),
        (r#"zone {"share": true}"#, "add /a password=1", Some(Conflict)),
        (r#"zone {"share": true}"#, "add /* deny=DE", None),
        (r#"zone {"options": {"kind": "pypi"}}"#, r#"zone {"unset": ["kind"]}"#, Some(Widens)),
        (r#"zone {"options": {"kind": "pypi"}}"#, r#"zone {"unset": ["kind"], "public": true}"#, None),
        (r#"zone {"options": {"kind": "pypi"}}"#, "add /* signed", Some(Conflict)),
        (r#"zone {"options": {"kind": "oci"}}"#, "add /team/* login", Some(NoEffect)),
        (
            r#"zone {"options": {"request_headers": ["A: 1"]}}"#,
            r#"zone {"origin": "http://p"}"#,
            Some(Widens),
        ),
        (r#"zone {"options": {"request_headers": ["A: 1"]}}"#, r#"zone {"origin": "http://o:81"}"#, None),
        ("add /admin* login", r#"zone {"path": "/x/", "origin": "http://o"}"#, Some(Widens)),
        ("add /admin* login", r#"zone {"origin": "http://o/admin"}"#, Some(Widens)),
        ("add /admin* login", r#"zone {"path": "/x/", "origin": "http://o/static"}"#, None),
        ("add /*.php login", r#"zone {"path": "/x/", "origin": "http://o/x"}"#, None),
        (
            r#"zone {"path": "/x/", "origin": "http://p"}; unzone /"#,
            "add /a login",
            Some(Other(ErrorCode::NotFound)),
        ),
        ("", r#"zone {"unset": ["access"]}"#, Some(Other(ErrorCode::Usage))),
        (
            "",
            r#"zone {"options": {"access": [{"path": "/a", "public": true}]}}"#,
            Some(Other(ErrorCode::Usage)),
        ),
    ] {
        assert_eq!(refusal(&run(&zone(&json!({})), given).unwrap(), text), expected, "{given} -> {text}");
    }
}

#[test]
fn the_removal_of_a_public_zone_opens_no_path_of_the_route_that_takes_over() {
    let steps = r#"zone {"path": "/api/", "origin": "http://p"}; add /api/* public; unzone /api/"#;
    let signed = zone(&json!({"signed": true}));
    assert_eq!(run(&signed, steps), Ok(signed));
}

#[test]
fn a_zone_cannot_move_away_from_its_entries() {
    let host = run(&empty(), r#"zone {"path": "/api/", "origin": "http://o", "login": true}"#).unwrap();
    let moved = [step("unzone /api/"), step(r#"zone {"path": "/v2/", "origin": "http://o"}"#)];
    assert_eq!(apply(&host, &moved).unwrap_err().kind, Widens);
}

#[test]
fn forward_auth_stays_in_the_settings_and_off_the_paths_of_a_site() {
    let api = run(&site(), r#"zone {"path": "/api/", "origin": "http://o"}"#).unwrap();
    assert_eq!(refusal(&api, "add /api* auth=http://auth/"), Some(Conflict));
    let host = run(&api, "add /api/* auth=http://auth/").unwrap();
    assert_eq!(host.protection, Protection::new(Source::Settings, entries("/api/* auth=http://auth/")));
    assert_eq!(refusal(&host, "unzone /api/"), Some(Conflict));
    let removed = run(&zone(&json!({})), "add /* auth=http://auth/; unzone").unwrap();
    assert_eq!(Host { has_site: true, ..removed }.check().unwrap_err().kind, Conflict);
}

#[test]
fn the_entries_of_a_zone_become_shared_with_it() {
    let local = run(&zone(&json!({})), "add /* login; add /a/* auth=http://auth/; add /a/b public").unwrap();
    let shared = run(&local, r#"zone {"options": {"cluster": true}}"#).unwrap().protection;
    assert_eq!(shared.of(&Source::Shared), entries("/* login; /a/b public"));
    assert_eq!(shared.of(&Source::Settings), entries("/a/* auth=http://auth/; /a/b public"));

    let mut mixed = run(&zone(&json!({})), "add /* allow=DE; add /a public").unwrap();
    mixed.protection.add(Source::Shared, entries("/* login"));
    assert_eq!(run(&mixed, r#"zone {"options": {"cluster": true}}"#).unwrap().protection, mixed.protection);
}

#[test]
fn only_its_member_ends_an_entry_of_its_settings() {
    let mut host = with_member(empty(), "/", &format!("/* login; /x auth={AUTH_AT_HOLDER}"));
    for text in [
        "rm /*",
        "replace /* allow=DE",
        "add /a public",
        "add /b auth=http://auth/",
        "unzone",
        "remove",
        "rename b.test",
    ] {
        let error = run(&host, text).unwrap_err();
        assert!(error.kind == Elsewhere && error.message.ends_with(" eu"), "{text}: {error}");
    }
    assert_eq!(run(&host, "add /* deny=DE").unwrap().protection.of(&Source::Shared), entries("/* deny=DE"));

    let mut both = host.clone();
    both.protection.add(Source::Settings, entries("/* login"));
    let after = run(&both, "rm /* login").unwrap();
    assert_eq!(after.protection, host.protection);
    assert!(notes(&both, &after, &[step("rm /* login")])[0].contains("in the settings of eu"));

    host.members.clear();
    assert!(run(&host, "rm /*; rm /x").unwrap().protection.is_empty());
}

#[test]
fn a_node_changes_only_what_it_can_store() {
    let refused = Some(Error::new(ErrorCode::Refused, "no right"));
    let serving = Host { shared_refusal: refused.clone(), ..run(&site(), "add /* login").unwrap() };
    for text in ["rm /*", "add /a public", "add /a signed", "remove"] {
        assert_eq!(run(&serving, text).unwrap_err().message, "no right", "{text}");
    }
    let holding = Host { shared_refusal: refused.clone(), ..zone(&json!({"cluster": true})) };
    assert_eq!(run(&holding, "add /* login").unwrap().protection.of(&Source::Settings), entries("/* login"));
    let fixed = Host { settings_refusal: refused, ..zone(&json!({})) };
    assert_eq!(run(&fixed, "add /* login").unwrap().protection.of(&Source::Shared), entries("/* login"));
    for text in ["unzone", r#"rule {"options": {"path": "/a", "bypass": true}}"#] {
        assert_eq!(run(&fixed, text).unwrap_err().message, "no right", "{text}");
    }
    let stopped = Host::from_config(&Config::default(), NAME);
    assert_eq!(refusal(&stopped, "add /* login"), Some(Other(ErrorCode::NoDaemon)));
    assert_eq!(refusal(&stopped, r#"zone {"origin": "http://o", "login": true}; add /a public"#), None);
    assert_eq!(
        refusal(&stopped, r#"zone {"origin": "http://o"}; rename b.test"#),
        Some(Other(ErrorCode::NoDaemon))
    );
}

#[test]
fn lost_entries_end_only_with_a_step_for_all_paths() {
    let lost = Host { protection: Protection::unreadable(), ..site() };
    for text in ["add /a login", "add /* rate=1/s", "rm /* deny=DE", "rename b.test"] {
        assert_eq!(refusal(&lost, text), Some(Widens), "{text}");
    }
    assert_eq!(run(&lost, "add /* login"), run(&site(), "add /* login"));
    let opened = run(&lost, "rm /* password=1").unwrap();
    assert!(opened.protection.is_empty() && !is_open(&of_preview(&opened), "/", 1));
}

#[test]
fn a_rule_changes_only_in_its_named_options() {
    let api = run(&empty(), r#"zone {"path": "/api/", "origin": "http://o"}"#).unwrap();
    let steps = r#"rule {"options": {"path": "/api/a", "ttl": "1m", "ignore_query": true}}; rule {"options": {"path": "/api/a", "ignore_cookies": true}, "unset": ["ttl"]}"#;
    let host = run(&api, steps).unwrap();
    let rule = &host.zones[0].policy.rules[0];
    assert!(rule.ignore_cookies && rule.ignore_query && rule.ttl.is_none());
    assert_eq!(run(&host, "unrule /api/a"), Ok(api));
    assert_eq!(refusal(&host, r#"rule {"options": {"path": "/a", "bypass": true}}"#), Some(NoEffect));
    assert_eq!(refusal(&host, "unrule /api/b"), Some(Other(ErrorCode::NotFound)));
}

#[test]
fn a_rename_takes_routes_previews_and_entries_along() {
    let host =
        run(&site(), r#"zone {"path": "/api/", "origin": "http://o"}; add /* login; rm /*; add /a signed"#)
            .unwrap();
    let renamed = run(&host, "rename B.test").unwrap();
    assert_eq!(renamed.protection, host.protection);
    assert_eq!(renamed.previews["draft.preview.b.test"], entries("/* login"));
    assert_eq!(renamed.zones[0].zone.label(), "b.test/api/");
    assert_eq!(run(&renamed, "rename a.test").unwrap().aliases(), ["b.test"]);
    assert_eq!(refusal(&host, "rename b"), Some(Widens));
    assert!(apply(&host, &[step("rename b.test"), step("rm /a")]).is_err());
}

#[test]
fn the_settings_keep_a_host_under_its_new_name() {
    let mut config = Config::default();
    run_in(&mut config, NAME, r#"zone {"origin": "http://o", "login": true}"#).unwrap();
    run_in(&mut config, "c.test", r#"zone {"origin": "http://p"}"#).unwrap();
    assert_eq!(run_in(&mut config, NAME, "rename c.test").unwrap_err().kind, Other(ErrorCode::Refused));
    run_in(&mut config, NAME, "rename b.test").unwrap();
    assert_eq!(find_name(&config, "A.test.").as_deref(), Some("b.test"));
    assert_eq!(Host::from_config(&config, "b.test").protection.of(&Source::Settings), entries("/* login"));
    run_in(&mut config, "b.test", "remove").unwrap();
    assert_eq!(Vec::from_iter(config.host_names()), ["c.test"]);
}

#[test]
fn no_other_name_leads_around_the_protection_of_a_host() {
    let mut config = Config::default();
    let protected = r#"zone {"origin": "http://localhost:81/app", "login": true, "options": {"aliases": ["alias.test"]}}"#;
    run_in(&mut config, NAME, protected).unwrap();
    run_in(&mut config, "*.w.test", r#"zone {"origin": "http://w", "login": true}"#).unwrap();
    for (name, edit, expected) in [
        ("b.test", json!({"origin": "http://127.0.0.1:81"}), Some(Widens)),
        (
            "b.test",
            json!({"origin": "http://p", "fallback_origins": ["http://localhost:81/app/x"]}),
            Some(Widens),
        ),
        ("b.test", json!({"origin": "http://localhost:81/apple"}), None),
        ("b.test", json!({"origin": "http://localhost:81", "login": true}), None),
        ("b.test", json!({"origin": "http://localhost:81", "public": true}), None),
        (
            "b.test",
            json!({"origin": "http://p", "path": "/x/", "options": {"aliases": [NAME]}}),
            Some(Widens),
        ),
        ("alias.test", json!({"origin": "http://p", "path": "/x/"}), Some(Widens)),
        ("x.w.test", json!({"origin": "http://p", "path": "/x/"}), Some(Conflict)),
        ("x.w.test", json!({"origin": "http://p"}), None),
    ] {
        let outcome = run_in(&mut config.clone(), name, &format!("zone {edit}"));
        assert_eq!(outcome.err().map(|error| error.kind), expected, "{name} {edit}");
    }
    assert_eq!(run_in(&mut config, "x.w.test", "add /a signed").unwrap_err().kind, NoEffect);
}
