//! Replaces the response with a script by its difference from the one that the browser has.
//!
//! The ordinary response comes first, so filters, conditions and the origin decide as always. In any doubt, it is sent as it is.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Response, StatusCode, Uri, header};
use pop_dag::Buf;
use pop_dag::hash::Digest;
use pop_server::dictionary::{
    self, AvailableDictionary, Differences, EncodedFile, PlainHashes, StoredDictionary, USE_AS_DICTIONARY,
};
use pop_server::{Encoding, HandlerContext, HttpError, RareField, Route, Storable, Target, Visitor, headers};
use pop_units::ByteCount;
use tokio::time::{sleep, timeout};

use super::site;
use crate::content::zone_offers::Candidate;
use crate::response::stored::ZoneFiles;
use crate::state::GatewayState;

/// How long a request waits for a new difference, and before that for a zone to store the file. An application at home may have
/// only this one visitor.
const WAIT: Duration = Duration::from_secs(1);
/// How often it looks for that file.
const STORE_CHECK: Duration = Duration::from_millis(25);

/// A request that names a dictionary which its visitor may read.
pub(super) struct DifferenceRequest {
    differences: Arc<Differences>,
    available: AvailableDictionary,
    head: Parts,
}

/// A stored file whose hash is confirmed.
enum FoundFile {
    Unread(StoredDictionary),
    Read(EncodedFile),
}

/// The lookup of stored files for one request.
struct Search<'a> {
    request: &'a DifferenceRequest,
    state: &'a Arc<GatewayState>,
    route: &'a Route,
    visitor: &'a Visitor,
}

/// Offers the response of a zone if it is fit for that, and its owner has not removed the header.
pub(super) fn consider(
    state: &GatewayState,
    route: &Route,
    visitor: &Visitor,
    url: &Uri,
    response: &mut Response<Body>,
) -> Option<Candidate> {
    let Target::Handler(handler) = &route.target else { return None };
    let mut own = HeaderMap::from_iter([(USE_AS_DICTIONARY, HeaderValue::from_static(""))]);
    handler.set_owner_headers(url.path(), &mut own);
    let is_wanted = state.differences.is_some() && own.contains_key(USE_AS_DICTIONARY);
    is_wanted.then(|| state.zone_offers.consider(visitor.host_name(), url, response))?
}

impl DifferenceRequest {
    /// Returns `None` unless the old file has the route and the access entries of the new one. The filters have passed the request.
    pub(super) fn new(
        state: &GatewayState,
        route: &Route,
        visitor: &Visitor,
        head: &Parts,
    ) -> Option<Box<Self>> {
        let available =
            visitor.facts.may_have(RareField::Dictionary).then(|| AvailableDictionary::of(head))??;
        let old = available.url.path();
        let new = head.uri.path();
        let is_alike = (matches!(route.target, Target::Site(_)) || route.offers_dictionaries())
            && state.router.route(visitor.host_name(), old)?.has_target_of(route)
            && route.settings.guards().all(|guard| guard.treats_alike(old, new));
        let differences = state.differences.clone().filter(|_| is_alike)?;
        Some(Box::new(Self { differences, available, head: head.clone() }))
    }

    /// Returns the difference if there is one that saves a tenth, or else the ordinary response. `candidate` is the result of
    /// [`consider`]. Cancel safe.
    pub(super) async fn respond(
        self: Box<Self>,
        state: &Arc<GatewayState>,
        route: &Route,
        visitor: &Visitor,
        candidate: Option<Candidate>,
        ordinary: Response<Body>,
    ) -> Response<Body> {
        let is_offered_by_site = matches!(route.target, Target::Site(_))
            && ordinary.status() == StatusCode::OK
            && ordinary.headers().get(USE_AS_DICTIONARY) == dictionary::offer(&self.head.uri).as_ref();
        let size =
            headers::content_length(ordinary.headers()).filter(|_| is_offered_by_site || candidate.is_some());
        let Some((size, encoding)) = size.zip(Encoding::of(ordinary.headers())) else { return ordinary };
        let count = |missed: u64, saved: ByteCount| {
            route.counters.iter().for_each(|counters| counters.count_difference(missed, saved));
        };
        let search = Search { request: &self, state, route, visitor };
        let Some(old) = search.find(&self.available.url, self.available.hash).await else {
            count(1, ByteCount::ZERO);
            return ordinary;
        };
        let (mut head, body) = ordinary.into_parts();
        let new = match self.differences.read(body, size).await {
            Ok(Some(data)) => EncodedFile { encoding, data },
            Ok(None) => {
                return HttpError::new(StatusCode::BAD_GATEWAY, "cannot read the file").into_response();
            }
            Err(body) => return Response::from_parts(head, body),
        };
        // A response that may be personal must not be compressed: its size would reveal parts of it.
        let is_public = head.extensions.get() != Some(&Storable::Unconfirmed)
            || timeout(WAIT, search.wait_until_stored(&new)).await.is_ok_and(|found| found.is_some());
        let difference =
            if is_public { timeout(WAIT, self.difference(old, &new)).await.ok().flatten() } else { None };
        let Some(difference) = difference.filter(|body| dictionary::is_worthwhile(ByteCount::of(body), size))
        else {
            return Response::from_parts(head, new.data.into());
        };
        // Only the next version of the browser's file has so much in common with it.
        let least = size.get() / if encoding == Encoding::Identity { 8 } else { 2 };
        if let Some(candidate) = candidate.filter(|_| ByteCount::of(&difference).get() < least) {
            state.zone_offers.offer(&candidate, &mut head.headers);
        }
        count(0, size.saturating_sub(ByteCount::of(&difference)));
        mark_as_difference(&mut head.headers, difference.len());
        Response::from_parts(head, difference.into())
    }

