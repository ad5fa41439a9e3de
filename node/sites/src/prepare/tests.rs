//! Tests of what a deploy makes of its files.

use pop_dag::MemoryBlocks;
use pop_dag::unixfs::{ChunkingOptions, add_file};

use super::*;
use crate::file_tree::Listing;

/// The paths of a prepared site, the texts of its two files with rules, and its warnings.
struct Prepared {
    paths: String,
    rules: [String; 2],
    warnings: Vec<String>,
}

/// Prepares an archive. A content that begins with `>` is the target of a symlink.
fn prepare(files: &[(&str, &str)], change: fn(&mut SiteDeployOptions)) -> Result<Prepared, String> {
    let (mut blocks, mut listing, mut written) =
        (MemoryBlocks::new(), Listing::default(), MemoryBlocks::new());
    for (path, text) in files {
        if let Some(target) = text.strip_prefix('>') {
            listing.links.insert((*path).to_owned(), target.to_owned());
        } else {
            let file = add_file(&mut text.as_bytes(), &ChunkingOptions::default(), &mut blocks, &mut |_| {});
            listing.files.insert((*path).to_owned(), file.unwrap());
        }
    }
    let (mut tree, mut warnings, mut options) =
        (FileTree::new(&blocks, listing), Vec::new(), SiteDeployOptions::default());
    change(&mut options);
    let preparation = Preparation {
        site: "www.example".to_owned(),
        aliases: Vec::new(),
        options,
        is_archive: true,
        zones: Vec::new(),
        surroundings: Surroundings::default(),
        removed: RemovedFiles::default(),
    };
    preparation.run(&mut tree, &mut warnings, &mut written).map_err(|error| error.0.message)?;
    let paths = tree.below("").collect::<Vec<_>>().join(" ");
    let tree = FileTree::new(&written, tree.listing);
    let rules = ["_redirects", "_headers"].map(|name| decode_rules(&tree.bytes(name).unwrap_or_default()));
    Ok(Prepared { paths, rules, warnings })
}

const PAGE: (&str, &str) = ("index.html", "page");

