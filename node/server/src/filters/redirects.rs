//! The filter for the redirects of a zone.

use std::sync::Arc;

use http::request::Parts;
use pop_web_rules::SiteRedirects;

use super::{Filter, FilterState, Verdict};
use crate::error::ErrorCaching;
use crate::request::redirect::from_redirects_file;
use crate::request::visitor::Visitor;

pub(super) struct Redirects(pub(super) Arc<SiteRedirects>);

impl Filter for Redirects {
    fn on_request<'a>(
        &'a self,
        _: &'a FilterState,
        visitor: &'a Visitor,
        head: &'a mut Parts,
    ) -> Verdict<'a> {
        let action = self.0.find(&visitor.rule_request(&head.uri, &head.headers), false).action;
        // No browser keeps it, so that a change applies at once, and a condition to each request.
        action.map_or(Verdict::Pass, |action| {
            Verdict::Refuse(
                from_redirects_file(action.status, &action.target).with_caching(ErrorCaching::Never),
            )
        })
    }
}
