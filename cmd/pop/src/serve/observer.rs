//! Visits a published URL until it is live, and collects the facts for the verdict.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use pop_node::{Visit, Visitor};
use pop_rpc::{
    CertificateEntry, CertificateParams, CertificateState, Client, Error, ErrorCode, NameProgress, NoParams,
    RequestsParams,
};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

use super::publish::{Endpoint, member_addresses};
use super::request::Target;
use super::verdict::{Answer, Cause, Certificate, Content, Facts, Problem, judge, records};
use crate::client::POLL_INTERVAL;
use crate::output::{Output, unix_seconds};

/// The start of the query of a check. A random number follows, by which the check is found among the node's requests.
pub(super) const CHECK_QUERY: &str = "?pop-check=";
/// The longest wait for a verdict, if the causes keep changing.
const DEADLINE: Duration = Duration::from_secs(120);
/// How long a cause lasts before it is shown as progress.
const PROGRESS_DELAY: Duration = Duration::from_millis(1500);
/// The longest pause between two checks.
const MAX_PAUSE: Duration = Duration::from_secs(5);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The most addresses of a name that are tried.
const MAX_ADDRESSES: usize = 4;
/// The number of different DNS answers that each get an order. Some name servers change theirs all the time.
const MAX_ANSWERS: usize = 4;
/// How often the node's requests are read for a check. The node records a request only after its response.
const LOG_READS: usize = 10;
/// The node records requests only for a few seconds after each read.
const RECORDING_INTERVAL: Duration = Duration::from_millis(500);
const LOOPBACK: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// The result of a check.
#[derive(Debug)]
pub(super) struct Outcome {
    /// `None` if the name is live.
    pub(super) problem: Option<Problem>,
    /// The status of the response, if this node or its cluster has sent one.
    pub(super) status: Option<u16>,
}

impl Outcome {
    pub(super) fn cause(&self) -> Option<Cause> {
        self.problem.as_ref().map(|problem| problem.cause)
    }
}

/// The checks of one endpoint.
pub(super) struct Observer<'a> {
    client: &'a Client,
    endpoint: &'a Endpoint,
    host: &'a str,
    /// Whether the host is this machine, whatever the DNS says.
    is_local: bool,
    visitor: Visitor,
    began: Instant,
    /// Whether a failed order may be older than the removal of its cause.
    may_order_again: bool,
    /// The different answers of the DNS so far.
    answers: Vec<BTreeSet<IpAddr>>,
}

impl<'a> Observer<'a> {
    pub(super) async fn new(client: &'a Client, endpoint: &'a Endpoint) -> Result<Self, Error> {
        let host = endpoint.url.host_str().unwrap_or_default();
        let is_local = host == "localhost" || host.ends_with(".localhost");
        let has_failed = matches!(find_certificate(client, endpoint).await?, Certificate::Failed(_));
        if endpoint.url.scheme() == "https" && !has_failed {
            // By itself, the node finds a new name only after a moment. A home whose order has failed before it joined would
            // make the servers wait for its next attempt.
            request_order(client, host).await;
        }
        let roots = match &endpoint.roots {
            // The file may be readable only for the node. The check then names the unknown issuer.
            Some(path) => tokio::fs::read(path).await.unwrap_or_default(),
            None => Vec::new(),
        };
        let visitor = Visitor::new(&roots, is_local.then_some(host))
            .map_err(|reason| Error::new(ErrorCode::Internal, reason))?;
        Ok(Self {
            client,
            endpoint,
            host,
            is_local,
            visitor,
            began: Instant::now(),
            may_order_again: has_failed,
            answers: Vec::new(),
        })
    }

    /// Checks until the name is live, or until a cause has outlasted its grace.
    pub(super) async fn settle(&mut self, output: Output) -> Result<Outcome, Error> {
        let deadline = Instant::now() + DEADLINE;
        let mut since = Instant::now();
        let mut last = None;
        let mut shown = None;
        loop {
            let outcome = self.check().await?;
            let Some(problem) = &outcome.problem else { return Ok(outcome) };
            if last.replace(problem.cause).is_some_and(|last| last != problem.cause) {
                since = Instant::now();
            }
            if since.elapsed() >= problem.cause.grace() || Instant::now() >= deadline {
                return Ok(outcome);
            }
            if since.elapsed() >= PROGRESS_DELAY && shown.replace(problem.cause) != Some(problem.cause) {
                output.note(&format!("waiting: {}", problem.message));
            }
            self.pause().await;
        }
    }

    /// Waits before the next check: briefly at first, and longer while nothing happens.
    pub(super) async fn pause(&self) {
        sleep((self.began.elapsed() / 20).clamp(POLL_INTERVAL, MAX_PAUSE)).await;
    }

