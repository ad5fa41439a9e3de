//! One attempt to get a certificate: its orders, and the delay after a failure.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pop_os::text::error_chain;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::client::AuthorityClient;
use super::open_order::OpenOrder;
use super::order::{self, OrderError, store_backoff};
use super::renewal_time::{Backoff, MAX_ACCOUNT_PAUSE};
use super::{AcmeRenewal, account, renewal_info};

/// The time limit for an order. Most authorities need seconds, slow ones minutes.
pub(super) const ORDER_TIMEOUT: Duration = Duration::from_secs(600);

/// How far an order has come.
#[derive(Default)]
struct Attempt {
    client: Option<AuthorityClient>,
    /// Whether the authority can have counted it against its limits.
    is_ordered: bool,
    /// The error of the first challenge, if the other one was tried too.
    first_error: Option<String>,
}

impl AcmeRenewal {
    /// Orders a certificate, and records the result.
    pub(super) async fn renew(&mut self) {
        let mut attempt = Attempt::default();
        let mut is_busy = false;
        let mut is_own_limit = false;
        self.is_insisted = false;
        self.lookups.restart_wait(Instant::now());
        let note = self.shared.note_for_file();
        let order = async {
            match self.order(&mut attempt).await {
                Err(error) if order::forget_unknown_account(&error, &self.cache) => {
                    self.forget_order();
                    attempt = Attempt::default();
                    self.order(&mut attempt).await
                }
                result => result,
            }
        };
        let result = match timeout(ORDER_TIMEOUT, order).await {
            Ok(Ok(pem)) => {
                let installed = self.install(&(note + &pem));
                self.forget_order();
                installed
            }
            Ok(Err(OrderError::Processing { pause })) => {
                self.backoff = self.backoff.while_processing(pause, SystemTime::now());
                return store_backoff(&self.cache, &self.backoff);
            }
            Ok(Err(error)) => {
                is_busy = error.is_busy();
                is_own_limit = error.is_limit_on(&self.config.domains);
                Err(attempt.first_error.map(|first| first + "; ").unwrap_or_default() + &error.reason())
            }
            Err(_) => Err(format!("timeout after {} s", ORDER_TIMEOUT.as_secs())),
        };
        let now = SystemTime::now();
        match result {
            Ok(()) => {
                self.backoff = self.backoff.after_success(now);
                // If the clock is wrong, the new certificate appears to be due, also after a restart.
                if self.current.as_ref().is_some_and(|current| now >= current.renewal_time()) {
                    store_backoff(&self.cache, &self.backoff);
                } else if let Err(error) = self.cache.remove_backoff() {
                    warn!(error = error_chain(&error), "cannot remove the record of failed orders");
                }
            }
            Err(reason) => {
                let pause = attempt.client.and_then(|client| client.requested_pause());
                let pause = pause.or(is_busy.then_some(Duration::ZERO));
                if let Some(pause) = pause.filter(|_| !is_own_limit) {
                    let pause = Some(pause.min(MAX_ACCOUNT_PAUSE));
                    let account = Backoff::none(String::new()).after_failure(reason.clone(), pause, now);
                    store_backoff(&self.cache.for_account(), &account);
                    self.account_backoff.store(Arc::new(account));
                }
                self.backoff = self.backoff.after_failure(reason, pause, now);
                // Other failures, such as a network that is down, count against no limit of the authority.
                if attempt.is_ordered || pause.is_some() {
                    store_backoff(&self.cache, &self.backoff);
                }
                self.log_backoff();
            }
        }
    }

    fn forget_order(&self) {
        if let Err(error) = self.cache.remove_order() {
            warn!(error = error_chain(&error), "cannot remove an order that has ended");
        }
    }

    /// Resumes the stored order, or orders a certificate. After a failed validation, the next order uses the other challenge: at once in the first attempt
    /// and in a requested one, if the limit of the authority allows it.
    async fn order(&mut self, attempt: &mut Attempt) -> Result<String, OrderError> {
        let tries_both = std::mem::take(&mut self.is_requested) || self.backoff.failures == 0;
        let client = attempt.client.insert(AuthorityClient::new(self.config.load_roots()?, &self.provider)?);
        let account = account::load_or_create(&self.config, &self.cache, client).await?;
        if let Some(open) = OpenOrder::read(&self.config, &self.cache) {
            if let Some(pem) = open.resume(&account).await? {
                return Ok(pem);
            }
            self.forget_order();
        }
        let mut is_https_closed = false;
        loop {
            // An order counts as failed until it has succeeded, because the process can end before it knows.
            let (now, reason) = (SystemTime::now(), "the last order was interrupted".to_owned());
            self.backoff.count_order(now);
            store_backoff(&self.cache, &self.backoff.after_failure(reason, None, now));
            attempt.is_ordered = true;
            let replaces =
                self.current.as_ref().and_then(|current| renewal_info::certificate_id(&current.certificate));
            let prefers_http = self.backoff.prefers_http;
            let result =
                order::validated_order(&self.config, &account, &self.challenges, replaces, prefers_http)
                    .await;
            let Err(error @ OrderError::Validation { has_alternative: true, .. }) = result else {
                if is_https_closed && result.is_ok() {
                    self.certificates.closed_port().set();
                }
                return OpenOrder::finalize(result?, &self.config, &self.cache).await;
            };
            is_https_closed = matches!(error, OrderError::Validation { port: 443, is_unreachable: true, .. });
            self.backoff.prefers_http = !prefers_http;
            if !tries_both
                || attempt.first_error.is_some()
                || SystemTime::now() < self.backoff.limit_allows(1)
            {
                return Err(error);
            }
            attempt.first_error = Some(error.to_string());
        }
    }
}
