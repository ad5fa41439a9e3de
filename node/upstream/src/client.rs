//! HTTP requests to gateways and indexes: redirects, timeouts, limits, and the checks of response headers.

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pop_dag::{Buf, Cid, MAX_BLOCK, Scope};
use pop_http::client::parse_retry_after;
use pop_task::limiter::{Meter, RemoteEndpoint, Shaper};
use reqwest::header::{
    ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER,
};
use reqwest::{Client, RequestBuilder, Response, Url, redirect};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use crate::base_url::{is_loopback, is_private};
use crate::body::{BodySender, Encoding, StallTimeout};
use crate::resolvers::{LocalResolver, PublicResolver};
use crate::{BaseUrl, BlockSample, GatewayError};

/// Maximum number of concurrent requests of all fetches. Further requests wait.
const MAX_REQUESTS: usize = 64;
/// Maximum number of redirects. A gateway may redirect to a subdomain for the CID, and that one to HTTPS.
const MAX_REDIRECTS: usize = 5;
/// The timeout for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of a JSON response in bytes. Indexes return at most 100 records, unless they stream them.
const MAX_JSON: usize = 1 << 20;

/// The content type of indexes.
const JSON: &str = "application/json";
/// The content type of DNS over HTTPS.
const DNS_MESSAGE: &str = "application/dns-message";
/// The content type of blocks.
const RAW: &str = "application/vnd.ipld.raw";
/// The content type of indexes that send one record in each line, as soon as they have found it.
const NDJSON: &str = "application/x-ndjson";
/// The content type of IPNS records.
const IPNS_RECORD: &str = "application/vnd.ipfs.ipns-record";
/// The size limit of an IPNS record, from its specification.
const MAX_IPNS_RECORD: usize = 10 << 10;
/// The value of the `Accept` header for the records of indexes.
const ACCEPT_RECORDS: &str = "application/x-ndjson, application/json";
/// The value of the `Accept` header for CARs.
const ACCEPT_CAR: &str = "application/vnd.ipld.car; version=1; order=dfs; dups=n";

/// The time limits of a request to a gateway or index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestTimeouts {
    /// The time until the response headers arrive.
    pub(crate) answer: Duration,
    /// The time without data.
    pub(crate) stall: Duration,
}

/// The HTTP client for gateways and indexes. Clones share its connections and limits.
#[derive(Clone, Debug)]
pub(crate) struct HttpClient {
    /// The client that uses the proxy from the environment, if there is one.
    public: Client,
    /// The client for gateways on this machine, which a proxy cannot reach.
    local: Client,
    /// The client for gateways that strangers name. It uses no proxy, so that it can check the addresses after DNS.
    checked: Client,
    permits: Arc<Semaphore>,
    /// The shaper that counts and limits downloads.
    shaper: Shaper,
    /// The header `CDN-Loop` of the requests.
    cdn_loop: Option<HeaderValue>,
    on_data: Option<OnData>,
}

/// A function that is called when bytes of blocks arrive.
#[derive(Clone)]
struct OnData(Arc<dyn Fn() + Send + Sync>);

impl fmt::Debug for OnData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnData")
    }
}

/// A response of a gateway or index with status 200 and the requested content type.
pub(crate) struct GatewayResponse {
    response: Response,
    encoding: Encoding,
    stall: StallTimeout,
    limit: Duration,
    /// `None` for gateways on this machine.
    meter: Option<Meter>,
    /// `None` for indexes.
    on_data: Option<OnData>,
    _permit: OwnedSemaphorePermit,
}

/// The reason why a redirect is not followed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum RedirectError {
    #[error("more than {MAX_REDIRECTS} redirects")]
    TooMany,
    #[error("from HTTPS to {0}")]
    NotHttps(Url),
    #[error("from a public address to {0}")]
    Private(Url),
}

impl HttpClient {
    /// Creates a client.
    ///
    /// # Errors
    /// The TLS configuration of the system cannot be used.
    pub(crate) fn new(shaper: Shaper) -> Result<Self, reqwest::Error> {
        let builder = || {
            let policy =
                redirect::Policy::custom(|attempt| match check_redirect(attempt.previous(), attempt.url()) {
                    Ok(()) => attempt.follow(),
                    Err(error) => attempt.error(error),
                });
            let agent = concat!("pop/", env!("CARGO_PKG_VERSION"));
            pop_http::client::builder().user_agent(agent).connect_timeout(CONNECT_TIMEOUT).redirect(policy)
        };
        Ok(Self {
            public: builder().build()?,
            local: builder().no_proxy().dns_resolver(LocalResolver).build()?,
            checked: builder().no_proxy().dns_resolver(PublicResolver).build()?,
            permits: Arc::new(Semaphore::new(MAX_REQUESTS)),
            shaper,
            cdn_loop: None,
            on_data: None,
        })
    }

