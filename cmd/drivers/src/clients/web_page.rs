//! A page in Chromium that fetches a file from a node with js-libp2p, over the HTTPS port of a gateway.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pop_testkit::json::string_field;
use pop_testkit::{path_to_str, wait_for};

use super::node_js::NodeJs;
use super::site::ARCHIVE;
use super::site_gateway::SiteGateway;
use super::{ClientTests, browser, load_delay};
use crate::program;

/// The client, which others can copy, and the page that uses it.
const SCRIPTS: [(&str, &str); 2] =
    [("libp2p-client.mjs", include_str!("libp2p-client.mjs")), ("page.mjs", include_str!("page.mjs"))];

const PAGE: &str = "<!doctype html><meta charset=\"utf-8\"><title>A page with libp2p</title>\
    <body><pre id=\"results\"></pre><script src=\"page.js\"></script></body>";

/// The timeout for a reservation on the relay.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(30);

/// A web page that fetches files with js-libp2p, and a public node with HTTPS that is also a relay.
pub(super) struct WebPage<'a> {
    tests: &'a ClientTests,
    page: PathBuf,
    public: SiteGateway,
    /// The address of the public node for web pages, with its peer ID.
    address: String,
}

impl<'a> WebPage<'a> {
    /// Bundles the page with the packages that it uses, and starts the node.
    pub(super) fn new(tests: &'a ClientTests, node_js: &NodeJs) -> Result<Self> {
        for (name, script) in SCRIPTS {
            std::fs::write(node_js.folder.join(name), script)?;
        }
        let page = node_js.folder.join("page.html");
        std::fs::write(&page, PAGE)?;
        let esbuild = node_js.modules.join("esbuild/bin/esbuild");
        node_js.run(&[
            path_to_str(&esbuild)?,
            "page.mjs",
            "--bundle",
            "--outfile=page.js",
            "--log-level=warning",
        ])?;

        let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
        let [chain, key] = ["chain.pem", "key.pem"].map(|name| tests.folder.join(name));
        std::fs::write(&chain, certified.cert.pem())?;
        std::fs::write(&key, certified.signing_key.serialize_pem())?;
        let files = ["--tls-cert-file", path_to_str(&chain)?, "--tls-key-file", path_to_str(&key)?];
        let flags = [&files[..], &["--tls-listen", "127.0.0.1:0", "--relay", "on"]].concat();
        let public = SiteGateway::start(&tests.binary, &tests.folder, "https", &flags)?;
        let ping = public.node.call(&["ping"])?;
        let url = string_field(&ping, "gateway_https")?;
        let port = url.rsplit(':').next().context("the URL has a port")?;
        let address = format!("/dns4/localhost/tcp/{port}/tls/ws/p2p/{}", string_field(&ping, "peer_id")?);
        Ok(Self { tests, page, public, address })
    }

    /// Makes the web page fetch a file from the public node over libp2p, and checks its hash. Returns a summary.
    pub(super) fn fetch(&self) -> Result<String> {
        let root = self.public.node.publish(&self.tests.site.path(ARCHIVE))?;
        self.open(&self.address, &root)
    }

    /// Fetches a file from a node that others can reach only through the public one.
    pub(super) fn fetch_through_relay(&self) -> Result<String> {
        let relay = self.public.node.address()?;
        let flags = ["--bootstrap", &relay, "--nat", "on"];
        let home = SiteGateway::start(&self.tests.binary, &self.tests.folder, "home", &flags)?;
        let root = home.node.publish(&self.tests.site.path(ARCHIVE))?;
        let ping = wait_for("reservation on the relay", RESERVATION_TIMEOUT, || {
            let ping = home.node.call(&["ping"])?;
            Ok(ping.to_string().contains("p2p-circuit").then_some(ping))
        })?;
        self.open(&format!("{}/p2p-circuit/p2p/{}", self.address, string_field(&ping, "peer_id")?), &root)
    }

    /// Opens the page, which fetches the file from this address, and checks the hash of what it has received.
    fn open(&self, address: &str, root: &str) -> Result<String> {
        let name = ARCHIVE.rsplit('/').next().unwrap_or_default();
        let check = format!("http://{}", load_delay::start_server()?);
        let url =
            format!("file://{}?address={address}&path={root}/{name}&check={check}", path_to_str(&self.page)?);
        let document = browser::load_page(self.tests, &url, "libp2p.png", &["--ignore-certificate-errors"])?;
        let results =
            document.split_once("<pre id=\"results\">").and_then(|(_, rest)| rest.split_once("</pre>"));
        let (results, _) = results.context("the document has no results")?;
        let hash = program::run(Command::new("sha256sum").arg(self.tests.site.path(ARCHIVE)))?;
        let hash = hash.split(' ').next().unwrap_or_default();
        let details = results.strip_prefix(hash).filter(|_| !hash.is_empty());
        ensure!(details.is_some(), "the page has received something else: {results}");
        Ok(format!("{} are equal", details.unwrap_or_default().trim()))
    }
}
