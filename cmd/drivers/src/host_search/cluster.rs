//! Three members, a node outside of their cluster, and an origin. They serve all sequences, each of which has a new host.

use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use pop_testkit::host_search::{
    Action, Condition, Content, Entrance, HostName, MEMBERS, Members, Outcome, Question, Step, Way,
};
use pop_testkit::json::string_field;
use pop_testkit::{HttpServer, Node, Reply, fixtures, path_to_str, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::entrances::{FOLDER, PASSWORD_FILE, Translation};
use super::host::{SearchedHost, origin_text};
use super::{settings_file, visits};

/// The site whose user shows that members have met.
const OTHER_SITE: &str = "other.test";
const TOKEN: &str = "0123456789abcdef0123456789abcdef";
/// The arguments of a backup and of its restore.
const BACKUP: &str = "backup.file --passphrase-file ../passphrase";
/// The time in which members must meet.
const TIMEOUT: Duration = Duration::from_secs(60);

struct Member {
    node: Node,
    gateway: SocketAddr,
    address: String,
    /// Its file without any host.
    settings: String,
}

pub(super) struct Cluster {
    members: Vec<Member>,
    outsider: Node,
    origin: HttpServer,
    /// Whether the program has a table for each host in its file.
    has_host_tables: bool,
    host: SearchedHost,
    hosts: u64,
    requests: u16,
    /// The number of responses that were differences.
    pub(super) differences: u64,
    /// Whether the last step may not have reached all running members.
    is_unsettled: bool,
    /// What the outsider has got from which member in its last attempt.
    fetched: Vec<(usize, Content)>,
    folder: TempDir,
}

impl Cluster {
    pub(super) fn start(pop: &Path, folder: TempDir) -> Result<Self> {
        let [key, tokens] = ["signing.key", "tokens"].map(|name| folder.path().join(name));
        write_secret(&key, visits::SIGNING_KEY)?;
        write_secret(&tokens, &format!("search:{TOKEN} deploy={OTHER_SITE}"))?;
        write_secret(&folder.path().join("passphrase"), "the passphrase of the backups")?;
        let alone = ["--mdns", "off", "--upnp", "off"];
        let gateway =
            ["--gateway-listen", "127.0.0.1:0", "--gateway-proxies", "127.0.0.1", "--gateway-serve", "full"];
        let files = ["--signing-key-file", path_to_str(&key)?, "--upload-token-file", path_to_str(&tokens)?];
        let flags = [&alone[..], &gateway, &files].concat();
        let mut members: Vec<Member> = Vec::new();
        for index in 0..MEMBERS {
            let name = format!("member{index}");
            let node = Node::start_in(pop, &folder.path().join(&name), &flags)?;
            if let Some(first) = members.first() {
                let ticket = string_field(&first.node.call(&["cluster", "invite"])?, "ticket")?;
                node.call(&["cluster", "join", &ticket, "--name", &name])?;
            }
            let settings = fs::read_to_string(node.repo().join("config.toml"))
                .unwrap_or_else(|_| "# Empty\n".to_owned());
            members.push(Member { gateway: node.gateway()?, address: node.address()?, settings, node });
        }
        let outsider = Node::start_in(pop, &folder.path().join("outsider"), &alone)?;
        let origin = HttpServer::start(|request| Reply {
            headers: "cache-control: public, max-age=3600\r\ncontent-type: text/plain\r\n".to_owned(),
            ..Reply::ok(origin_text(request.path().split('/').nth(1).unwrap_or_default()).into_bytes())
        })?;
        let mut cluster = Self {
            has_host_tables: outsider.call(&["host"]).is_ok(),
            members,
            outsider,
            origin,
            host: SearchedHost::new(0),
            hosts: 0,
            requests: 0,
            differences: 0,
            is_unsettled: true,
            fetched: Vec::new(),
            folder,
        };
        let first = &cluster.members[0].node;
        write_files(first, &cluster.host.files(0, false))?;
        first.call(&["site", "deploy", OTHER_SITE, FOLDER])?;
        cluster.meet()?;
        Ok(cluster)
    }

    /// Runs a step that stops, starts or replaces a member, or asks all as a peer. Returns `None` for other steps.
    fn run_for_members(&mut self, step: &Step) -> Result<Option<String>> {
        let node = &mut self.members[step.member].node;
        let action = step.action;
        if [Action::Leave, Action::Restore].contains(&action) {
            node.stop()?;
        }
        if action == Action::Restore {
            fs::remove_dir_all(node.repo())?;
        }
        if [Action::Backup, Action::Restore].contains(&action) {
            // The content comes back from the other members. An earlier release leaves it out by default.
            let content = if self.has_host_tables { " --content none" } else { "" };
            node.call(&Vec::from_iter(format!("{} {BACKUP}{content}", action.name()).split(' ')))?;
        }
        if [Action::Return, Action::Restore].contains(&action) {
            node.start_daemon()?;
            self.is_unsettled = true;
        }
        if action == Action::Fetch {
            self.fetched = self.fetch_all()?;
            return Ok(Some(
                "a node outside of the cluster runs `pop get ROOT --peer MEMBER` for all".to_owned(),
            ));
        }
        let is_done = [Action::Leave, Action::Return, Action::Backup, Action::Restore].contains(&action);
        Ok(is_done.then(|| format!("pop {}", action.name())))
    }

    /// Lets the outsider ask each running member for all roots at once.
    fn fetch_all(&self) -> Result<Vec<(usize, Content)>> {
        let folder = tempfile::tempdir_in(self.folder.path())?;
        let roots: Vec<_> =
            self.host.roots.values().cloned().chain([self.host.cid(Content::Origin)]).collect();
        let outsider = &self.outsider;
        let output_of = |member: usize, root: &str| folder.path().join(format!("{member}-{root}"));
        std::thread::scope(|scope| {
            for (index, member) in self.members.iter().enumerate().filter(|(_, one)| one.node.pid().is_some())
            {
                for root in &roots {
                    let params = json!({ "cid": root, "peer": member.address, "output": output_of(index, root), "timeout": "1s" });
                    // The files show the outcome.
                    scope.spawn(move || drop(outsider.call_method("pop_get", &params)));
                }
            }
        });
        let mut fetched = Vec::new();
        for (member, root) in (0..MEMBERS).flat_map(|member| roots.iter().map(move |root| (member, root))) {
            let output = output_of(member, root);
            let files = if output.is_dir() {
                fixtures::read_all(&output, "")?
            } else {
                Vec::from_iter(fs::read(output))
            };
            fetched.extend(files.iter().filter_map(|bytes| Some((member, self.host.content_of(bytes)?))));
        }
        Ok(fetched)
    }

    /// Edits an entry in the file of a running member, and reloads it. Returns `None` if the file cannot have the step.
    fn run_in_file(&self, step: &Step) -> Result<Option<(Outcome, String)>> {
        let (Action::Protect(entry) | Action::Unprotect(entry)) = step.action else { return Ok(None) };
        let node = &self.members[step.member].node;
        let path = node.repo().join("config.toml");
        let old = fs::read_to_string(&path)?;
        let is_added = step.action == Action::Protect(entry);
        let mut name = self.host.name(HostName::Host);
        if !self.has_host_tables && old.contains(&format!("{name}/api/")) {
            name.push_str("/api/");
        }
        let table = if self.has_host_tables { "host" } else { "zone_policy" };
        let new = settings_file::edit(&old, table, &name, entry, is_added);
        let Some(new) = new.filter(|_| !entry.is_preview && (self.has_host_tables || old.contains(&name)))
        else {
            return Ok(None);
        };
        fs::write(&path, new)?;
        let outcome = if node.call(&["reload"]).is_ok() { Outcome::InFile } else { Outcome::Refused };
        if outcome == Outcome::Refused {
            fs::write(&path, old)?;
            node.call(&["reload"])?;
        }
        let verb = if is_added { "gets" } else { "loses" };
        Ok(Some((
            outcome,
            format!("[{table}.{name:?}] {verb} {:?} for {}; pop reload", entry.condition, entry.path),
        )))
    }

    /// Sends a step through its entrance, or else as a command. Returns the result unless it is refused, and the line for people.
    fn send(&self, step: &Step, entrance: Entrance) -> Result<(Option<Value>, String)> {
        let Member { node, gateway, .. } = &self.members[step.member];
        let mut files = Vec::new();
        if let Action::Deploy { has_extra, .. } = step.action {
            files = self.host.files(step.id, has_extra);
            write_files(node, &files)?;
        }
        let mut note = String::new();
        if let Some(Condition::Password(password)) = step.action.entry().map(|entry| entry.condition) {
            write_secret(&node.file(PASSWORD_FILE), password)?;
            note = format!("  # {password}");
        }
        let folder = node.file(FOLDER);
        let translation =
            Translation { step, host: &self.host, origin: &self.origin.url(), folder: path_to_str(&folder)? };
        if let Some((method, params)) = translation.to_call().filter(|_| entrance == Entrance::ControlApi) {
            return Ok((node.call_method(method, &params).ok(), format!("{method} {params}")));
        }
        if let Some(target) = translation.to_request().filter(|_| entrance == Entrance::Token) {
            let body = if files.is_empty() { Vec::new() } else { archive(&files)? };
            let head = format!(
                "POST {target} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {TOKEN}\r\nContent-Length: {}\r\n",
                body.len()
            );
            let response = visits::send(*gateway, &head, &body)?;
            let result =
                (200..300).contains(&response.head.status).then(|| response.json().unwrap_or_default());
            return Ok((result, format!("POST {target} with a token")));
        }
        let Some(line) = translation.to_command() else {
            return Ok((None, format!("pop {} of a deploy that is gone", step.action.name())));
        };
        let result = match node.call(&Vec::from_iter(line.split(' '))) {
            Err(error) if matches!(error.code, None | Some(101)) => bail!("{error}"),
            result => result.ok(),
        };
        Ok((result, format!("pop {line}{note}")))
    }

    /// Keeps what later steps need of an accepted one.
    fn on_accepted(&mut self, step: &Step, result: &Value) -> Result<()> {
        if let Action::Deploy { is_preview, .. } = step.action {
            self.host.on_deploy(step.id, is_preview, result);
        } else if let Action::AddUser(_) = step.action {
            self.host.tokens.insert(step.id, string_field(result, "token")?);
        } else if let Action::RemoveSite | Action::RemoveHost = step.action {
            self.host.versions.clear();
        }
        self.host.is_renamed |= step.action == Action::Rename;
        Ok(())
    }
}

impl Members for Cluster {
    fn begin(&mut self) -> Result<()> {
        for Member { node, settings, .. } in &self.members {
            let path = node.repo().join("config.toml");
            if fs::read_to_string(&path).ok().as_ref() != Some(settings) {
                fs::write(path, settings)?;
                node.call_method("pop_reload", &json!({}))?;
            }
            let _ = fs::remove_file(node.file("backup.file"));
        }
        // The last host may have no site, and an earlier release lacks the second method. What stays is harmless.
        let name = self.host.name(HostName::Host);
        let _ = self.members[0].node.call_method("pop_siteRm", &json!({ "site": name }));
        let _ = self.members[0]
            .node
            .call_method("pop_hostChange", &json!({ "host": name, "changes": ["remove"] }));
        self.hosts += 1;
        self.host = SearchedHost::new(self.hosts);
        let grants = format!("deploy={} deploy={}", self.host.name(HostName::Host), self.host.new_name());
        write_secret(&self.folder.path().join("tokens"), &format!("search:{TOKEN} {grants}"))
    }

    fn run(&mut self, step: &Step) -> Result<(Outcome, String)> {
        if let Some(line) = self.run_for_members(step)? {
            return Ok((Outcome::Done, line));
        }
        if self.members[step.member].node.pid().is_none() {
            // Without a daemon, commands change the file.
            let is_for_host =
                matches!(step.action, Action::Protect(entry) | Action::Unprotect(entry) if !entry.is_preview);
            if !is_for_host
                && !matches!(
                    step.action,
                    Action::AddZone { .. } | Action::RemoveZone(_) | Action::RemoveEntry(_)
                )
            {
                return Ok((Outcome::Refused, format!("pop {} needs the daemon", step.action.name())));
            }
            let (result, line) = self.send(step, Entrance::Command)?;
            return Ok((result.map_or(Outcome::Refused, |_| Outcome::InFile), line));
        }
        if step.entrance == Entrance::Settings
            && let Some(edit) = self.run_in_file(step)?
        {
            self.is_unsettled = true;
            return Ok(edit);
        }
        let (result, line) = self.send(step, step.entrance)?;
        let Some(result) = result else { return Ok((Outcome::Refused, line)) };
        self.on_accepted(step, &result)?;
        Ok((Outcome::Done, line))
    }

    /// A member confirms a write only when it has all earlier ones of the writer, so each member writes until the others do.
    fn meet(&mut self) -> Result<()> {
        if !std::mem::take(&mut self.is_unsettled) {
            return Ok(());
        }
        let running = Vec::from_iter(self.members.iter().filter(|member| member.node.pid().is_some()));
        let user = json!({ "host": OTHER_SITE, "name": "ann" });
        let replacement = json!({ "host": OTHER_SITE, "name": "ann", "replace": true });
        for Member { node, .. } in &running {
            let has_met = || {
                let removal = node
                    .call_method("pop_accessUserAdd", &replacement)
                    .and_then(|_| node.call_method("pop_accessUserRemove", &user));
                let confirmed =
                    removal.ok().and_then(|removal| removal["confirmed"].as_array().map(Vec::len));
                Ok((confirmed == Some(running.len() - 1)).then_some(()))
            };
            wait_for("confirmation by the other members", TIMEOUT, has_met)
                .with_context(|| node.log_tail())?;
        }
        Ok(())
    }

    fn ask(&mut self, question: &Question) -> Result<Option<Content>> {
        let Member { node, gateway, .. } = &self.members[question.member];
        let (name, path) = match question.way {
            Way::Url(name, path) => (self.host.name(name), path.to_owned()),
            Way::Cid(content) => ("127.0.0.1".to_owned(), format!("/ipfs/{}", self.host.cid(content))),
            Way::Peer(content) => {
                return Ok(self.fetched.contains(&(question.member, content)).then_some(content));
            }
        };
        if node.pid().is_none() {
            return Ok(None);
        }
        self.requests = self.requests.wrapping_add(1);
        let head = visits::head_of(&self.host, &name, &path, question.visitor, self.requests);
        let response = visits::send(*gateway, &head, &[]).with_context(|| node.log_tail())?;
        ensure!(response.is_complete, "the response to {head} is incomplete");
        let content = self.host.content_of(&response.body);
        let mut earlier = self.host.roots.keys().rev().copied();
        let shown = if let Some(Content::Deploy(id)) = content { Some(id) } else { earlier.next() };
        if let Some((new, old)) = shown.zip(earlier.find(|id| Some(*id) != shown)).filter(|_| path == "/") {
            let head_for =
                |path: &str| visits::head_of(&self.host, &name, path, question.visitor, self.requests);
            let scripts = [old, new].map(|id| self.host.script(id));
            self.differences += u64::from(visits::asks_for_difference(*gateway, head_for, &scripts)?);
        }
        Ok(content)
    }
}

fn write_secret(path: &Path, text: &str) -> Result<()> {
    let mut file = fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    Ok(writeln!(file, "{text}")?)
}

/// Makes these files the only ones in the member's folder for deploys.
fn write_files(node: &Node, files: &[(String, String)]) -> Result<()> {
    let folder = node.file(FOLDER);
    let _ = fs::remove_dir_all(&folder);
    for (name, text) in files {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap_or(&folder))?;
        fs::write(path, text)?;
    }
    Ok(())
}

fn archive(files: &[(String, String)]) -> Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len().try_into()?);
        header.set_mode(0o644);
        archive.append_data(&mut header, name, text.as_bytes())?;
    }
    Ok(archive.into_inner()?)
}
