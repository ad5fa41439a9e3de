//! The requests that a mirror sends to its cache and its pins, for a client or for itself.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use pop_config::MirrorKind;
use pop_server::HandlerContext;
use pop_server::hosts::Body;

use crate::cache::response::Planned;
use crate::cache::trace::{Staleness, Storage, Trace};
use crate::failure::Failure;
use crate::handler::Handler;
use crate::mirror::protocol::huggingface::{ACCESS_PROBE, HubPath};
use crate::mirror::protocol::listing::revision_paths;
use crate::mirror::protocol::refused::Refused;
use crate::mirror::protocol::{oci, pypi};
use crate::mirror::refused_repositories::RepositoryName;
use crate::mirror::{Class, Mirror, Resource};
use crate::request::{CDN_LOOP, ZoneRequest};
use crate::rules::fields;
use crate::rules::range::content_length;
use crate::storage::entry::Entry;
use crate::storage::purge::is_purged_from_pin;

/// The size of a manifest or a list that the mirror reads itself. It has up to about 50,000 files.
pub(crate) const MAX_DOCUMENT: usize = 4 << 20;
/// How long after the failure of a file a moved name is served only with a complete image or a pinned model.
const FAILURE_TIME: Duration = Duration::from_secs(600);

/// A response or a failure, and how it was made.
pub(super) type Traced = (Result<Response<Body>, Failure>, Trace);

/// What the requests for one client have in common.
pub(crate) struct MirrorReads<'a> {
    pub(crate) handler: &'a Arc<Handler>,
    pub(crate) mirror: &'a Mirror,
    /// The headers of the client.
    pub(crate) headers: &'a HeaderMap,
    pub(crate) context: Option<&'a HandlerContext>,
    /// The client's credentials, once the origin has refused to answer without. Requests with them go past the cache.
    pub(crate) login: Option<HeaderValue>,
    /// When the client has asked, by the clock that orders requests.
    pub(crate) began: SystemTime,
}

impl<'a> MirrorReads<'a> {
    pub(crate) fn new(
        handler: &'a Arc<Handler>,
        mirror: &'a Mirror,
        headers: &'a HeaderMap,
        context: Option<&'a HandlerContext>,
    ) -> Self {
        Self { handler, mirror, headers, context, login: None, began: handler.cache.records.now() }
    }

    /// Returns the target for a path in the zone.
    pub(crate) fn target(&self, path: &str) -> String {
        format!("{}{path}", self.handler.zone.config.path())
    }

    /// Returns a request that has only these conditions of the client, so that all clients share its response.
    pub(crate) fn prepare(
        &self,
        target: &str,
        method: Method,
        conditions: &[HeaderName],
    ) -> Result<ZoneRequest, Failure> {
        let Handler { cache, zone } = &**self.handler;
        let class = self.mirror.classify(target).ok_or(Failure::Path)?.class;
        let request = Request::builder().method(method).uri(target).body(());
        let (mut head, ()) = request.map_err(|_| Failure::Path)?.into_parts();
        let kept = self.headers.iter().filter(|(name, _)| conditions.contains(name) || *name == CDN_LOOP);
        head.headers.extend(kept.map(|(name, value)| (name.clone(), value.clone())));
        head.headers
            .extend(self.mirror.kind.accept(&class, self.headers).map(|types| (header::ACCEPT, types)));
        head.headers.extend(self.login.clone().map(|login| (header::AUTHORIZATION, login)));
        let facts = pop_server::RequestFacts::of(&head.headers);
        let rule = Arc::clone(zone.rules.find(target));
        let mut request = ZoneRequest::new(Arc::clone(zone), rule, head, facts, &cache.name)?;
        request.files = self.context.map(|context| Arc::clone(&context.files));
        request.is_internal = self.context.is_none();
        request.client = self.context.map(|context| context.visitor.client);
        request.is_bypass = self.login.is_some() || class == Class::Relayed;
        Ok(request)
    }

