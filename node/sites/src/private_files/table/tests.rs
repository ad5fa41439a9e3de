//! The table of folders: those that have leaked, and the output of builds.

use super::*;
use crate::private_files::patterns::DATA;
use crate::private_files::refusal::{check, check_names, describe};

const MODULE: &str = "export default app";
const KEY: &str = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";

/// Files by their paths. One whose name has `plain` is a script for browsers, and other texts are those of [`TEXTS`].
struct Folder(BTreeSet<String>);

/// The files that only their bytes give away, by a part of their names.
const TEXTS: [(&str, &str); 20] = [
    (".gitignore", "/live.json\nuploads/\n*.csv\n!prices.csv"),
    ("plain", "document.title = 'menu'"),
    ("keyed", KEY),
    ("armoured", "-----BEGIN PGP PUBLIC KEY BLOCK-----\nAAAA\n"),
    ("keypair", "-----BEGIN PGP PUBLIC KEY BLOCK-----\nAAAA\n-----BEGIN PGP PRIVATE KEY BLOCK-----\nAAAA\n"),
    ("account", r#"{"private_key": "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"}"#),
    ("cert.", "-----BEGIN CERTIFICATE-----\n"),
    ("rows", "SQLite format 3\0"),
    ("nightly", "-- MySQL dump 10.13"),
    ("wp-config", "\u{feff}\n<?php"),
    ("video", "G@\0\u{10}"),
    ("binary", "\u{1f}\u{8}"),
    (".zip", "PK\u{3}\u{4}"),
    ("zipped", "PK\u{3}\u{4}\u{14}\0"),
    ("Caddyfile", "{\n acme_dns provider secret\n}"),
    ("letters", "PK\u{3}\u{4} begins a zip file"),
    ("blank", " \n"),
    ("about", "\u{feff}<!doctype html>"),
    ("people", "[\n  {}\n]"),
    ("inventory", "[web]\nshop ansible_password=hunter2"),
];

impl SourceFiles for Folder {
    fn has(&self, path: &str) -> bool {
        self.0.contains(path)
    }

    fn first_bytes(&self, path: &str, count: u64) -> Result<Vec<u8>> {
        if !self.has(path) {
            return Ok(Vec::new());
        }
        let text = TEXTS.iter().find(|(part, _)| path.contains(part)).map_or(MODULE, |(_, text)| text);
        Ok(text.bytes().take(count.try_into().unwrap()).collect())
    }
}

impl Folder {
    /// Returns a folder with the paths in a text, in which `+` is a space.
    fn of(paths: &str) -> Self {
        Self(paths.split_whitespace().map(|path| path.replace('+', " ")).collect())
    }

    /// Returns the paths that stop its deploy, with this text in `_publish`.
    fn stops(&self, publish: &str) -> Vec<String> {
        let published = crate::private_files::publish_list::paths(publish);
        find(self.0.iter().map(String::as_str), &published, self).unwrap().into_keys().collect()
    }
}

/// The files beside an `index.html` that have leaked, and the paths that stop their deploy. `=` stands for all files.
const LEAKS: &[(&str, &str)] = &[
    ("app.js config/passport.js package.json img/a.png robots.txt _headers", "app.js config/ package.json"),
    ("Procfile build.sbt conf/application.conf", "Procfile build.sbt conf/"),
    ("config/prod.secret.exs mix.exs", "config/ mix.exs"),
    ("compose.yaml main.tf sftp-config.json terraform.tfstate", "="),
    (".gitignore live.json a/live.json a/pay.csv prices.csv uploads/1.png", "a/pay.csv live.json uploads/"),
    ("src/routes.js src/config.json posts/1.md", "src/"),
    ("docs/index.html docs/api/index.html docs/api/search/1.js server/entry.mjs", "server/"),
    ("certs/server.key data/app.db id_ed25519", "="),
    ("dump.sql prod.env service-account.json", "="),
    ("config.js secrets.js", "="),
    ("node_modules/a/a.js node_modules/a/package.json node_modules/b/test/tls.key", "node_modules/"),
    ("config.php server.key users.sqlite", "="),
    ("data.sqlite package.json server.js", "="),
    ("keyed.txt nightly.txt rows.bin wp-config.bak", "="),
    ("_downloads/1/keyed.txt _downloads/1/rows.db", "_downloads/1/keyed.txt"),
    ("CONFIG.PHP Server.JS Users.SQLite", "="),
    ("#server.js# a.db-wal config.php.bak dump.sql.2024-01-31.gz server+copy.js server.js.map", "="),
    (
        "_worker.js _worker.js.map now.json proxy.ts src/middleware.ts",
        "_worker.js _worker.js.map now.json proxy.ts src/ src/middleware.ts",
    ),
    ("_worker.js/index.js _worker.js/chunks/a.mjs", "_worker.js/"),
    (
        "functions/api/[id].ts functions/keys.json functions/staff/_middleware.js",
        "functions/ functions/staff/_middleware.js",
    ),
    ("api/hello.py api/keys.json vercel.json", "api/ vercel.json"),
    ("api/pay.sh", "api/"),
    ("api/v1/index.html api/pay.js", "api/"),
    ("api/index.html api/a.go", "api/"),
    ("admin/login.php data/users.json", "admin/ data/"),
    ("admin/index.html admin/api/save.php admin/users.json", "admin/"),
    ("META-INF/context.xml WEB-INF/web.xml WEB-INF/lib/binary.jar", "META-INF/ WEB-INF/"),
    ("binary.log.xz binary.sql.zst", "="),
    ("keypair.key", "="),
    ("app.js jupyter-lite.json package.json", "="),
    (
        "jupyterlite.schema.v0.json jupyter-lite.json package.json files/a.db shop/package.json",
        "files/a.db shop/",
    ),
    ("backup.zip js/a.js old/binary.7z", "backup.zip old/binary.7z"),
    ("Site.TGZ binary.rar binary.tar.gz binary.tar.zst.1 binary.war binary.zip.bak", "="),
    ("package.json files/binary.zip", "files/ files/binary.zip package.json"),
    ("binary.conf.xz logs/binary.log.2.zst", "binary.conf.xz logs/"),
    ("acme.json binary.accdb binary.bson binary.duckdb client_secret_1.json", "="),
    ("API/pay.js api.bak/pay.js backend2/a.js backend2/data/users.txt", "API/ api.bak/ backend2/"),
    ("server/app.js server/views/index.html server/app.db", "server/ server/app.db"),
    ("netlify/functions/a/a.mts netlify/edge-functions/b.js", "netlify/edge-functions/ netlify/functions/"),
    ("netlify/functions/a.zip supabase/functions/a/index.ts", "netlify/ supabase/"),
    ("Lambda/a.js _next/server/a.js", "Lambda/ _next/server/"),
    ("app/wrangler.toml app/functions/a.js", "app/"),
    ("shop/package.json shop/server.js shop/node_modules/a/a.js", "shop/"),
    ("wrangler.prod.toml wrangler.toml.bak", "="),
    ("__pycache__/app.3.pyc db.sqlite3 shop/settings.py", "__pycache__/ db.sqlite3 shop/"),
    (
        "Program.cs app.R app.rb appsettings.Development.json cmd/a.go config/database.yml",
        "Program.cs app.R app.rb appsettings.Development.json cmd/ config/",
    ),
    ("a.log.1 contact.php smtp.ini tls.p12", "="),
    ("java/App.java pom.xml resources/application-live.properties", "java/ pom.xml resources/"),
    ("Makefile deploy.sh live.json", "="),
    ("css/a.css css/a.scss js/a.js feed.xml", "css/a.scss"),
    ("assets/a.css assets/scss/a.scss assets/scss/b.scss js/a.js", "assets/scss/"),
    ("shop/lib/Main.hs shop/live.json shop/static/a.css js/a.js", "shop/lib/ shop/live.json"),
    ("a/index.html a/b/index.html a/b/run.lua a/b/users.csv a/feed.xml", "a/b/run.lua a/b/users.csv"),
    ("zipped.txt zipped.bin zipped.docx zipped.whl letters.txt", "zipped.txt zipped.bin"),
    ("binary.tar.lz4 binary.tbz binary.zip.part", "="),
    ("binary.ini binary.log docker-compose.json", "="),
    ("Caddyfile", "="),
    (
        "binary.docx.zip binary.jar.tar.gz binary.xlsx.7z python_stdlib.zip.br",
        "binary.docx.zip binary.jar.tar.gz binary.xlsx.7z",
    ),
    ("blank/Gemfile blank/views/admin.html blank/uploads/id.jpg", "blank/"),
    ("app/Dockerfile app/index.html app/middleware.js", "app/ app/middleware.js"),
    ("about.tmpl inventory license_server.erl sys.config.bak", "="),
];

/// Projects whose marks and languages the table lacks, and the paths that stop their deploy.
const PROJECTS: &[(&str, &str)] = &[
    (
        "LICENSE rebar.config config/sys.config priv/index.html src/shop.erl",
        "LICENSE config/ rebar.config src/",
    ),
    ("app/Main.hs binary_session.aes shop.cabal static/a.css", "app/ binary_session.aes shop.cabal"),
    ("bin/dune bin/main.ml live.json", "bin/ live.json"),
    ("files/users.txt group_vars/all inventory site.yml", "files/ group_vars/ inventory site.yml"),
    ("app.R data/patients.csv www/logo.png", "app.R data/"),
    ("Cargo.toml Dockerfile Gemfile go.mod live.json", "Cargo.toml Dockerfile Gemfile go.mod live.json"),
    ("notes.txt www/index.html www/page.tmpl", "notes.txt www/"),
];

/// The output of generators, with the names that come nearest to the table.
const BUILDS: &[(&str, &str)] = &[
    (
        "Next",
        "en/index.html en/api/index.html en/api/index.txt _next/static/chunks/pages/api/a-1.js _next/static/chunks/app/[lang]/server/page-1.js _next/data/1/secrets.json",
    ),
    (
        "Nuxt",
        "index.html _payload.json api/index.html api/_payload.json _nuxt/server.1.js _nuxt/builds/latest.json _routes.json",
    ),
    (
        "SvelteKit",
        "index.html api.html api/__data.json _app/env.js _app/version.json _app/immutable/chunks/secrets.js",
    ),
    ("Astro", "index.html _astro/server.1.js _astro/middleware.1.js api/server.json server/index.html"),
    (
        "Hugo",
        "index.html index.xml tags/vercel.json tags/php/index.html posts/node.js/index.html server/a/index.html server/a/demo.js",
    ),
    ("Jekyll", "index.html feed.xml assets/main.css.map 2024/01/31/config.php.html"),
    (
        "MkDocs",
        "index.html api/index.html api/v1/client.js search/worker.js sitemap.xml.gz requirements.txt objects.inv",
    ),
    (
        "Sphinx",
        "index.html searchindex.js _downloads/1/app.py _downloads/2/rows.db _downloads/3/binary.zip _sources/api/index.rst.txt _modules/server.html",
    ),
    ("Docusaurus", "index.html docs/api/index.html assets/js/runtime~main.1.js"),
    ("VitePress", "index.html config.html assets/server.md.1.js assets/secrets.md.1.lean.js api/index.html"),
    ("Eleventy", "index.html api/v1/plain.js api/v1/users.json functions/plain.js"),
    (
        "Vite",
        "index.html assets/server.abc123.js assets/server-1.js.map assets/_worker.js api/v1/plain.js api/v1/plain.js.br",
    ),
    (
        "rustdoc",
        "help.html src-files.js src/server/lib.rs.html server/index.html server/sidebar-items.js server/api/index.html server/api/sidebar-items.js trait.impl/server/api/trait.A.js",
    ),
    ("TypeDoc", "index.html functions/load.html assets/search.js"),
    ("Storybook", "index.html project.json sb-manager/runtime.js assets/config-1.js"),
    (
        "javadoc",
        "index.html member-search-index.zip element-list legal/LICENSE legal/ADDITIONAL_LICENSE_INFO legal/ASSEMBLY_EXCEPTION",
    ),
    ("Doxygen", "index.html graph.map graph.md5 search/all_0.js"),
    (
        "JupyterLite",
        "index.html jupyterlite.schema.v0.json jupyter-lite.json package.json rspack.config.js api/contents/all.json lab/index.html lab/jupyter-lite.json lab/package.json extensions/@a/b/package.json extensions/@a/b/static/binary.whl",
    ),
    ("Pagefind", "index.html pagefind/binary.pf_meta pagefind/fragment/binary.pf_fragment"),
    (
        "APT",
        "dists/a/InRelease dists/a/main/Contents-all dists/a/main/Packages dists/a/main/by-hash/SHA256/0f pool/a_1.dsc pool/binary.deb",
    ),
    ("Maven", "a/maven-metadata.xml a/1/a-1.pom a/1/a-1.pom.sha1 a/1/a-1.module a/1/binary.jar"),
    ("gtk-doc", "index.html gobject.devhelp2 python.devhelp changelog.Debian.gz"),
    ("Unity", "index.html Build/binary.data.br Build/binary.wasm.br"),
    ("Blazor", "index.html _framework/binary.dat _framework/binary.dat.gz"),
    ("disk images", "index.html binary.qcow2.xz binary.dmg.bz2 binary.raw.zst"),
    ("releases", "latest latest-mac.yml v1/binary-1.2.gz v1/binary.img.xz v1/binary.whl"),
    ("HLS", "a.m3u8 a.vtt video/1.ts video/2.m4s"),
    ("downloads", "README LICENSE-2.0 SHA256SUMS SHA256SUMS.asc binary-1.2 binary.tar.xz.sig"),
    ("Pyodide", "index.html pyodide/pyodide.asm.wasm pyodide/python_stdlib.zip"),
    ("no extensions", "index.html CNAME about blank v1/people .well-known/acme-challenge/a index.html~"),
    ("Expo", "index.html assets/node_modules/icons/a.ttf"),
    (
        "by hand",
        "index.html app.js worker.js js/config.js js/api/client.js video/1.ts install.sh cert.pem id_rsa.pub",
    ),
];

#[test]
fn each_leaking_folder_stops_a_deploy_until_one_answer() {
    let sites = LEAKS.iter().map(|leak| ("index.html", leak));
    for (page, (paths, expected)) in sites.chain(PROJECTS.iter().map(|project| ("", project))) {
        let mut folder = Folder::of(&format!("{page} {paths}"));
        let stops = folder.stops("");
        assert_eq!(stops, Vec::from_iter(Folder::of(if *expected == "=" { paths } else { expected }).0));
        let lines = Vec::from_iter(stops.iter().map(|path| format!("/{path}"))).join("\n");
        let unanswered = folder.stops(&lines);
        let is_second_question = |path: &String| is_never_served(path) || path.starts_with(PACKAGES);
        assert!(unanswered.iter().all(is_second_question), "{paths}: {unanswered:?}");
        let ignored = BTreeSet::from_iter(stops);
        folder.0.retain(|path| !is_within(path, &ignored));
        assert_eq!(folder.stops(""), [""; 0], "{paths}");
        assert_eq!(check_names(&folder.0, &ignored, ""), None, "{paths}");
    }
}

#[test]
fn the_output_of_a_build_needs_no_answer_also_in_a_subfolder() {
    for (generator, paths) in BUILDS {
        let mut folder = Folder::of(paths);
        assert_eq!(folder.stops(""), [""; 0], "{generator}");
        assert_eq!(check_names(&folder.0, &BTreeSet::new(), ""), None, "{generator}");
        folder.0 = folder.0.iter().map(|path| format!("1.0/{path}")).collect();
        assert_eq!(folder.stops(""), [""; 0], "{generator}");
    }
}

#[test]
fn one_line_publishes_a_folder_of_archives() {
    let folder = Folder::of("index.html js/a.js get/binary.tar.xz get/binary.pkg.tar.zst");
    assert_eq!(folder.stops(""), ["get/binary.pkg.tar.zst", "get/binary.tar.xz"]);
    assert_eq!(folder.stops("get/"), [""; 0]);
}

#[test]
fn an_archive_that_is_named_after_a_private_file_has_its_reason() {
    let names = ["id_rsa.zip", "dump.sql.tar.gz", "config.php.7z", "site.zip"];
    assert_eq!(names.map(reason_of_name), [Key, Database, ServerCode, Archive].map(Some));
}

#[test]
fn a_public_key_needs_no_answer_under_the_name_of_a_key() {
    assert_eq!(Folder::of("index.html armoured.key").stops(""), [""; 0]);
}

#[test]
fn a_site_in_a_subfolder_has_a_top_of_its_own() {
    let mut folder = Folder::of("notes.txt www/index.html www/api/pay.js www/a/index.html www/a/server.js");
    assert_eq!(folder.stops(""), ["www/api/"]);
    folder.0.insert("www/server.js".to_owned());
    assert_eq!(folder.stops(""), ["notes.txt", "www/"]);
}

#[test]
fn a_project_ends_if_its_mark_is_published() {
    let source = Folder::of("index.html Gemfile notes.md js/a.js public/index.lua");
    assert_eq!(source.stops(""), ["Gemfile", "js/", "notes.md", "public/"]);
    assert_eq!(source.stops("Gemfile"), ["public/"]);
}

#[test]
fn a_source_is_named_as_the_cause_and_marks_no_project_once_it_is_published() {
    let mut folder = Folder::of("index.html js/a.js demo.lua");
    folder.0.extend((0..30).map(|at| format!("{at:02}.json")));
    let found = find(folder.0.iter().map(String::as_str), &BTreeSet::new(), &folder).unwrap();
    let message = describe(&found);
    assert!(
        message.starts_with("demo.lua (sources and settings); 00.json")
            && message.ends_with("29.json, js/ (parts of a project)"),
        "{message}"
    );
    let hint = check(&found, None, &[], |_| false).unwrap_err().0.hint.unwrap();
    assert!(hint.ends_with("their lines in _publish are enough"), "{hint}");
    assert_eq!(folder.stops("demo.lua"), [""; 0]);
}

#[test]
fn a_mark_that_is_left_out_keeps_its_project_in_any_language() {
    let paths = Folder::of("index.html settings.json shop/live.json shop/a.css").0;
    for (left_out, publish, expected) in [
        ("app.py", "", "settings.json shop/"),
        ("admin/login.php", "", "settings.json shop/"),
        ("app.lua", "", "settings.json shop/"),
        ("server.js", "", "settings.json shop/"),
        ("Gemfile", "", "settings.json shop/"),
        ("Makefile notes.org", "", "settings.json shop/"),
        ("shop/lib/Main.hs", "", "shop/live.json"),
        ("shop/package.json", "", "shop/"),
        ("shop/package.json", "shop/live.json\nshop/a.css", ""),
        ("shop/package.json shop/server.js", "", "settings.json shop/"),
        ("photo.heic desktop.ini", "", ""),
        ("deploy_key backup.bak style.scss model.blend 4913 index.html.swp", "", ""),
        ("app.yaml.bak", "", "settings.json shop/"),
        ("app.lua", "settings.json\nshop", ""),
        ("scss/main.scss shop/server.js", "", ""),
        ("notes.org TODO draft.md a.log.1 logo.psd index.html~ a.key a.db a.zip netlify.toml", "", ""),
        ("._app.py tools/ _downloads/1/app.py", "", ""),
    ] {
        let found = check_names(&paths, &Folder::of(left_out).0, publish);
        let found = Vec::from_iter(found.into_iter().flat_map(|found| found.paths).map(|one| one.path));
        assert_eq!(Folder::of(&found.join(" ")).0, Folder::of(expected).0, "{left_out}");
    }
}

#[test]
fn a_note_needs_an_answer_only_for_itself() {
    assert_eq!(Folder::of("index.html js/a.js feed.xml notes.org").stops(""), ["notes.org"]);
}

#[test]
fn a_stored_version_is_not_searched_for_other_texts() {
    let folder = Folder::of("index.html js/a.js notes.org");
    assert_eq!(
        find_all(folder.0.iter().map(String::as_str), &BTreeSet::new(), &folder).unwrap(),
        Matches::new()
    );
}

#[test]
fn text_is_told_from_other_bytes_in_any_encoding() {
    let folder = tempfile::tempdir().unwrap();
    let late = [[b'a'; 500].as_slice(), b"\0"].concat();
    let cases: [(&[u8], bool); 5] = [
        (b"caf\xe9 = 1", true),
        (b"\xff\xfea\0=\0", true),
        (b"\xfe\xff\0a\0=", true),
        (&late, false),
        (b"", false),
    ];
    for (bytes, expected) in cases {
        std::fs::write(folder.path().join("a.conf"), bytes).unwrap();
        let found = site_types::is_other_text("a.conf", &folder.path().to_owned()).unwrap();
        assert_eq!(found, expected, "{bytes:?}");
    }
}

#[test]
fn downloads_are_judged_by_their_unpacked_bytes_and_their_armour() {
    use std::io::Write;

    let gzip = |bytes: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    };
    // It is longer than the part that is read.
    let log = Vec::from_iter((0..20_000).map(|at| format!("{at} ann"))).join("\n");
    let public_key = "-----BEGIN PGP PUBLIC KEY BLOCK-----\n";
    for (name, bytes, expected) in [
        ("tool.exe.gz", gzip(b"MZ\x90\0"), None),
        ("nginx.conf.gz", gzip(log.as_bytes()), Some(Sources)),
        ("plain.conf.gz", b"password = 1".to_vec(), Some(Sources)),
        ("private.asc.gz", gzip(KEY.as_bytes()), Some(Key)),
        ("nightly.gz", gzip(b"-- MySQL dump 10.13"), Some(Database)),
        ("Release.gpg", b"-----BEGIN PGP SIGNATURE-----\n".to_vec(), None),
        ("KEYS", public_key.into(), None),
        ("both.gpg", format!("{public_key}-----BEGIN PGP PRIVATE KEY BLOCK-----\n").into_bytes(), Some(Key)),
    ] {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(name), bytes).unwrap();
        let found = find([name].into_iter(), &BTreeSet::new(), &folder.path().to_owned()).unwrap();
        assert_eq!(found.get(name).copied(), expected, "{name}");
    }
}

