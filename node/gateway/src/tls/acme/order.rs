//! A certificate order: account, challenges and issuance.

use std::collections::HashMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Limited;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use instant_acme::{
    Account, AccountBuilder, AccountCredentials, AuthorizationStatus, BodyWrapper, BytesResponse,
    ChallengeType, HttpClient, Identifier, NewAccount, NewOrder, OrderStatus, RetryPolicy,
};
use rcgen::{CertificateParams, CustomExtension, DistinguishedName, KeyPair};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore};
use tracing::warn;

use super::super::certificate::PemFile;
use super::super::certificate_store::CertificateStore;
use super::super::{MAX_FILE, TlsError, invalid_content};
use super::AcmeConfig;
use super::cache::AcmeCache;
use crate::error::error_chain;
use crate::reloading_file::read_file;

/// The policy for polling the validation of challenges and the issued certificate.
const POLL_POLICY: RetryPolicy = RetryPolicy::new().timeout(Duration::from_secs(120));
/// The maximum size of a response in bytes; certificate chains are a few kilobytes in size.
const MAX_RESPONSE: usize = 1 << 20;
/// The timeout for one request to the authority.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// An error from ordering a certificate with ACME.
#[derive(Debug, thiserror::Error)]
pub(super) enum OrderError {
    #[error("request to the authority failed")]
    Request(#[from] instant_acme::Error),
    #[error("validation of {domain} failed: {reason}")]
    Validation { domain: String, reason: String },
    #[error("the authority does not support TLS-ALPN-01 for {domain}")]
    NoChallenge { domain: String },
    #[error("the order is {}", status_name(.status))]
    Status { status: OrderStatus },
    #[error("cannot create a key or a certificate request")]
    Key(#[from] rcgen::Error),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("cannot set up TLS to the authority")]
    Setup(#[from] rustls::Error),
    #[error("cannot use the system's root certificates")]
    Roots(#[from] std::io::Error),
    #[error("cannot serialize the account")]
    Credentials(#[from] serde_json::Error),
}

/// Returns the name of an ACME status as written in RFC 8555.
fn status_name(status: &impl fmt::Debug) -> String {
    format!("{status:?}").to_ascii_lowercase()
}

impl AcmeConfig {
    /// Checks that the configured root certificates can be loaded.
    ///
    /// # Errors
    /// The file cannot be read or contains an invalid certificate.
    pub(crate) fn check_root_certificates(&self) -> Result<(), TlsError> {
        self.load_roots().map(|_| ())
    }

    /// Loads the configured root certificates; `None` for those of the system.
    fn load_roots(&self) -> Result<Option<RootCertStore>, TlsError> {
        let Some(path) = &self.roots else {
            return Ok(None);
        };
        let pem = read_file(path, MAX_FILE)?;
        let mut roots = RootCertStore::empty();
        for root in (PemFile { path, content: &pem }).sections::<CertificateDer<'static>>()? {
            let added = roots.add(root);
            added.map_err(|error| {
                invalid_content(path, format!("a root certificate cannot be used: {error}"))
            })?;
        }
        if roots.is_empty() {
            return Err(invalid_content(path, "the file has no certificate"));
        }
        Ok(Some(roots))
    }
}

/// Orders a certificate and returns its key and chain in PEM. If the future is dropped, the order is not cancelled, but
/// expires at the certificate authority.
pub(super) async fn order_certificate(
    config: &AcmeConfig,
    cache: &AcmeCache,
    provider: &Arc<CryptoProvider>,
    store: &CertificateStore,
) -> Result<String, OrderError> {
    let account = load_or_create_account(config, cache, provider).await?;
    let names: Vec<Identifier> = config.domains.iter().cloned().map(Identifier::Dns).collect();
    let mut order = match account.new_order(&NewOrder::new(&names)).await {
        Ok(order) => order,
        Err(error) => {
            if is_unknown_account(&error)
                && let Err(error) = cache.remove_account()
            {
                warn!(
                    error = error_chain(&error),
                    "cannot remove an account that the authority does not know"
                );
            }
            return Err(error.into());
        }
    };
    complete_challenges(&mut order, provider, store).await?;
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::new(config.domains.clone())?;
    params.distinguished_name = DistinguishedName::new();
    let request = params.serialize_request(&key)?;
    order.finalize_csr(request.der()).await?;
    let chain = order.poll_certificate(&POLL_POLICY).await?;
    Ok(format!("{}{chain}", key.serialize_pem()))
}

/// Completes the challenges for all domain names that the authority has not validated yet.
async fn complete_challenges(
    order: &mut instant_acme::Order,
    provider: &Arc<CryptoProvider>,
    store: &CertificateStore,
) -> Result<(), OrderError> {
    let mut answers = HashMap::new();
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let domain = authorization.identifier().to_string().to_ascii_lowercase();
        match authorization.status {
            AuthorizationStatus::Valid => continue,
            AuthorizationStatus::Pending => {}
            status => {
                let reason = format!("the authorization is {}", status_name(&status));
                return Err(OrderError::Validation { domain, reason });
            }
        }
        let Some(challenge) = authorization.challenge(ChallengeType::TlsAlpn01) else {
            return Err(OrderError::NoChallenge { domain });
        };
        let digest = challenge.key_authorization().digest();
        let answer = challenge_certificate(&domain, digest.as_ref(), provider)?;
        answers.insert(domain, Arc::new(answer));
    }
    if answers.is_empty() {
        return Ok(());
    }
    let _guard = store.answer_challenges(answers);
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status == AuthorizationStatus::Pending
            && let Some(mut challenge) = authorization.challenge(ChallengeType::TlsAlpn01)
        {
            challenge.set_ready().await?;
        }
    }
    let status = order.poll_ready(&POLL_POLICY).await;
    if matches!(status, Ok(OrderStatus::Ready | OrderStatus::Valid)) {
        return Ok(());
    }
    // Only the challenges contain the reason for a failure.
    if let Some(error) = find_failed_challenge(order).await {
        return Err(error);
    }
    Err(status.map_or_else(OrderError::from, |status| OrderError::Status { status }))
}

/// Returns the error of the first challenge that the authority has rejected.
async fn find_failed_challenge(order: &mut instant_acme::Order) -> Option<OrderError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization.ok()?;
        let domain = authorization.identifier().to_string();
        let state = authorization.refresh().await.ok()?;
        if let Some(problem) = state.challenges.iter().find_map(|challenge| challenge.error.as_ref()) {
            return Some(OrderError::Validation { domain, reason: problem.to_string() });
        }
    }
    None
}

