//! The page that a browser gets while the origin of a zone is down.

use http::{HeaderMap, Response, header};
use pop_server::hosts::Body;
use pop_server::media_ranges::accepts_html;
use pop_server::{OutagePage, page};

use crate::failure::Failure;

/// Returns whether the client gets the page instead of the text of a failure.
pub(super) fn is_wanted(failure: &Failure, request: &HeaderMap) -> bool {
    matches!(failure, Failure::Unreachable | Failure::TimedOut | Failure::Silent) && accepts_html(request)
}

/// Replaces the text of such a failure.
pub(super) fn insert(response: &mut Response<Body>) {
    let message = "this site is not available right now";
    let page = page::error_page(response.status(), message, "please try again in a few minutes");
    *response.body_mut() = page.into_string().into();
    response.extensions_mut().insert(OutagePage);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, page::HTML);
    // That of the zone is written for the application's pages, and may forbid the style.
    headers.insert(header::CONTENT_SECURITY_POLICY, page::POLICY);
}
