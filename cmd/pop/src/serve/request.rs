//! The meaning of the arguments of `serve`.

use std::path::{Path, PathBuf};

use pop_config::complete_origin;
use pop_node::config::Zone;
use pop_rpc::{Error, ErrorCode, ZoneEdit};
use url::Host;

use crate::paths::{shell_quote, to_absolute};

/// The name of the site or zone of a request without a name.
pub(super) const TEMPORARY_NAME: &str = "serve.localhost";
/// The endings of names for which no authority issues certificates.
const PRIVATE_ENDINGS: [&str; 3] = [".local", ".internal", ".home.arpa"];
/// The endings of common files that are no top-level domains.
const FILE_ENDINGS: [&str; 12] =
    [".html", ".htm", ".css", ".js", ".json", ".php", ".txt", ".xml", ".pdf", ".png", ".jpg", ".svg"];
/// The keys of the options of a zone that a temporary node cannot have.
const OPTIONS_OF_NAMES: [&str; 3] = ["aliases", "cluster", "signed"];

/// The entry of the file system at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PathKind {
    Folder,
    File,
    Forbidden,
    Missing,
}

/// The content to serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Folder(PathBuf),
    /// An HTTP server, as the origin of a zone.
    Application(String),
}

/// A request for a name in the repo.
#[derive(Clone, Debug, Default)]
pub(super) struct Named {
    /// The host name, in lower case and ASCII.
    pub(super) name: String,
    /// `None` for a server that only has the names of its cluster.
    pub(super) target: Option<Target>,
    pub(super) port: Option<u16>,
    /// The ticket of a cluster.
    pub(super) join: Option<String>,
    /// The options of a zone that the command names. For a folder, that is only the login.
    pub(super) zone: Box<ZoneEdit>,
}

impl Named {
    /// Returns the path at which visitors get the target, with a slash at its end.
    pub(super) fn path(&self) -> String {
        format!("{}/", self.zone.path.as_deref().unwrap_or_default().trim_end_matches('/'))
    }

    /// Returns whether the name always leads to the visitor's own machine (RFC 6761, section 6.3).
    pub(super) fn is_local(&self) -> bool {
        self.name.trim_end_matches('.').to_lowercase().ends_with(".localhost")
    }
}

/// The job that the arguments describe.
#[derive(Debug)]
pub(super) enum Request {
    Unnamed { target: Target, port: Option<u16>, zone: Box<ZoneEdit> },
    Named(Named),
}

impl Request {
    /// Adds the options of a zone, and fails if they would have no effect on the target.
    pub(super) fn with_zone(self, edit: ZoneEdit) -> Result<Self, Error> {
        let has_options = ZoneEdit { login: false, take_over: false, ..edit.clone() } != ZoneEdit::default();
        let needs_name = edit.share
            || edit.public
            || edit.path.is_some()
            || !edit.unset.is_empty()
            || OPTIONS_OF_NAMES.iter().any(|key| edit.options.contains_key(*key));
        let example = "write it like: pop serve app.example.org 3000 OPTIONS";
        match self {
            Self::Named(Named { target: None, .. }) | Self::Unnamed { .. } if edit.login => Err(usage(
                "--login needs a name and a target",
                "write it like: pop serve app.example.org 3000 --login",
            )),
            Self::Named(Named { target: None, .. }) if has_options => {
                Err(usage("the options of a zone need an application", example))
            }
            Self::Named(Named { target: Some(Target::Folder(_)), .. })
            | Self::Unnamed { target: Target::Folder(_), .. }
                if has_options =>
            {
                Err(usage(
                    "a folder takes no option of a zone except --login and --take-over",
                    "for a site with a name, use `pop access`, `pop site alias`, and the files _headers and _redirects",
                ))
            }
            Self::Unnamed { .. } if needs_name => Err(usage(
                "--alias, --cluster, --path, --public, --share, --signed and --unset need a name",
                example,
            )),
            Self::Unnamed { target, port, .. } => Ok(Self::Unnamed { target, port, zone: Box::new(edit) }),
            Self::Named(named) => Ok(Self::Named(Named { zone: Box::new(edit), ..named })),
        }
    }

    /// Adds the options, and fails if they do not suit the request.
    pub(super) fn with_options(self, port: Option<u16>, join: Option<String>) -> Result<Self, Error> {
        let is_public = matches!(&self, Self::Named(named) if !named.is_local());
        if is_public && port.is_some() {
            let hint = "leave out --port; to use other ports, set gateway_listen and tls_listen";
            return Err(usage("a public name uses the ports 80 and 443", hint));
        }
        if !is_public && join.is_some() {
            return Err(usage(
                "--join needs a public name",
                "write it like: pop serve app.example.org 3000 --join TICKET",
            ));
        }
        Ok(match self {
            Self::Unnamed { target, zone, .. } => Self::Unnamed { target, port, zone },
            Self::Named(named) => Self::Named(Named { port, join, ..named }),
        })
    }
}

