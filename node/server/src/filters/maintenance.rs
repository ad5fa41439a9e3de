//! The filter that keeps all visitors from a target on purpose.

use axum::body::Body;
use http::request::Parts;
use http::{Response, StatusCode, header};

use super::{Filter, FilterState, Verdict};
use crate::error::HttpError;
use crate::extensions::OutagePage;
use crate::page;
use crate::request::visitor::Visitor;

/// The `Retry-After` value, in seconds. With it, search engines keep the pages.
const RETRY_AFTER: u64 = 300;

pub(super) struct Maintenance;

impl Filter for Maintenance {
    fn on_request<'a>(&'a self, _: &'a FilterState, _: &'a Visitor, _: &'a mut Parts) -> Verdict<'a> {
        let error = HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "this site is down for maintenance");
        Verdict::Refuse(error.with_hint("please try again in a few minutes").with_retry_after(RETRY_AFTER))
    }

    fn on_response(&self, response: &mut Response<Body>) {
        let is_page = response.headers().get(header::CONTENT_TYPE) == Some(&page::HTML);
        if response.status() == StatusCode::SERVICE_UNAVAILABLE && is_page {
            response.extensions_mut().insert(OutagePage);
        }
    }
}