    /// Returns a client that sends `servers` in the `CDN-Loop` header: the names of the servers that have forwarded the
    /// request.
    pub(crate) fn with_cdn_loop(&self, servers: &str) -> Self {
        Self { cdn_loop: HeaderValue::from_bytes(servers.as_bytes()).ok(), ..self.clone() }
    }

    /// Returns a client that calls `on_data` when a part of a CAR or of a block arrives.
    pub(crate) fn with_activity(&self, on_data: Arc<dyn Fn() + Send + Sync>) -> Self {
        Self { on_data: Some(OnData(on_data)), ..self.clone() }
    }

    /// Returns a client that resolves names only to public addresses.
    pub(crate) fn for_strangers(&self) -> Self {
        Self { public: self.checked.clone(), local: self.checked.clone(), ..self.clone() }
    }

    /// Sends a DNS query over HTTPS (RFC 8484), and returns the response.
    pub(crate) async fn query_dns(
        &self,
        url: Url,
        query: Vec<u8>,
        timeout: Duration,
    ) -> Result<Buf, GatewayError> {
        let request = self.client_for(&url).post(url).header(CONTENT_TYPE, DNS_MESSAGE).body(query);
        self.request_json(request, DNS_MESSAGE, timeout)
            .await?
            .read_body(MAX_JSON)
            .await?
            .ok_or_else(too_long)
    }

    /// Requests a CAR with the blocks of `scope`.
    pub(crate) async fn request_car(
        &self,
        gateway: &BaseUrl,
        cid: &Cid,
        scope: &Scope,
        timeouts: RequestTimeouts,
    ) -> Result<GatewayResponse, GatewayError> {
        self.send(self.get(gateway.car_url(cid, scope)), ACCEPT_CAR, timeouts).await
    }

    /// Requests a block and returns its data, which is not verified, with its compression.
    pub(crate) async fn request_block(
        &self,
        gateway: &BaseUrl,
        cid: Cid,
        timeouts: RequestTimeouts,
    ) -> Result<(Buf, Encoding), GatewayError> {
        let answer = self.send(self.get(gateway.block_url(&cid)), RAW, timeouts).await?;
        let encoding = answer.encoding;
        let data = answer.read_body(MAX_BLOCK.as_usize()).await?.ok_or(GatewayError::WrongBlock { cid })?;
        Ok((data, encoding))
    }

    /// Requests a part of a block as a script of another origin would, and compares it. The caller limits the time.
    pub(crate) async fn check_sample(
        &self,
        gateway: &BaseUrl,
        sample: &BlockSample,
    ) -> Result<(), GatewayError> {
        let BlockSample { cid, start, bytes } = sample;
        let url = gateway.block_url(cid);
        let range = format!("bytes={start}-{}", (start + bytes.len()).saturating_sub(1));
        let mut response =
            self.get(url.clone()).header("range", range).send().await.map_err(request_error)?;
        if *response.url() != url {
            return Err(GatewayError::Redirect("browsers follow no redirect of a volunteer".into()));
        }
        match response.status().as_u16() {
            206 => {}
            status @ (404 | 410) => return Err(GatewayError::NotFound { status }),
            status => return Err(GatewayError::Status { status }),
        }
        if response.headers().get("access-control-allow-origin").is_none_or(|origin| origin != "*") {
            return Err(GatewayError::Rejected("it does not allow other origins".to_owned()));
        }
        let mut rest = &bytes[..];
        let interrupted = |error: reqwest::Error| GatewayError::Interrupted(error.without_url().into());
        while let Some(piece) = response.chunk().await.map_err(interrupted)? {
            rest = rest.strip_prefix(&piece[..]).ok_or(GatewayError::WrongBlock { cid: *cid })?;
        }
        if rest.is_empty() { Ok(()) } else { Err(GatewayError::WrongBlock { cid: *cid }) }
    }