/// Reads one or two arguments. `kind_of` looks at the file system.
pub(super) fn parse(
    first: &str,
    second: Option<&str>,
    kind_of: fn(&Path) -> PathKind,
) -> Result<Request, Error> {
    let named = |name, target| Request::Named(Named { name, target, ..Named::default() });
    let Some(second) = second else {
        let error = match parse_target(first, kind_of) {
            Ok(Target::Folder(path)) if kind_of(&path) == PathKind::File => usage(
                format!("{first} is not a folder"),
                "unpack the archive, or write a host name before it",
            ),
            Ok(target) => return Ok(Request::Unnamed { target, port: None, zone: Box::default() }),
            Err(error) => error,
        };
        let is_path = first.contains('/')
            || FILE_ENDINGS.iter().any(|ending| first.to_lowercase().ends_with(ending))
            // A name in the domain `zip` can be written with a final dot.
            || pop_node::is_archive(Path::new(first))
            || kind_of(Path::new(first)) != PathKind::Missing;
        return match parse_name(first) {
            Ok(name) if !is_path && name.ends_with(".localhost") => Err(usage(
                format!("nothing to serve at {name}"),
                format!("add a folder or a port: pop serve {name} ./site"),
            )),
            Ok(name) if !is_path => Ok(named(name, None)),
            Ok(_) | Err(_) => Err(error),
        };
    };
    match (parse_name(first), parse_target(second, kind_of)) {
        (Ok(name), Ok(target)) => Ok(named(name, Some(target))),
        (Err(error), _) | (_, Err(error)) => match (parse_name(second), parse_target(first, kind_of)) {
            (Ok(name), Ok(_)) => {
                let hint = format!("run: pop serve {name} {}", shell_quote(Path::new(first)));
                Err(usage("the name comes before the folder or application", hint))
            }
            (Err(_), Ok(_)) if second.parse::<u16>().is_ok() => {
                let hint = format!("run: pop serve {} --port {second}", shell_quote(Path::new(first)));
                Err(usage("the port for visitors needs --port", hint))
            }
            _ => Err(error),
        },
    }
}

/// Reads a host name, which may be written as a URL.
pub(super) fn parse_name(text: &str) -> Result<String, Error> {
    let lower = text.to_lowercase();
    let bare = lower.strip_prefix("https://").or_else(|| lower.strip_prefix("http://")).unwrap_or(&lower);
    let bare = bare.trim_end_matches('/').trim_end_matches('.');
    let invalid = || {
        usage(
            format!("invalid name {text:?}"),
            "write a host name without a port or path, like www.example.org",
        )
    };
    let private = || {
        let hint = "use a name in a public domain, or one that ends in .localhost; for this network, leave the name out";
        usage(format!("{bare} is no public name, so it cannot get a certificate"), hint)
    };
    if bare.starts_with("*.") {
        return Err(usage(
            format!("{bare} is a wildcard"),
            "name one host, or use `pop zone add` with your own certificate",
        ));
    }
    let Host::Domain(name) = Host::parse(bare).map_err(|_| invalid())? else { return Err(private()) };
    Zone::new(&name, "http://localhost", None, false).map_err(|_| invalid())?;
    if !name.contains('.') || PRIVATE_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
        return Err(private());
    }
    Ok(name)
}

/// Reads a folder or the address of an application. An existing folder wins.
fn parse_target(text: &str, kind_of: fn(&Path) -> PathKind) -> Result<Target, Error> {
    let path = Path::new(text);
    let kind = kind_of(path);
    if kind == PathKind::Folder || (kind == PathKind::File && pop_node::is_archive(path)) {
        return Ok(Target::Folder(path.to_owned()));
    }
    let origin = match text.strip_prefix("unix:") {
        // The node has another working directory.
        Some(socket) => format!("unix:{}", to_absolute(Path::new(socket))?.display()),
        None => complete_origin(text),
    };
    if origin.contains("://") || origin.starts_with("unix:") {
        let zone = Zone::new(TEMPORARY_NAME, &origin, None, false).map_err(|error| {
            Error::of(ErrorCode::Usage, &error)
                .with_hint("for an application on this machine, its port is enough")
        })?;
        return Ok(Target::Application(zone.origin().to_owned()));
    }
    Err(match kind {
        PathKind::File => usage(
            format!("{text} is not a folder"),
            "name the folder that contains the file; write a socket as unix:PATH",
        ),
        PathKind::Forbidden => Error::new(ErrorCode::BadInput, format!("this user may not read {text}"))
            .with_hint("change the permissions of the folder and of those above it"),
        PathKind::Folder | PathKind::Missing => {
            Error::new(ErrorCode::BadInput, format!("there is no folder {text}"))
                .with_hint("name an existing folder, or an application like 3000, HOST:PORT or a URL")
        }
    })
}

