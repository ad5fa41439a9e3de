//! An order from its finalization to its certificate. Its key is stored first, so neither a slow authority nor a failed request
//! nor a restart causes a second order.

use std::time::{Duration, SystemTime};

use instant_acme::{Account, Order, OrderStatus, RetryPolicy};
use pop_os::text::error_chain;
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::cache::AcmeCache;
use super::config::AcmeConfig;
use super::order::OrderError;

/// The polls before other names get their turns. The first visitor waits for them, and the delay doubles after each.
const POLL_POLICY: RetryPolicy =
    RetryPolicy::new().initial_delay(Duration::from_millis(25)).timeout(Duration::from_secs(10));
/// The time until an order in progress is polled again, unless the authority names one.
const POLL_PAUSE: Duration = Duration::from_secs(15);
/// How long the authority may deny an order or its certificate. Let's Encrypt answers 404 while a replica lags.
const MAX_LAG: Duration = Duration::from_secs(3600);
/// The age at which an order is given up in any case.
const MAX_AGE: Duration = Duration::from_secs(3 * 24 * 3600);

/// A finalized order.
#[derive(Serialize, Deserialize)]
pub(super) struct OpenOrder {
    /// See [`AcmeConfig::request`].
    request: String,
    url: String,
    /// The private key in PEM.
    key: String,
    finalized: SystemTime,
}

impl OpenOrder {
    /// Finalizes an order that is ready, and returns the key and the chain in PEM.
    pub(super) async fn finalize(
        mut order: Order,
        config: &AcmeConfig,
        cache: &AcmeCache,
    ) -> Result<String, OrderError> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new(config.domains.clone())?;
        params.distinguished_name = DistinguishedName::new();
        let request = params.serialize_request(&key)?;
        let url = order.url().to_owned();
        let open =
            Self { request: config.request(), url, key: key.serialize_pem(), finalized: SystemTime::now() };
        // A full disk must not keep a certificate from being renewed.
        if let Err(error) = cache.store_order(&serde_json::to_vec(&open)?) {
            warn!(error = error_chain(&error), "cannot store the order; it is lost if it takes long");
        }
        order.finalize_csr(request.der()).await?;
        open.poll(&mut order).await
    }

    /// Returns the stored order, unless the settings ask for another one.
    pub(super) fn read(config: &AcmeConfig, cache: &AcmeCache) -> Option<Self> {
        let open: Self = serde_json::from_slice(&cache.read_order().ok()??).ok()?;
        (open.request == config.request() && open.is_younger(MAX_AGE)).then_some(open)
    }

    /// Asks for the certificate again. Returns `None` if there will be none.
    pub(super) async fn resume(&self, account: &Account) -> Result<Option<String>, OrderError> {
        let resumed = async {
            let mut order = account.order(self.url.clone()).await?;
            match order.state().status {
                OrderStatus::Processing | OrderStatus::Valid => self.poll(&mut order).await.map(Some),
                OrderStatus::Pending | OrderStatus::Ready | OrderStatus::Invalid => Ok(None),
            }
        };
        match resumed.await {
            Err(error @ OrderError::Request(instant_acme::Error::Api(_)))
                if !error.is_busy() && !self.is_younger(MAX_LAG) =>
            {
                Ok(None)
            }
            resumed => resumed,
        }
    }

    async fn poll(&self, order: &mut Order) -> Result<String, OrderError> {
        match order.poll_certificate(&POLL_POLICY).await {
            Ok(chain) => Ok(format!("{}{chain}", self.key)),
            Err(instant_acme::Error::Timeout(named)) => {
                let pause = named.map(|time| time.saturating_duration_since(std::time::Instant::now()));
                Err(OrderError::Processing { pause: pause.unwrap_or(POLL_PAUSE) })
            }
            Err(error) => Err(error.into()),
        }
    }

    fn is_younger(&self, age: Duration) -> bool {
        self.finalized.elapsed().is_ok_and(|elapsed| elapsed < age)
    }
}
