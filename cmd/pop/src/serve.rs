//! `serve`: puts a folder or an application on the web with one command. It is a short way to `site deploy` and
//! `zone add --app`, with the settings and the node that they need.

mod application;
mod check;
mod config_file;
mod first_deploy;
mod foreground;
mod names;
mod observer;
mod place;
mod publish;
mod report;
mod request;
mod settings;
mod verdict;
mod warnings;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

use clap::{Arg, Args};
use pop_rpc::socket::is_locked;
use pop_rpc::{Client, Error, ErrorCode, ZoneEdit, is_starting};

use self::foreground::Job;
use self::observer::Observer;
use self::publish::Redeploy;
use self::request::{Named, PathKind, Request, Target};
use crate::client::connect;
use crate::context::Context;
use crate::interrupt::until_interrupted;
use crate::zone::options::ZoneOptions;

/// The longest wait for a connection to a port of this machine.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The help heading of the options that `zone add` has too.
const ZONE_HEADING: &str = "Options of an application, as in `pop zone add`";
/// Those of them that `-h` shows.
const EVERYDAY_OPTIONS: [&str; 4] = ["login", "host", "timeout", "unset"];

/// The arguments of `pop serve`.
#[derive(Debug, Args)]
#[command(override_usage = "pop serve [OPTIONS] [NAME] <TARGET>\n       pop serve [OPTIONS] <NAME>")]
#[command(mut_args = arrange_help)]
pub(crate) struct ServeArgs {
    /// Host name, like www.example.org, which gets HTTPS. Without a name, TARGET is served to this network until Ctrl-C
    #[arg(value_name = "NAME")]
    first: String,
    /// Folder, archive, or application: a port, HOST:PORT, unix:PATH or a URL. With a name alone, the node serves the names of its
    /// cluster
    #[arg(value_name = "TARGET")]
    second: Option<String>,
    /// Further words, which get an error with the next step
    #[arg(hide = true)]
    surplus: Vec<String>,
    /// Port for plain HTTP, without a name or with one that ends in .localhost [default: 8080, or the next free one]
    #[arg(long, short)]
    port: Option<u16>,
    /// First join a cluster with this ticket from `pop cluster invite`; its servers then receive the visitors
    #[arg(long, value_name = "TICKET")]
    join: Option<String>,
    /// Add the name to the running node, and end without checking it
    #[arg(long, requires = "second", hide_short_help = true)]
    no_check: bool,
    /// Change no setting: follow the DNS record and the certificate of a name of the running node until it is live
    #[arg(long, conflicts_with_all = ["second", "port", "join", "no_check"])]
    check: bool,
    /// Run as the process that `pop restart` has started
    #[arg(long, hide = true)]
    restarted: bool,
    #[command(flatten, next_help_heading = ZONE_HEADING)]
    options: Box<ZoneOptions>,
}

impl ServeArgs {
    /// Returns whether the command uses the repo, instead of a temporary one.
    pub(crate) fn uses_repo(&self) -> bool {
        self.restarted || self.check || matches!(self.to_request(), Ok(Request::Named(_)))
    }

    fn to_request(&self) -> Result<Request, Error> {
        if let Some(word) = self.surplus.first() {
            return Err(Error::new(pop_rpc::ErrorCode::Usage, format!("unexpected argument {word:?}"))
                .with_hint("give one name and one target; for a further name, run the command again in another terminal"));
        }
        let request = request::parse(&self.first, self.second.as_deref(), path_kind)?;
        request.with_options(self.port, self.join.clone())?.with_zone(self.options.clone().into_edit()?)
    }
}

/// Runs `pop serve`.
pub(crate) async fn run(args: ServeArgs, context: &Context) -> Result<(), Error> {
    Box::pin(serve(args, context)).await
}

/// Keeps `-h` short, and describes the options of a zone that mean more here.
fn arrange_help(arg: Arg) -> Arg {
    let is_rare =
        arg.get_help_heading() == Some(ZONE_HEADING) && !EVERYDAY_OPTIONS.contains(&arg.get_id().as_str());
    let help = match arg.get_id().as_str() {
        "login" => {
            Some("Admit only the users from `pop access user add` to the whole host, also to a folder")
        }
        "origin" => Some("Further origin, which takes over if TARGET does not answer; can be repeated"),
        "host" => Some(
            "Host header and TLS name for the application, like localhost [default: keep, the visitor's]",
        ),
        _ => None,
    };
    let arg = if let Some(help) = help { arg.help(help) } else { arg };
    if is_rare { arg.hide_short_help(true) } else { arg }
}