    async fn read(
        &self,
        StoredDictionary { encoding, size, body, .. }: StoredDictionary,
    ) -> Option<EncodedFile> {
        Some(EncodedFile { encoding, data: self.differences.read(body, size).await.ok()?? })
    }

    async fn difference(&self, old: FoundFile, new: &EncodedFile) -> Option<Buf> {
        let hashes = (self.available.hash, self.differences.hash(new, None).await?.whole);
        if let Some(made) = self.differences.find(hashes) {
            return made;
        }
        let old = match old {
            FoundFile::Unread(stored) => self.read(stored).await?,
            FoundFile::Read(file) => file,
        };
        self.differences.make(hashes, [old, new.clone()]).await
    }
}

impl Search<'_> {
    /// Returns the stored file that has a URL and a hash. It is looked up for each request, because its owner can withdraw it.
    async fn find(&self, url: &Uri, hash: Digest) -> Option<FoundFile> {
        let Self { request, state, route, visitor } = *self;
        let mut head = request.head.clone();
        head.uri = url.clone();
        let candidates = match &route.target {
            Target::Site(served) => site::stored_dictionaries(state, served, visitor, &head).await,
            Target::Handler(handler) => {
                let files = Arc::new(ZoneFiles { state: Arc::clone(state), spans: None });
                state.filters.access.hide_tokens(&mut head.headers, visitor.facts);
                let context = HandlerContext { visitor: visitor.clone(), files };
                Vec::from_iter(handler.stored_dictionary(head, context).await)
            }
            Target::Refusal(_) | Target::Gateway => Vec::new(),
        };
        let is_wanted = |PlainHashes { whole, first_leaf }| {
            let is_withheld =
                matches!(&route.target, Target::Handler(handler) if handler.withholds(&first_leaf));
            whole == hash && !is_withheld && state.lists.check_block(&first_leaf, &[]).is_ok()
        };
        for stored in candidates {
            let id = stored.id;
            match request.differences.known_hash(&id) {
                Some(known) if known.is_some_and(is_wanted) => return Some(FoundFile::Unread(stored)),
                Some(_) => {}
                None => {
                    let Some(file) = request.read(stored).await else { continue };
                    if request.differences.hash(&file, Some(id)).await.is_some_and(is_wanted) {
                        return Some(FoundFile::Read(file));
                    }
                }
            }
        }
        None
    }

    /// Waits until the zone has stored the same bytes for all clients.
    async fn wait_until_stored(&self, file: &EncodedFile) -> Option<()> {
        let hash = self.request.differences.hash(file, None).await?.whole;
        while self.find(&self.request.head.uri, hash).await.is_none() {
            sleep(STORE_CHECK).await;
        }
        Some(())
    }
}

/// Changes the headers of a file to those of a difference. Its tag is the weak one of the file, so a revalidation gets 304, and no
/// range is joined with it. It is private, because some proxies ignore `Vary`.
fn mark_as_difference(response: &mut HeaderMap, length: usize) {
    response.insert(header::CONTENT_ENCODING, HeaderValue::from_static("dcb"));
    response.insert(header::CONTENT_LENGTH, length.into());
    for name in ["accept-ranges", "content-digest", "content-md5", "digest", "repr-digest"] {
        response.remove(name);
    }
    let strong = response.get(header::ETAG).map(HeaderValue::as_bytes).filter(|tag| !tag.starts_with(b"W/"));
    let weak = strong.and_then(|tag| HeaderValue::try_from([b"W/", tag].concat()).ok());
    if let Some(tag) = weak {
        response.insert(header::ETAG, tag);
    }
    ["Accept-Encoding", "Available-Dictionary"].iter().for_each(|name| headers::add_vary(response, name));
    pop_server::make_private(response);
}
