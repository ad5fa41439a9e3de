//! Stores an image or a model by the requests that its clients would send.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http::{HeaderValue, Method, Response, StatusCode, header};
use parking_lot::Mutex;
use pop_api_error::{ApiError, Result};
use pop_config::matches_glob;
use pop_rpc::{ErrorCode, MirrorWarmParams, MirroredItem, Reporter};
use pop_server::hosts::Body;
use pop_store::EvictionGuard;
use pop_units::ByteCount;

use crate::cache::trace::Staleness;
use crate::failure::Failure;
use crate::mirror::handler::reads::{MirrorReads, collect, next_page};
use crate::mirror::pins::{MAX_MEMORY, too_many_files};
use crate::mirror::protocol::huggingface::{MAX_PLAIN, api_path};
use crate::mirror::protocol::listing::{Revision, TreeItem, WHOLE_TREE, escape, is_within};
use crate::mirror::protocol::manifest::{ContentLink, ImagePlatform, Manifest};
use crate::mirror::protocol::oci;
use crate::mirror::protocol::reference::Reference;
use crate::mirror::{Class, TARGET, text};
use crate::rules::freshness::RequestTraits;
use crate::storage::entry::Entry;

/// The number of files that are fetched at once.
const AT_ONCE: usize = 4;
/// How often and how many times the commit of a body is looked for.
const COMMIT_POLL: Duration = Duration::from_millis(20);
const COMMIT_POLLS: usize = 6000;

/// One image or model on its way into the cache. Nothing of it is evicted until this is dropped.
pub(crate) struct Warming<'a> {
    reads: &'a MirrorReads<'a>,
    reference: &'a Reference,
    progress: &'a Reporter,
    entries: Mutex<Vec<Arc<Entry>>>,
    guards: Mutex<Vec<EvictionGuard>>,
    /// The memory of `entries`. Its limit also ends lists that never do.
    memory: AtomicUsize,
    received: AtomicU64,
}

/// A digest or a commit, and the sizes of its files by their targets.
struct WarmPlan {
    version: String,
    /// The platforms or the patterns that have selected them.
    selection: BTreeSet<String>,
    files: BTreeMap<String, u64>,
}

impl<'a> Warming<'a> {
    pub(crate) fn new(reads: &'a MirrorReads<'a>, reference: &'a Reference, progress: &'a Reporter) -> Self {
        Self {
            reads,
            reference,
            progress,
            entries: Mutex::default(),
            guards: Mutex::default(),
            memory: 0.into(),
            received: 0.into(),
        }
    }

    /// Stores all files, and pins them on request. If the future is dropped, those that have begun are still stored.
    pub(crate) async fn run(self, params: &MirrorWarmParams) -> Result<MirroredItem> {
        let cache = &self.reads.handler.cache;
        let platforms = params.platforms.as_deref().unwrap_or_default();
        let include = params.include.as_deref().unwrap_or_default();
        let shared = Arc::clone(cache);
        let pin_name = (params.pin == Some(true)).then(|| self.reference.to_string());
        let pinned = cache
            .pool
            .run(move || pin_name.map(|name| shared.pins.selection(&name)).unwrap_or_default())
            .await?;
        let plan = match self.reference.registry {
            Some(_) if include.is_empty() => self.plan_image(platforms, pinned).await?,
            None if platforms.is_empty() => self.plan_model(include, pinned).await?,
            _ => {
                return Err(ApiError::new(
                    ErrorCode::Usage,
                    "--platform is for images, and --include for models",
                ));
            }
        };
        let item = MirroredItem {
            name: self.reference.to_string(),
            mirror: self.reads.handler.zone.config.label(),
            repository: self.reference.repository.clone(),
            version: plan.version,
            files: plan.files.len().try_into().unwrap_or(u64::MAX),
            size: ByteCount::new(plan.files.values().fold(0, |sum, size| sum.saturating_add(*size))),
            pinned: params.pin == Some(true),
            complete: true,
            ..MirroredItem::default()
        };
        let total = item.size.get();
        let this = &self;
        let resolved = stream::iter(plan.files)
            .map(|(target, size)| async move { Ok::<_, ApiError>((this.content_of(target).await?, size)) });
        let files: Vec<_> = resolved.buffered(AT_ONCE).try_collect().await?;
        self.check_space(&files)?;
        cache.recent_files.lock().forget_complete();
        stream::iter(files)
            .map(|(target, size)| self.fetch(target, size, total))
            .buffer_unordered(AT_ONCE)
            .try_collect::<()>()
            .await?;
        if item.pinned {
            let shared = Arc::clone(cache);
            let pin = item.clone();
            let entries = self.entries.lock().clone();
            cache.pool.run(move || shared.pins.add(pin, plan.selection, &entries)).await??;
            // They no longer lie in the space that other files share.
            cache.recent_files.lock().forget_complete();
        }
        Ok(item)
    }

