//! The entries of hosts at members that exchange their records by hand.

use pop_store::{Options, Store};
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::records::RecordOptions;

const HOST: &str = "a.example";

struct Member {
    hosts: Hosts,
    records: Records,
    _store: Store,
    _folder: TempDir,
}

impl Member {
    fn new(own: &str) -> Self {
        Self::with_readers(own, RouteReaders::default())
    }

    fn with_readers(own: &str, readers: RouteReaders) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(&folder.path().join("store"), Options::default()).unwrap();
        let pool = Pool::new();
        let records = Records::open(store.state(), pool.clone(), RecordOptions::default()).unwrap();
        let parts =
            HostParts { records: records.clone(), state: store.state(), pool, own: own.to_owned(), readers };
        Self { hosts: Hosts::new(parts), records, _store: store, _folder: folder }
    }

    async fn receive(&self, other: &Self) {
        self.records.receive("other", other.records.lasting()).await.unwrap();
    }

    async fn share(&self, list: serde_json::Value) {
        let before = Protection::new(Source::Shared, self.hosts.access(HOST).distinct.of(&Source::Shared));
        let after = Protection::new(Source::Shared, entries(list));
        self.hosts.store(HOST, &before, &after, OpenedMark::IfEnded).await.unwrap();
    }

    /// Applies and declares settings that name the host, or none.
    async fn configure(&self, list: Option<serde_json::Value>) {
        let own =
            list.map(|list| SettingsEntries { entries: entries(list), is_shared: true, has_route: true });
        self.hosts.set_settings(own.map(|own| (HOST.to_owned(), own)).into_iter().collect());
        self.hosts.declare().await.unwrap();
    }

    fn shown(&self) -> String {
        show(&self.hosts.access(HOST).distinct)
    }
}

fn entries(list: serde_json::Value) -> Vec<AccessEntry> {
    serde_json::from_value(list).unwrap()
}

fn show(protection: &Protection) -> String {
    let show_one = |entry: &AccessEntry| {
        format!("{} {entry}{}", entry.path, entry.password.as_deref().unwrap_or_default())
    };
    let mut lines: Vec<_> = protection.all().map(show_one).collect();
    lines.sort();
    lines.join("; ")
}

fn with_old_password() -> RouteReaders {
    let old_terms = |_: &Records, _: &str| {
        let entry = entries(json!([{"path": "/*", "password": "-old"}])).pop()?;
        Some(OldTerms { entry, version: format!("{:016x}{:08x}", 7, 1) })
    };
    RouteReaders { old_terms, ..RouteReaders::default() }
}

#[tokio::test]
async fn a_change_of_one_host_keeps_the_view_of_another() {
    let member = Member::new("one");
    let other = member.hosts.access("b.example");
    assert!(!member.hosts.access(HOST).is_private());
    member.share(json!([{"path": "/*", "login": true}])).await;
    assert!(member.hosts.access(HOST).is_private());
    assert!(Arc::ptr_eq(&other, &member.hosts.access("b.example")));
}

#[tokio::test]
async fn simultaneous_entries_both_apply_and_the_later_password_holds() {
    let [one, two] = ["one", "two"].map(Member::new);
    one.share(json!([{"path": "/*", "password": "-first"}])).await;
    two.receive(&one).await;
    two.share(json!([{"path": "/*", "password": "-second", "login": true}])).await;
    one.share(json!([{"path": "/*", "password": "-first", "deny": ["DE"]}])).await;
    one.receive(&two).await;
    let shown = one.shown();
    assert!(["login", "deny DE", "-second"].iter().all(|word| shown.contains(word)), "{shown}");
    assert!(!shown.contains("-first"), "{shown}");
}

#[tokio::test]
async fn a_new_restriction_renews_the_others_but_no_public_path() {
    let [one, two] = ["one", "two"].map(Member::new);
    one.share(json!([{"path": "/*", "login": true}, {"path": "/a", "public": true}])).await;
    two.receive(&one).await;
    two.share(json!([])).await;
    let more = json!([{"path": "/*", "login": true}, {"path": "/a", "public": true}, {"path": "/b", "signed": true}]);
    one.share(more).await;
    two.receive(&one).await;
    assert_eq!(two.shown(), "/* login; /b signed");
}

#[tokio::test]
async fn only_the_end_of_the_last_private_entry_marks_a_host_as_opened() {
    let member = Member::new("one");
    for (list, is_opened) in [
        (json!([{"path": "/*", "deny": ["DE"]}]), false),
        (json!([{"path": "/*", "login": true}]), false),
        (json!([{"path": "/*", "deny": ["DE"]}]), true),
        (json!([{"path": "/*", "signed": true}]), false),
    ] {
        member.share(list).await;
        assert_eq!(member.records.get(&opened_key(HOST)).is_some(), is_opened, "{}", member.shown());
    }
    member.hosts.remove(HOST).await.unwrap();
    assert_eq!((member.shown().as_str(), member.hosts.access(HOST).is_opened()), ("", false));
}

