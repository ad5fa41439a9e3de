//! Lookup of files in the roots of a site.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::StatusCode;
use pop_dag::walk::ByteRange;
use pop_dag::{Buf, Cid, DagScope};
use pop_server::hosts::{ServedSite, SiteVersion};
use pop_server::{Encoding, HiddenPaths, HttpError, headers};
use pop_units::ByteCount;
use pop_web_rules::{
    BodyKey, NEVER_SERVED, RedirectRule, RetrievalRequest, RuleRequest, SiteHeaders, SiteRedirects,
};
use sha2::{Digest, Sha256};

use crate::content::media_type;
use crate::content::resolved_path::{ContentKind, ResolvedPath};
use crate::content::site_cache::SiteRules;
use crate::reader::{ContentReader, resolve};
use crate::request::content_request::{ContentRequest, RequestTarget};
use crate::response::directory::INDEX_PAGE;
use crate::response::{body, redirects};
use crate::state::GatewayState;

/// How much of a page is searched for the declaration of its encoding.
const PAGE_HEAD: ByteCount = ByteCount::new(8 << 10);

/// The files of one version of a site, for one request.
pub(super) struct SiteFiles<'a> {
    state: &'a Arc<GatewayState>,
    pub(super) version: &'a SiteVersion,
    key: Option<BodyKey>,
    hidden: Option<&'a dyn HiddenPaths>,
    skips_rules: bool,
    /// `None` if nothing is retrieved.
    cdn_loop: Option<String>,
    bytes: Option<ByteRange>,
    has_failed: AtomicBool,
}

/// A file of a site, with the reader for its blocks.
pub(super) struct SiteFile {
    pub(super) root: Cid,
    pub(super) path: Vec<String>,
    pub(super) resolved: ResolvedPath,
    pub(super) reader: ContentReader,
    /// The key with which the file is encrypted.
    pub(super) key: Option<BodyKey>,
}

impl SiteFile {
    /// Returns whether the name is that of an HTML file.
    pub(super) fn is_page(&self) -> bool {
        self.path.last().and_then(|name| media_type::from_name(name)) == Some(media_type::HTML)
    }

    /// Returns the first bytes, decrypted, and whether they are all.
    async fn read_head(&self, max: ByteCount) -> Result<(Buf, bool), HttpError> {
        let cid = self.resolved.cid;
        let (head, is_all) = self.reader.read(move |blocks| body::read_head(blocks, &cid, max)).await?;
        Ok((self.key.map(|key| key.apply(0, &head)).unwrap_or_else(|| head.into()), is_all))
    }
}

impl<'a> SiteFiles<'a> {
    pub(super) fn new(state: &'a Arc<GatewayState>, site: &'a ServedSite, request: &ContentRequest) -> Self {
        let cdn_loop = Some(headers::joined(&request.headers, "cdn-loop"));
        Self { cdn_loop, bytes: request.needed_bytes(), ..Self::stored(state, site) }
    }

    /// Returns the files of which only the stored blocks are read.
    pub(super) fn stored(state: &'a Arc<GatewayState>, site: &'a ServedSite) -> Self {
        Self {
            state,
            version: &site.version,
            key: site.terms.key,
            hidden: site.terms.hidden.as_deref(),
            skips_rules: site.terms.skips_rules,
            cdn_loop: None,
            bytes: None,
            has_failed: AtomicBool::new(false),
        }
    }

    /// Returns whether a block for a lookup could not be read, so that another request may find another file.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Returns a reader for a path, which retrieves missing blocks for every client.
    fn reader(&self, root: Cid, path: Vec<String>) -> ContentReader {
        let bytes = self.bytes;
        let cdn_loop = self.cdn_loop.clone().unwrap_or_default();
        let request = RetrievalRequest {
            root,
            path,
            what: DagScope::Entity,
            bytes,
            cdn_loop,
            only_backing_store: false,
        };
        let reader = ContentReader::for_site(Arc::clone(self.state), request);
        if self.cdn_loop.is_some() { reader } else { reader.stored_only() }
    }

    /// Finds a file that may be served; `None` if the path has none.
    ///
    /// # Errors
    /// The file is on the deny list, or a block cannot be read.
    pub(super) async fn find(&self, root: Cid, path: Vec<String>) -> Result<Option<SiteFile>, HttpError> {
        if matches!(path.as_slice(), [name] if name == SiteHeaders::FILE_NAME || name == RedirectRule::FILE_NAME)
            || path.first().is_some_and(|name| NEVER_SERVED.contains(&name.as_str()))
            || self.hidden.is_some_and(|hidden| hidden.contains(&path.join("/")))
        {
            return Ok(None);
        }
        let Some(file) = self.find_any(root, path).await? else { return Ok(None) };
        for (block, start) in file.resolved.roots.iter().zip(&file.resolved.starts) {
            self.state.lists.check_block(block, file.path.get(*start..).unwrap_or_default())?;
        }
        self.state.lists.check_block(&file.resolved.cid, &[])?;
        // A compressed copy would be sent without reading any of its blocks.
        file.reader.check_not_denied(&file.resolved.cid)?;
        if self.state.content.has_denials() {
            Box::pin(self.check_plain_not_denied(&file)).await?;
        }
        Ok(Some(file))
    }

    /// Fails if a file is named as the compressed copy of a denied one. A member serves a version before it has read its copies.
    async fn check_plain_not_denied(&self, copy: &SiteFile) -> Result<(), HttpError> {
        let Some((name, folder)) = copy.path.split_last() else { return Ok(()) };
        let plain = [Encoding::Brotli, Encoding::Gzip].iter().find_map(|one| name.strip_suffix(one.ending()));
        let Some(plain) = plain else { return Ok(()) };
        match self.find_any(copy.root, [folder, &[plain.to_owned()]].concat()).await {
            Ok(Some(plain)) => plain.reader.check_not_denied(&plain.resolved.cid),
            Err(error) if error.status == StatusCode::GONE => Err(error),
            Ok(None) | Err(_) => Ok(()),
        }
    }

