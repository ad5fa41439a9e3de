//! Which stored commits the mirror of a hub serves after gates, renames and outages.

use pop_server::hosts::PurgeScope;

use super::guards::{ALLOWED, protect};
use super::mirror_origins::Scripted;
use super::mirrors::{COMMIT, OURS, age};
use super::*;
use crate::Mirrors;
use crate::migrate::purge_slots;
use crate::storage::purge;

const GATED: &str = "x-error-code: GatedRepo";

fn publish(hub: &Scripted, commit: &str) {
    hub.on("/api/", 200, "", &format!(r#"{{"sha": "{commit}"}}"#));
    hub.on(
        "/tree/",
        200,
        "",
        r#"[{"path": "c", "type": "file", "size": 1}, {"path": "w", "type": "file", "size": 40}]"#,
    );
    hub.on("/resolve/", 200, &format!("x-repo-commit: {commit} | etag: \"{commit}\""), commit);
    hub.on("/c ", 200, &format!("x-repo-commit: {commit} | etag: \"{commit}\""), "c");
    hub.on(".gitattributes", 404, "x-error-code: EntryNotFound", "");
    age(&hub.node);
}

async fn warm(hub: &Scripted, pin: bool) {
    let params = serde_json::from_str(&format!(r#"{{"name": "hf://o/n", "pin": {pin}}}"#)).unwrap();
    Mirrors(&hub.node.zones).warm(&params, &pop_rpc::Reporter::mute()).await.unwrap();
}

#[tokio::test]
async fn a_gate_ends_a_commit_on_all_members_unless_it_is_pinned() {
    for (pin, expected) in [(false, 4), (true, 2)] {
        let holders::Pair { origin, holder, remote } =
            holders::Pair::new("{'cluster': true, 'kind': 'huggingface'}").await;
        let hub = Scripted::serve(origin, holder);
        let check = async |expected| {
            age(&hub.node);
            age(&remote);
            for node in [&remote, &hub.node] {
                let answer = finish(node.send(&format!("GET /o/n/resolve/{COMMIT}/w"), OURS, "")).await;
                assert_eq!(answer.status / 100, expected, "{pin}");
            }
        };
        publish(&hub, COMMIT);
        warm(&hub, pin).await;
        check(2).await;
        let probes = hub.heads.lock().iter().filter(|head| head.contains("/.gitattributes ")).count();
        assert_eq!(probes, usize::from(expected == 4));
        hub.on("/resolve/", 401, GATED, "");
        check(expected).await;
        hub.ask("GET /api/models/o/n").await;
        assert_eq!(Mirrors(&hub.node.zones).findings().await.len(), usize::from(expected == 4));
        hub.on("/", 503, "", "");
        check(expected).await;
    }
}

#[tokio::test]
async fn a_snapshot_shows_that_a_gate_was_lifted() {
    let hub = Scripted::start(r#""kind": "huggingface""#, "").await;
    publish(&hub, COMMIT);
    warm(&hub, false).await;
    hub.on("/resolve/", 401, GATED, "");
    assert_eq!(hub.ask("GET /o/n/resolve/main/w").await.status, 401);
    publish(&hub, COMMIT);
    hub.ask(&format!("GET /o/n/resolve/{COMMIT}/w")).await;
    hub.on("/", 503, "", "");
    assert_eq!(hub.ask("GET /o/n/resolve/main/w").await.status, 200);
}

#[tokio::test]
async fn an_outage_keeps_a_later_commit_whose_weights_are_stored() {
    let later = COMMIT.replace('0', "f");
    for (weights, expected) in [("GET", later.as_str()), ("HEAD", COMMIT)] {
        let hub = Scripted::start(r#""kind": "huggingface""#, "").await;
        publish(&hub, COMMIT);
        warm(&hub, false).await;
        publish(&hub, &later);
        for line in ["GET /o/n/resolve/main/c".to_owned(), format!("{weights} /o/n/resolve/main/w")] {
            finish(hub.node.send(&line, "trusted: 1 | via: 1 | x-forwarded-for: 192.0.2.9", "")).await;
        }
        hub.on("/", 503, "", "");
        age(&hub.node);
        for file in ["c", "w"] {
            assert_eq!(
                hub.ask(&format!("GET /o/n/resolve/main/{file}")).await.headers["x-repo-commit"],
                expected
            );
        }
    }
}

#[tokio::test]
async fn a_purge_includes_the_former_names_and_spellings_of_a_model() {
    let hub = Scripted::start(r#""kind": "huggingface""#, "").await;
    publish(&hub, COMMIT);
    hub.on("/Old/", 307, &format!("location: /o/n/resolve/{COMMIT}/w"), "");
    let get = async |name| hub.ask(&format!("GET /{name}/resolve/{COMMIT}/w")).await.status;
    let names = [("Old", 503), ("O/N", 503), ("o/n", 503), ("o/n2", 200)];
    for (name, _) in names {
        assert_eq!(get(name).await, 200);
    }
    hub.node.zones.purge("a.example", &[PurgeScope::Prefix("/o/N/".into())]).await.unwrap();
    hub.on("/", 503, "", "");
    for (name, expected) in names {
        assert_eq!(get(name).await, expected, "{name}");
    }
}

#[tokio::test]
async fn each_refusal_of_a_commit_outlasts_each_answer_that_is_not_the_hubs() {
    let file = format!("GET /o/n/resolve/{COMMIT}/w");
    for (refusal, headers) in [
        (401, GATED),
        (401, "x-error-message: no"),
        (403, "x-error-message: no"),
        (451, "x-error-message: no"),
    ] {
        for other in [403, 404, 407, 429, 503] {
            let hub = Scripted::start(r#""kind": "huggingface""#, "").await;
            publish(&hub, COMMIT);
            assert_eq!(hub.ask(&file).await.status, 200);
            for (status, headers, expected) in [(refusal, headers, refusal), (other, "", 403)] {
                hub.on("/", status, headers, "");
                age(&hub.node);
                assert_eq!(hub.ask(&file).await.status, expected, "{refusal} {other}");
            }
        }
    }
}

#[tokio::test]
async fn a_snapshot_outlasts_looks_at_later_commits_on_all_members() {
    let holders::Pair { origin, holder, remote } =
        holders::Pair::new("{'cluster': true, 'kind': 'huggingface'}").await;
    let hub = Scripted::serve(origin, holder);
    let description = "GET /api/models/o/n/revision/main";
    for (commit, file) in [(COMMIT, "w"), (&"e".repeat(40), "c"), (&"f".repeat(40), "c")] {
        publish(&hub, commit);
        hub.ask(description).await;
        hub.ask(&format!("GET /api/models/o/n/tree/{commit}?recursive=true")).await;
        hub.ask(&format!("GET /o/n/resolve/{commit}/{file}")).await;
    }
    hub.on("/", 503, "", "");
    age(&hub.node);
    for node in [&hub.node, &remote] {
        for line in [description, "GET /o/n/resolve/main/w"] {
            assert!(finish(node.send(line, OURS, "")).await.text().contains(COMMIT), "{line}");
        }
    }
}

#[tokio::test]
async fn a_further_pin_adds_its_files() {
    let hub = Scripted::start(r#""kind": "huggingface""#, "").await;
    publish(&hub, COMMIT);
    for (file, count) in [("c", 1), ("w", 2), ("c", 2)] {
        let params =
            serde_json::from_str(&format!(r#"{{"name": "hf://o/n", "pin": true, "include": ["{file}"]}}"#))
                .unwrap();
        assert_eq!(
            Mirrors(&hub.node.zones).warm(&params, &pop_rpc::Reporter::mute()).await.unwrap().files,
            count
        );
    }
}

#[tokio::test]
async fn only_an_error_of_the_origin_itself_ends_a_stored_name() {
    for [kind, path, own_format] in [
        ["oci", "/v2/a/manifests/t", "content-type: application/json"],
        ["huggingface", "/api/models/o/n", "x-error-message: no"],
    ] {
        let origin = Scripted::start(&format!(r#""kind": "{kind}""#), "").await;
        for (status, headers, expected) in [200, 400, 404, 407, 408, 421]
            .map(|status| (status, "", 200))
            .into_iter()
            .chain([(404, own_format, 404)])
        {
            origin.on("/", status, headers, r#"{"schemaVersion": 2}"#);
            age(&origin.node);
            assert_eq!(origin.ask(&format!("GET {path}")).await.status, expected, "{kind} {status}");
        }
    }
}

#[tokio::test]
async fn a_pin_loses_a_file_only_by_the_purge_of_its_own_path() {
    let hub = Scripted::start(r#""kind": "huggingface""#, "").await;
    publish(&hub, COMMIT);
    warm(&hub, true).await;
    hub.on("/", 503, "", "");
    let own = format!("/o/n/resolve/{COMMIT}/w");
    let slot_of = |path: &str| purge_slots::of(purge::path_hash(path));
    let slot = slot_of(&own);
    let other = (0..u32::MAX).map(|number| format!("/{number}")).find(|path| slot_of(path) == slot).unwrap();
    let old_key = purge::hashed_key(&purge::folder("a.example"), purge::PATHS, slot);
    let old_value = purge::path_hash(&other).to_be_bytes().to_vec();
    hub.node.zones.cache.records.put(&old_key, old_value).await.unwrap();
    for (path, is_kept) in [(&other, true), (&own, false)] {
        for path in [path, &other] {
            hub.node.purge(PurgeScope::Path(path.clone())).await;
        }
        assert_eq!(hub.ask(&format!("GET {own}")).await.status == 200, is_kept);
        assert_eq!(Mirrors(&hub.node.zones).pins().await.unwrap()[0].complete, is_kept);
    }
}

#[tokio::test]
async fn a_pin_describes_its_paths_in_an_outage() {
    let hub = Scripted::start(r#""kind": "huggingface""#, "").await;
    publish(&hub, COMMIT);
    warm(&hub, true).await;
    hub.on("/", 503, "", "");
    for (revision, kind, body) in
        [("main", "json", r#"{"paths": ["w", "x"]}"#), (COMMIT, "x-www-form-urlencoded", "paths=w&paths=x")]
    {
        let line = format!("POST /api/models/o/n/paths-info/{revision}");
        let answer =
            finish(hub.node.send(&line, &format!("{OURS} | content-type: application/{kind}"), body)).await;
        let items: serde_json::Value = serde_json::from_str(answer.text()).unwrap();
        assert_eq!(items, serde_json::json!([{"path": "w", "type": "file", "size": 40}]));
    }
    assert_eq!(hub.ask("GET /api/models/o/n/revision/main?expand=lastModified&expand=sha").await.status, 200);
}

#[tokio::test]
async fn a_pin_confirms_access_and_describes_its_files_on_all_members_in_an_outage() {
    let holders::Pair { origin, holder, remote } =
        holders::Pair::new("{'cluster': true, 'kind': 'huggingface'}").await;
    let hub = Scripted::serve(origin, holder);
    publish(&hub, COMMIT);
    let tree = r#"[{"path": "d", "type": "directory"},
        {"path": "w", "type": "file", "size": 40, "oid": "a", "lfs": {"oid": "b", "size": 40, "pointerSize": 9}}]"#;
    hub.on("/tree/", 200, "", tree);
    warm(&hub, true).await;
    hub.on("/", 503, "", "");
    let lfs = serde_json::json!({"sha256": "b", "size": 40, "pointerSize": 9});
    let files = serde_json::json!([{"rfilename": "w", "size": 40, "blobId": "a", "lfs": lfs}]);
    for node in [&hub.node, &remote] {
        assert_eq!(node.get("/api/models/o/n/auth-check", OURS).await.status, 200);
        assert!(node.get("/api/models/o/other/auth-check", OURS).await.status >= 500);
        let answer = node.get("/api/models/o/n?blobs=True", OURS).await;
        assert_eq!(serde_json::from_str::<serde_json::Value>(answer.text()).unwrap()["siblings"], files);
    }
}

#[tokio::test]
async fn an_outage_confirms_no_access_to_a_model_that_has_become_gated() {
    let hub = Scripted::start(r#""kind": "huggingface""#, "").await;
    publish(&hub, COMMIT);
    warm(&hub, false).await;
    hub.on("/resolve/", 401, GATED, "");
    assert_eq!(hub.ask("GET /o/n/resolve/main/w").await.status, 401);
    hub.on("/", 503, "", "");
    assert!(hub.ask("GET /api/models/o/n/auth-check").await.status >= 500);
}

#[tokio::test]
async fn an_unused_private_pin_outlasts_only_the_404_of_an_intermediary() {
    let login = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&login, "secret").unwrap();
    let private = format!(r#""origin_login_file": {:?}, "private_repositories": ["o/n"]"#, login.path());
    let hub = Scripted::start(&format!(r#""kind": "huggingface", {private}"#), "").await;
    protect(&hub.node, ALLOWED);
    publish(&hub, COMMIT);
    warm(&hub, true).await;
    for (headers, is_served) in [("", true), ("x-error-code: RepoNotFound", false), ("", false)] {
        hub.on("/", 404, headers, "");
        age(&hub.node);
        assert_eq!(hub.ask("GET /o/n/resolve/main/w").await.status == 200, is_served, "{headers}");
    }
}
