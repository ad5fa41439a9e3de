//! HTML pages: directory listings, values, errors and the start page.
//!
//! Pages are self-contained: they have no scripts, fonts or external images, so they also work offline and with a
//! strict content security policy. Maud escapes untrusted text; only the tags around streamed rows are written by hand.

pub(crate) mod icon;
pub(crate) mod link;
pub(crate) mod listing;
pub(crate) mod name;
pub(crate) mod start_page;
pub(crate) mod value;

use std::sync::LazyLock;

use axum::body::Body;
use http::{HeaderValue, Response, StatusCode, header};
use maud::{DOCTYPE, Markup, PreEscaped, html};
use pop_units::ByteCount;

use self::link::PageLinks;

const STYLE: &str = include_str!("pages/style.css");

/// The content security policy of pages, which load no external resources.
pub(crate) const POLICY: HeaderValue =
    HeaderValue::from_static("default-src 'none'; style-src 'unsafe-inline'; img-src data:");

/// The `Cache-Control` of pages about content. The content never changes, but its presentation may.
pub(crate) const CACHE_CONTROL: HeaderValue =
    HeaderValue::from_static("public, max-age=604800, stale-while-revalidate=2678400");

/// The `Content-Type` of pages.
pub(crate) const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");

/// The version of the pages in entity tags: a hash of their source code.
pub(crate) static VERSION: LazyLock<String> = LazyLock::new(|| {
    const SOURCES: [&str; 7] = [
        STYLE,
        include_str!("pages.rs"),
        include_str!("pages/icon.rs"),
        include_str!("pages/link.rs"),
        include_str!("pages/listing.rs"),
        include_str!("pages/name.rs"),
        include_str!("pages/value.rs"),
    ];
    // FNV-1a is sufficient, because the input is trusted.
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let bytes = SOURCES.iter().flat_map(|source| source.bytes());
    format!("{:016x}", bytes.fold(0xcbf2_9ce4_8422_2325, step))
});

/// Returns the page for an error response.
pub(crate) fn error_page(status: StatusCode, message: &str, hint: &str) -> Markup {
    let reason = status.canonical_reason().unwrap_or("Refused");
    let title = format!("{} {reason}", status.as_u16());
    layout(
        &title,
        &html! {
            h1.big { span.status { (status.as_u16()) } " " (reason) }
            p { (name::escape_to_markup(&to_sentence(message))) }
            @if !hint.is_empty() {
                p.soft { (name::escape_to_markup(&to_sentence(hint))) }
            }
            (page_footer(&html! {}))
        },
    )
}

/// Returns a complete HTML page with a title and content.
pub(crate) fn layout(title: &str, content: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            (head_element(title))
            body { main { (content) } }
        }
    }
}

/// Returns the beginning of an HTML page whose content is sent in parts; [`page_end`] ends it.
pub(crate) fn page_start(title: &str) -> Markup {
    html! { (DOCTYPE) (PreEscaped("<html lang=\"en\">")) (head_element(title)) (PreEscaped("<body><main>")) }
}

/// Returns the closing tags of an HTML page that began with [`page_start`].
pub(crate) fn page_end() -> Markup {
    PreEscaped("</main></body></html>\n".to_owned())
}

/// Returns a response with an HTML page as its body.
pub(crate) fn page_response(status: StatusCode, page: Markup) -> Response<Body> {
    let mut response = Response::new(Body::from(page.into_string()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HTML);
    response.headers_mut().insert(header::CONTENT_SECURITY_POLICY, POLICY);
    response
}

/// Sets the `Cache-Control` header of a page that shows content.
pub(crate) fn with_cache_control(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(header::CACHE_CONTROL, CACHE_CONTROL);
    response
}

/// Returns the `<head>` element of a page.
fn head_element(title: &str) -> Markup {
    /// The favicon, as a data URL.
    const FAVICON: &str = "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'%3E\
        %3Crect width='16' height='16' rx='4' fill='%230b8a83'/%3E\
        %3Cpath d='m8 3 4.5 2.5v5L8 13l-4.5-2.5v-5z' fill='%23fff'/%3E%3C/svg%3E";
    html! {
        head {
            meta charset="utf-8";
            meta name="viewport" content="width=device-width, initial-scale=1";
            meta name="referrer" content="no-referrer";
            title { (name::escape_to_text(name::truncate(title, 300))) }
            link rel="icon" href=(FAVICON);
            style { (PreEscaped(STYLE)) }
        }
    }
}

/// Returns the footer of an HTML page: the links `own`, which only this page has, and the version of the gateway.
fn page_footer(own: &Markup) -> Markup {
    html! {
        footer { span { (own) } span { "pop " (env!("CARGO_PKG_VERSION")) } }
    }
}

/// Returns the heading of a page, with a link to each directory of its path.
fn page_heading(title: &str, links: &PageLinks) -> Markup {
    html! {
        h1 {
            span.what { (title) } " /" (links.namespace)
            @for (href, text) in links.breadcrumbs() { "/" a href=(href) { (name::escape_to_markup(text)) } }
        }
    }
}

/// Returns links to the same content in other formats.
fn format_links(names: &[(&str, &str)]) -> Markup {
    html! {
        "As "
        @for (index, (format, text)) in names.iter().enumerate() {
            @if index > 0 { " · " }
            a href=(format!("?format={format}")) rel="nofollow" { (text) }
        }
    }
}

/// Converts an error message into a sentence: adds a full stop and capitalizes the first letter, unless the message
/// starts with a CID or a path.
pub(crate) fn to_sentence(message: &str) -> String {
    let word = message.split(' ').next().unwrap_or_default();
    let is_word = word.len() < 20 && word.bytes().all(|byte| byte.is_ascii_alphabetic());
    let split = if is_word { word.len().min(1) } else { 0 };
    let stop = match message.chars().last() {
        None | Some('.' | '!' | '?' | ':' | '"' | '/') => "",
        Some(_) => ".",
    };
    format!("{}{}{stop}", message[..split].to_ascii_uppercase(), &message[split..])
}

/// Formats a size as an exact number of bytes.
fn format_exact_size(size: ByteCount) -> String {
    match size.get() {
        1 => "1 byte".to_owned(),
        bytes => format!("{} bytes", with_separators(bytes)),
    }
}

/// Formats a number with thousands separators.
fn with_separators(number: u64) -> String {
    let digits = number.to_string();
    let first = digits.len() % 3;
    let mut text = digits[..first].to_owned();
    for group in digits.as_bytes()[first..].chunks(3) {
        if !text.is_empty() {
            text.push(',');
        }
        text.extend(group.iter().copied().map(char::from));
    }
    text
}

#[cfg(test)]
mod tests;
