//! The names and the bytes of the host that one sequence of steps changes.

use std::collections::BTreeMap;

use pop_dag::{Block, Codec};
use pop_testkit::host_search::{Content, EXTRA, FILES, HostName};
use serde_json::Value;

/// The name of its preview.
pub(super) const PREVIEW: &str = "draft";

/// A host, and what the accepted steps have returned for it.
#[derive(Default)]
pub(super) struct SearchedHost {
    /// A word that only its names and its bytes have.
    pub(super) mark: String,
    pub(super) is_renamed: bool,
    /// The numbers of the versions that its site has, the roots of all deploys, and the tokens of users, by the IDs of their steps.
    pub(super) versions: BTreeMap<usize, u64>,
    pub(super) roots: BTreeMap<usize, String>,
    pub(super) tokens: BTreeMap<usize, String>,
}

impl SearchedHost {
    pub(super) fn new(number: u64) -> Self {
        Self { mark: format!("host{number:05}"), ..Self::default() }
    }

    pub(super) fn name(&self, name: HostName) -> String {
        match name {
            HostName::Host if self.is_renamed => self.new_name(),
            HostName::Host | HostName::Former => format!("{}.test", self.mark),
            HostName::Preview => format!("{PREVIEW}.preview.{}", self.name(HostName::Host)),
            HostName::FormerPreview => format!("{PREVIEW}.preview.{}", self.name(HostName::Former)),
            HostName::Alias => format!("{}-alias.test", self.mark),
        }
    }

    /// Returns the name that a rename gives it.
    pub(super) fn new_name(&self) -> String {
        format!("{}-new.test", self.mark)
    }

    /// Returns the names and the texts of the files of a deploy.
    pub(super) fn files(&self, id: usize, has_extra: bool) -> Vec<(String, String)> {
        let name_of =
            |path: &'static str| if path == "/" { "index.html" } else { path.trim_start_matches('/') };
        let paths = FILES.into_iter().chain(has_extra.then_some(EXTRA));
        let pages = paths.map(|path| (name_of(path).to_owned(), format!("{} deploy {id} {path}", self.mark)));
        let lifetime = ("_headers".to_owned(), "/assets/*\n  Cache-Control: max-age=60\n".to_owned());
        pages.chain([self.script(id), lifetime]).collect()
    }

    /// Returns the name and the text of the script of a deploy, which returning visitors get as a difference.
    pub(super) fn script(&self, id: usize) -> (String, String) {
        let shared = hex::encode(pop_testkit::random_bytes(9000, 1));
        (format!("assets/page.Deploy{id:03}.js"), format!("{} deploy {id} {shared}", self.mark))
    }

    /// Returns the CID of the first page of a deploy, or of the bodies from the origin.
    pub(super) fn cid(&self, content: Content) -> String {
        let text = match content {
            Content::Deploy(id) => format!("{} deploy {id} /", self.mark),
            Content::Origin | Content::Any => origin_text(&self.mark),
        };
        Block::of(Codec::Raw, text.into_bytes().into()).cid().to_string()
    }

    /// Returns the source of some bytes, if they are those of this host.
    pub(super) fn content_of(&self, bytes: &[u8]) -> Option<Content> {
        let text = str::from_utf8(bytes).ok()?;
        if text == origin_text(&self.mark) {
            return Some(Content::Origin);
        }
        let rest = text.strip_prefix(self.mark.as_str())?.strip_prefix(" deploy ")?;
        rest.split(' ').next()?.parse().ok().map(Content::Deploy)
    }

    /// Keeps what later steps need of the result of a deploy.
    pub(super) fn on_deploy(&mut self, id: usize, is_preview: bool, result: &Value) {
        self.roots.extend(result["root"].as_str().map(|root| (id, root.to_owned())));
        self.versions.extend(result["version"].as_u64().filter(|_| !is_preview).map(|number| (id, number)));
    }
}

/// Returns the body that the origin sends for all paths of the host with a mark.
pub(super) fn origin_text(mark: &str) -> String {
    format!("{mark} origin")
}