    /// Finds the file for a URL path: the index page if the path ends in a slash, else the file with its name or with `.html`
    /// appended.
    pub(super) async fn find_page(
        &self,
        root: Cid,
        path: &[String],
        has_slash: bool,
    ) -> Result<Option<SiteFile>, HttpError> {
        if has_slash || path.is_empty() {
            return self.find(root, [path, &[INDEX_PAGE.to_owned()]].concat()).await;
        }
        match self.find(root, path.to_vec()).await? {
            Some(file) => Ok(Some(file)),
            None => self.find(root, with_ending(path, ".html")).await,
        }
    }

    /// Returns the rules of the files `_redirects` and `_headers`.
    ///
    /// # Errors
    /// A file cannot be read. The site must not be served without its security headers.
    pub(super) async fn rules(&self) -> Result<Arc<SiteRules>, HttpError> {
        self.rules_of(self.version.root).await
    }

    /// Like [`Self::rules`], for the root of any deploy.
    pub(super) async fn rules_of(&self, root: Cid) -> Result<Arc<SiteRules>, HttpError> {
        if self.skips_rules {
            return Ok(Arc::new(parse_rules(&[], &[])));
        }
        let cache = &self.state.sites.rules;
        if let Some(rules) = cache.get(&root) {
            return Ok(rules);
        }
        let redirects = self.read_rules(root, RedirectRule::FILE_NAME, SiteRedirects::MAX_SIZE).await?;
        let headers = self.read_rules(root, SiteHeaders::FILE_NAME, SiteHeaders::MAX_SIZE).await?;
        let parse = move || parse_rules(&redirects, &headers);
        // Requests that arrive together parse the files once.
        let parsed = async { tokio::task::spawn_blocking(parse).await.map(Arc::new) };
        let rules = cache.get_or_insert_async(&root, parsed).await;
        rules
            .map_err(|_| HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "cannot read the rules of the site"))
    }

    /// Returns whether the rules of a deploy have kept its file at a URL from visitors, or the current ones say that it is gone.
    pub(super) async fn is_withheld(&self, root: Cid, url: &RuleRequest<'_>) -> bool {
        let (Ok(own), Ok(current)) = (self.rules_of(root).await, self.rules().await) else { return true };
        own.redirects.hides(url) || (root != self.version.root && current.redirects.says_gone(url))
    }

    /// Returns the `Content-Type` of an HTML file.
    pub(super) async fn page_type(&self, file: &SiteFile) -> Result<Cow<'static, str>, HttpError> {
        let cache = &self.state.sites.page_types;
        if let Some(kind) = cache.get(&file.resolved.cid) {
            return Ok(kind);
        }
        let (head, is_all) = file.read_head(PAGE_HEAD).await?;
        let kind = media_type::page_type(&head, is_all);
        cache.insert(file.resolved.cid, kind.clone());
        Ok(kind)
    }

    /// Reads a file with rules, which is empty if it is missing.
    async fn read_rules(&self, root: Cid, name: &str, max: ByteCount) -> Result<Buf, HttpError> {
        let Some(file) = self.find_any(root, vec![name.to_owned()]).await? else {
            return Ok(Buf::new());
        };
        let (text, is_all) = file.read_head(max).await?;
        let too_large =
            || HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("{name} is larger than {max}"));
        is_all.then_some(text).ok_or_else(too_large)
    }

    /// Finds a file, even one that is not served.
    async fn find_any(&self, root: Cid, path: Vec<String>) -> Result<Option<SiteFile>, HttpError> {
        let sealed = self.key.map(|key| key.for_file(&path.join("/")));
        let (stored, file_key) =
            sealed.map_or_else(|| (path.clone(), None), |(name, key)| (vec![name], Some(key)));
        // No name contains NUL.
        let hash = Sha256::new_with_prefix(root.to_bytes());
        let key: [u8; 32] = stored
            .iter()
            .fold(hash, |hash, name| hash.chain_update([0]).chain_update(name))
            .finalize()
            .into();
        if self.state.sites.missing.get(&key).is_some() {
            return Ok(None);
        }
        let (reader, target) =
            (self.reader(root, stored.clone()), RequestTarget::in_site(root, stored, false));
        match resolve::resolve(&reader, &target).await {
            Ok(resolved) if matches!(resolved.kind, ContentKind::File(_)) => {
                return Ok(Some(SiteFile { root, path, resolved, reader, key: file_key }));
            }
            Err(error) if !redirects::is_path_not_found(&error) => {
                self.has_failed.store(true, Ordering::Relaxed);
                return Err(error);
            }
            Ok(_) | Err(_) => self.state.sites.missing.insert(key, ()),
        }
        Ok(None)
    }
}

fn parse_rules(redirects: &[u8], headers: &[u8]) -> SiteRules {
    SiteRules {
        redirects: SiteRedirects::parse(&pop_os::text::migrate::decode_stored_rules(redirects), "").0,
        headers: SiteHeaders::parse(&pop_os::text::migrate::decode_stored_rules(headers)).0,
        size: ByteCount::of(redirects).saturating_add(ByteCount::of(headers)).get(),
    }
}

/// Returns a path whose last name is extended.
pub(super) fn with_ending(path: &[String], ending: &str) -> Vec<String> {
    let mut path = path.to_vec();
    if let Some(name) = path.last_mut() {
        name.push_str(ending);
    }
    path
}
