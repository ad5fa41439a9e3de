//! Requests whose headers are signed, so that the origin refuses any change of them.

use http::{HeaderMap, header};

/// The schemes of `Authorization` whose credential does not depend on the request.
const PLAIN_SCHEMES: [&str; 3] = ["basic", "bearer", "token"];

/// Returns whether a request may have signed its headers, as S3 clients and ActivityPub servers do.
pub(crate) fn is_signed(request: &HeaderMap, query: Option<&str>) -> bool {
    let credential = request.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let scheme = credential.and_then(|text| text.split_once(' ')).map(|(scheme, _)| scheme);
    scheme.is_some_and(|scheme| !PLAIN_SCHEMES.iter().any(|plain| scheme.eq_ignore_ascii_case(plain)))
        || request.contains_key("signature")
        || query.is_some_and(signs_headers)
}

/// Returns whether `Authorization` has the signature of an S3 client, or of another client of Amazon's protocols.
pub(crate) fn has_s3_authorization(request: &HeaderMap) -> bool {
    request.get(header::AUTHORIZATION).is_some_and(|credential| credential.as_bytes().starts_with(b"AWS"))
}

/// Returns whether a request has such a signature, or a URL that is presigned with version 4 or 2.
pub(crate) fn is_from_s3_client(request: &HeaderMap, query: Option<&str>) -> bool {
    has_s3_authorization(request)
        || has_parameter(query, "X-Amz-Signature")
        || has_parameter(query, "AWSAccessKeyId")
}

/// Returns whether a query has a parameter, with or without a value.
pub(crate) fn has_parameter(query: Option<&str>, name: &str) -> bool {
    query.unwrap_or_default().split('&').any(|parameter| parameter.split('=').next() == Some(name))
}

/// Returns whether a presigned URL covers more headers than `Host`.
fn signs_headers(query: &str) -> bool {
    let mut parameters = query.split('&').filter_map(|parameter| parameter.split_once('='));
    parameters.any(|(name, value)| name.ends_with("SignedHeaders") && value != "host")
}
