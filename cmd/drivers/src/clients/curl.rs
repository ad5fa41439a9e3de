//! Tests with curl: whole files, ranges, resumed downloads, conditional requests, redirects, archives and an upload.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use pop_testkit::http::ResponseHead;
use pop_testkit::json::u64_field;
use pop_testkit::path_to_str;
use serde_json::Value;

use super::ClientTests;
use super::site::{ARCHIVE, VIDEO};
use super::site_gateway::SiteGateway;
use crate::{files, program};

/// Size in bytes of the incomplete file that is resumed.
const PARTIAL_SIZE: usize = 2_500_000;

/// The status, sizes and times that curl reports after a transfer.
struct CurlTransfer {
    size: u64,
    content_type: String,
    /// The URL after all redirects.
    url: String,
}

/// Runs the curl tests.
pub(super) fn run(tests: &mut ClientTests) -> Result<()> {
    println!("      {}", program::version("curl")?);
    tests.run_all(
        "curl",
        &[
            ("whole file", |tests| download_video(tests, &[])),
            ("HTTP/1.0", |tests| download_video(tests, &["--http1.0"])),
            ("--compressed", |tests| download_video(tests, &["--compressed"])),
            ("resumed download, -C -", resume_download),
            ("ranges, -r", request_ranges),
            ("HEAD, -I", compare_head_with_get),
            ("--etag-compare", compare_etag),
            ("-z", request_if_modified),
            ("redirect to a subdomain, -L", follow_redirect),
            ("CAR into a second node", import_car),
            ("tar", extract_tar),
            ("upload", upload_file),
        ],
    );
    Ok(())
}

/// Runs curl, which writes the body to `file`, and checks the status.
fn curl(file: &Path, args: &[&str], status: &str) -> Result<CurlTransfer> {
    let mut command = Command::new("curl");
    command.args(["-q", "-sS", "--max-time", "60", "-o"]).arg(file);
    command.args(["-w", "%{http_code}\\n%{size_download}\\n%{content_type}\\n%{url_effective}"]).args(args);
    let output = program::run(&mut command)?;
    let mut lines = output.lines().map(str::to_owned);
    let mut next = || lines.next().unwrap_or_default();
    let actual = next();
    ensure!(actual == status, "status {actual} instead of {status}");
    Ok(CurlTransfer { size: next().parse()?, content_type: next(), url: next() })
}

/// Downloads the video with additional arguments and compares it.
fn download_video(tests: &ClientTests, args: &[&str]) -> Result<String> {
    let file = tests.download_folder("curl")?.join("video");
    let transfer = curl(&file, &[args, &[&tests.video_url()]].concat(), "200")?;
    ensure!(transfer.content_type == "video/webm", "the content type is {}", transfer.content_type);
    let size = files::check_equal(&tests.site.path(VIDEO), &file)?;
    Ok(format!("200, {}, {size} bytes are equal", transfer.content_type))
}

/// Resumes an incomplete download and compares the file.
fn resume_download(tests: &ClientTests) -> Result<String> {
    let (original, file) = (tests.site.path(VIDEO), tests.download_folder("curl")?.join("resumed"));
    std::fs::write(&file, &std::fs::read(&original)?[..PARTIAL_SIZE])?;
    let transfer = curl(&file, &["-C", "-", &tests.video_url()], "206")?;
    let missing = files::check_equal(&original, &file)? - u64::try_from(PARTIAL_SIZE)?;
    ensure!(transfer.size == missing, "received {} bytes, but {missing} were missing", transfer.size);
    // The file is complete now.
    curl(&file, &["-C", "-", &tests.video_url()], "416")?;
    files::check_equal(&original, &file)?;
    Ok(format!("206 with the missing {missing} bytes; 416 and unchanged when repeated"))
}

/// Requests several ranges and compares them.
fn request_ranges(tests: &ClientTests) -> Result<String> {
    let file = tests.download_folder("curl")?.join("range");
    let video = std::fs::read(tests.site.path(VIDEO))?;
    let end = video.len();
    let ranges = [
        ("0-0", 0..1),
        ("1000000-1999999", 1_000_000..2_000_000),
        ("7000000-", 7_000_000..end),
        ("-1000", end.saturating_sub(1000)..end),
    ];
    for (requested, range) in ranges.clone() {
        curl(&file, &["-r", requested, &tests.video_url()], "206")?;
        let body = std::fs::read(&file)?;
        ensure!(video.get(range) == Some(&body), "{requested}: received {} other bytes", body.len());
    }
    Ok(format!("{} are equal", ranges.map(|(requested, _)| requested).join(", ")))
}

/// Checks that HEAD returns the same headers as GET.
fn compare_head_with_get(tests: &ClientTests) -> Result<String> {
    let folder = tests.download_folder("curl")?;
    let (head, get, body) = (folder.join("head"), folder.join("get"), folder.join("body"));
    curl(&body, &["-I", "-D", path_to_str(&head)?, &tests.video_url()], "200")?;
    curl(&body, &["-D", path_to_str(&get)?, &tests.video_url()], "200")?;
    let (head, get) = (comparable_headers(&head)?, comparable_headers(&get)?);
    ensure!(head == get, "HEAD returned {head:?}, GET {get:?}");
    let length = format!("content-length: {}", std::fs::metadata(&body)?.len());
    ensure!(head.contains(&length), "no {length} in {head:?}");
    Ok(format!("the same {} headers as for GET, {length}", head.len()))
}

