//! The choice of what answers a path of a site: its file, a rule, a file of an earlier deploy, or an error page.

use std::time::SystemTime;

use http::StatusCode;
use pop_server::request::redirect;
use pop_server::{ErrorCaching, HttpError};
use pop_web_rules::{RuleAction, RuleOutcome, RuleRequest, decode_path, encode_path, outlasts_deploy};

use super::files::{SiteFile, SiteFiles};
use crate::request::content_request::ContentRequest;
use crate::response::redirects::to_http_url;

/// The page for missing paths in its directory and below it.
const NOT_FOUND_PAGE: &str = "404.html";
/// The number of directory levels in which that page is looked up, so that a long path causes little work.
const NOT_FOUND_DEPTH: usize = 4;

/// The file for a request.
pub(super) struct Selection {
    pub(super) file: SiteFile,
    pub(super) status: StatusCode,
    /// Whether the file only stands in for one that the path does not have.
    pub(super) is_substitute: bool,
}

/// What the choice for one request has depended on, besides its URL.
#[derive(Default)]
pub(super) struct Variation {
    /// The conditions of rules.
    pub(super) by_conditions: bool,
    /// The time, because the file is one of an earlier deploy.
    pub(super) by_fallback: bool,
    /// Access entries for the file that do not match the URL.
    pub(super) by_access: bool,
}

/// Returns the file for the path of a request.
///
/// # Errors
/// The client is redirected, there is no file and no page for that case, or a block cannot be read.
pub(super) async fn select(
    files: &SiteFiles<'_>,
    request: &ContentRequest,
    url: &RuleRequest<'_>,
    rules: &RuleOutcome,
    is_signed: bool,
    variation: &mut Variation,
) -> Result<Selection, HttpError> {
    let (root, path, action) = (files.version.root, &request.target.segments, rules.action.as_ref());
    let has_slash = request.target.has_trailing_slash || path.is_empty();
    let own = |file| Ok(Selection { file, status: StatusCode::OK, is_substitute: false });
    variation.by_conditions = rules.may_force;
    if action.is_none_or(|action| !action.is_forced) {
        if let Some(file) = files.find_page(root, path, has_slash).await? {
            return own(file);
        }
        if let Some(file) = files.find_page(root, path, !has_slash).await? {
            // A signature does not hold for the other URL.
            if rules.is_forced_target || is_signed {
                return own(file);
            }
            // Relative links work only with the right ending.
            let other = encode_path(path.iter().map(String::as_str), !has_slash);
            return Err(redirect::permanent_redirect(&redirect::append_query(
                &other,
                request.query.raw.as_deref(),
            )));
        }
    }
    variation.by_conditions = rules.varies;
    // A rule that names the path, or says that it is gone, knows of its deletion.
    let is_vague = |action: &RuleAction| {
        action.has_splat && !action.is_forced && !matches!(action.status.as_u16(), 410 | 451)
    };
    if action.is_none_or(is_vague)
        && let Some(file) = find_previous(files, url, path, has_slash).await
    {
        variation.by_fallback = true;
        return own(file);
    }
    let mut status = StatusCode::NOT_FOUND;
    if let Some(action) = action {
        if action.status.is_redirection() {
            return Err(redirect_for(action, request));
        }
        if let Some(file) = find_target(files, &action.target).await? {
            let is_substitute = !action.is_forced && (action.is_catch_all || file.is_page());
            return Ok(Selection { file, status: action.status, is_substitute });
        }
        status = if action.status.is_success() { status } else { action.status };
    }
    let directories = path.len().saturating_sub(usize::from(!has_slash));
    for depth in (0..=directories.min(NOT_FOUND_DEPTH)).rev() {
        let page = path.iter().take(depth).cloned().chain([NOT_FOUND_PAGE.to_owned()]);
        if let Some(file) = files.find(root, page.collect()).await? {
            return Ok(Selection { file, status, is_substitute: true });
        }
    }
    let message = status.canonical_reason().unwrap_or("error").to_lowercase();
    Err(HttpError::new(status, message).with_caching(ErrorCaching::PathNotFound))
}

/// Returns the redirect of a rule.
pub(super) fn redirect_for(action: &RuleAction, request: &ContentRequest) -> HttpError {
    redirect::from_redirects_file(action.status, &to_http_url(request, &action.target))
}

/// Finds the file for the target of a rule. Rules do not apply to it again.
async fn find_target(files: &SiteFiles<'_>, target: &str) -> Result<Option<SiteFile>, HttpError> {
    let Ok(path) = decode_path(target.split(['?', '#']).next().unwrap_or(target)) else { return Ok(None) };
    for has_slash in [path.has_trailing_slash, !path.has_trailing_slash] {
        if let Some(file) = files.find_page(files.version.root, &path.segments, has_slash).await? {
            return Ok(Some(file));
        }
    }
    Ok(None)
}

/// Finds a script, a style or a font in the other deploys. One that is unavailable must not break the current one.
async fn find_previous(
    files: &SiteFiles<'_>,
    url: &RuleRequest<'_>,
    path: &[String],
    has_slash: bool,
) -> Option<SiteFile> {
    if has_slash || !path.last().is_some_and(|name| outlasts_deploy(name)) {
        return None;
    }
    for fallback in files.version.fallbacks.iter().filter(|fallback| SystemTime::now() < fallback.until) {
        if let Ok(Some(file)) = files.find(fallback.root, path.to_vec()).await {
            return (!files.is_withheld(fallback.root, url).await).then_some(file);
        }
    }
    None
}
