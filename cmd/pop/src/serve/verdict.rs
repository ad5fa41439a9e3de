//! Decides from observed facts whether a name is live, or which one thing is missing.

use std::net::IpAddr;
use std::time::Duration;

use pop_node::is_public_address;

/// The kind of content behind a name.
#[derive(Clone, Debug)]
pub(super) enum Content {
    Folder {
        has_index: bool,
    },
    Application {
        origin: String,
    },
    /// An application that visitors must not reach.
    Maintenance,
    /// Only the names of the cluster.
    Nothing,
}

/// The state of the certificate at this node.
#[derive(Clone, Debug)]
pub(super) enum Certificate {
    /// It is valid, or is not this node's concern.
    Settled,
    /// It is valid, but the authority has reached only port 80.
    IssuedPastClosedPort,
    Ordering,
    Failed(String),
}

/// The result of a request for the URL.
#[derive(Clone, Debug)]
pub(super) enum Answer {
    NoConnection,
    /// A connection was made, but TLS or HTTP has failed for this reason.
    Broken(String),
    /// A response of a server that is not in this cluster.
    Foreign,
    /// A response of this node or its cluster. `is_from_content` is false if the gateway has made it by itself.
    Own {
        status: u16,
        is_from_content: bool,
    },
}

/// The observations of one check.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) name: String,
    pub(super) port: u16,
    pub(super) content: Content,
    /// Whether a node that should receive the visitors is there.
    pub(super) has_server: bool,
    /// The addresses of such nodes.
    pub(super) expected: Vec<IpAddr>,
    /// The addresses of the name.
    pub(super) resolved: Vec<IpAddr>,
    pub(super) certificate: Certificate,
    pub(super) answer: Answer,
}

/// The kind of thing that is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    NoServer,
    NoRecord,
    LeadsElsewhere,
    PortClosed,
    Ordering,
    NoCertificate,
    BrokenConnection,
    SilentApplication,
    NoIndex,
    Maintenance,
    ErrorStatus,
}

impl Cause {
    /// Returns how long the cause may last before it is reported, because it can pass without the user.
    pub(super) const fn grace(self) -> Duration {
        Duration::from_secs(match self {
            Self::Ordering => 90,
            // A member may still be ordering its certificate.
            Self::BrokenConnection => 30,
            // Members may not have connected yet, or may lack the name.
            Self::NoServer | Self::ErrorStatus => 10,
            Self::LeadsElsewhere | Self::PortClosed | Self::SilentApplication => 1,
            Self::NoRecord | Self::NoCertificate | Self::NoIndex | Self::Maintenance => 0,
        })
    }
}

/// The reason why a name is not live.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) cause: Cause,
    pub(super) message: String,
    pub(super) next_step: String,
}

fn problem(cause: Cause, message: impl Into<String>, next_step: impl Into<String>) -> Problem {
    Problem { cause, message: message.into(), next_step: next_step.into() }
}

