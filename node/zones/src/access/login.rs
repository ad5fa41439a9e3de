//! Logins that apply to a connection instead of a request: NTLM, Negotiate and Kerberos (RFC 4559).
//!
//! From its first such request on, all requests of a client's connection for that zone go past the cache, on a connection
//! to the origin that serves no other client.

use std::collections::VecDeque;
use std::fmt;
use std::net::IpAddr;

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use parking_lot::Mutex;
use pop_server::{ClientConnection, RareField, Visitor};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::rules::fields;

/// The beginnings of the names of the schemes. Windows also has `Nego2`.
const SCHEMES: [&[u8]; 3] = [b"ntlm", b"nego", b"kerberos"];
/// The headers that can have a credential with one of them.
pub(crate) static CREDENTIALS: [HeaderName; 2] = [header::AUTHORIZATION, header::PROXY_AUTHORIZATION];
/// The number of logins of one client's connection. A further one ends the oldest, whose client must log in again.
const MAX_LOGINS: usize = 16;

/// The login of one client. As an extension of a request, it selects the connection to the origin.
#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) id: LoginId,
    /// Cancelled when the client has left. A holder does not learn of that.
    pub(crate) ended: CancellationToken,
}

/// The random name of a login, which only the client's node and the holder of the zone know.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct LoginId([u8; 16]);

/// The logins of a client's connection, the oldest first.
#[derive(Default)]
struct ConnectionLogins(Mutex<VecDeque<OpenLogin>>);

struct OpenLogin {
    scope: LoginScope,
    login: Login,
    _end: DropGuard,
}

/// The requests of a connection that share a login.
#[derive(PartialEq, Eq)]
struct LoginScope {
    zone: u64,
    host: String,
    /// A proxy can send the requests of several clients on one connection.
    client: IpAddr,
}

impl Login {
    /// Returns the login that a request begins or continues. Without one, it has no connection to the origin of its own.
    pub(crate) fn of_client(zone: u64, head: &Parts, visitor: &Visitor) -> Option<Self> {
        let connection = head.extensions.get::<ClientConnection>()?;
        let is_beginning = visitor.facts.may_have(RareField::Authorization) && has_credential(&head.headers);
        if is_beginning {
            connection.enable_logins::<ConnectionLogins>();
        }
        let mut logins = connection.logins::<ConnectionLogins>()?.0.lock();
        let scope = LoginScope { zone, host: visitor.host_name().to_owned(), client: visitor.client };
        if let Some(open) = logins.iter().find(|open| open.scope == scope) {
            return Some(open.login.clone());
        }
        if !is_beginning {
            return None;
        }
        let mut id = [0; 16];
        aws_lc_rs::rand::fill(&mut id).ok()?;
        let login = Self { id: LoginId(id), ended: CancellationToken::new() };
        if logins.len() == MAX_LOGINS {
            logins.pop_front();
        }
        logins.push_back(OpenLogin { scope, login: login.clone(), _end: login.ended.clone().drop_guard() });
        Some(login)
    }

    /// Parses the ID of a login that a member has sent.
    pub(crate) fn parse(digits: &str) -> Option<Self> {
        let mut id = [0; 16];
        hex::decode_to_slice(digits, &mut id).ok()?;
        Some(Self { id: LoginId(id), ended: CancellationToken::new() })
    }
}

impl fmt::Display for LoginId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// Returns whether a request can log in the connection that carries it.
pub(crate) fn has_credential(request: &HeaderMap) -> bool {
    CREDENTIALS.iter().any(|name| request.get_all(name).iter().any(has_scheme))
}

/// Returns whether a response asks the client to log in its connection.
pub(crate) fn is_challenge<B>(response: &Response<B>) -> bool {
    response.status() == StatusCode::UNAUTHORIZED
        && response.headers().get_all(header::WWW_AUTHENTICATE).iter().any(has_scheme)
}

/// Returns whether a line names a scheme that logs in a connection.
pub(crate) fn has_scheme(line: &HeaderValue) -> bool {
    fields::items_in(line.as_bytes()).any(|item| {
        SCHEMES
            .iter()
            .any(|scheme| item.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme)))
    })
}
