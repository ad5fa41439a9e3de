//! `cargo drivers volunteers`: browsers fetch a site's large files from its followers, with faults and beside Caddy.

mod speed;

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use pop_testkit::Node;
use pop_testkit::json::string_field;

use crate::flags::Flags;
use crate::table::print_rows;
use crate::{binary, program};

const BROWSERS: [&str; 2] = ["chromium", "firefox"];
/// The programs with their Debian packages.
const PROGRAMS: [(&str, &str); 3] =
    [("chromium", "chromium"), ("ffmpeg", "ffmpeg"), ("firefox-esr", "firefox-esr")];
const SCRIPTS: [(&str, &str); 3] = [
    ("visitor.mjs", include_str!("websites/visitor.mjs")),
    ("search.mjs", include_str!("websites/volunteers-search.mjs")),
    ("speed.mjs", include_str!("websites/volunteers-speed.mjs")),
];
/// Makes two minutes of noise at about 3 Mbit/s, with a key frame each second.
const FFMPEG: &str = "-v error -f lavfi -i testsrc2=size=320x180:rate=10:duration=120,noise=alls=100:allf=t \
                      -c:v libvpx -deadline realtime -cpu-used 16 -b:v 3M -g 10 site/film.webm";

/// Runs the driver. A missed time is not a failure.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    let flags =
        Flags::parse(args, &["--only", "--seed", "--seeds", "--repeat", "--pop", "--dir"], &["--json"])?;
    let only = flags.selected_names(BROWSERS.into_iter().chain(["speed"]))?;
    program::check_installed(&PROGRAMS)?;
    program::check_node()?;
    let pop = std::path::absolute(binary::find_or_build(flags.value("--pop"))?)?;
    let browsers: Vec<_> = BROWSERS.into_iter().filter(|name| only.contains(name)).collect();
    if !browsers.is_empty() {
        let folder = flags.temporary_folder()?;
        let seeds = [flags.parse_value("--seed", "0")?, flags.parse_count("--seeds", "30")?];
        search(&pop, &std::path::absolute(folder.path())?, &browsers, seeds)?;
    }
    if only.contains(&"speed") {
        let folder = flags.temporary_folder()?;
        let rows =
            speed::measure(&pop, &std::path::absolute(folder.path())?, flags.parse_count("--repeat", "3")?)?;
        print_rows(&rows, flags.has_switch("--json"));
    }
    Ok(true)
}

/// Writes the scripts, and the folder `site` with its page and its video.
fn write_site(folder: &Path) -> Result<()> {
    fs::create_dir_all(folder.join("site"))?;
    SCRIPTS.iter().try_for_each(|(name, text)| fs::write(folder.join(name), text))?;
    let print_page = "import('./visitor.mjs').then(({ PAGE }) => console.log(PAGE))";
    let page = program::run(Command::new("node").args(["-e", print_page]).current_dir(folder))?;
    fs::write(folder.join("site/index.html"), page)?;
    program::run(Command::new("ffmpeg").args(FFMPEG.split_whitespace()).current_dir(folder)).map(drop)
}

/// Runs the search in each browser, with an owner and a follower on loopback. `seeds` has the first one and their number.
fn search(pop: &Path, folder: &Path, browsers: &[&str], seeds: [u32; 2]) -> Result<()> {
    write_site(folder)?;
    let start = |name: &str| Node::start_in(pop, &folder.join(name), &["--gateway-listen", "127.0.0.1:0"]);
    let [owner, follower] = [start("owner")?, start("follower")?];
    owner.call(&["site", "deploy", "films.localhost", &folder.join("site").to_string_lossy()])?;
    let invitation = string_field(&owner.call(&["community", "invite", "films.localhost"])?, "invitation")?;
    follower.call(&["follow", &invitation, "--space", "200MiB"])?;
    let ports = [owner.gateway()?, follower.gateway()?].map(|address| address.port().to_string());
    for browser in browsers {
        let mut command = Command::new("node");
        command.args(["search.mjs", browser]).args(seeds.map(|number| number.to_string())).args(&ports);
        command.arg(pop).arg("--repo").arg(owner.repo()).current_dir(folder);
        ensure!(command.status()?.success(), "the search has failed in {browser}");
    }
    Ok(())
}