    /// Answers a request from a pin, the cache or the origin.
    pub(crate) async fn send(&self, request: ZoneRequest) -> Traced {
        let target = request.target.clone();
        let (result, trace) = Box::pin(self.send_with_pins(request)).await;
        let is_outage = self.login.is_none() && (has_failed(&result) || trace.staleness != Staleness::Fresh);
        is_outage.then(|| self.last_refusal(target.as_str())).flatten().unwrap_or((result, trace))
    }

    /// Returns the answer in an outage for a target whose repository the origin has last refused.
    pub(super) fn last_refusal(&self, target: &str) -> Option<Traced> {
        let refused = self.refusal(target)?;
        let status = if self.handler.zone.policy.is_registry() {
            StatusCode::NOT_FOUND
        } else {
            StatusCode::FORBIDDEN
        };
        let why = "the origin fails, and has last refused this repository".to_owned();
        let mut response = Failure::Denied { status, why }.to_response();
        refused.add_to(response.headers_mut());
        Some((Ok(response), Trace::forwarded(pop_server::ForwardReason::Stale)))
    }

    /// Returns the refusal that keeps what is stored from answering for a target in an outage. A public pin outlasts it.
    pub(super) fn refusal(&self, target: &str) -> Option<Refused> {
        let Handler { cache, zone } = &**self.handler;
        let name = RepositoryName::new(cache, zone, target)
            .or_else(|| RepositoryName::new(cache, zone, &self.project_page(target)?));
        let refused = name?.refusal()?;
        let is_pinned = self.is_public_pin(target)
            || self.hub_path(target).is_some_and(|path| self.has_public_pin(&path));
        (!is_pinned).then_some(refused)
    }

    /// Returns the page of the project of a Python package, if its refusal ends that.
    fn project_page(&self, target: &str) -> Option<String> {
        let is_name = pypi::ends_with_project(&self.handler.zone.policy, self.mirror, target);
        let project = self.mirror.repository(target).filter(|_| is_name)?;
        Some(self.target(&format!("simple/{project}/")))
    }

    /// Returns the parts of a target whose answer can follow from the lists.
    pub(super) fn hub_path(&self, target: &str) -> Option<HubPath> {
        if self.handler.zone.policy.kind != Some(MirrorKind::HuggingFace)
            || self.login.is_some()
            || target.ends_with(ACCESS_PROBE)
        {
            return None;
        }
        self.mirror
            .classify(target)
            .filter(|resource| matches!(resource.class, Class::Pointer | Class::Index))?;
        HubPath::parse(self.mirror.path(target))
            .filter(|path| matches!(path.action.as_str(), "" | "revision" | "tree" | "resolve"))
    }

    pub(super) fn has_public_pin(&self, path: &HubPath) -> bool {
        revision_paths(&path.repository, &path.revision)
            .iter()
            .any(|path| self.is_public_pin(&self.target(path)))
    }

    pub(super) fn is_public_pin(&self, target: &str) -> bool {
        !self.mirror.is_private(target)
            && self.prepare(target, Method::GET, &[]).is_ok_and(|request| self.pinned(&request).is_some())
    }

    /// Answers a request. A pin answers for content at once, and for a name that can move while the origin fails.
    async fn send_with_pins(&self, request: ZoneRequest) -> Traced {
        let Some(pinned) = self.pinned(&request) else { return self.send_to_cache(request).await };
        let Handler { cache, zone } = &**self.handler;
        let conditions: Vec<_> = request.conditions.keys().cloned().collect();
        let copy = self.prepare(request.target.as_str(), request.method.clone(), &conditions);
        let from_pin = async { self.open(copy.ok()?, &pinned).await };
        if self.mirror.classify(request.target.as_str()).is_some_and(|resource| resource.is_fixed) {
            return match from_pin.await {
                Some(response) => (Ok(response), stored(Staleness::Fresh)),
                None => self.send_to_cache(request).await,
            };
        }
        let is_cached = !cache.load(request.key).await.is_empty();
        let (mut result, trace) = tokio::select! {
            biased;
            answer = self.send_to_cache(request) => answer,
            () = self.wait_for_origin(), if !is_cached => (Err(Failure::Silent), Trace::default()),
        };
        let is_refused =
            !has_failed(&result) && result.as_ref().is_ok_and(|answer| answer.status().is_client_error());
        // A firewall refuses too. Only the loss of a login's right ends a pinned name.
        let needs_pin = if is_refused {
            !self.mirror.is_private(&pinned.target)
        } else {
            has_failed(&result) || trace.staleness == Staleness::OriginFailed
        };
        if needs_pin && let Some(response) = from_pin.await {
            return (Ok(response), stored(Staleness::OriginFailed));
        }
        if let Ok(pointer) = &mut result
            && zone.policy.is_registry()
        {
            oci::add_earlier(pointer.headers_mut(), &pinned.headers());
        }
        (result, trace)
    }

