//! Tests of the filter for directories and archives, of fingerprints, and of the deploys that use them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use pop_api_error::Result;
use pop_content::secrets::SecretPaths;
use pop_dag::MemoryBlocks;
use pop_dag::unixfs::{ChunkingOptions, add_path};
use pop_rpc::{ErrorCode, Reporter, SiteChange};
use pop_task::Cancel;
use pop_units::ByteCount;
use tempfile::TempDir;

use crate::archive::unpack;
use crate::deploy::DeployOptions;
use crate::deploy::import::DeploySource;
use crate::deploy_memory::DeployMemory;
use crate::files::listing::Listing;
use crate::sites::Sites;
use crate::sites::folder_state::FolderSource;
use crate::test_sites::open_alone;
use crate::walk::archive::filter;
use crate::walk::directory::SiteDirectory;
use crate::walk::fingerprint::Scan;
use crate::walk::local_site::LocalSite;

const SITE: &str = "example.org";

/// Writes files that are open to all. Each is `path` or `path=text`, with commas for the ends of lines. A path that ends with a
/// slash is a folder.
fn write(top: &Path, files: &str) {
    for file in files.split(' ') {
        let (name, text) = file.split_once('=').unwrap_or((file, "text"));
        let path = top.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        if name.ends_with('/') {
            fs::create_dir_all(&path).unwrap();
        } else {
            fs::write(&path, text.replace(',', "\n")).unwrap();
        }
        for own in path.ancestors().take_while(|own| own.starts_with(top)) {
            set_mode(own, 0o755);
        }
    }
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

fn folder(files: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), files);
    folder
}

fn open(top: &Path) -> SiteDirectory {
    SiteDirectory::open(top, &SecretPaths::default()).unwrap()
}

fn list(top: &Path) -> Result<LocalSite> {
    LocalSite::list(&open(top), false, DeployMemory::default(), &Cancel::default())
}

fn scan(top: &Path) -> Result<Scan> {
    Scan::of(top, &SecretPaths::default(), &Cancel::default())
}

/// Returns the paths and the warnings of the archive of a folder.
fn list_archive(top: &Path) -> Result<(String, Vec<String>)> {
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_dir_all(".", top).unwrap();
    let mut blocks = MemoryBlocks::new();
    let archive = builder.into_inner().unwrap();
    let unpacked = unpack(&archive[..], ByteCount::MIB, None, Listing::default(), &mut blocks).unwrap();
    let filtered = filter(&blocks, unpacked.listing, &unpacked.extras)?;
    Ok((Vec::from_iter(filtered.tree.below("")).join(" "), filtered.warnings))
}

async fn deploy(sites: &Sites, top: &Path) -> Result<SiteChange> {
    let source = DeploySource::Directory(top.to_owned(), SecretPaths::default());
    Box::pin(sites.deploy(SITE, source, DeployOptions::default(), Reporter::mute())).await
}

#[test]
fn a_directory_and_its_archive_have_the_same_files_and_warnings() {
    for (files, closed, expected, warnings) in [
        (".env .git/config .nojekyll .well-known/a a/.b/c", None, ".well-known/a", 3),
        (
            ".popignore=*.log,!keep.log,/top,out/ a.log keep.log top a/top a/out/b out",
            None,
            "a/top keep.log out",
            0,
        ),
        (".popignore=x a/.popignore=!x,y a/x a/y a-b/x a-b/y a0/y ab/x", None, "a-b/y a/x a0/y", 0),
        (".popignore=a,!a/b a/b a/.popignore=[z-a] c", None, "c", 0),
        (".popignore=!.NET,!*.html .NET/a .b.html", None, ".NET/a", 1),
        (".popignore=!.env,!.git .env .git/config a", None, "a", 2),
        (".lock a/Thumbs.db a/b", None, "a/b", 0),
        ("index.html a b", Some("a"), "b index.html", 1),
        ("index.html a/b c", Some("a"), "c index.html", 1),
        ("index.html a _publish=a", Some("a"), "_publish a index.html", 0),
        ("index.html a/b _publish=a", Some("a"), "_publish index.html", 1),
        ("index.html _headers", Some("_headers"), "_headers index.html", 0),
    ] {
        let folder = folder(files);
        closed.into_iter().for_each(|path| set_mode(&folder.path().join(path), 0o700));
        let site = list(folder.path()).unwrap();
        let paths = Vec::from_iter(site.paths()).join(" ");
        let found = (paths, site.left_out.into_warnings());
        assert_eq!((found.0.as_str(), found.1.len()), (expected, warnings), "{files}");
        assert_eq!(list_archive(folder.path()).unwrap(), found, "{files}");
    }
}