    /// Checks once, and returns the state of each step.
    pub(super) async fn progress(&mut self, cluster_records: Option<String>) -> Result<NameProgress, Error> {
        let facts = self.observe_and_order().await?;
        let problem = judge(&facts);
        let is_elsewhere = problem.as_ref().is_some_and(|problem| problem.cause == Cause::LeadsElsewhere);
        let is_valid =
            |entry: &CertificateEntry| entry.name == self.host && entry.state == CertificateState::Valid;
        let has_certificate = matches!(facts.answer, Answer::Own { .. })
            || self.client.certificate_list(NoParams {}).await?.iter().any(is_valid);
        let is_own = |ip: &IpAddr| facts.expected.contains(ip);
        let is_public = |ip: &IpAddr| pop_node::is_public_address(*ip);
        let is_private =
            !has_certificate && facts.expected.iter().any(is_public) && !facts.resolved.iter().any(is_public);
        // An authority tries any of the addresses.
        let stray = facts.resolved.iter().find(|ip| {
            !is_own(ip)
                && facts.resolved.iter().any(is_own)
                && matches!(facts.certificate, Certificate::Failed(_))
        });
        let stray = stray.map(|ip| {
            format!("{} also leads to {ip}; delete that record, unless it is for this server", self.host)
        });
        Ok(NameProgress {
            url: self.endpoint.url.to_string(),
            records: (!self.is_local).then(|| cluster_records.unwrap_or_else(|| records(&facts))),
            resolves: !facts.resolved.is_empty() && !is_elsewhere && !is_private && stray.is_none(),
            certificate: (self.endpoint.url.scheme() == "https").then_some(has_certificate),
            live: problem.is_none(),
            problem: problem.as_ref().map(|problem| {
                stray.into_iter().fold(problem.message.clone(), |cause, stray| format!("{stray}; {cause}"))
            }),
            next_step: problem
                .filter(|problem| problem.cause != Cause::Ordering)
                .map(|problem| problem.next_step),
        })
    }

    async fn check(&mut self) -> Result<Outcome, Error> {
        let facts = self.observe_and_order().await?;
        let status = if let Answer::Own { status, .. } = facts.answer { Some(status) } else { None };
        Ok(Outcome { problem: judge(&facts), status })
    }

    /// Orders the certificate again if the cause of a failed order may be gone.
    async fn observe_and_order(&mut self) -> Result<Facts, Error> {
        let mut facts = self.observe().await?;
        let answer = facts.resolved.iter().copied().collect();
        if self.answers.len() < MAX_ANSWERS && !self.answers.contains(&answer) {
            self.may_order_again |= !self.answers.is_empty();
            self.answers.push(answer);
        }
        match judge(&facts).map(|problem| problem.cause) {
            Some(Cause::Ordering | Cause::NoCertificate) if self.may_order_again => {
                // Authorities limit failed orders, so a new failure is not repeated.
                self.may_order_again = false;
                request_order(self.client, self.host).await;
                facts = self.observe().await?;
            }
            Some(Cause::NoRecord | Cause::LeadsElsewhere | Cause::PortClosed) => self.may_order_again = true,
            Some(_) | None => {}
        }
        Ok(facts)
    }

    async fn observe(&self) -> Result<Facts, Error> {
        let endpoint = self.endpoint;
        let port = endpoint.url.port_or_known_default().unwrap_or_default();
        let resolved = self.resolve(port).await;
        let members = if self.is_local { None } else { member_addresses(self.client).await? };
        let is_member = members.iter().flatten().any(|ip| resolved.contains(ip));
        let answer = if resolved.is_empty() {
            Answer::NoConnection
        } else {
            self.visit(&resolved, port, is_member).await
        };
        let has_server = !endpoint.is_through_cluster || members.is_some();
        let own = endpoint.addresses.iter().copied().filter(|_| !endpoint.is_through_cluster);
        let content = match &endpoint.target {
            _ if endpoint.is_in_maintenance => Content::Maintenance,
            // For an archive or a stored site, only the response tells.
            Some(Target::Folder(folder)) if !folder.is_dir() => Content::Folder {
                has_index: !matches!(answer, Answer::Own { status: 404, is_from_content: true }),
            },
            Some(Target::Folder(folder)) => Content::Folder { has_index: folder.join("index.html").exists() },
            Some(Target::Application(origin)) => Content::Application { origin: origin.clone() },
            None => Content::Nothing,
        };
        Ok(Facts {
            name: self.host.to_owned(),
            port,
            content,
            has_server,
            expected: own.chain(members.into_iter().flatten()).collect(),
            resolved,
            certificate: find_certificate(self.client, endpoint).await?,
            answer,
        })
    }

    async fn resolve(&self, port: u16) -> Vec<IpAddr> {
        if self.is_local {
            return LOOPBACK.to_vec();
        }
        match timeout(LOOKUP_TIMEOUT, lookup_host(format!("{}:{port}", self.host))).await {
            Ok(Ok(found)) => found.map(|address| address.ip()).collect(),
            Ok(Err(_)) | Err(_) => Vec::new(),
        }
    }