    /// Sends a GET request to an index. If the response is NDJSON, passes its lines to `on_lines` as they arrive, and
    /// returns `None`. Otherwise returns the JSON document.
    pub(crate) async fn get_records(
        &self,
        url: Url,
        timeout: Duration,
        mut on_lines: impl FnMut(&[u8]),
    ) -> Result<Option<Buf>, GatewayError> {
        let mut answer = self.request_json(self.get(url), ACCEPT_RECORDS, timeout).await?;
        if !content_type(answer.response.headers()).eq_ignore_ascii_case(NDJSON) {
            return answer.read_body(MAX_JSON).await?.ok_or_else(too_long).map(Some);
        }
        let (mut line, mut allowed) = (Vec::new(), MAX_JSON);
        while let Some(piece) = answer.next_chunk().await? {
            allowed = allowed.checked_sub(piece.len()).ok_or_else(too_long)?;
            line.extend_from_slice(&piece);
            if let Some(rest) = piece.iter().rev().position(|byte| *byte == b'\n') {
                on_lines(line.drain(..line.len() - rest).as_slice());
            }
        }
        on_lines(&line);
        Ok(None)
    }

    /// Sends a POST request with a JSON body, and returns the JSON response.
    pub(crate) async fn post_json(
        &self,
        url: Url,
        body: &serde_json::Value,
        timeout: Duration,
    ) -> Result<Buf, GatewayError> {
        let answer = self.request_json(self.client_for(&url).post(url).json(body), JSON, timeout).await?;
        answer.read_body(MAX_JSON).await?.ok_or_else(too_long)
    }

    /// Requests an IPNS record. An index without one answers with 404, or with another content type (IPIP-0513).
    pub(crate) async fn get_name(
        &self,
        url: Url,
        timeout: Duration,
    ) -> Result<Option<Vec<u8>>, GatewayError> {
        let answer = match self.request_json(self.get(url), IPNS_RECORD, timeout).await {
            Err(GatewayError::NotFound { .. } | GatewayError::ContentType { .. }) => return Ok(None),
            answer => answer?,
        };
        let too_long =
            || GatewayError::Rejected(format!("the record is longer than {MAX_IPNS_RECORD} bytes"));
        let record = answer.read_body(MAX_IPNS_RECORD).await?.ok_or_else(too_long)?;
        Ok((!record.is_empty()).then(|| record.to_vec()))
    }

    /// Sends an IPNS record with a PUT request.
    pub(crate) async fn put_name(
        &self,
        url: Url,
        record: Vec<u8>,
        timeout: Duration,
    ) -> Result<(), GatewayError> {
        let request = self.client_for(&url).put(url.clone()).header(CONTENT_TYPE, IPNS_RECORD).body(record);
        let answer = self.request_json(request, "text/plain, application/json", timeout).await?;
        // Most redirects turn the request into a GET, whose success says nothing.
        if *answer.response.url() == url {
            Ok(())
        } else {
            Err(GatewayError::Redirect("a PUT was redirected".into()))
        }
    }

    /// Sends a request to an index, whose response must be uncompressed.
    async fn request_json(
        &self,
        request: RequestBuilder,
        accept: &'static str,
        timeout: Duration,
    ) -> Result<GatewayResponse, GatewayError> {
        let answer = self.send(request, accept, RequestTimeouts { answer: timeout, stall: timeout }).await?;
        if answer.encoding != Encoding::Identity {
            return Err(GatewayError::Encoding("gzip".to_owned()));
        }
        Ok(GatewayResponse { on_data: None, ..answer })
    }

    /// Returns the HTTP client to use for a URL.
    fn client_for(&self, url: &Url) -> &Client {
        if is_loopback(url) { &self.local } else { &self.public }
    }

    /// Creates a GET request.
    fn get(&self, url: Url) -> RequestBuilder {
        self.client_for(&url).get(url)
    }