#[test]
fn a_line_that_narrowly_misses_a_published_entry_stops_the_walk() {
    for (patterns, files, missed) in [
        ("Pay.json", "in/pay.json", Some("in/pay.json")),
        ("/STAFF/", "in/staff/a", Some("in/staff")),
        ("caf\u{e9}.json", "in/cafe\u{301}.json", Some("in/cafe")),
        ("cafe\u{301}.json", "in/caf\u{e9}.json", Some("in/caf")),
        ("a.json, b.json", "in/b.json", Some("in/b.json")),
        ("a.json;b.json", "in/b.json", Some("in/b.json")),
        ("a.json b.json", "in/b.json", Some("in/b.json")),
        ("drafts/ staff/", "in/staff/a", Some("in/staff")),
        ("- a.json", "in/a.json", Some("in/a.json")),
        ("* a.json", "in/a.json", Some("in/a.json")),
        (r#"["a.json", "b.json"]"#, "in/b.json", Some("in/b.json")),
        ("['staff']", "in/staff/x", Some("in/staff")),
        ("[a.json, b.json]", "in/a.json", Some("in/a.json")),
        (r#"exclude = ["my a.json"]"#, "in/b.json", None),
        (r#"exclude = ["a.json"]"#, "in/a.json", Some("in/a.json")),
        ("- `a.json`", "in/a.json", Some("in/a.json")),
        ("a.json // secret", "in/a.json", Some("in/a.json")),
        ("private drafts", "in/drafts/a", Some("in/drafts")),
        ("Temporary Items", "in/items", None),
        ("Generated\\ Files/", "in/files/a", None),
        ("*.py[cod]", "in/a.py", None),
        ("*.{a,img,c}", "in/img/a", None),
        ("[Mm]ain.[ch]", "in/main.js", None),
        ("* copy.json", "in/a.json", None),
        ("Pay.json\n*.JSON", "in/a.JSON in/pay.json", Some("in/pay.json")),
        ("*.JPG", "in/a.JPG in/b.jpg", None),
        ("*.log\n!keep.log", "in/keep.log", None),
        ("Pay.json\npay.*", "in/pay.json", None),
        ("Pay.json", "in/a pay.json", None),
        ("a,b", "in/a,b in/a", None),
        ("*.{a,b,c}", "in/b", None),
    ] {
        let folder = folder(&format!("{files} in/.popignore last"));
        fs::write(folder.path().join("in/.popignore"), format!("# private\n{patterns}")).unwrap();
        for error in [list(folder.path()).err(), list_archive(folder.path()).err()] {
            let message = error.map(|error| error.0.message);
            assert_eq!(message.is_some(), missed.is_some(), "{patterns}: {message:?}");
            if let Some((message, path)) = message.zip(missed) {
                assert!(message.contains("line 2 of") && message.contains(path), "{message}");
            }
        }
    }
}

#[test]
fn a_folder_that_is_left_out_or_stops_the_deploy_is_not_entered() {
    for (files, expected) in [
        (".git/a .popignore=out out/a/b", ".git/ .popignore out/"),
        ("node_modules/a/b", "node_modules/"),
        ("a/package.json a/node_modules/b", "a/ a/node_modules/ a/package.json"),
        ("a/node_modules/b", "a/ a/node_modules/ a/node_modules/b"),
        ("_publish=node_modules/a node_modules/a", "_publish node_modules/ node_modules/a"),
        ("repo/keystore/ repo/identity.key", "repo/"),
    ] {
        let folder = folder(files);
        let mut seen = Vec::new();
        let walked = open(folder.path()).walk(&Cancel::default(), &mut |path, _, _| {
            seen.push(path.to_owned());
            Ok(())
        });
        walked.unwrap();
        seen.sort();
        assert_eq!(seen.join(" "), expected);
    }
}

#[test]
fn only_a_write_that_a_deploy_would_see_changes_the_fingerprint() {
    for (written, is_seen) in [
        (".git/new", false),
        (".swap", false),
        ("out/new", false),
        ("a/new.log", false),
        ("node_modules/new", false),
        ("a/page", true),
        ("a/new", true),
        ("new/", true),
        (".popignore=out,*.log,#", true),
        ("a/.htaccess", true),
        (".vercelignore", true),
    ] {
        let folder = folder(".popignore=out,*.log .git/a out/a node_modules/a a/page=1");
        let before = scan(folder.path()).unwrap();
        std::thread::park_timeout(before.unsettled);
        let path = folder.path().join(written.split('=').next().unwrap());
        if written.ends_with('/') {
            fs::create_dir(path).unwrap();
        } else {
            fs::write(path, written.split_once('=').map_or("2", |(_, text)| text).replace(',', "\n"))
                .unwrap();
        }
        assert_eq!(scan(folder.path()).unwrap().fingerprint != before.fingerprint, is_seen, "{written}");
    }
}

#[test]
fn an_empty_directory_has_no_fingerprint() {
    assert!(
        scan(tempfile::tempdir().unwrap().path()).is_err_and(|error| error.0.message.ends_with("is empty"))
    );
}

#[test]
fn a_walk_ends_at_the_entry_at_which_it_is_cancelled() {
    let folder = folder("a b c/d");
    let cancel = Cancel::default();
    let mut count = 0;
    let walked = open(folder.path()).walk(&cancel, &mut |_, _, _| {
        count += 1;
        drop(cancel.cancel_on_drop());
        Ok(())
    });
    assert_eq!((walked.unwrap_err().0.code, count), (ErrorCode::Interrupted, 1));
}

#[test]
fn a_new_entry_of_the_site_during_a_deploy_is_noticed() {
    let folder = folder("a/b");
    let names = list(folder.path()).unwrap().names;
    let check = || names.check_unchanged(&open(folder.path()), &Cancel::default());
    write(folder.path(), ".swap a/b=longer");
    check().unwrap();
    write(folder.path(), "a/c");
    assert!(check().unwrap_err().0.message.contains("changed while it was read"));
}

#[tokio::test]
async fn a_refusal_by_name_or_size_comes_before_the_import() {
    for (name, expected) in [("_redirects", "is larger than"), ("data.sqlite", "data.sqlite")] {
        let (sites, _store) = open_alone();
        let folder = folder("index.html");
        // No test could wait for the import of this file, which has no blocks on the disk.
        fs::File::create(folder.path().join(name)).unwrap().set_len(1 << 40).unwrap();
        set_mode(&folder.path().join(name), 0o644);
        let message = deploy(&sites, folder.path()).await.unwrap_err().0.message;
        assert!(message.contains(expected), "{message}");
    }
}

#[tokio::test]
async fn the_work_of_a_deploy_ends_with_its_caller() {
    let (sites, _store) = open_alone();
    let folder = folder("index.html film");
    fs::File::create(folder.path().join("film")).unwrap().set_len(1 << 40).unwrap();
    let store = &sites.0.parts.store;
    let begun = async {
        while store.staging_names().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        outcome = deploy(&sites, folder.path()) => panic!("the deploy has ended: {:?}", outcome.err()),
        () = begun => {}
    }
    sites.0.parts.pool.close().await;
    assert!(store.staging_names().is_empty() && sites.load(SITE).current().is_none());
}

#[tokio::test]
async fn a_site_has_the_cid_of_its_directory() {
    let (sites, _store) = open_alone();
    let folder = folder("index.html a/b/c a-b.txt empty/ a/empty/too/ none=");
    for number in 0..100 {
        write(folder.path(), &format!("many/{number}.txt={number}"));
    }
    fs::write(folder.path().join("a/b/c"), vec![7; 3 << 20]).unwrap();
    let added = add_path(folder.path(), &ChunkingOptions::default(), &mut MemoryBlocks::new(), &mut |_| {});
    deploy(&sites, folder.path()).await.unwrap();
    assert_eq!(sites.load(SITE).current().unwrap().bundle.root.0, added.unwrap().cid);
}

#[tokio::test]
async fn a_watched_folder_leaves_a_new_match_out_and_reports_it_until_it_is_answered() {
    let (sites, _store) = open_alone();
    let folder = folder("index.html");
    sites.declare_folders(vec![FolderSource {
        site: SITE.to_owned(),
        directory: folder.path().to_owned(),
        is_watched: true,
        secrets: SecretPaths::default(),
        refusal: None,
    }]);
    for (written, has_new_version, reported) in [
        ("index.html=first", true, None),
        ("data.sqlite node_modules/a.js", false, Some("data.sqlite")),
        ("index.html=second", true, Some("node_modules/")),
        (".popignore=node_modules", false, Some("data.sqlite")),
        ("_publish=data.sqlite", true, None),
    ] {
        write(folder.path(), written);
        assert_eq!(sites.deploy_folders().await, has_new_version, "{written}");
        assert!(sites.failed_folders().is_empty(), "{written}");
        let warnings = sites.folder_warnings();
        assert_eq!(warnings.len(), usize::from(reported.is_some()), "{written}");
        assert!(
            warnings.iter().zip(reported).all(|(found, path)| found.message.contains(path)),
            "{warnings:?}"
        );
        assert!(warnings.iter().all(|found| found.message.contains("parts of a project that it had")));
    }
}