    /// Requests the first page. `is_member` tells whether the name has the address of another member.
    async fn visit(&self, resolved: &[IpAddr], port: u16, is_member: bool) -> Answer {
        // Without a random number, the check is still found by its path.
        let query = format!("{CHECK_QUERY}{:016x}", getrandom::u64().unwrap_or_default());
        let path = format!("{}{query}", self.endpoint.url.path());
        // A node without a gateway has no requests.
        let cursor = self.client.requests(RequestsParams::default()).await.ok().map(|lines| lines.next);
        let url = format!("{}{query}", self.endpoint.url);
        let visited = tokio::select! {
            visited = self.visitor.get(&url) => visited,
            never = self.keep_recording() => match never {},
        };
        match visited {
            Ok(Visit { status, has_request_id, has_cache_status }) => {
                if (is_member && has_request_id) || self.has_received(&path, cursor).await {
                    // The refusal of an access entry, or a redirect of the zone, says nothing about the application.
                    let is_refused = matches!(status, 301..=308 | 401 | 403) && !has_cache_status;
                    let failure = if is_refused { self.application_failure().await } else { None };
                    Answer::Own {
                        status: failure.unwrap_or(status),
                        is_from_content: has_cache_status || failure.is_some(),
                    }
                } else {
                    Answer::Foreign
                }
            }
            Err(reason) => {
                for ip in resolved.iter().take(MAX_ADDRESSES) {
                    if matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect((*ip, port))).await, Ok(Ok(_))) {
                        return Answer::Broken(reason);
                    }
                }
                Answer::NoConnection
            }
        }
    }

    /// Asks an application directly, and returns the status of an error that a user with a login would get.
    async fn application_failure(&self) -> Option<u16> {
        let Some(Target::Application(origin)) = &self.endpoint.target else { return None };
        if self.is_application_down().await {
            return Some(502);
        }
        match (self.visitor.get(origin).await, origin.strip_prefix("https://")) {
            (Ok(visit), _) => (visit.status >= 500).then_some(visit.status),
            // The node may trust other authorities, so only an answer without TLS proves a mistake.
            (Err(_), Some(rest)) => self
                .visitor
                .get(&format!("http://{rest}"))
                .await
                .ok()
                .filter(|visit| visit.status != 400)
                .map(|_| 502),
            (Err(_), None) => origin.starts_with("http://").then_some(502),
        }
    }

    /// Returns whether the target is an application that accepts no connection.
    async fn is_application_down(&self) -> bool {
        let Some(Target::Application(origin)) = &self.endpoint.target else { return false };
        if let Some(path) = origin.strip_prefix("unix:") {
            // The node can have other rights.
            return tokio::net::UnixStream::connect(path)
                .await
                .is_err_and(|error| error.kind() != std::io::ErrorKind::PermissionDenied);
        }
        let Ok(url) = url::Url::parse(origin) else { return false };
        let server = format!(
            "{}:{}",
            url.host_str().unwrap_or_default(),
            url.port_or_known_default().unwrap_or_default()
        );
        !matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(server)).await, Ok(Ok(_)))
    }

    /// Keeps the node recording its requests while a slow application answers.
    async fn keep_recording(&self) -> Infallible {
        loop {
            sleep(RECORDING_INTERVAL).await;
            // A node without a gateway refuses this.
            let _ = self.client.requests(RequestsParams::default()).await;
        }
    }

    /// Returns whether the node has recorded a request for `path` after `cursor`.
    async fn has_received(&self, path: &str, cursor: Option<u64>) -> bool {
        let mut params = RequestsParams { after: cursor, ..RequestsParams::default() };
        for _ in 0..LOG_READS {
            let Ok(lines) = self.client.requests(params.clone()).await else { return false };
            if lines.requests.iter().any(|request| request.path == path) {
                return true;
            }
            params.after = Some(lines.next);
            sleep(POLL_INTERVAL).await;
        }
        false
    }
}

/// Makes the node order a missing certificate at once, and waits briefly for it.
async fn request_order(client: &Client, name: &str) {
    let mut params = CertificateParams::default();
    name.clone_into(&mut params.name);
    // The order goes on without this call, and the observations have its result.
    let _ = timeout(PROGRESS_DELAY, client.certificate_retry(params)).await;
}

/// Returns the state of the certificate that this node has for an endpoint.
async fn find_certificate(client: &Client, endpoint: &Endpoint) -> Result<Certificate, Error> {
    if !endpoint.has_own_certificate() {
        return Ok(Certificate::Settled);
    }
    let entries = client.certificate_list(NoParams {}).await?;
    let Some(entry) = entries.into_iter().find(|entry| Some(entry.name.as_str()) == endpoint.url.host_str())
    else {
        return Ok(Certificate::Settled);
    };
    let is_due = entry.retry_s.is_some_and(|time| time <= unix_seconds());
    Ok(match (entry.state, entry.error) {
        (CertificateState::Valid, _) if entry.port_closed == Some(true) => Certificate::IssuedPastClosedPort,
        (CertificateState::Valid | CertificateState::Expiring, _) => Certificate::Settled,
        (CertificateState::Pending, _) => Certificate::Ordering,
        _ if is_due => Certificate::Ordering,
        (_, Some(reason)) => Certificate::Failed(reason),
        (_, None) => Certificate::Settled,
    })
}