#[test]
fn only_the_rules_of_netlify_toml_become_public() {
    let toml = r#"headers = [{ for = "*.js", values = { A = """b,
        c""", D = ["e", 1] } }]
        [build.environment]
        TOKEN = "hunter2"
        [[redirects]]
        from = "/a b"
        to = "c/:id"
        status = 302
        force = true
        query = { id = ":id" }
        conditions = { Language = ["de", "fr"] }
        [[redirects]]
        from = "/api/*"
        to = "https://a.example/?key=hunter2"
        status = 200
        [[redirects]]
        from = "/own"
        to = "/x"
        [[context.production.redirects]]
        from = "/""#;
    let site = prepare(&[PAGE, ("_redirects", "/own /y"), ("netlify.toml", toml)], |_| {}).unwrap();
    assert_eq!(site.paths, "_headers _redirects index.html");
    assert_eq!(site.rules[0], "/own /y\n/a%20b id=:id /c/:id 302! Language=de,fr\n/own /x 301\n");
    assert_eq!(site.rules[1], "/*.js\n  ! A\n  A: b, c\n  ! D\n  D: e, 1\n");
    let expected = [
        "line 12 of netlify.toml is skipped: a deploy cannot",
        "line 16 of netlify.toml has no effect: line 1 of _redirects matches",
        "line 19 of netlify.toml is skipped: as on Netlify",
    ];
    assert_eq!(site.warnings.len(), 3, "{:?}", site.warnings);
    for (warning, start) in site.warnings.iter().zip(expected) {
        assert!(warning.starts_with(start) && !warning.contains("hunter2"), "{warning}");
    }
}

#[test]
fn a_netlify_toml_from_an_option_cannot_protect_pages() {
    let roles = |options: &mut SiteDeployOptions| {
        options.netlify_toml =
            Some("[[redirects]]\nfrom = '/*'\n[redirects.conditions]\nRole = 'admin'".to_owned());
    };
    let password = |options: &mut SiteDeployOptions| {
        options.netlify_toml = Some("[[headers]]\nfor = '/*'\nvalues.Basic-Auth = 'a:b'".to_owned());
    };
    assert!(
        prepare(&[PAGE], roles).err().unwrap().starts_with("line 1 of netlify.toml has a password or a role")
    );
    assert!(prepare(&[PAGE], password).err().unwrap().starts_with("line 3 of netlify.toml has"));
}

#[test]
fn a_symlink_does_not_publish_a_private_file() {
    let files = [
        PAGE,
        ("_worker.js", "code"),
        ("copy.txt", ">_worker.js"),
        ("functions", ">src"),
        ("src/a.ts", "code"),
    ];
    let site = prepare(&files, |_| {}).unwrap();
    assert_eq!((site.paths.as_str(), site.warnings.len()), ("index.html", 4));
    let password = [PAGE, ("_headers", ">rules"), ("rules", "/*\n Basic-Auth: a:b")];
    assert!(prepare(&password, |_| {}).err().unwrap().starts_with("line 2 of _headers has a password"));
}

#[test]
fn options_decide_which_remarks_fail_a_deploy() {
    let incomplete = [PAGE, ("_redirects", "/a\n/b /c 302 Country=us\n/d")];
    let message = prepare(&incomplete, |_| {}).err().unwrap();
    assert!((1..=3).all(|line| message.contains(&format!("line {line} of _redirects"))), "{message}");
    assert_eq!(prepare(&incomplete, |options| options.skip_invalid = Some(true)).unwrap().warnings.len(), 3);
    assert!(
        prepare(&[PAGE, ("netlify.toml", "[[redirects]]\nfrom = '/a")], |_| {})
            .err()
            .unwrap()
            .contains("not valid TOML")
    );
    let strict = |options: &mut SiteDeployOptions| options.strict = Some(true);
    assert_eq!(prepare(&[PAGE], strict).unwrap().paths, "index.html");
    for (files, expected) in [
        (&[("my dist/index.html", ""), ("my dist/a/index.html", "")][..], "`tar -czf - -C 'my dist' .`"),
        (&[("a/index.html", ""), ("b/index.html", "")], "there is no index.html"),
        (&[PAGE, ("_headers.txt", "")], "_headers.txt is served as a file"),
        (&[PAGE, ("netlify.toml", "a = \n")], "line 1 of netlify.toml is skipped: it is not valid TOML"),
        (&[PAGE, ("_redirects", "/ /docs/ 302")], "the file index.html is sent instead"),
    ] {
        let message = prepare(files, strict).err().unwrap();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn a_rule_that_leads_to_a_page_replaces_the_index() {
    for (rules, is_accepted) in [
        ("/ /en/ 302", true),
        ("/ /de/ 302 Language=de\n/ /en", true),
        ("/* /en/:splat 200", true),
        ("/ /latest\n/latest /en/#top", true),
        ("/* https://b.example/:splat", true),
        ("/ /en/ 302 Language=en", false),
        ("/ /fr/", false),
        ("/* /index.html 200", false),
        ("/* /en/ 404", false),
        ("/ /a\n/a /", false),
    ] {
        let site = prepare(&[("en/index.html", ""), ("_redirects", rules)], |_| {}).unwrap();
        assert_eq!(site.warnings.is_empty(), is_accepted, "{rules}: {:?}", site.warnings);
    }
}

#[test]
fn a_folder_with_only_the_name_of_functions_is_left_out_until_it_is_listed() {
    let script = ("api/client.js", "start()");
    let site = prepare(&[PAGE, script], |_| {}).unwrap();
    assert_eq!(site.paths, "index.html");
    assert!(
        matches!(&site.warnings[..], [one] if one.contains("api/, only because") && one.contains("_publish"))
    );
    let site = prepare(&[PAGE, script, ("_publish", "api/")], |options| options.strict = Some(true)).unwrap();
    assert_eq!(site.paths, "_publish api/client.js index.html");
}