/// Returns the origin for a bare port on which an application listens only with IPv6, or may do so later.
fn ipv6_origin(text: &str) -> Option<String> {
    let port: u16 = text.strip_prefix(':').unwrap_or(text).parse().ok()?;
    let probe = |ip: IpAddr| TcpStream::connect_timeout(&SocketAddr::new(ip, port), PROBE_TIMEOUT);
    let is_refused = probe(IpAddr::V4(Ipv4Addr::LOCALHOST))
        .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused);
    if !is_refused {
        return None;
    }
    let local: Vec<SocketAddr> = ("localhost", port).to_socket_addrs().into_iter().flatten().collect();
    if local.iter().any(SocketAddr::is_ipv4) && local.iter().any(SocketAddr::is_ipv6) {
        return Some(format!("http://localhost:{port}"));
    }
    probe(IpAddr::V6(Ipv6Addr::LOCALHOST)).is_ok().then(|| format!("http://[::1]:{port}"))
}

async fn serve(args: ServeArgs, context: &Context) -> Result<(), Error> {
    if args.restarted {
        // Publishing again would undo what other commands have changed since the first start.
        return foreground::run(Job::Resume, context).await;
    }
    if args.check {
        if args.options.clone().into_edit()? != ZoneEdit::default() {
            return Err(Error::new(
                ErrorCode::Usage,
                "--check changes nothing, so it takes no option of a zone",
            ));
        }
        return until_interrupted(check::follow(&args.first, context)).await;
    }
    let mut request = args.to_request()?;
    if let Request::Unnamed { target: Target::Application(origin), .. }
    | Request::Named(Named { target: Some(Target::Application(origin)), .. }) = &mut request
        && let Some(found) = ipv6_origin(args.second.as_deref().unwrap_or(&args.first))
    {
        *origin = found;
    }
    let named = match request {
        Request::Unnamed { target, port, zone } => {
            return foreground::run(Job::Temporary { target, port, zone }, context).await;
        }
        Request::Named(named) => named,
    };
    if args.no_check {
        return until_interrupted(check::add_unchecked(&named, context)).await;
    }
    if let Some(client) = find_node(&context.repo).await? {
        return until_interrupted(add_to_node(&client, &named, context)).await;
    }
    crate::repo_owner::check_user(&context.repo)?;
    let own_node = async {
        config_file::create_if_new(&named, context)?;
        config_file::complete_https(&named, context)?;
        foreground::run(Job::Publish(named.clone()), context).await
    };
    match own_node.await {
        // Another command has started the node in the meantime.
        Err(error) if is_locked(&context.repo) => {
            let client = connect(&context.repo).await.map_err(|_| error)?;
            until_interrupted(add_to_node(&client, &named, context)).await
        }
        ended => ended,
    }
}

/// Adds a name to a node that runs in another process. Fails unless the name becomes live.
async fn add_to_node(client: &Client, named: &Named, context: &Context) -> Result<(), Error> {
    let is_repeated = application::is_repeated(client, named, context).await?;
    let endpoint = publish::add_name(client, named, Redeploy::Always, context).await?;
    let outcome = Observer::new(client, &endpoint).await?.settle(context.output).await?;
    if let Some(problem) = &outcome.problem {
        let error = Error::new(ErrorCode::Refused, report::not_live(&endpoint, problem));
        let step = &problem.next_step;
        report::note_audience(&endpoint, true, context);
        return Err(
            error.with_hint(format!("{step}; the name stays set up, and this command checks it again"))
        );
    }
    // Until the application answers, its stored responses are all that visitors get.
    if is_repeated {
        application::purge(client, named, context).await?;
    }
    report::show(&endpoint, &outcome, context);
    Ok(())
}

/// Connects to the node of a repo. Unlike [`connect`], it does not wait if none runs.
async fn find_node(repo: &Path) -> Result<Option<Client>, Error> {
    if is_starting(repo) || is_locked(repo) {
        return connect(repo).await.map(Some);
    }
    match crate::client::open(repo).await {
        Err(Error { code: ErrorCode::NoDaemon, hint: None, .. }) => Ok(None),
        opened => opened.map(Some),
    }
}

fn path_kind(path: &Path) -> PathKind {
    match path.metadata() {
        Ok(found) if found.is_dir() => PathKind::Folder,
        Ok(_) => PathKind::File,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => PathKind::Forbidden,
        Err(_) => PathKind::Missing,
    }
}