    async fn plan_image(&self, chosen: &[String], mut selection: BTreeSet<String>) -> Result<WarmPlan> {
        let Reference { repository, version, .. } = self.reference;
        let own = [format!(
            "linux/{}",
            std::env::consts::ARCH.replace("x86_64", "amd64").replace("aarch64", "arm64")
        )];
        let platforms = if chosen.is_empty() { &own } else { chosen };
        let has = |child: &ContentLink, wanted: &str| {
            wanted == "all" || child.platform().is_none_or(|own| is_within(&own, wanted))
        };
        selection.extend(platforms.iter().cloned());
        let mut plan = WarmPlan { version: String::new(), selection, files: BTreeMap::new() };
        let mut pending = vec![self.content_of(format!("/v2/{repository}/manifests/{version}")).await?];
        while let Some(target) = pending.pop() {
            let response = self.document(&target).await?;
            let manifest = serde_json::from_slice::<Manifest>(response.body()).ok();
            let manifest = manifest
                .filter(|manifest| !manifest.children().is_empty() || manifest.blobs().next().is_some());
            let manifest = manifest.ok_or_else(|| invalid(&target))?;
            let children = manifest.children();
            if plan.version.is_empty() {
                plan.version = text(response.headers(), oci::DIGEST).unwrap_or(version).to_owned();
                if let Some(config) = manifest.config.as_ref().filter(|_| !chosen.is_empty()) {
                    Box::pin(self.check_only_platform(config, chosen)).await?;
                }
                if let Some(missing) = platforms
                    .iter()
                    .find(|wanted| !children.is_empty() && !children.iter().any(|child| has(child, wanted)))
                {
                    let known: Vec<_> = children
                        .iter()
                        .filter(|child| !child.is_attestation())
                        .filter_map(ContentLink::platform)
                        .collect();
                    return Err(self.no_platform(missing, &known.join(", ")));
                }
            }
            // Docker pulls attestations with the image.
            let wanted = children.iter().filter(|child| {
                child.is_attestation() || plan.selection.iter().any(|wanted| has(child, wanted))
            });
            pending.extend(wanted.map(|child| format!("/v2/{repository}/manifests/{}", child.digest)));
            plan.files.extend(
                manifest.blobs().map(|blob| (format!("/v2/{repository}/blobs/{}", blob.digest), blob.size)),
            );
        }
        Ok(plan)
    }

    /// Checks the platform of an image without a list, which only its configuration names.
    async fn check_only_platform(&self, config: &ContentLink, chosen: &[String]) -> Result<()> {
        let target = format!("/v2/{}/blobs/{}", self.reference.repository, config.digest);
        let config = collect(self.open(&target).await?).await.ok();
        let Some(own) = config.and_then(|config| ImagePlatform::of_config(config.body())) else {
            return Ok(());
        };
        let missing = chosen
            .iter()
            .find(|wanted| *wanted != "all" && !is_within(&own, wanted) && !is_within(wanted, &own));
        missing.map_or(Ok(()), |missing| Err(self.no_platform(missing, &own)))
    }

    fn no_platform(&self, missing: &str, known: &str) -> ApiError {
        ApiError::new(ErrorCode::NotFound, format!("{} has no platform {missing}", self.reference))
            .with_hint(format!("choose with --platform from {known}"))
    }

