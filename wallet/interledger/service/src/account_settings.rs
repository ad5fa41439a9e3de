//! The settings of an account, and how they are checked.

use std::collections::BTreeSet;
use std::fmt;

use pop_connector::DebtLimits;
use pop_ilp::{AddressPrefix, IlpAddress};
use pop_ledger::AccountId;
use pop_links::{LinkUrl, token_digest};
use pop_net::PeerId;
use pop_rpc::{AccountParams, AccountRelation};
use pop_settlement::{EngineUrl, InvalidEngineUrl};
use pop_units::AssetAmount;
use serde::{Deserialize, Serialize};

use super::OWN_ACCOUNT;
use super::unit::{SCALE, Unit};

/// The longest name of an account. Longer ones could be taken for peer IDs, or for the random part in the addresses of
/// payments to this node.
const MAX_NAME: usize = 30;
/// The shortest token that other nodes can use here. Shorter ones could be guessed.
const MIN_TOKEN: usize = 16;
/// The longest token or URL, and the length of all static routes together. The row of an account has at most 4 KiB.
const MAX_TEXT: usize = 1000;

/// How another node is reached: the URL of its server, and the tokens with which both nodes authenticate. A row of the
/// ledger contains it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LinkSettings {
    /// Whether the other node gets its address from this one, exchanges routes, or both.
    pub(crate) relation: AccountRelation,
    /// The URL of its server, if this node connects.
    pub(crate) url: Option<String>,
    /// The token that its server accepts.
    pub(crate) token: Option<String>,
    /// The digest of the token with which it connects to this node, in hexadecimal.
    pub(crate) incoming: Option<String>,
    /// The prefixes of the static routes through it, sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) routes: Vec<String>,
}

/// The checked settings of an account with another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AccountSettings {
    pub(crate) id: AccountId,
    /// `None` for a libp2p peer.
    pub(crate) link: Option<LinkSettings>,
    /// The settlement engine of another project that pays the debts. Vouchers pay those to peers.
    pub(crate) engine: Option<EngineUrl>,
    pub(crate) limits: DebtLimits,
    pub(crate) unit: Unit,
    /// The debt of the other node before the account was opened.
    pub(crate) opening: Option<i64>,
}

/// The reason why the settings of an account with another node are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct InvalidAccount {
    /// The field of [`AccountParams`].
    pub field: &'static str,
    /// What is wrong.
    pub reason: String,
}

/// Checks the parameters of an account with another node, as the node does before it opens the account.
///
/// # Errors
/// One of them is invalid.
pub fn check_account(params: &AccountParams) -> Result<(), InvalidAccount> {
    AccountSettings::new(params).map(drop)
}

/// Checks the prefixes of the static routes through an account, as far as that is possible without the node's address.
///
/// # Errors
/// One of them is invalid, they are too long, or the account belongs to a peer.
pub fn check_routes(params: &AccountParams, routes: &[String]) -> Result<(), InvalidAccount> {
    AccountSettings::new(params)?.with_routes(routes).map(drop)
}

impl LinkSettings {
    /// Returns the prefixes of the static routes.
    pub(super) fn prefixes(&self) -> Vec<AddressPrefix<'_>> {
        self.routes.iter().filter_map(|prefix| AddressPrefix::new(prefix.as_str()).ok()).collect()
    }

    /// Returns whether the packets to the URL are sent over BTP, not HTTP.
    pub(super) fn is_btp(&self) -> bool {
        self.url.as_ref().is_some_and(|url| !url.starts_with("http"))
    }
}