    pub(super) fn on_failed_file(&self, target: &str) {
        self.handler.zone.state.mirror.lock().failed.add(self.mirror.repository(target).unwrap_or_default());
    }

    /// Returns whether the origin has recently failed to send a file of a repository, or of any.
    pub(super) fn has_failed_file(&self, repository: Option<&str>) -> bool {
        self.handler
            .zone
            .state
            .mirror
            .lock()
            .failed
            .within(FAILURE_TIME)
            .any(|name| repository.is_none_or(|own| own == name))
    }

    /// Waits as long as a request may that has a stored answer. Cancel safe.
    pub(super) async fn wait_for_origin(&self) {
        let Handler { cache, zone } = &**self.handler;
        if zone.state.has_origin_timed_out() {
            // In this time, the cache answers or starts the fetch that shows a recovery.
            tokio::time::sleep(cache.limits.hang / 50).await;
        } else {
            crate::cache::lookup::wait_for_slow_origin(cache, zone).await;
        }
    }

    /// Returns the entry of a pin for a request.
    pub(crate) fn pinned(&self, request: &ZoneRequest) -> Option<Arc<Entry>> {
        let Handler { cache, zone } = &**self.handler;
        let entry = cache.pins.get(&request.key)?;
        (!request.is_bypass
            && !entry.is_useless()
            && !is_purged_from_pin(&cache.records, &zone.config, &entry))
        .then_some(entry)
    }

    /// Returns the sorted targets with a prefix for which a pin of this mirror answers in an outage.
    pub(super) fn pinned_targets(&self, prefix: &str) -> Vec<String> {
        let is_served = |target: &String| {
            self.prepare(target, Method::GET, &[]).is_ok_and(|request| self.pinned(&request).is_some())
                && self.refusal(target).is_none()
        };
        self.handler.cache.pins.targets(prefix).into_iter().filter(is_served).collect()
    }

    /// Returns the successful response for a request that is in this node's cache, however old. Cancel safe.
    pub(crate) async fn cached(&self, request: &ZoneRequest) -> Option<Arc<Entry>> {
        self.entry(request).await.filter(|entry| entry.status == StatusCode::OK)
    }

    /// Like [`Self::cached`], but also returns a 404. Cancel safe.
    pub(super) async fn cached_with_any_status(&self, target: &str) -> Option<Arc<Entry>> {
        self.entry(&self.prepare(target, Method::GET, &[]).ok()?).await
    }

    async fn entry(&self, request: &ZoneRequest) -> Option<Arc<Entry>> {
        let Handler { cache, zone } = &**self.handler;
        let _loaded = cache.load(request.key).await;
        cache.variants(zone, &request.key).into_iter().find(|entry| entry.matches(request))
    }

    /// Returns the spelling under which a package is stored. pip escapes `+` and `!` and uv does not, and a bucket tells them apart.
    pub(super) async fn stored_spelling(&self, target: String) -> String {
        for other in pypi::spellings(&target) {
            if other != target
                && let Ok(request) = self.prepare(&other, Method::GET, &[])
                && self.cached(&request).await.is_some()
            {
                return other;
            }
        }
        target
    }

    /// Drops the entry of a file whose bytes were evicted, which would still answer `HEAD`. Cancel safe.
    pub(crate) async fn forget_if_evicted(&self, target: &str) {
        let Handler { cache, zone } = &**self.handler;
        for entry in cache.load(zone.key("", target)).await {
            let shared = Arc::clone(cache);
            // The pool fails only when the node stops.
            let _ = cache.pool.run(move || shared.forget_evicted(&entry)).await;
        }
    }