#[tokio::test]
async fn a_long_list_is_read_whole_and_refuses_all_while_a_piece_is_missing() {
    let member = Member::new("one");
    let networks: Vec<_> =
        (0..1000).map(|number| format!("10.0.{}.{}", number / 256, number % 256)).collect();
    member.share(json!([{"path": "/*", "allow": networks}])).await;
    assert_eq!(member.hosts.access(HOST).entries().next().unwrap().allow, networks);
    let piece = member.records.list(ENTRY_FOLDER).into_iter().find(|record| record.key.ends_with("/1"));
    member.records.delete(&piece.unwrap().key).await.unwrap();
    assert_eq!(member.shown(), "/* deny 0.0.0.0/0 ::/0");
}

#[tokio::test]
async fn an_unknown_entry_closes_its_host_until_the_owner_replaces_it() {
    let member = Member::new("one");
    member.records.put(&format!("{}00", entry_folder(HOST)), br#"{"later":1}"#.to_vec()).await.unwrap();
    member.hosts.convert(HOST, OpenedMark::Always).await.unwrap();
    assert!(member.hosts.access(HOST).protection.is_unreadable);
    let open = Protection::default();
    member.hosts.store(HOST, &Protection::unreadable(), &open, OpenedMark::IfEnded).await.unwrap();
    assert!(member.hosts.access(HOST).is_opened());
}

#[tokio::test]
async fn an_old_public_record_keeps_the_networks_of_a_wider_entry_whenever_it_arrives() {
    let member = Member::new("one");
    member.share(json!([{"path": "/*", "allow": ["DE"]}])).await;
    let old = br#"{"path":"/hook","public":true}"#.to_vec();
    member.records.put(&format!("{}00", entry_folder(HOST)), old).await.unwrap();
    let closed = "/* allow DE; /hook public, allow DE";
    assert_eq!(member.shown(), closed);
    member.hosts.convert(HOST, OpenedMark::IfEnded).await.unwrap();
    assert_eq!(member.shown(), closed);
    member.share(json!([{"path": "/*", "allow": ["DE"]}, {"path": "/hook", "public": true}])).await;
    assert_eq!(member.shown(), "/* allow DE; /hook public");
}

#[tokio::test]
async fn a_late_conversion_brings_no_password_of_an_encrypted_version_back() {
    let [one, two] = ["one", "two"].map(|own| Member::with_readers(own, with_old_password()));
    one.share(json!([{"path": "/*", "password": "-new"}])).await;
    two.hosts.convert(HOST, OpenedMark::IfEnded).await.unwrap();
    assert_eq!(two.shown(), "/* password-old");
    two.receive(&one).await;
    assert_eq!(two.shown(), "/* password-new");
    two.share(json!([])).await;
    assert!(two.hosts.access(HOST).is_opened());
}

#[tokio::test]
async fn a_copy_keeps_the_restrictions_of_lost_records() {
    let [before, after] = ["one", "one"].map(Member::new);
    before.share(json!([{"path": "/*", "login": true}, {"path": "/a", "public": true}])).await;
    after.receive(&before).await;
    before.share(json!([{"path": "/*", "login": true}, {"path": "/b", "signed": true}])).await;
    after.hosts.restore([(HOST.to_owned(), before.hosts.copy(HOST).unwrap())].into());
    assert_eq!(after.shown(), "/* login; /b signed");
    after.share(json!([])).await;
    assert_eq!((after.shown().as_str(), after.hosts.copy(HOST)), ("", None));
}

#[tokio::test]
async fn a_site_whose_encrypted_versions_are_lost_admits_nobody() {
    let copy = Member::with_readers("one", with_old_password()).hosts.copy(HOST).unwrap();
    let member = Member::new("one");
    member.hosts.restore([(HOST.to_owned(), copy)].into());
    assert!(member.hosts.access(HOST).protection.is_unreadable);
    let login = Protection::new(Source::Shared, [AccessEntry::login_below("/")]);
    member.hosts.store(HOST, &Protection::unreadable(), &login, OpenedMark::IfEnded).await.unwrap();
    assert_eq!(member.hosts.access(HOST).protection, login);
}

#[tokio::test]
async fn members_learn_of_forward_auth_without_its_url_and_of_no_local_host() {
    let [holder, other] = ["holder", "other"].map(Member::new);
    let list = entries(json!([{"path": "/*", "forward_auth": "http://127.0.0.1:9091/"}]));
    for is_shared in [false, true] {
        let own = SettingsEntries { entries: list.clone(), is_shared, has_route: true };
        holder.hosts.set_settings([(HOST.to_owned(), own)].into());
        assert_eq!(holder.hosts.declare().await.unwrap(), is_shared);
    }
    assert!(!holder.hosts.declare().await.unwrap());
    other.receive(&holder).await;
    assert_eq!(other.shown(), format!("/* forward_auth {}", pop_web_rules::AUTH_AT_HOLDER));
    assert_eq!(holder.hosts.access(HOST).protection, Protection::new(Source::Settings, list));
}

#[tokio::test]
async fn a_declared_entry_ends_only_by_an_edit_of_settings_that_had_it() {
    let login = || Some(json!([{"path": "/*", "login": true}]));
    for (steps, expected) in [
        (vec![login(), Some(json!([]))], ""),
        (vec![login(), None], "/* login"),
        (vec![login(), None, Some(json!([]))], "/* login"),
        (vec![login(), None, login(), Some(json!([]))], ""),
    ] {
        let member = Member::new("one");
        for step in steps.clone() {
            member.configure(step).await;
        }
        assert_eq!(member.shown(), expected, "{steps:?}");
    }
}

#[tokio::test]
async fn a_left_over_entry_that_a_rename_has_copied_ends_like_a_declared_one() {
    let member = Member::new("one");
    let copied = Protection::new(Source::Member("one".to_owned()), [AccessEntry::login_below("/")]);
    member.hosts.store(HOST, &Protection::default(), &copied, OpenedMark::Never).await.unwrap();
    assert_eq!(member.hosts.access(HOST).protection, copied);
    member.configure(Some(json!([{"path": "/*", "login": true}]))).await;
    member.configure(Some(json!([]))).await;
    assert_eq!(member.shown(), "");
}

#[tokio::test]
async fn a_former_name_and_its_host_have_one_protection_until_the_name_is_used_again() {
    let [one, two] = ["one", "two"].map(Member::new);
    let shown = |name: &str| show(&one.hosts.access(name).protection);
    one.share(json!([{"path": "/a", "login": true}])).await;
    two.receive(&one).await;
    one.hosts.rename(HOST, "b.example").await.unwrap();
    one.hosts.rename("b.example", "c.example").await.unwrap();
    assert_eq!([shown(HOST), shown("b.example"), shown("c.example")], ["", "", "/a login"]);
    two.share(json!([{"path": "/a", "login": true}, {"path": "/b", "signed": true}, {"path": "/c", "public": true}])).await;
    one.receive(&two).await;
    assert_eq!(shown("c.example"), "/a login; /b signed");
    let before = one.hosts.access("c.example").distinct.clone();
    let login = Protection::new(Source::Shared, [AccessEntry::login_below("/")]);
    one.hosts.store("c.example", &before, &login, OpenedMark::IfEnded).await.unwrap();
    assert_eq!(shown("c.example"), "/* login");
    one.hosts.set_settings([("b.example".to_owned(), SettingsEntries::default())].into());
    assert_eq!(shown("b.example"), "/* login");
    one.hosts.end_rename("b.example", FormerEntries::Own).await.unwrap();
    one.hosts.store("c.example", &login, &Protection::default(), OpenedMark::IfEnded).await.unwrap();
    assert_eq!([shown("b.example"), shown("c.example")], ["/* login", ""]);
}

#[tokio::test]
async fn a_former_name_without_a_route_here_keeps_the_restrictions_of_its_host_only_on_request() {
    for (kept, expected) in [(FormerEntries::Own, ""), (FormerEntries::OfHost, "/* login")] {
        let member = Member::new("one");
        member.share(json!([{"path": "/*", "login": true}, {"path": "/a", "public": true}])).await;
        member.hosts.rename(HOST, "b.example").await.unwrap();
        member.hosts.end_rename(HOST, kept).await.unwrap();
        assert!(!member.hosts.is_former_name(HOST) && member.hosts.former_names("b.example").is_empty());
        let shown = |name: &str| show(&member.hosts.access(name).protection);
        assert_eq!([shown(HOST), shown("b.example")], [expected, "/* login"]);
    }
}

#[tokio::test]
async fn an_old_copy_of_a_repo_opens_no_path() {
    let old = json!([{"path": "/*", "login": true}, {"path": "/a", "public": true}]);
    let [copy, member] = ["one", "one"].map(Member::new);
    copy.configure(Some(old.clone())).await;
    member.configure(Some(old.clone())).await;
    member.configure(Some(json!([{"path": "/*", "login": true}, {"path": "/b", "signed": true}]))).await;
    copy.receive(&member).await;
    copy.configure(Some(old)).await;
    let declared = copy.hosts.access(HOST).protection.of(&Source::Member("one".to_owned()));
    assert_eq!(show(&Protection::new(Source::Shared, declared)), "/* login; /b signed");
}

#[tokio::test]
async fn a_preview_keeps_what_an_edit_of_the_settings_takes_from_its_site() {
    let previews = |_: &Records, site: &str| vec![format!("p.preview.{site}")];
    let login = json!({"path": "/*", "login": true, "rate": "1/s"});
    let allow = |countries: &[&str]| json!([{"path": "/*", "allow": countries}]);
    for (before, after, kept) in [
        (json!([login]), json!([]), "/* login"),
        (json!([login]), json!([login, {"path": "/docs/*", "public": true}]), "/docs/* login"),
        (json!([{"path": "/*", "forward_auth": "http://127.0.0.1:9091/"}]), json!([]), "/* login"),
        (allow(&["DE"]), json!([]), "/* allow DE"),
        (allow(&["DE"]), allow(&["DE", "FR"]), ""),
    ] {
        let member = Member::with_readers("one", RouteReaders { previews, ..RouteReaders::default() });
        member.configure(Some(before)).await;
        member.configure(Some(after.clone())).await;
        assert_eq!(member.hosts.access(HOST).is_opened(), after == json!([]), "{after}");
        assert_eq!(show(&member.hosts.access("p.preview.a.example").protection), kept, "{after}");
    }
}

#[tokio::test]
async fn a_public_path_ends_before_its_networks() {
    let member = Member::new("one");
    member.share(json!([{"path": "/hook", "public": true, "allow": ["DE"]}])).await;
    let wanted = WantedHost { shared: Some(vec![AccessEntry::login_below("/")]), ..WantedHost::default() };
    let changes = member.hosts.access(HOST).stored.changes(HOST, &wanted);
    let order: Vec<_> =
        changes.iter().map(|(key, value)| (key.ends_with("public"), value.is_some())).collect();
    assert_eq!(order, [(true, false), (false, true), (false, false)]);
}

#[tokio::test]
async fn the_entries_of_a_zone_record_apply_until_its_holder_has_declared_them() {
    let old_zones = |_: &Records| {
        let entries =
            entries(json!([{"path": "/*", "login": true, "signed": true}, {"path": "/lost", "login": true}]));
        vec![OldZoneEntries { host: HOST.to_owned(), peer: "holder".to_owned(), entries }]
    };
    let readers = RouteReaders { old_zones, ..RouteReaders::default() };
    let [holder, other] = ["holder", "other"].map(|own| Member::with_readers(own, readers));
    assert_eq!(other.shown(), "/* login, signed; /lost login");
    holder.configure(Some(json!([{"path": "/*", "login": true}, {"path": "/*", "signed": true}]))).await;
    holder.configure(Some(json!([]))).await;
    other.receive(&holder).await;
    assert_eq!(other.shown(), "/lost login");
    let before = other.hosts.access(HOST).distinct.clone();
    other.hosts.store(HOST, &before, &Protection::default(), OpenedMark::IfEnded).await.unwrap();
    assert_eq!(other.shown(), "");
}

#[test]
fn the_time_between_two_lists_opens_nothing_that_either_closes() {
    let before = entries(json!([{"path": "/*", "password": "-a"}, {"path": "/old", "public": true}]));
    let after = json!([{"path": "/*", "password": "-b"}, {"path": "/new", "public": true}, {"path": "/x", "login": true}]);
    let between = Protection::new(Source::Shared, strictest(&before, &entries(after)));
    assert_eq!(show(&between), "/* password-b; /x login");
}

#[tokio::test]
async fn a_route_that_outlasts_the_removal_of_its_host_keeps_the_restrictions() {
    for has_route in [false, true] {
        let [one, two] = ["one", "two"].map(Member::new);
        one.share(json!([{"path": "/*", "login": true}, {"path": "/a", "public": true}])).await;
        two.receive(&one).await;
        two.configure(has_route.then(|| json!([]))).await;
        one.hosts.remove(HOST).await.unwrap();
        one.share(json!([{"path": "/admin*", "signed": true}])).await;
        two.receive(&one).await;
        let expected = if has_route { "/* login; /admin* signed" } else { "/admin* signed" };
        assert_eq!(two.shown(), expected);
        two.hosts.repeat_undone().await.unwrap();
        one.receive(&two).await;
        assert_eq!(one.shown(), expected);
        one.share(json!([])).await;
        two.receive(&one).await;
        assert_eq!(two.shown(), "");
    }
}

#[tokio::test]
async fn the_settings_open_a_site_only_when_its_directory_is_deployed() {
    let member = Member::new("one");
    member.configure(Some(json!([{"path": "/*", "login": true}]))).await;
    member.hosts.set_undeployed([HOST.to_owned()].into());
    member.configure(Some(json!([{"path": "/b", "signed": true}]))).await;
    assert_eq!(member.shown(), "/* login; /b signed");
    assert!(member.hosts.set_undeployed(BTreeSet::new()));
    member.hosts.declare().await.unwrap();
    assert_eq!(member.shown(), "/b signed");
}