/// Creates the certificate that answers a challenge (RFC 8737, section 3).
pub(super) fn challenge_certificate(
    domain: &str,
    digest: &[u8],
    provider: &CryptoProvider,
) -> Result<CertifiedKey, OrderError> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::new(vec![domain.to_owned()])?;
    params.custom_extensions = vec![CustomExtension::new_acme_identifier(digest)];
    let certificate = params.self_signed(&key)?;
    let der = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let private_key = provider.key_provider.load_private_key(der)?;
    // `CertifiedKey::from_der` would reject the certificate because of its critical extension.
    Ok(CertifiedKey::new(vec![certificate.der().clone()], private_key))
}

/// Returns the stored ACME account, or creates a new one with the authority.
async fn load_or_create_account(
    config: &AcmeConfig,
    cache: &AcmeCache,
    provider: &Arc<CryptoProvider>,
) -> Result<Account, OrderError> {
    if let Some(json) = cache.read_account()? {
        match serde_json::from_slice::<AccountCredentials>(&json) {
            Ok(credentials) => {
                return Ok(account_builder(config, provider)?.from_credentials(credentials).await?);
            }
            Err(error) => warn!(%error, "cached account is invalid; creating a new one"),
        }
    }
    let contact = config.contact.as_deref().map(contact_url);
    let contact: Vec<&str> = contact.iter().map(String::as_str).collect();
    let new = NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
    let builder = account_builder(config, provider)?;
    let (account, credentials) = builder.create(&new, config.directory.clone(), None).await?;
    cache.store_account(&serde_json::to_vec(&credentials)?)?;
    Ok(account)
}

/// Returns a contact as a URL. Email addresses get the scheme `mailto:`.
fn contact_url(contact: &str) -> String {
    if contact.contains(':') { contact.to_owned() } else { format!("mailto:{contact}") }
}

/// Returns whether the authority does not know the account.
fn is_unknown_account(error: &instant_acme::Error) -> bool {
    const UNKNOWN: &str = "urn:ietf:params:acme:error:accountDoesNotExist";
    matches!(error, instant_acme::Error::Api(problem) if problem.r#type.as_deref() == Some(UNKNOWN))
}

/// Returns an account builder that uses a [`LimitedClient`] and the configured root certificates.
fn account_builder(
    config: &AcmeConfig,
    provider: &Arc<CryptoProvider>,
) -> Result<AccountBuilder, OrderError> {
    let connector = HttpsConnectorBuilder::new();
    // The library's default client needs a process-wide cryptography provider, which only the binary may choose.
    let connector = match config.load_roots()? {
        Some(roots) => connector.with_tls_config(
            ClientConfig::builder_with_provider(Arc::clone(provider))
                .with_safe_default_protocol_versions()?
                .with_root_certificates(roots)
                .with_no_client_auth(),
        ),
        None => connector.with_provider_and_platform_verifier(Arc::clone(provider))?,
    };
    let connector = connector.https_only().enable_http1().enable_http2().build();
    let client = Client::builder(TokioExecutor::new()).build(connector);
    Ok(Account::builder_with_http(Box::new(LimitedClient(client))))
}

/// An HTTP client with a timeout and a limit on the size of responses.
struct LimitedClient(Client<HttpsConnector<HttpConnector>, BodyWrapper<Bytes>>);

type ResponseFuture = Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>>;

impl HttpClient for LimitedClient {
    fn request(&self, request: http::Request<BodyWrapper<Bytes>>) -> ResponseFuture {
        let response = self.0.request(request);
        Box::pin(async move {
            let response = tokio::time::timeout(REQUEST_TIMEOUT, response).await;
            let response = response.map_err(|error| instant_acme::Error::Other(Box::new(error)))?;
            let response = response.map_err(|error| instant_acme::Error::Other(Box::new(error)))?;
            Ok(BytesResponse::from(response.map(|body| Limited::new(body, MAX_RESPONSE))))
        })
    }
}