/// Returns the first thing that a visitor lacks, or `None` if the name is live.
pub(super) fn judge(facts: &Facts) -> Option<Problem> {
    let Facts { name, port, .. } = facts;
    let addresses = facts.resolved.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ");
    // Behind a NAT, the machine does not know its public address.
    let doubt = if facts.resolved.iter().any(|ip| ip.is_loopback() || facts.expected.contains(ip)) {
        String::new()
    } else {
        format!(
            "if {addresses} is another server, change the DNS record, or publish through it with --join; otherwise "
        )
    };
    let elsewhere = || {
        let message = format!("{name} leads to {addresses}, which is another server");
        problem(Cause::LeadsElsewhere, message, format!("replace its DNS records with {}", records(facts)))
    };
    Some(match (&facts.answer, &facts.certificate) {
        (_, Certificate::IssuedPastClosedPort) => problem(
            Cause::PortClosed,
            "port 443 is closed for other machines: the authority has reached only port 80",
            "open TCP port 443 in the firewall, then visit the URL from another machine",
        ),
        (Answer::Own { status, is_from_content }, _) => {
            return judge_response(&facts.content, *status, *is_from_content);
        }
        _ if !facts.has_server => problem(
            Cause::NoServer,
            "no connected member of the cluster has a gateway",
            // Without backticks, the command for the server does not get the repo of this node.
            "check that the server runs, and that `pop cluster` shows it; a new server needs this command with its own name: pop serve NAME",
        ),
        _ if facts.resolved.is_empty() => problem(
            Cause::NoRecord,
            format!("{name} has no DNS record"),
            format!("create {}", records(facts)),
        ),
        (Answer::Foreign, _) => elsewhere(),
        // An address that the machine does not know can still lead to it, which the order will show.
        (Answer::Broken(_), Certificate::Ordering) => problem(
            Cause::Ordering,
            "the certificate is being ordered",
            "`pop certificate list` shows the outcome",
        ),
        _ if has_other_address(facts) => elsewhere(),
        (Answer::NoConnection, Certificate::Settled) if !doubt.is_empty() => problem(
            Cause::PortClosed,
            format!("this machine cannot connect to port {port} of {addresses}, although visitors may"),
            format!(
                "visit the URL from another network, because routers and containers can keep a machine from its own public \
                 address. If that fails too: {doubt}open the TCP ports 80 and 443 in the firewall, or forward them in the router"
            ),
        ),
        (Answer::NoConnection, _) => problem(
            Cause::PortClosed,
            format!("port {port} of {addresses} is closed"),
            format!(
                "{doubt}open the TCP ports 80 and 443 in the firewall, or forward them in the router; behind a router or in \
                 a container, also try from another network"
            ),
        ),
        (Answer::Broken(_), Certificate::Failed(reason)) => problem(
            Cause::NoCertificate,
            format!("the authority has issued no certificate: {reason}"),
            format!("{doubt}remove the cause, then run `pop certificate retry {name}`"),
        ),
        (Answer::Broken(reason), Certificate::Settled) => problem(
            Cause::BrokenConnection,
            format!("the request to {addresses} fails: {reason}"),
            "check that this is the right server, and run `pop doctor` on it",
        ),
    })
}

/// Judges a response of this node or its cluster. A redirect or a demand for a login is a sign of life.
fn judge_response(content: &Content, status: u16, is_from_content: bool) -> Option<Problem> {
    Some(match (content, status) {
        (Content::Maintenance, _) => {
            problem(Cause::Maintenance, "its zone is in maintenance", "add --unset maintenance to end that")
        }
        (Content::Nothing, ..500) | (_, ..=399 | 401 | 403) => return None,
        (Content::Folder { has_index: false }, 404) => problem(
            Cause::NoIndex,
            "the folder has no index.html, so its files are served but the first page is missing",
            "add that file, or name the folder that has it, such as the output of the build",
        ),
        (Content::Folder { .. }, 503) => problem(
            Cause::ErrorStatus,
            "the node has no copy of the folder",
            "the warning above, or `pop doctor`, has the cause; if it is a lack of room, name another folder in the variable TMPDIR",
        ),
        (Content::Application { origin }, 502..=504) => problem(
            Cause::SilentApplication,
            format!("the application at {origin} does not answer"),
            if origin.starts_with("unix:") {
                "start it, and let the node's user write to the socket; the system service sees none in /tmp or a home"
            } else {
                "start it, or correct its address and scheme; `pop doctor` has the cause"
            },
        ),
        (Content::Application { origin }, 508) => problem(
            Cause::ErrorStatus,
            format!("requests to {origin} run in a loop (status 508)"),
            "name the port of the application itself, not one that leads back to this node",
        ),
        (Content::Application { origin }, 400 | 421 | 500..) if is_from_content => problem(
            Cause::ErrorStatus,
            format!("the application at {origin} answers with status {status}"),
            "read its log; it may have to allow this host name, or trust this node as its proxy",
        ),
        // An API needs no first page.
        (Content::Application { .. }, _) if is_from_content => return None,
        _ => problem(
            Cause::ErrorStatus,
            format!("the gateway answers with status {status}"),
            "read the log of the node, and run `pop doctor`",
        ),
    })
}

/// Returns whether the name has only public addresses that differ from the servers' public ones of the same IP version.
fn has_other_address(facts: &Facts) -> bool {
    let is_comparable = |ip: &IpAddr| {
        facts.expected.iter().any(|own| is_public_address(*own) && own.is_ipv4() == ip.is_ipv4())
    };
    facts
        .resolved
        .iter()
        .all(|ip| is_public_address(*ip) && is_comparable(ip) && !facts.expected.contains(ip))
}