#[test]
fn a_repository_is_a_project_unless_it_has_a_first_page() {
    for (source, expected) in [(".git/", "config/"), (".git", "config/"), (".git/ index.html", ""), ("", "")]
    {
        let found =
            find(["404.html", "config/sys.config"].into_iter(), &BTreeSet::new(), &Folder::of(source));
        assert_eq!(String::from_iter(found.unwrap().into_keys()), expected, "{source}");
    }
}

#[test]
fn the_size_of_a_folder_changes_nothing() {
    let mut folder = Folder::of("index.html src/routes.js src/config.json zz/rows.bin");
    folder.0.extend((0..3000).flat_map(|at| [format!("posts/{at}.md"), format!("docs/api/search/{at}.js")]));
    assert_eq!(folder.stops(""), ["src/", "zz/rows.bin"]);
}

#[test]
fn the_line_for_a_folder_publishes_neither_a_key_nor_a_guard() {
    let folder = Folder::of("index.html api/a.js api/b.js api/a.db api/a.key api/_middleware.js _worker.js");
    for (publish, expected) in [
        ("/\n.\n*\n# api\nap", "_worker.js api/ api/_middleware.js api/a.db api/a.key"),
        ("api/a.js", "_worker.js api/ api/_middleware.js api/a.db api/a.key"),
        ("api", "_worker.js api/_middleware.js api/a.key"),
        ("\u{feff}.\\api\\a.key \r\n/api/\r\napi/_middleware.js\r\n_worker.js", "_worker.js"),
    ] {
        assert_eq!(folder.stops(publish).join(" "), expected, "{publish:?}");
    }
}

