//! The layout of all HTML pages, and the page for errors.
//!
//! Pages are self-contained: they have no scripts, fonts or external images, so they also work offline and with a
//! strict content security policy. Maud escapes untrusted text; only the tags around streamed rows are written by hand.

pub mod name;

use axum::body::Body;
use http::{HeaderValue, Response, StatusCode, header};
use maud::{DOCTYPE, Html, html};

const STYLE: &str = include_str!("page/style.css");

/// The source code of the layout, on which the entity tag of a page depends.
pub const SOURCES: [&str; 3] = [STYLE, include_str!("page.rs"), include_str!("page/name.rs")];

/// The content security policy of pages, which load no external resources.
pub const POLICY: HeaderValue =
    HeaderValue::from_static("default-src 'none'; style-src 'unsafe-inline'; img-src data:");

/// The `Content-Type` of pages.
pub const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");

/// Returns the page for an error response.
pub fn error_page(status: StatusCode, message: &str, hint: &str) -> Html {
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
pub fn layout(title: &str, content: &Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            (head_element(title))
            body { main { (content) } }
        }
    }
}

/// Returns the beginning of an HTML page whose content is sent in parts; [`page_end`] ends it.
pub fn page_start(title: &str) -> Html {
    html! { (DOCTYPE) (Html::from_already_escaped_const("<html lang=\"en\">")) (head_element(title)) (Html::from_already_escaped_const("<body><main>")) }
}

/// Returns the closing tags of an HTML page that began with [`page_start`].
pub fn page_end() -> Html {
    Html::from_already_escaped_const("</main></body></html>\n")
}

/// Returns a response with an HTML page as its body.
pub fn page_response(status: StatusCode, page: Html) -> Response<Body> {
    let mut response = Response::new(Body::from(page.into_string()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HTML);
    response.headers_mut().insert(header::CONTENT_SECURITY_POLICY, POLICY);
    response
}

/// Returns the `<head>` element of a page.
fn head_element(title: &str) -> Html {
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
            style { (Html::from_already_escaped_const(STYLE)) }
        }
    }
}

/// Returns the footer of an HTML page: the links `own`, which only this page has, and the version of the gateway.
pub fn page_footer(own: &Html) -> Html {
    html! {
        footer { span { (own) } span { "pop " (env!("CARGO_PKG_VERSION")) } }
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

#[cfg(test)]
mod tests;
