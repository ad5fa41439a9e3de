//! Replaces the response with a script by its difference from the one that the browser has.
//!
//! The ordinary response comes first, so filters, conditions and the origin decide as always. In any doubt, it is sent as it is.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use pop_dag::Buf;
use pop_server::dictionary::{
    self, AvailableDictionary, Differences, Effort, EncodedFile, StoredDictionary, USE_AS_DICTIONARY,
};
use pop_server::{Encoding, HandlerContext, HttpError, Relayed, Route, Target, Visitor, headers};
use pop_units::ByteCount;

use super::site;
use crate::response::stored::ZoneFiles;
use crate::state::GatewayState;

/// How long a request waits for a new difference. An application at home may have only this one visitor.
const WAIT: Duration = Duration::from_secs(1);

/// A request that names a dictionary which its visitor may read.
pub(super) struct DifferenceRequest {
    differences: Arc<Differences>,
    available: AvailableDictionary,
    /// The head for the old file.
    old_head: Parts,
    /// What the ordinary response has if this node has offered it.
    offer: HeaderValue,
}

/// The old file, once its hash is confirmed.
enum OldFile {
    Unread(StoredDictionary),
    Read(EncodedFile),
}

impl DifferenceRequest {
    /// Returns `None` unless the old file has the route and the access entries of the new one. The filters have passed the request.
    pub(super) fn new(
        state: &GatewayState,
        route: &Route,
        visitor: &Visitor,
        head: &Parts,
    ) -> Option<Box<Self>> {
        let available = AvailableDictionary::of(head)?;
        let (old, new) = (available.url.path(), head.uri.path());
        let is_alike = (matches!(route.target, Target::Site(_)) || route.offers_dictionaries())
            && state.router.route(visitor.host_name(), old)?.has_target_of(route)
            && route.settings.guards().all(|guard| guard.treats_alike(old, new));
        let differences = state.differences.clone().filter(|_| is_alike)?;
        let mut old_head = head.clone();
        old_head.uri = available.url.clone();
        Some(Box::new(Self { differences, available, old_head, offer: dictionary::offer(&head.uri)? }))
    }

    /// Returns the difference if there is one that saves a tenth, or else the ordinary response. Cancel safe.
    pub(super) async fn respond(
        self: Box<Self>,
        state: &Arc<GatewayState>,
        route: &Route,
        visitor: &Visitor,
        ordinary: Response<Body>,
    ) -> Response<Body> {
        let is_offered = ordinary.status() == StatusCode::OK
            && ordinary.headers().get(USE_AS_DICTIONARY) == Some(&self.offer)
            && ordinary.extensions().get::<Relayed>().is_none();
        let size = headers::content_length(ordinary.headers()).filter(|_| is_offered);
        let Some((size, encoding)) = size.zip(Encoding::of(ordinary.headers())) else { return ordinary };
        let count = |missed: u64, saved: ByteCount| {
            route.counters.iter().for_each(|counters| counters.count_difference(missed, saved));
        };
        let Some(old) = self.find_old(state, route, visitor).await else {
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
        let difference = tokio::time::timeout(WAIT, self.difference(old, &new)).await.ok().flatten();
        let Some(difference) = difference.filter(|body| dictionary::is_worthwhile(ByteCount::of(body), size))
        else {
            return Response::from_parts(head, new.data.into());
        };
        count(0, size.saturating_sub(ByteCount::of(&difference)));
        mark_as_difference(&mut head.headers, difference.len());
        Response::from_parts(head, difference.into())
    }

    /// Returns the stored file that has the URL and the hash of the dictionary. It is looked up for each request, because its owner
    /// can withdraw it.
    async fn find_old(&self, state: &Arc<GatewayState>, route: &Route, visitor: &Visitor) -> Option<OldFile> {
        let candidates = match &route.target {
            Target::Site(served) => site::stored_dictionaries(state, served, visitor, &self.old_head).await,
            Target::Handler(handler) => {
                let files = Arc::new(ZoneFiles { state: Arc::clone(state), spans: None });
                let mut head = self.old_head.clone();
                state.filters.access.hide_tokens(&mut head.headers);
                let context = HandlerContext { visitor: visitor.clone(), files };
                Vec::from_iter(handler.stored_dictionary(head, context).await)
            }
            Target::Refusal(_) | Target::Gateway => Vec::new(),
        };
        let wanted = Some(self.available.hash);
        for stored in candidates {
            let id = stored.id;
            match self.differences.known_hash(&id) {
                Some(hash) if hash == wanted => return Some(OldFile::Unread(stored)),
                Some(_) => {}
                None => {
                    let Some(file) = self.read(stored).await else { continue };
                    if self.differences.hash(&file, Some(id)).await == wanted {
                        return Some(OldFile::Read(file));
                    }
                }
            }
        }
        None
    }

    async fn read(
        &self,
        StoredDictionary { encoding, size, body, .. }: StoredDictionary,
    ) -> Option<EncodedFile> {
        Some(EncodedFile { encoding, data: self.differences.read(body, size).await.ok()?? })
    }

    async fn difference(&self, old: OldFile, new: &EncodedFile) -> Option<Buf> {
        let hashes = (self.available.hash, self.differences.hash(new, None).await?);
        if let Some(made) = self.differences.find(hashes) {
            return made;
        }
        let old = match old {
            OldFile::Unread(stored) => self.read(stored).await?,
            OldFile::Read(file) => file,
        };
        self.differences.make(hashes, [old, new.clone()], Effort::Quick).await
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
    response.extend(weak.map(|tag| (header::ETAG, tag)));
    ["Accept-Encoding", "Available-Dictionary"].iter().for_each(|name| headers::add_vary(response, name));
    pop_server::make_private(response);
}