/// Returns the headers in a file, without those that differ between identical requests.
fn comparable_headers(file: &Path) -> Result<Vec<String>> {
    let text = std::fs::read_to_string(file)?.to_lowercase();
    let is_constant =
        |line: &&str| !["date:", "server-timing:", "x-request-id:"].iter().any(|name| line.starts_with(name));
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty()).filter(is_constant);
    Ok(lines.map(str::to_owned).collect())
}

/// Checks that a request with a known ETag returns no body.
fn compare_etag(tests: &ClientTests) -> Result<String> {
    let folder = tests.download_folder("curl")?;
    let (etag, first, second) = (folder.join("etag"), folder.join("first"), folder.join("second"));
    curl(&first, &["--etag-save", path_to_str(&etag)?, &tests.video_url()], "200")?;
    let transfer = curl(&second, &["--etag-compare", path_to_str(&etag)?, &tests.video_url()], "304")?;
    ensure!(transfer.size == 0, "received {} bytes", transfer.size);
    Ok(format!("304 without a body for {}", std::fs::read_to_string(etag)?.trim()))
}

/// Checks the response to `If-Modified-Since`.
fn request_if_modified(tests: &ClientTests) -> Result<String> {
    let file = tests.download_folder("curl")?.join("if-modified");
    // The site has no modification times, so the gateway cannot know whether it was modified.
    curl(&file, &["-z", "2038-01-01 00:00:00", &tests.video_url()], "200")?;
    let size = files::check_equal(&tests.site.path(VIDEO), &file)?;
    Ok(format!("200, as the content has no modification time; {size} bytes are equal"))
}

/// Checks that localhost redirects to the subdomain of the site.
fn follow_redirect(tests: &ClientTests) -> Result<String> {
    let file = tests.download_folder("curl")?.join("redirected");
    let ClientTests { site, gateway, .. } = tests;
    let url = gateway.url(&format!("ipfs/{}/pages/one.html", site.cid)).replace("127.0.0.1", "localhost");
    let transfer = curl(&file, &["-L", &url], "200")?;
    let expected = format!("{}/pages/one.html", gateway.subdomain_origin(&site.cid));
    ensure!(transfer.url == expected, "redirected to {}", transfer.url);
    let size = files::check_equal(&site.path("pages/one.html"), &file)?;
    Ok(format!("from localhost to {expected}, {size} bytes are equal"))
}

/// Downloads the site as a CAR and imports it into another node.
fn import_car(tests: &ClientTests) -> Result<String> {
    let folder = tests.download_folder("curl")?;
    let (car, copy) = (folder.join("site.car"), folder.join("from-car"));
    let ClientTests { site, gateway, .. } = tests;
    let transfer = curl(&car, &[&gateway.url(&format!("ipfs/{}?format=car", site.cid))], "200")?;
    let second = SiteGateway::start(&tests.binary, &tests.folder, "second", &[])?;
    let imported = second.node.call(&["import", path_to_str(&car)?])?;
    let roots = imported.get("roots").and_then(Value::as_array).cloned().unwrap_or_default();
    ensure!(roots == [Value::from(site.cid.as_str())], "the CAR has the roots {roots:?}");
    second.node.call(&["get", &site.cid, "-o", path_to_str(&copy)?])?;
    let blocks = u64_field(&imported, "blocks")?;
    let equal = files::check_equal_folders(&site.folder, &copy, &[])?;
    Ok(format!("{}, {} bytes, {blocks} blocks, the same root; {equal}", transfer.content_type, transfer.size))
}

/// Downloads the site as a tar archive and compares the extracted files.
fn extract_tar(tests: &ClientTests) -> Result<String> {
    let folder = tests.download_folder("curl")?;
    let (tar, copy) = (folder.join("site.tar"), folder.join("from-tar"));
    let ClientTests { site, gateway, .. } = tests;
    curl(&tar, &[&gateway.url(&format!("ipfs/{}?format=tar", site.cid))], "200")?;
    std::fs::create_dir_all(&copy)?;
    program::run(Command::new("tar").arg("-xf").arg(&tar).arg("-C").arg(&copy))?;
    files::check_equal_folders(&site.folder, &copy.join(&site.cid), &[])
}

/// Uploads a file, downloads it again and compares it.
fn upload_file(tests: &ClientTests) -> Result<String> {
    let folder = tests.download_folder("curl")?;
    let (headers, body, copy) = (folder.join("headers"), folder.join("upload"), folder.join("uploaded"));
    let file = tests.site.path(ARCHIVE);
    let data = format!("@{}", path_to_str(&file)?);
    let token = super::site_gateway::UPLOAD_TOKEN;
    let url = tests.gateway.url("");
    curl(
        &body,
        &["-D", path_to_str(&headers)?, "--oauth2-bearer", token, "--data-binary", &data, &url],
        "201",
    )?;
    let head = ResponseHead { status: 201, text: std::fs::read_to_string(headers)? };
    let header = |name| head.header(name).unwrap_or_default();
    let location = header("location");
    let path = location.split_once("://").map_or(location, |(_, rest)| rest);
    let path = path.split_once('/').map_or("", |(_, path)| path);
    curl(&copy, &[&tests.gateway.url(path)], "200")?;
    let size = files::check_equal(&file, &copy)?;
    Ok(format!("201, Ipfs-Hash {}; {size} bytes at {location} are equal", header("ipfs-hash")))
}