impl AccountSettings {
    /// Checks the parameters of an account.
    ///
    /// # Errors
    /// One of them is invalid.
    pub(crate) fn new(params: &AccountParams) -> Result<Self, InvalidAccount> {
        // The first limit that names another asset than FIL decides. Peers use only FIL.
        let currency =
            [&params.receivable, &params.payable].into_iter().find_map(|limit| limit.currency.clone());
        let currency = currency.filter(|_| params.name.parse::<PeerId>().is_err());
        let unit = Unit::new(currency, params.scale.unwrap_or(SCALE))
            .ok_or_else(|| invalid("scale", "an amount has at most 18 decimal places"))?;
        let amount = |field, amount: &AssetAmount| {
            unit.to_exact_amount(amount).map_err(|error| invalid(field, &error.to_string()))
        };
        let limits = DebtLimits {
            receivable: amount("receivable", &params.receivable)?,
            payable: amount("payable", &params.payable)?,
        };
        let opening = |field, opening: &Option<AssetAmount>| match opening {
            None => Ok(None),
            Some(debt) => i64::try_from(amount(field, debt)?.get())
                .map(Some)
                .map_err(|_| invalid(field, &format!("{debt} is more than an account can have"))),
        };
        let receivable = opening("opening_receivable", &params.opening_receivable)?;
        let payable = opening("opening_payable", &params.opening_payable)?;
        if receivable.and(payable).is_some() {
            return Err(invalid("opening_payable", "only one of two nodes can owe money to the other"));
        }
        let opening = receivable.or(payable.map(|payable| -payable));
        let id = AccountId::new(&params.name);
        let link = if params.name.parse::<PeerId>().is_ok() {
            check_peer(params)?;
            None
        } else {
            check_name(&params.name)?;
            Some(link_settings(params)?)
        };
        let engine = params.settlement_engine.as_deref().map(str::parse).transpose();
        let engine =
            engine.map_err(|error: InvalidEngineUrl| invalid("settlement_engine", &error.to_string()))?;
        Ok(Self { id, link, engine, limits, unit, opening })
    }

    /// Sets the prefixes of the static routes through the account.
    ///
    /// # Errors
    /// One of them is invalid, they are too long, or the account belongs to a peer.
    pub(crate) fn with_routes(mut self, routes: &[String]) -> Result<Self, InvalidAccount> {
        if routes.iter().map(String::len).sum::<usize>() > MAX_TEXT {
            return Err(invalid(
                "routes",
                "the prefixes of an account have at most 1000 characters together",
            ));
        }
        let routes = routes.iter().map(|prefix| parse_prefix(prefix)).collect::<Result<BTreeSet<_>, _>>()?;
        match &mut self.link {
            Some(link) => link.routes = routes.into_iter().collect(),
            None if routes.is_empty() => {}
            None => {
                return Err(invalid("routes", "peers tell their routes themselves, and need only limits"));
            }
        }
        Ok(self)
    }

    /// Checks that the node with the address `own` would use the static routes.
    ///
    /// # Errors
    /// A prefix has another scheme, or is the address itself.
    pub(crate) fn check_routes_of(&self, own: &IlpAddress<'_>) -> Result<(), InvalidAccount> {
        for prefix in self.link.iter().flat_map(|link| &link.routes) {
            if prefix == own.as_str() {
                return Err(invalid("routes", &format!("{prefix} is the address of this node")));
            }
            let scheme = own.scheme();
            if prefix.split('.').next() != Some(scheme) {
                let reason =
                    format!("{prefix} does not begin with \"{scheme}.\", as the address of this node does");
                return Err(invalid("routes", &reason));
            }
        }
        Ok(())
    }
}

/// Returns whether an account belongs to a libp2p peer. Its ID is then the ID of the peer.
pub(super) fn is_peer(account: &AccountId) -> bool {
    account.as_str().len() > MAX_NAME
}

/// Checks that the parameters for a peer contain nothing that is only for named accounts.
fn check_peer(params: &AccountParams) -> Result<(), InvalidAccount> {
    let fields = [
        ("url", params.url.is_some()),
        ("token", params.token.is_some()),
        ("incoming_token", params.incoming_token.is_some()),
        ("relation", params.relation.is_some()),
        ("scale", params.scale.is_some()),
        ("settlement_engine", params.settlement_engine.is_some()),
    ];
    match fields.into_iter().find(|(_, is_set)| *is_set) {
        Some((field, _)) => Err(invalid(field, "peers are reached over libp2p, and need only limits")),
        None => Ok(()),
    }
}

