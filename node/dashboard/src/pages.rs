//! The pages, as functions from results to HTML. A result that is an error affects only the panels that need it.

mod certificates;
mod chart;
mod content;
mod money;
mod network;
mod overview;
mod parts;
mod website;
mod websites;

use maud::{Markup, html};
use pop_rpc::Pong;

pub(crate) use self::content::ContentPage;
pub(crate) use self::money::MoneyPage;
pub(crate) use self::network::NetworkPage;
pub(crate) use self::overview::OverviewPage;
pub(crate) use self::website::{WebsiteDetails, WebsitePage};
use crate::logins::Access;
use crate::view::{Action, PAGES, PERIODS, Page, View};

/// What all pages know: the request, and the identity of the node.
pub(crate) struct PageContext {
    view: View,
    access: Access,
    /// The time in seconds since 1970.
    now: u64,
    node: NodeIdentity,
}

/// The parts of the result of `ping` that pages show.
#[derive(Default)]
struct NodeIdentity {
    peer_id: String,
    version: String,
    addresses: Vec<String>,
    gateway: Option<String>,
    price: Option<String>,
    has_play_money: bool,
}

impl PageContext {
    pub(crate) fn new(view: View, access: Access, now: u64, pong: Option<Pong>) -> Self {
        let node = match pong {
            Some(Pong::Own { peer_id, version, addresses, gateway, price, chain_id, .. }) => {
                let has_play_money = chain_id.is_some_and(|chain| chain.starts_with("local:"));
                NodeIdentity { peer_id, version, addresses, gateway, price, has_play_money }
            }
            Some(Pong::Peer { .. }) | None => NodeIdentity::default(),
        };
        Self { view, access, now, node }
    }

    /// Returns the button for an action on `subject`, unless the login is read-only. The page asks `question` first.
    fn button(&self, verb: &str, subject: &str, action: &Action, question: Option<String>) -> Markup {
        html! {
            @if self.access == Access::Full {
                button type="button" data-action=(action.link()) data-confirm=[question] aria-label={ (verb) " " (subject) } {
                    (verb)
                }
            }
        }
    }

    /// Returns the links that choose the period of the charts.
    fn periods(&self) -> Markup {
        html! {
            nav.choices aria-label="Period" {
                @for period in PERIODS {
                    @let current = (period == self.view.period).then_some("true");
                    a href=(self.view.link(|view| view.period = period)) aria-current=[current] { (period.key) }
                }
            }
        }
    }

    /// Returns the label for amounts of an embedded ledger.
    fn play_money(&self) -> Markup {
        html! { @if self.node.has_play_money { span.tag.warn { "play money" } } }
    }
}

/// Puts the panels of a page between the navigation and the footer.
pub(crate) fn layout(context: &PageContext, panels: &Markup) -> Markup {
    let PageContext { view, node, access, .. } = context;
    // Pages that list roots cost more, and their rows should not move under the pointer.
    let refresh_ms = match view.page.value {
        Page::Overview | Page::Network => 2000,
        Page::Content | Page::Money => 10_000,
    };
    let start = View { period: view.period, scope: view.scope.clone(), ..View::parse("") };
    let title = view.site.as_deref().map_or_else(|| view.page.label.to_owned(), parts::text);
    html! {
        header.top {
            span.brand { img src="icon.svg" alt="" width="26" height="26"; "pop" }
            nav aria-label="Pages" {
                @for page in PAGES {
                    @let current = (page == view.page).then_some("page");
                    a href=(start.link(|view| view.page = page)) aria-current=[current] { (page.label) }
                }
            }
            span.session {
                @if *access == Access::ReadOnly { span.tag { "read-only" } }
                button type="button" data-action="logout" { "Log out" }
            }
        }
        main id=(view.page.key) tabindex="-1" data-title={ (title) " · pop" } data-refresh-ms=(refresh_ms) {
            h1.unseen { (title) }
            (panels)
        }
        footer { span { "pop " (parts::text(&node.version)) } code { (parts::text(&node.peer_id)) } }
    }
}
