//! `cargo drivers bench differences`: the bytes that a returning visitor loads after real updates of applications.
//!
//! The control is a server with files of brotli 11, such as Caddy with `precompressed`, which sends exactly those files.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use pop_testkit::{HttpServer, Node, Reply, ReturningVisitor};

use crate::flags::Flags;
use crate::table::{MeasurementRow, RowLimit, print_rows, to_f64};
use crate::{binary, program};

const HOST: &str = "app.localhost";
/// The lifetime that these applications give their scripts.
const CACHING: &str = "Cache-Control: max-age=31536000, immutable";
/// The npm packages with their old and new versions.
const UPDATES: [(&str, [&str; 2]); 7] = [
    ("@actual-app/web", ["26.8.0", "26.8.1"]),
    ("@actual-app/web", ["26.8.1", "26.9.0"]),
    ("@vitest/ui", ["5.1.1", "5.1.2"]),
    ("@directus/app", ["17.1.0", "17.1.1"]),
    ("@directus/app", ["17.1.1", "18.0.0"]),
    ("n8n-editor-ui", ["2.39.5", "2.39.6"]),
    ("n8n-editor-ui", ["2.39.6", "2.40.3"]),
];
/// Those for which no rule was chosen.
const FURTHER: [(&str, [&str; 2]); 3] = [
    ("vite-plugin-inspect", ["12.0.2", "12.1.0"]),
    ("@unocss/inspector", ["66.14.0", "66.15.0"]),
    ("@modelcontextprotocol/inspector-client", ["1.0.2", "1.0.5"]),
];

/// The scripts and styles that a page names, by their URLs.
type Files = BTreeMap<String, Vec<u8>>;

/// The bytes of the changed files of one update, and the seconds of its deploy without and with differences.
struct Measured {
    control: f64,
    /// For a site and for a zone, each without and with a dictionary.
    sent: [[f64; 2]; 2],
    deploy: [f64; 2],
}

/// Runs the benchmark.
pub(super) fn run(args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(args, &["--pop", "--dir"], &["--json", "--no-control"])?;
    let has_control = !flags.has_switch("--no-control");
    let pop = binary::find_or_build(flags.value("--pop"))?;
    let folder = flags.temporary_folder()?;
    let mut rows = Vec::new();
    let mut all = Vec::new();
    for (package, versions) in UPDATES.iter().chain(&FURTHER) {
        let name = format!("{package} {}", versions.join(" to "));
        eprintln!("{name} ...");
        let [old, new] = versions.map(|version| download(folder.path(), &format!("{package}@{version}")));
        let measured = measure(&pop, tempfile::tempdir_in(folder.path())?.path(), [old?, new?], has_control)?;
        let Measured { control, sent: [[whole, site], [_, zone]], deploy: [without, with] } = measured;
        ensure!(measured.sent.iter().all(|[whole, returning]| returning <= whole), "{name} takes more bytes");
        let note = format!(
            "brotli 11: {control}; new visitor: {whole}; zone: {zone}; deploy {without:.2} s, then {with:.2} s"
        );
        rows.push(
            MeasurementRow::new(format!("{name}: site"), RowLimit::None, "B", vec![site]).with_note(&note),
        );
        all.push(measured);
    }
    let chosen = || all.iter().take(UPDATES.len());
    for (index, kind) in ["site", "zone"].into_iter().enumerate().filter(|_| has_control) {
        let ratios = chosen().map(|one| one.control / one.sent[index][1]).collect();
        rows.push(MeasurementRow::new(format!("brotli 11 ÷ {kind}"), RowLimit::AtLeast(3.5), "", ratios));
    }
    let times = chosen().map(|one| one.deploy[1] / one.deploy[0]).collect();
    rows.push(MeasurementRow::new(
        "time of a deploy ÷ without differences",
        RowLimit::AtMost(1.1),
        "",
        times,
    ));
    print_rows(&rows, flags.has_switch("--json"));
    Ok(true)
}