/// Checks that a name can be a part of an address and of a payment pointer.
fn check_name(name: &str) -> Result<(), InvalidAccount> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "_-~".contains(c);
    if name.is_empty() || name.len() > MAX_NAME || !name.chars().all(is_valid) {
        let reason = format!("a name has 1 to {MAX_NAME} letters, digits and characters _-~");
        return Err(invalid("name", &reason));
    }
    if name == OWN_ACCOUNT {
        return Err(invalid("name", "this is the account of the node itself; choose another name"));
    }
    Ok(())
}

/// Checks that addresses can begin with a prefix, and returns it without a point at its end.
fn parse_prefix(text: &str) -> Result<String, InvalidAccount> {
    let prefix = text.strip_suffix('.').unwrap_or(text);
    IlpAddress::new(format!("{prefix}.a")).map(|_| prefix.to_owned()).map_err(|_| {
        invalid("routes", &format!("invalid prefix {text:?}: write the start of an address, like g.example"))
    })
}

/// Checks the parameters for the link of a named account.
fn link_settings(params: &AccountParams) -> Result<LinkSettings, InvalidAccount> {
    if let Some(url) = &params.url {
        let parsed = url.parse::<LinkUrl>();
        parsed.map_err(|error| invalid("url", &error.to_string()))?;
        if url.len() > MAX_TEXT {
            return Err(invalid("url", "the URL is too long"));
        }
        if params.token.is_none() {
            return Err(invalid("token", "a node with a URL needs the token that its server accepts"));
        }
    }
    for (field, token) in [("token", &params.token), ("incoming_token", &params.incoming_token)] {
        let is_valid = |token: &String| {
            (1..=MAX_TEXT).contains(&token.len()) && token.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if !token.as_ref().is_none_or(is_valid) {
            return Err(invalid(field, "a token has up to 1000 ASCII characters without spaces"));
        }
    }
    let incoming = params.incoming_token.as_ref().or(params.token.as_ref());
    let incoming =
        incoming.ok_or_else(|| invalid("token", "a node without a URL needs a token to connect"))?;
    if incoming.len() < MIN_TOKEN {
        let field = if params.incoming_token.is_some() { "incoming_token" } else { "token" };
        let reason = "a token with which another node connects has at least 16 characters; create one with \
                      `openssl rand -hex 32`";
        return Err(invalid(field, reason));
    }
    let by_default = if params.url.is_some() { AccountRelation::Peer } else { AccountRelation::Child };
    Ok(LinkSettings {
        relation: params.relation.unwrap_or(by_default),
        url: params.url.clone(),
        token: params.url.as_ref().and(params.token.clone()),
        incoming: Some(hex::encode(token_digest(incoming))),
        routes: Vec::new(),
    })
}

/// Returns the error for an invalid setting of an account.
fn invalid(field: &'static str, reason: &str) -> InvalidAccount {
    InvalidAccount { field, reason: reason.to_owned() }
}

/// Does not print the token.
impl fmt::Debug for LinkSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LinkSettings")
            .field("relation", &self.relation)
            .field("url", &self.url)
            .field("routes", &self.routes)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use pop_units::AttoFil;

    use super::*;

    const TOKEN: &str = "0123456789abcdef";
    const PEER: &str = "12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXwDDUA2kj6vnc6iDEp";

    fn params(name: &str) -> AccountParams {
        AccountParams {
            name: name.to_owned(),
            url: None,
            token: Some(TOKEN.to_owned()),
            incoming_token: None,
            relation: None,
            scale: None,
            settlement_engine: None,
            receivable: AttoFil::from_fil(1).into(),
            payable: AttoFil::new(1_000_000_000).into(),
            opening_receivable: None,
            opening_payable: None,
        }
    }

    #[test]
    fn accounts_without_a_url_are_children_and_others_are_peers() {
        let child = AccountSettings::new(&params("bob")).unwrap();
        assert_eq!(child.limits.receivable.get(), 1_000_000_000);
        assert_eq!(child.limits.payable.get(), 1);
        let link = child.link.unwrap();
        assert_eq!((link.relation, link.token.as_deref()), (AccountRelation::Child, None));
        assert!(!format!("{link:?}").contains(link.incoming.as_ref().unwrap()));

        let url = Some("btp+wss://a.example/btp".to_owned());
        let peer = AccountSettings::new(&AccountParams { url, ..params("bob") }).unwrap().link.unwrap();
        assert_eq!((peer.relation, peer.token.as_deref()), (AccountRelation::Peer, Some(TOKEN)));
        assert_eq!(peer.incoming, link.incoming);
        assert!(!format!("{peer:?}").contains(TOKEN));
        assert!(peer.is_btp());
    }

    #[test]
    fn static_routes_are_prefixes_that_this_node_would_use() {
        let own = IlpAddress::new("test.pop").unwrap();
        let check = |params: &AccountParams, routes: &[&str]| {
            let routes: Vec<String> = routes.iter().map(|&prefix| prefix.to_owned()).collect();
            let settings = AccountSettings::new(params)?.with_routes(&routes)?;
            settings.check_routes_of(&own).map(|()| settings.link.unwrap().routes)
        };
        let routes = check(&params("bob"), &["test.b.", "test", "test.b", "test.pop.c"]).unwrap();
        assert_eq!(routes, ["test", "test.b", "test.pop.c"]);
        let long = format!("test.{}", "a".repeat(MAX_TEXT));
        for prefix in
            ["", ".", "bob", "test..a", "test.*", "test.a b", "g.a", "test1.a", "peer.a", "test.pop", &long]
        {
            assert_eq!(check(&params("bob"), &[prefix]).unwrap_err().field, "routes", "{prefix}");
        }
        let peer = AccountParams { token: None, ..params(PEER) };
        assert_eq!(check(&peer, &["test.a"]).unwrap_err().field, "routes");
    }

    #[test]
    fn invalid_settings_name_their_field() {
        let text = |text: &str| Some(text.to_owned());
        let url = || text("https://a.example");
        let bob = || params("bob");
        let table = [
            (params(""), "name"),
            (params("bob.x"), "name"),
            (params("bob+shop"), "name"),
            (params("own"), "name"),
            (params(&"b".repeat(31)), "name"),
            (AccountParams { url: text("http://a.example"), ..bob() }, "url"),
            (AccountParams { url: url(), token: None, ..bob() }, "token"),
            (AccountParams { token: None, ..bob() }, "token"),
            (AccountParams { token: text("short"), ..bob() }, "token"),
            (AccountParams { token: text("with a space in it"), ..bob() }, "token"),
            (AccountParams { incoming_token: text("short"), ..bob() }, "incoming_token"),
            (AccountParams { scale: Some(19), ..bob() }, "scale"),
            (AccountParams { settlement_engine: text("http://10.0.0.7"), ..bob() }, "settlement_engine"),
            (AccountParams { receivable: AttoFil::new(u128::MAX).into(), ..bob() }, "receivable"),
            (AccountParams { payable: AttoFil::new(1_500_000_000).into(), ..bob() }, "payable"),
            (
                AccountParams { opening_receivable: Some(AttoFil::new(1).into()), ..bob() },
                "opening_receivable",
            ),
            (
                AccountParams {
                    opening_payable: Some(AttoFil::from_fil(u32::MAX).into()),
                    scale: Some(18),
                    ..bob()
                },
                "opening_payable",
            ),
            (
                AccountParams { opening_payable: Some(AttoFil::new(u128::MAX).into()), ..bob() },
                "opening_payable",
            ),
            (AccountParams { receivable: "1 USD".parse().unwrap(), ..bob() }, "payable"),
            (AccountParams { opening_payable: "1 USD".parse().ok(), ..bob() }, "opening_payable"),
            (
                AccountParams { token: None, receivable: "1 USD".parse().unwrap(), ..params(PEER) },
                "receivable",
            ),
            (params(PEER), "token"),
            (AccountParams { token: None, scale: Some(9), ..params(PEER) }, "scale"),
        ];
        for (params, field) in table {
            let error = AccountSettings::new(&params).unwrap_err();
            assert_eq!(error.field, field, "{error}");
        }
        let peer = AccountSettings::new(&AccountParams { token: None, ..params(PEER) }).unwrap();
        assert!(peer.link.is_none() && is_peer(&peer.id));
    }
}