    async fn plan_model(&self, include: &[String], mut selection: BTreeSet<String>) -> Result<WarmPlan> {
        let Reference { repository, version, .. } = self.reference;
        let api = self.reads.target(&api_path(repository));
        let described = self.document(&format!("{api}/revision/{}", escape(version))).await?;
        let commit = Revision::parse(described.body()).ok_or_else(|| invalid(&api))?.sha;
        // Only some clients ask for these, and not every hub has them.
        for rest in [format!("/revision/{commit}"), "/refs".to_owned()]
            .into_iter()
            .chain((version == "main").then(String::new))
        {
            match self.document(&format!("{api}{rest}")).await {
                Err(error) if error.0.code != ErrorCode::NotFound => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        let mut items = Vec::<TreeItem>::new();
        let mut next = Some(format!("{api}/tree/{commit}?{}", WHOLE_TREE[0]));
        while let Some(target) = next {
            let page = self.document(&target).await?;
            items.extend(serde_json::from_slice::<Vec<TreeItem>>(page.body()).map_err(|_| invalid(&target))?);
            next = next_page(page.headers());
        }
        selection.extend(include.iter().cloned().chain(include.is_empty().then(|| "*".to_owned())));
        items.retain(|item| {
            item.file_size().is_some() && selection.iter().any(|pattern| matches_glob(pattern, &item.path))
        });
        if let Some(unused) =
            include.iter().find(|pattern| !items.iter().any(|item| matches_glob(pattern, &item.path)))
        {
            return Err(ApiError::new(
                ErrorCode::NotFound,
                format!("no file of {} matches {unused:?}", self.reference),
            ));
        }
        if let Some(huge) = items.iter().find(|item| item.file_size() > Some(MAX_PLAIN)) {
            let error = ApiError::new(
                ErrorCode::Refused,
                format!("{} has more than 50 GB, so clients fetch it past the mirror", huge.path),
            );
            return Err(error.with_hint("choose the other files with --include"));
        }
        let file = |item: &TreeItem| {
            let path = item.path.split('/').map(escape).collect::<Vec<_>>().join("/");
            (
                self.reads.target(&format!("{repository}/resolve/{commit}/{path}")),
                item.file_size().unwrap_or(0),
            )
        };
        Ok(WarmPlan { files: items.iter().map(file).collect(), version: commit, selection })
    }

    fn check_space(&self, files: &[(String, u64)]) -> Result<()> {
        let cache = &self.reads.handler.cache;
        let new = || files.iter().filter(|(target, _)| self.pinned(target).is_none()).map(|(_, size)| *size);
        let size = new().fold(0, u64::saturating_add);
        if size <= cache.max_together() && new().all(|size| size <= cache.max_body(true)) {
            return Ok(());
        }
        let [size, space] = [size, cache.space.load(Relaxed)].map(ByteCount::new);
        let error = ApiError::new(
            ErrorCode::Storage,
            format!("{} has {size}, too much for the {space} that are not pinned", self.reference),
        );
        Err(error.with_hint("raise capacity, so that twice its size is free of pins"))
    }

    /// Returns the target that a pointer names, and any other as it is.
    async fn content_of(&self, target: String) -> Result<String> {
        if self.reads.mirror.classify(&target).is_none_or(|resource| resource.class != Class::Pointer) {
            return Ok(target);
        }
        let pointer = self.document(&target).await?;
        Ok(self.reads.target(text(pointer.headers(), TARGET).ok_or_else(|| invalid(&target))?))
    }

    async fn document(&self, target: &str) -> Result<Response<Bytes>> {
        let response =
            collect(self.open(target).await?).await.map_err(|failure| self.error(target, &failure))?;
        if self.reads.mirror.kind.is_redacted(response.body()) {
            return Err(self.error(target, &Failure::Status(StatusCode::FORBIDDEN)));
        }
        self.keep(target).await?;
        Ok(response)
    }

    async fn fetch(&self, target: String, size: u64, total: u64) -> Result<()> {
        let mut chunks = self.open(&target).await?.into_body().into_data_stream();
        let mut left = size;
        while let Some(data) =
            chunks.try_next().await.map_err(|_| self.error(&target, &Failure::WrongLength))?
        {
            let count = ByteCount::of(&data).get();
            left = left.checked_sub(count).ok_or_else(|| self.error(&target, &Failure::WrongLength))?;
            self.progress.report(
                "transfer",
                self.received.fetch_add(count, Relaxed).saturating_add(count),
                Some(total),
            );
        }
        self.keep(&target).await
    }

    /// Requests a target. The origin must confirm a name that can move.
    async fn open(&self, target: &str) -> Result<Response<Body>> {
        let mut request = self.reads.prepare(target, Method::GET, &[]).map_err(|_| invalid(target))?;
        let (result, trace) = if self.is_fixed(target) {
            self.reads.forget_if_evicted(target).await;
            Box::pin(self.reads.send(request)).await
        } else {
            request.headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("max-age=0"));
            request.facts = pop_server::RequestFacts::of(&request.headers);
            request.traits = RequestTraits::of(&request.headers, request.facts);
            request.awaits_origin = true;
            self.reads.send_to_cache(request).await
        };
        match result {
            Ok(response) if response.status() != StatusCode::OK => {
                Err(self.error(target, &Failure::Status(response.status())))
            }
            Ok(response) => {
                if trace.staleness == Staleness::OriginFailed {
                    self.progress
                        .note("resolve", format!("the origin fails, so {target} is the last known one"));
                }
                Ok(response)
            }
            Err(failure) => Err(self.error(target, &failure)),
        }
    }

    /// Waits until the response for a target is in the store, and protects it.
    async fn keep(&self, target: &str) -> Result<()> {
        let cache = &self.reads.handler.cache;
        let request = self.reads.prepare(target, Method::GET, &[]).map_err(|_| invalid(target))?;
        for _ in 0..COMMIT_POLLS {
            let now = cache.records.now();
            let Some(entry) = self.pinned(target).or(self.reads.cached(&request).await) else { break };
            let Some(roots) = entry.parts.committed_roots() else {
                tokio::time::sleep(COMMIT_POLL).await;
                continue;
            };
            let store = cache.store.clone();
            let protect = move || {
                roots
                    .iter()
                    .map(|root| {
                        let guard = store.protect(root);
                        matches!(store.ref_meta(root), Ok(Some(_))).then_some(guard)
                    })
                    .collect::<Option<Vec<_>>>()
            };
            let Some(guards) = cache.pool.run(protect).await? else { break };
            // Another repository can have fetched a layer first.
            let Some(entry) = entry.copy_for(target, now) else { break };
            if self.memory.fetch_add(entry.memory, Relaxed) > MAX_MEMORY {
                return Err(too_many_files());
            }
            self.guards.lock().extend(guards);
            self.entries.lock().push(entry);
            return Ok(());
        }
        let why = cache
            .flights
            .explain(&request.key)
            .unwrap_or_else(|| "it was evicted or purged meanwhile".to_owned());
        Err(ApiError::new(ErrorCode::Storage, format!("cannot store {target}: {why}"))
            .with_hint("check capacity and `pop doctor`, then repeat the command"))
    }

    fn pinned(&self, target: &str) -> Option<Arc<Entry>> {
        self.reads
            .pinned(&self.reads.prepare(target, Method::GET, &[]).ok()?)
            .filter(|_| self.is_fixed(target))
    }

    fn is_fixed(&self, target: &str) -> bool {
        self.reads.mirror.classify(target).is_some_and(|resource| resource.is_fixed)
    }

    fn error(&self, target: &str, failure: &Failure) -> ApiError {
        let path = crate::key::without_query(target);
        if matches!(failure, Failure::Status(status) if matches!(status.as_u16(), 401 | 403 | 404)) {
            return ApiError::new(
                ErrorCode::NotFound,
                format!("the origin of {} lacks or refuses {path}", self.reference),
            )
            .with_hint(
                "check the name; what is private or gated needs --origin-login-file and --private-repository",
            );
        }
        let cause = self
            .reads
            .handler
            .zone
            .state
            .last_error
            .lock()
            .as_ref()
            .map_or_else(|| failure.to_string(), |error| error.message.clone());
        ApiError::new(ErrorCode::TimedOut, format!("cannot fetch {path}: {cause}"))
            .with_hint("repeat the command; the complete files stay")
    }
}

fn invalid(target: &str) -> ApiError {
    ApiError::new(ErrorCode::BadInput, format!("{target} is no manifest or list that a mirror can follow"))
}