fn usage(message: impl Into<String>, hint: impl Into<String>) -> Error {
    Error::new(ErrorCode::Usage, message).with_hint(hint.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind_of(path: &Path) -> PathKind {
        match path.to_str().unwrap().trim_start_matches("./") {
            "site" | "2024" | "example.net" => PathKind::Folder,
            "index.html" => PathKind::File,
            _ => PathKind::Missing,
        }
    }

    fn read(line: &str) -> Result<Request, Error> {
        let mut words = line.split(' ');
        parse(words.next().unwrap(), words.next(), kind_of)
    }

    fn describe(target: &Target) -> String {
        match target {
            Target::Folder(path) => format!("folder {}", path.display()),
            Target::Application(origin) => origin.clone(),
        }
    }

    #[test]
    fn arguments_are_a_name_a_folder_or_an_application() {
        for (line, expected) in [
            ("site", "folder site"),
            ("2024", "folder 2024"),
            ("example.net", "folder example.net"),
            ("3000", "http://127.0.0.1:3000"),
            ("localhost:3000", "http://localhost:3000"),
            ("https://example.org/", "https://example.org"),
            ("unix:/run/app.sock", "unix:/run/app.sock"),
            ("example.org", "example.org: "),
            ("example.zip.", "example.zip: "),
            ("example.net example.net", "example.net: folder example.net"),
            ("HTTPS://WWW.Example.org/ ./site", "www.example.org: folder ./site"),
            ("b\u{fc}cher.example. :3000", "xn--bcher-kva.example: http://127.0.0.1:3000"),
            ("a.localhost site", "a.localhost: folder site"),
        ] {
            let found = match read(line).unwrap() {
                Request::Unnamed { target, .. } => describe(&target),
                Request::Named(Named { name, target, .. }) => {
                    format!("{name}: {}", target.as_ref().map(describe).unwrap_or_default())
                }
            };
            assert_eq!(found, expected, "{line}");
        }
    }

    #[test]
    fn a_mistake_is_named_with_the_next_step() {
        for (line, expected) in [
            ("dist", "there is no folder dist"),
            ("about.html", "there is no folder about.html"),
            ("site.zip", "there is no folder site.zip"),
            ("site.tar.gz", "there is no folder site.tar.gz"),
            ("./site 9000", "run: pop serve ./site --port 9000"),
            ("./3000", "there is no folder ./3000"),
            ("./example.org", "there is no folder ./example.org"),
            ("example.org/", "there is no folder example.org/"),
            ("example.org 70000", "there is no folder 70000"),
            ("index.html", "index.html is not a folder"),
            ("./site example.org", "run: pop serve example.org ./site"),
            ("3000 example.org", "run: pop serve example.org 3000"),
            ("example.org:8443 site", "invalid name"),
            ("example.org/blog site", "invalid name"),
            ("192.168.1.7 site", "no public name"),
            ("nas.local site", "no public name"),
            ("localhost site", "no public name"),
            ("*.example.org site", "wildcard"),
            ("a.localhost", "nothing to serve"),
            ("example.org ftp://example.net", "invalid origin"),
        ] {
            let error = read(line).unwrap_err();
            let text = format!("{}; {}", error.message, error.hint.unwrap());
            assert!(text.contains(expected), "{line}: {text}");
        }
    }

    #[test]
    fn a_login_needs_a_name_and_the_other_options_an_application() {
        let with = |key: &str| ZoneEdit {
            options: [(key.to_owned(), true.into())].into_iter().collect(),
            ..ZoneEdit::default()
        };
        let edits = [ZoneEdit { login: true, ..ZoneEdit::default() }, with("compress"), with("signed")];
        for (line, expected) in [
            ("example.org 3000", [true, true, true]),
            ("example.org site", [true, false, false]),
            ("3000", [false, true, false]),
            ("site", [false; 3]),
            ("example.org", [false; 3]),
        ] {
            assert_eq!(
                edits.clone().map(|edit| read(line).unwrap().with_zone(edit).is_ok()),
                expected,
                "{line}"
            );
            assert!(read(line).unwrap().with_zone(ZoneEdit::default()).is_ok(), "{line}");
        }
    }

    #[test]
    fn a_port_is_for_plain_http_and_a_ticket_for_a_public_name() {
        for (line, is_public) in [("site", false), ("a.localhost site", false), ("example.org site", true)] {
            assert_eq!(read(line).unwrap().with_options(Some(1), None).is_err(), is_public, "{line}");
            assert_eq!(
                read(line).unwrap().with_options(None, Some(String::new())).is_ok(),
                is_public,
                "{line}"
            );
        }
    }
}