    /// Sends a request to a gateway or index and checks the response headers. The response must have one of the
    /// content types in `accept`.
    async fn send(
        &self,
        request: RequestBuilder,
        accept: &'static str,
        timeouts: RequestTimeouts,
    ) -> Result<GatewayResponse, GatewayError> {
        let permit = Arc::clone(&self.permits).acquire_owned().await.expect("the semaphore is never closed");
        // Blocks rarely get smaller, so compression would only cost time.
        let mut request = request.header(ACCEPT, accept).header(ACCEPT_ENCODING, "identity");
        if let Some(servers) = &self.cdn_loop {
            request = request.header("cdn-loop", servers);
        }
        let response = match timeout(timeouts.answer, request.send()).await {
            Err(_) => return Err(GatewayError::Stalled(timeouts.answer)),
            Ok(Err(error)) => return Err(request_error(error)),
            Ok(Ok(response)) => response,
        };
        let status = response.status().as_u16();
        let encoding = check_headers(status, response.headers(), accept, SystemTime::now())?;
        let stall = StallTimeout::new(timeouts.stall);
        let is_remote = !is_loopback(response.url());
        let host = response.url().host_str().unwrap_or_default().to_owned();
        let meter = is_remote.then(|| self.shaper.meter(RemoteEndpoint::Server(host)));
        let on_data = self.on_data.clone();
        Ok(GatewayResponse {
            response,
            encoding,
            stall,
            limit: timeouts.stall,
            meter,
            on_data,
            _permit: permit,
        })
    }
}

impl GatewayResponse {
    /// Returns the compression of the body.
    pub(crate) const fn encoding(&self) -> Encoding {
        self.encoding
    }

    /// Returns the next chunk of the body, or `None` at the end.
    async fn next_chunk(&mut self) -> Result<Option<Buf>, GatewayError> {
        let begun = Instant::now();
        match timeout(self.stall.remaining(), self.response.chunk()).await {
            Err(_) => Err(GatewayError::Stalled(self.limit)),
            Ok(Err(error)) => Err(GatewayError::Interrupted(error.without_url().into())),
            Ok(Ok(None)) => Ok(None),
            Ok(Ok(Some(piece))) => {
                self.stall.record_data(piece.len(), begun.elapsed());
                if let Some(OnData(on_data)) = &self.on_data {
                    on_data();
                }
                if let Some(meter) = &self.meter {
                    let received = meter.receive(piece.len()).await;
                    received.map_err(|error| GatewayError::Interrupted(error.into()))?;
                }
                Ok(Some(piece))
            }
        }
    }

    /// Reads the whole response body, or returns `None` if it has more than `limit` bytes.
    async fn read_body(mut self, limit: usize) -> Result<Option<Buf>, GatewayError> {
        let mut data = Vec::new();
        while let Some(piece) = self.next_chunk().await? {
            if data.len().saturating_add(piece.len()) > limit {
                return Ok(None);
            }
            data.extend_from_slice(&piece);
        }
        Ok(Some(data.into()))
    }

    /// Sends the response body to a reader until the body ends or the reader is dropped.
    pub(crate) async fn forward_body(mut self, reader: BodySender) -> Result<(), GatewayError> {
        loop {
            let piece = tokio::select! {
                biased;
                () = reader.wait_until_closed() => return Ok(()),
                piece = self.next_chunk() => piece?,
            };
            match piece {
                Some(piece) => reader.send_data(piece).await,
                None => {
                    reader.end().await;
                    return Ok(());
                }
            }
        }
    }
}

/// Returns the error for a response of an index that exceeds [`MAX_JSON`].
fn too_long() -> GatewayError {
    GatewayError::Rejected(format!("the response is longer than {MAX_JSON} bytes"))
}

/// Converts an error that occurred before the response headers arrived.
fn request_error(error: reqwest::Error) -> GatewayError {
    let mut source = error.source();
    while let Some(cause) = source {
        if let Some(redirect) = cause.downcast_ref::<RedirectError>() {
            return GatewayError::Redirect(redirect.clone().into());
        }
        source = cause.source();
    }
    let is_connect = error.is_connect();
    let error = Box::new(error.without_url());
    if is_connect { GatewayError::Unreachable(error) } else { GatewayError::Interrupted(error) }
}

/// Checks whether a redirect may be followed. `previous` are the URLs that have been requested so far.
///
/// A public gateway must not make this node send requests to its own network.
fn check_redirect(previous: &[Url], next: &Url) -> Result<(), RedirectError> {
    if previous.len() > MAX_REDIRECTS {
        return Err(RedirectError::TooMany);
    }
    let Some(last) = previous.last() else { return Ok(()) };
    if last.scheme() == "https" && next.scheme() != "https" {
        return Err(RedirectError::NotHttps(next.clone()));
    }
    if is_private(next) && !is_private(last) {
        return Err(RedirectError::Private(next.clone()));
    }
    Ok(())
}

