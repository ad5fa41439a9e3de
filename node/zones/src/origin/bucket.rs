//! Signs the requests for a private S3 bucket, and keeps from clients what is not an object.

use std::time::Duration;

use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use pop_backing_store::internal::S3Signer;
use pop_gateway::hosts::Body;
use pop_rpc::OriginCause;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use super::exchange::NoResponse;

/// How long a request waits for temporary credentials, and for the body of an error.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The size up to which the body of an error is read.
const MAX_ERROR: usize = 16 << 10;
/// The errors that say something about the object or the client's request. Without the right to list, S3 answers
/// `AccessDenied` for a missing key.
const OBJECT_ERRORS: [&str; 6] = [
    "NoSuchKey",
    "AccessDenied",
    "InvalidRange",
    "PreconditionFailed",
    "InvalidObjectState",
    "AccessForbidden",
];

/// The signer for all buckets, which is created for the first request.
#[derive(Default)]
pub(super) struct Buckets(OnceCell<S3Signer>);

impl Buckets {
    /// Adds the signature to a request.
    pub(super) async fn sign(&self, head: &mut Request<()>) -> Result<(), NoResponse> {
        let create =
            async || tokio::task::spawn_blocking(S3Signer::new).await.map_err(|error| error.to_string())?;
        let sign = async { self.0.get_or_try_init(create).await?.sign(head.method(), head.uri()).await };
        let signed = timeout(TIMEOUT, sign).await;
        let signed = signed.unwrap_or_else(|_| {
            Err("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for the node".to_owned())
        });
        head.headers_mut().extend(signed.map_err(|why| unusable(format!("no credentials for S3: {why}")))?);
        Ok(())
    }
}

/// Returns what clients may see of a response: an object, or a status. The text of an error can have a session token.
///
/// # Errors
/// The bucket refuses the node, whatever the object is.
pub(super) async fn filter(response: Response<Body>, is_read: bool) -> Result<Response<Body>, NoResponse> {
    let (mut head, body) = response.into_parts();
    // A listing is the only success without a tag.
    let is_listing = is_read && head.status.is_success() && !head.headers.contains_key(header::ETAG);
    for name in Vec::from_iter(head.headers.keys().filter(|name| name.as_str().contains("x-amz-")).cloned()) {
        head.headers.remove(name);
    }
    if is_listing {
        head.status = StatusCode::NOT_FOUND;
    } else if head.status.is_success() || head.status == StatusCode::NOT_MODIFIED {
        return Ok(Response::from_parts(head, body));
    } else if !head.status.is_server_error() {
        let text = timeout(TIMEOUT, Limited::new(body, MAX_ERROR).collect()).await;
        let text = text.ok().and_then(Result::ok).map(|text| text.to_bytes()).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next());
        let is_about_node = |code: &&str| {
            !OBJECT_ERRORS.contains(code) && !code.contains("KeyTooLong") && !code.contains("InvalidURI")
        };
        if let Some(code) = code.filter(is_about_node) {
            return Err(unusable(format!("the bucket answers {:.64}", code.escape_debug().to_string())));
        }
    }
    for name in [header::CONTENT_LENGTH, header::CONTENT_TYPE, header::CONTENT_ENCODING, header::LOCATION] {
        head.headers.remove(name);
    }
    Ok(Response::from_parts(head, Body::empty()))
}

fn unusable(message: String) -> NoResponse {
    NoResponse { is_unsent: true, ..NoResponse::new(OriginCause::BucketAccess, message) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_sees_neither_listings_nor_the_text_of_errors() {
        for (status, text, expected) in [
            (200, "<ListBucketResult>", Ok(404)),
            (404, "<Code>NoSuchKey</Code>", Ok(404)),
            (503, "<Code>SlowDown</Code>", Ok(503)),
            (403, "<Code>SignatureDoesNotMatch</Code>token", Err("the bucket answers SignatureDoesNotMatch")),
        ] {
            let response =
                Response::builder().status(status).header("x-amz-id-2", "a").body(text.into()).unwrap();
            match filter(response, true).await {
                Ok(response) => {
                    assert_eq!((Ok(response.status().as_u16()), response.headers().len()), (expected, 0));
                    assert!(response.into_body().collect().await.unwrap().to_bytes().is_empty());
                }
                Err(error) => assert_eq!(Err(error.message.as_str()), expected),
            }
        }
    }
}
