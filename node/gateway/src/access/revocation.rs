//! Ends the responses and the upgraded connections of a visitor who has lost the right to them.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures::future::{BoxFuture, OptionFuture};
use http::{HeaderMap, Response, header};
use http_body::{Frame, SizeHint};
use tokio_util::sync::CancellationToken;

use super::guard::AccessGuard;
use super::login_page::login_needed;
use super::users::AccessUser;
use crate::extensions::{OriginSocket, Relayed};

/// The time after a new restriction in which a page that is on its way can finish.
const GRACE: Duration = Duration::from_secs(1);

/// The events that end a response. The server finds them as its extension.
#[derive(Clone, Debug, Default)]
pub(crate) struct Revocation {
    user: Option<CancellationToken>,
    entries: Option<CancellationToken>,
}

/// A body that fails at a revocation.
struct RevocableBody {
    inner: Body,
    /// `None` after it.
    revoked: Option<BoxFuture<'static, ()>>,
}

impl Revocation {
    pub(crate) fn has_occurred(&self) -> bool {
        self.user.iter().chain(&self.entries).any(CancellationToken::is_cancelled)
    }

    /// Waits for one of the events. Cancel safe.
    pub(crate) async fn occurs(self) {
        let [user, entries] = [self.user, self.entries]
            .map(|token| OptionFuture::from(token.map(CancellationToken::cancelled_owned)));
        tokio::select! {
            biased;
            Some(()) = user => {}
            Some(()) = entries => tokio::time::sleep(GRACE).await,
            else => std::future::pending().await,
        }
    }
}

/// Waits for a response, which ends with its user. A stream also ends at a new restriction, and its client connects again.
pub(crate) async fn until_revoked(
    response: impl Future<Output = Response<Body>>,
    user: Option<Arc<AccessUser>>,
    guard: Option<&AccessGuard>,
) -> Response<Body> {
    let user = user.map(|user| user.revoked.clone());
    let answered = match &user {
        Some(user) => user.run_until_cancelled(response).await,
        None => Some(response.await),
    };
    let Some(mut response) = answered else { return login_needed(&HeaderMap::new()).into_response() };
    let is_upgrade = response.extensions().get::<OriginSocket>().is_some();
    let is_open_ended = response.extensions().get::<Relayed>().is_some()
        && !response.headers().contains_key(header::CONTENT_LENGTH);
    let guard = guard.filter(|_| is_upgrade || is_open_ended);
    let revocation = Revocation { user, entries: guard.map(|guard| guard.outdated.clone()) };
    if revocation.user.is_none() && revocation.entries.is_none() {
        return response;
    }
    response.extensions_mut().insert(revocation.clone());
    response.map(|inner| Body::new(RevocableBody { inner, revoked: Some(Box::pin(revocation.occurs())) }))
}

impl http_body::Body for RevocableBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.revoked.as_mut().is_none_or(|revoked| revoked.as_mut().poll(context).is_ready()) {
            self.revoked = None;
            return Poll::Ready(Some(Err(axum::Error::new("the visitor has lost the access"))));
        }
        Pin::new(&mut self.inner).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