#[test]
fn a_refusal_is_bounded_begins_with_the_keys_and_offers_the_build() {
    let mut folder = Folder::of("package.json public/index.html dist/index.html z/tls.key");
    folder.0.extend((0..1500).map(|at| format!("{at}.py")));
    let undecided = check_names(&folder.0, &BTreeSet::new(), "").unwrap();
    assert_eq!(
        (undecided.paths.len(), undecided.more, undecided.build.as_deref()),
        (1000, 503, Some("dist"))
    );
    assert_eq!((undecided.paths[0].path.as_str(), undecided.paths[0].reason), ("z/tls.key", Key));
}

#[test]
fn a_walk_may_skip_the_packages_unless_a_line_publishes_some() {
    let lines = crate::private_files::publish_list::paths;
    let stops = |publish| stops_folder(PACKAGES, &lines(publish), |_| false);
    assert!(stops("api") && !stops("node_modules/a/a.js"));
    assert_eq!(Folder::of("index.html node_modules/").stops(""), [PACKAGES]);
}

#[test]
fn the_manual_has_the_table() {
    let manual = include_str!("../../../../../docs/reference/deploy-rules.md");
    let quoted = |names: &[&str]| Vec::from_iter(names.iter().map(|name| format!("`{name}`"))).join(" ");
    let rows = TABLE
        .iter()
        .map(|row| format!("| {} | {} | {} |\n", row.reason.label(), quoted(row.anywhere), quoted(row.top)));
    let table = format!("| kind | anywhere | at the top |\n|---|---|---|\n{}\n", String::from_iter(rows));
    let types =
        site_types::TEXT_TYPES.iter().map(|(kind, types)| format!("| {kind} | {} |\n", quoted(types)));
    let lists: [&[&str]; 10] = [
        &SCRIPTS,
        &DATA,
        &GENERATED,
        PUBLIC_ARCHIVES,
        &project::SITE_ENTRIES,
        site_types::TEXT_NAMES,
        site_types::STRAY_NAMES,
        site_types::SOURCE_NAMES,
        &site_types::PROTOCOL_FOLDERS,
        &site_types::BEGINNINGS,
    ];
    for part in [table, String::from_iter(types)].into_iter().chain(lists.map(quoted)) {
        assert!(manual.contains(&part), "deploy-rules.md lacks:\n{part}");
    }
}