/// Returns the files that an `index.html` of a package names.
fn download(folder: &Path, package: &str) -> Result<Files> {
    let archive = program::run(Command::new("npm").args(["pack", "--silent", package]).current_dir(folder))?;
    let archive = fs::File::open(folder.join(archive.trim()))?;
    let mut files = Files::new();
    let mut pages = Vec::new();
    for entry in tar::Archive::new(flate2::read::GzDecoder::new(archive)).entries()? {
        let mut entry = entry?;
        let mut data = Vec::new();
        entry.read_to_end(&mut data)?;
        let path = entry.path()?.to_string_lossy().into_owned();
        let name = path.rsplit('/').next().unwrap_or_default();
        if name == "index.html" {
            pages.push(String::from_utf8(data)?);
        } else if [".js", ".css"].iter().any(|ending| name.ends_with(ending)) {
            files.insert(format!("/assets/{name}"), data);
        }
    }
    let is_named =
        |url: &String| pages.iter().any(|page| page.contains(&format!("{}\"", &url["/assets".len()..])));
    files.retain(|url, _| is_named(url));
    ensure!(!files.is_empty(), "no page of {package} names a script");
    Ok(files)
}

fn measure(pop: &Path, folder: &Path, versions: [Files; 2], has_control: bool) -> Result<Measured> {
    let start = |name: &str, differences: &str| {
        let flags = ["--gateway-listen", "127.0.0.1:0", "--differences", differences];
        Node::start_in(pop, &folder.join(name), &flags)
    };
    let plain = start("plain", "off")?;
    let site = start("site", "on")?;
    let zone = start("zone", "on")?;
    let versions = Arc::new(versions);
    let served = Arc::clone(&versions);
    let origin = HttpServer::start(move |request| {
        let kind = if request.path().ends_with(".css") { "css" } else { "javascript" };
        let body = served.iter().find_map(|files| files.get(request.path())).cloned().unwrap_or_default();
        Reply { headers: format!("Content-Type: text/{kind}\r\n{CACHING}\r\n"), ..Reply::ok(body) }
    })?;
    zone.call(&["zone", "add", HOST, "--origin", &origin.url(), "--compress"])?;
    let [old, new] = &*versions;
    let changed: Files = new
        .iter()
        .filter(|(url, _)| !old.contains_key(*url))
        .map(|(url, data)| (url.clone(), data.clone()))
        .collect();
    let mut visitors = Vec::new();
    deploy(&plain, old).and(deploy(&site, old))?;
    for node in [&site, &zone] {
        let mut visitor = ReturningVisitor::new(&node.gateway()?, HOST);
        visit(&mut visitor, old)?;
        visitors.push(visitor);
    }
    let times = [deploy(&plain, new)?, deploy(&site, new)?];
    let mut sent = [[0.0; 2]; 2];
    for ((node, visitor), sent) in [&site, &zone].into_iter().zip(&mut visitors).zip(&mut sent) {
        let returning = visit(visitor, &changed)?;
        let mut newcomer = ReturningVisitor::new(&node.gateway()?, HOST);
        // Such a request gets no difference.
        newcomer.headers = "Sec-Fetch-Site: cross-site\r\n".to_owned();
        *sent = [visit(&mut newcomer, &changed)?, returning];
    }
    let best =
        |data: &Vec<u8>| io::copy(&mut brotli::CompressorReader::new(&data[..], 0, 11, 24), &mut io::sink());
    let control = to_f64(changed.values().filter(|_| has_control).map(best).sum::<io::Result<u64>>()?);
    Ok(Measured { control, sent, deploy: times })
}

/// Deploys files, and returns the seconds.
fn deploy(node: &Node, files: &Files) -> Result<f64> {
    super::delete(&node.file("site"))?;
    fs::create_dir_all(node.file("site/assets"))?;
    fs::write(node.file("site/index.html"), "page")?;
    fs::write(node.file("site/_headers"), format!("/assets/*\n  {CACHING}\n"))?;
    files.iter().try_for_each(|(url, data)| fs::write(node.file(&format!("site{url}")), data))?;
    let started = Instant::now();
    node.call(&["site", "deploy", HOST, "site"])?;
    Ok(started.elapsed().as_secs_f64())
}

/// Loads and compares files, and returns the bytes that were sent. The small ones end first, as in a browser, and the page has only
/// the dictionaries of earlier visits.
fn visit(visitor: &mut ReturningVisitor, files: &Files) -> Result<f64> {
    let mut files = Vec::from_iter(files);
    files.sort_by_key(|(_, data)| data.len());
    let mut sent = 0;
    let before = visitor.clone();
    for (url, data) in files {
        let mut own = if before.dictionaries.is_empty() { None } else { Some(before.clone()) };
        let loaded = own.as_mut().unwrap_or(visitor).load(url).with_context(|| url.clone())?;
        ensure!(loaded.data == *data, "{url} has other bytes");
        sent += loaded.sent;
    }
    Ok(to_f64(sent.try_into()?))
}