/// Describes the DNS records that the name needs.
pub(super) fn records(facts: &Facts) -> String {
    let name = &facts.name;
    let public =
        |is_ipv4: bool| facts.expected.iter().find(|ip| is_public_address(**ip) && ip.is_ipv4() == is_ipv4);
    match (public(true), public(false)) {
        (Some(v4), Some(v6)) => format!("the records \"{name} A {v4}\" and \"{name} AAAA {v6}\""),
        (Some(v4), None) => format!("the record \"{name} A {v4}\""),
        (None, Some(v6)) => {
            format!("the record \"{name} AAAA {v6}\", and an A record if the server has public IPv4")
        }
        (None, None) => {
            format!(
                "an A record for {name} with the server's public address, which its provider or router shows"
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "93.184.216.34";
    const OTHER: &str = "93.184.216.35";

    fn facts(expected: &str, resolved: &str, certificate: Certificate, answer: Answer) -> Facts {
        let parse =
            |text: &str| text.split_whitespace().map(|ip| ip.parse::<IpAddr>().unwrap()).collect::<Vec<_>>();
        Facts {
            name: "a.org".to_owned(),
            port: 443,
            content: Content::Folder { has_index: true },
            has_server: !expected.is_empty(),
            expected: parse(expected),
            resolved: parse(resolved),
            certificate,
            answer,
        }
    }

    #[test]
    fn the_first_missing_step_on_the_way_of_a_visitor_is_named() {
        use Certificate::{Ordering, Settled};
        let failed = || Certificate::Failed("rate limit".to_owned());
        let broken = || Answer::Broken("unknown issuer".to_owned());
        for (expected, resolved, certificate, answer, cause, text) in [
            ("", "", Settled, Answer::NoConnection, Cause::NoServer, "pop serve NAME"),
            (OWN, "", failed(), Answer::NoConnection, Cause::NoRecord, "\"a.org A 93.184.216.34\""),
            ("10.0.0.5", "", Ordering, Answer::NoConnection, Cause::NoRecord, "public address"),
            (OWN, OWN, Settled, Answer::Foreign, Cause::LeadsElsewhere, "another server"),
            (OWN, OTHER, failed(), broken(), Cause::LeadsElsewhere, OTHER),
            (OWN, OTHER, Ordering, Answer::NoConnection, Cause::LeadsElsewhere, OWN),
            (OWN, OTHER, Ordering, broken(), Cause::Ordering, "being ordered"),
            ("10.0.0.5", OTHER, failed(), Answer::NoConnection, Cause::PortClosed, "port 443"),
            ("10.0.0.5", OTHER, Settled, Answer::NoConnection, Cause::PortClosed, "although visitors may"),
            (OWN, OWN, Settled, Answer::NoConnection, Cause::PortClosed, "is closed"),
            ("10.0.0.5", OTHER, failed(), broken(), Cause::NoCertificate, "change the DNS record"),
            (OWN, OWN, Certificate::IssuedPastClosedPort, broken(), Cause::PortClosed, "other machines"),
            (OWN, OWN, failed(), broken(), Cause::NoCertificate, "rate limit"),
            (OWN, "127.0.0.1", Settled, broken(), Cause::BrokenConnection, "unknown issuer"),
        ] {
            let facts = facts(expected, resolved, certificate, answer);
            let problem = judge(&facts).unwrap();
            assert_eq!(problem.cause, cause, "{facts:?}");
            assert!(format!("{} {}", problem.message, problem.next_step).contains(text), "{problem:?}");
        }
    }

    #[test]
    fn an_own_response_is_live_unless_it_is_an_error_for_every_visitor() {
        let folder = |has_index| Content::Folder { has_index };
        let application = || Content::Application { origin: "http://o".to_owned() };
        for (content, status, is_from_content, expected) in [
            (folder(true), 200, true, None),
            (folder(true), 401, false, None),
            (folder(false), 302, true, None),
            (folder(false), 404, true, Some(Cause::NoIndex)),
            (folder(true), 404, false, Some(Cause::ErrorStatus)),
            (application(), 404, true, None),
            (application(), 404, false, Some(Cause::ErrorStatus)),
            (application(), 400, true, Some(Cause::ErrorStatus)),
            (application(), 502, true, Some(Cause::SilentApplication)),
            (Content::Nothing, 404, false, None),
            (Content::Nothing, 503, false, Some(Cause::ErrorStatus)),
        ] {
            let answer = Answer::Own { status, is_from_content };
            let facts = Facts { content, ..facts(OWN, OTHER, Certificate::Settled, answer) };
            assert_eq!(judge(&facts).map(|problem| problem.cause), expected, "{facts:?}");
        }
    }
}