/// Checks the status and the headers of a response, and returns the compression of its body.
fn check_headers(
    status: u16,
    headers: &HeaderMap,
    accept: &'static str,
    now: SystemTime,
) -> Result<Encoding, GatewayError> {
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok()).map(str::trim);
    match status {
        200 => {}
        // 508: the gateway would ask this node for the content.
        404 | 410 | 412 | 508 => return Err(GatewayError::NotFound { status }),
        504 => return Err(GatewayError::NotFoundInTime { status }),
        429 | 503 => {
            let retry_after = text(RETRY_AFTER).and_then(|value| parse_retry_after(value, now));
            return Err(GatewayError::Busy { status, retry_after });
        }
        _ => return Err(GatewayError::Status { status }),
    }
    // Servers that do not know the type send the generic one or none. Blocks are verified in any case.
    let (found, mut requested) = (content_type(headers), accept.split(',').map(media_type));
    if !requested.clone().chain(["application/octet-stream", ""]).any(|it| found.eq_ignore_ascii_case(it)) {
        let expected = requested.next_back().unwrap_or_default();
        return Err(GatewayError::ContentType { found: found.chars().take(80).collect(), expected });
    }
    match text(CONTENT_ENCODING) {
        None | Some("" | "identity") => Ok(Encoding::Identity),
        Some(name) if name.eq_ignore_ascii_case("gzip") => Ok(Encoding::Gzip),
        Some(name) => Err(GatewayError::Encoding(name.chars().take(80).collect())),
    }
}

/// Returns the content type of a response without its parameters.
fn content_type(headers: &HeaderMap) -> &str {
    headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).map_or("", media_type)
}

/// Returns a content type without its parameters.
fn media_type(text: &str) -> &str {
    text.split(';').next().unwrap_or_default().trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(status: u16, headers: &[(HeaderName, &str)]) -> Result<Encoding, String> {
        let headers = headers.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect();
        check_headers(status, &headers, RAW, SystemTime::UNIX_EPOCH).map_err(|error| error.to_string())
    }

    #[test]
    fn only_responses_with_blocks_are_accepted() {
        for content_type in [RAW, "Application/vnd.ipld.RAW; x=y", "application/octet-stream", ""] {
            assert_eq!(check(200, &[(CONTENT_TYPE, content_type)]), Ok(Encoding::Identity));
        }
        assert_eq!(check(200, &[(CONTENT_ENCODING, "GZIP")]), Ok(Encoding::Gzip));
        for (status, headers, expected) in [
            (404, vec![], "does not have the content (status 404)"),
            (410, vec![], "does not have the content (status 410)"),
            (504, vec![], "did not find the content in time (status 504)"),
            (500, vec![], "answers with status 500"),
            (429, vec![], "is busy (status 429)"),
            (429, vec![(RETRY_AFTER, "30")], "is busy (status 429) and asks to wait 30s"),
            (
                503,
                vec![(RETRY_AFTER, "Thu, 01 Jan 1970 00:01:00 GMT")],
                "is busy (status 503) and asks to wait 1m",
            ),
            (200, vec![(CONTENT_ENCODING, "br")], "sends an unsupported content encoding, br"),
            (
                200,
                vec![(CONTENT_TYPE, "text/html; charset=utf-8")],
                "answers with text/html instead of application/vnd.ipld.raw; it may not be a trustless gateway",
            ),
        ] {
            assert_eq!(check(status, &headers), Err(expected.to_owned()));
        }
    }

    #[test]
    fn redirects_cannot_lead_to_plain_http_or_into_the_own_network() {
        let url = |text: &str| Url::parse(text).unwrap();
        let follow = |from: &str, to: &str| check_redirect(&[url(from)], &url(to));
        assert_eq!(follow("http://a.example/ipfs/x", "https://x.ipfs.a.example/"), Ok(()));
        assert_eq!(follow("http://127.0.0.1:1", "http://x.ipfs.localhost:1"), Ok(()));
        assert!(matches!(follow("https://a.example", "http://a.example"), Err(RedirectError::NotHttps(_))));
        assert!(matches!(
            follow("http://a.example", "http://169.254.169.254"),
            Err(RedirectError::Private(_))
        ));
        let previous = vec![url("http://a.example"); MAX_REDIRECTS + 1];
        assert_eq!(check_redirect(&previous, &url("http://b.example")), Err(RedirectError::TooMany));
    }
}