    /// Returns a manifest or a list that this node has, and when it got that.
    pub(super) async fn read_local(&self, target: &str) -> Option<(Response<Bytes>, SystemTime)> {
        let request = self.prepare(target, Method::GET, &[]).ok()?;
        let (entry, time) = match self.pinned(&request) {
            Some(entry) => (entry, SystemTime::now()),
            None => self
                .cached(&request)
                .await
                .map(|entry| (Arc::clone(&entry), entry.freshness.times.received))?,
        };
        Some((collect(self.open(ZoneRequest { files: None, ..request }, &entry).await?).await.ok()?, time))
    }

    /// Returns a manifest or a list from any source, or with `HEAD` whether there is one for a file.
    pub(crate) async fn read_whole(&self, target: &str, method: Method) -> Result<Response<Bytes>, Failure> {
        let request = ZoneRequest { files: None, is_internal: true, ..self.prepare(target, method, &[])? };
        collect(Box::pin(self.send(request)).await.0?).await
    }

    /// Like [`Self::read_whole`], but only waits as long as a member or a working origin needs.
    pub(super) async fn read_soon(&self, target: &str, method: Method) -> Option<Response<Bytes>> {
        tokio::time::timeout(self.handler.cache.limits.hang * 2, self.read_whole(target, method))
            .await
            .ok()?
            .ok()
    }

    /// Answers a request from the cache or the origin. The origin confirms a name that can move for each client, so that a pull
    /// after a push gets what was pushed.
    pub(crate) async fn send_to_cache(&self, mut request: ZoneRequest) -> Traced {
        let target = request.target.clone();
        // The entry of a file tells whether it is a package that can be built again.
        let can_move = |resource: Resource| !resource.is_fixed || resource.class == Class::File(None);
        if self.mirror.classify(target.as_str()).is_some_and(can_move)
            && !target.as_str().ends_with(ACCESS_PROBE)
        {
            request.validated_after = Some(self.began);
        }
        let (result, trace) = Box::pin(self.handler.send(request, Body::empty())).await;
        let hit = result
            .as_ref()
            .ok()
            .filter(|response| trace.forward.is_none() && response.status() == StatusCode::OK);
        if let Some(file) =
            hit.and_then(|hit| self.handler.zone.mirror_file(target.as_str(), content_length(hit.headers())))
        {
            self.handler.cache.recent_files.lock().on_use(file, Instant::now());
        }
        (result, trace)
    }

    async fn open(&self, request: ZoneRequest, entry: &Arc<Entry>) -> Option<Response<Body>> {
        let planned = Planned::new(&request, entry, SystemTime::now());
        Box::pin(planned.open(&self.handler.cache, &Arc::new(request), entry, true)).await.ok()
    }
}

/// Returns whether the origin has failed or limits requests.
pub(super) fn has_failed(result: &Result<Response<Body>, Failure>) -> bool {
    result.as_ref().map_or_else(
        |failure| !matches!(failure, Failure::Denied { .. }),
        |response| matches!(response.status().as_u16(), 429 | 500..),
    )
}

/// Returns the target of the next page of a list.
pub(crate) fn next_page(headers: &HeaderMap) -> Option<String> {
    fields::items(headers, header::LINK).find_map(|link| {
        let (target, parameters) = str::from_utf8(link).ok()?.strip_prefix('<')?.split_once('>')?;
        parameters.contains("next").then(|| target.to_owned())
    })
}

/// Returns the trace of an answer that needed no origin.
pub(super) fn stored(staleness: Staleness) -> Trace {
    Trace { storage: Storage::Stored, staleness, ..Trace::default() }
}

/// Reads a successful response to its end.
pub(crate) async fn collect(response: Response<Body>) -> Result<Response<Bytes>, Failure> {
    let (head, body) = response.into_parts();
    if head.status != StatusCode::OK {
        return Err(Failure::Status(head.status));
    }
    let body = Limited::new(body, MAX_DOCUMENT).collect().await.map_err(|_| Failure::WrongLength)?;
    Ok(Response::from_parts(head, body.to_bytes()))
}
