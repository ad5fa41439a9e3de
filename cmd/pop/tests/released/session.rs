//! What a program answers in a session with three nodes: JSON fields, exit codes, settings, variables, routes and metrics.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use pop_testkit::http::HttpResponse;
use pop_testkit::{HttpServer, Node, Reply, random_bytes, wait_for};
use serde_json::{Value, json};

use crate::record::Surface;

const TIMEOUT: Duration = Duration::from_secs(120);
const UNKNOWN: &str = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi";

/// The commands of the client, in this order. Words in capitals are replaced.
const BUYER: &str = "
    get ROOT --max-price 0FIL/GiB; get ROOT/site/data.bin -o bought; get ROOT -o tree; get ROOT/nothing -o none;
    get UNKNOWN --peer ADDRESS; ls ROOT; peers; ping PEER; connect ADDRESS; transfers; pay list; pay earnings";

/// The commands of the provider, in this order.
const SELLER: &str = "
    version; ping; start; no-such-command; config show; config show price; config check; config set regions Global;
    config add regions Europe; config remove regions Europe; put site; status; unput site; put site; commit --cache-rf 0;
    add site --cache-rf 0; share ROOT; dispatch ROOT --cache-rf 0; replicas; replicas ROOT; list; unpin ROOT; pin ROOT;
    pin UNKNOWN; export ROOT -o site.car; import site.car; import site.car --partial; import site/index.html; store;
    gc --dry-run; gc --verify; wallet new; wallet list; wallet default; wallet balance; wallet pay WALLET WALLET 1FIL;
    pay list; pay earnings; chain status; chain advance 1; accounts; route; webhook list; cluster; reconcile;
    backup node.backup --passphrase-file passphrase";

/// The commands for sites, zones and names, and for the state of the node. The origin is the server for metrics.
const WEB: &str = "
    site deploy www.example site; site deploy www.example site; site deploy www.example other; site list;
    site history www.example; site rollback www.example; site rollback none.example; zone add zone.example --origin ORIGIN;
    zone list; zone explain http://zone.example/a; zone purge zone.example /a; zone purge zone.example --prefix /a/;
    zone purge zone.example --group a; zone purge zone.example --all; zone purge none.example --all;
    name publish ROOT; name list; stats; events; reload";

/// The commands for previews, aliases, protected sites, rules of zones, pages of roots and the figures of websites.
const HOSTING: &str = "
    site deploy www.example site --preview draft; site promote www.example draft; site alias www.example old.example;
    site deploy locked.example site --password-file passphrase; site deploy signed.example site --signed; site list;
    site history www.example; site rm www.example 2; zone sign http://signed.example/index.html;
    zone add app.example --origin ORIGIN --app; zone rule add app.example /* --ttl 1h; zone rule list app.example;
    zone list; zone rule rm app.example /*; add other --in-place --cache-rf 0; list --order served; websites;
    websites www.example; history; overview; logs; certificate list; certificate retry none.example;
    dashboard --read-only; dashboard --logout";

/// The commands of a node that joins the provider's cluster.
const MEMBER: &str = "
    cluster join TICKET --name edge; cluster; cluster dns; site deploy edge.example site;
    zone add edge-zone.example --origin ORIGIN --cluster; zone list; websites --cluster";

/// The requests to that node, which have a token.
const MEMBER_ROUTES: &str = "
    gateway POST /.pop/deploy/edge.example; gateway POST /.pop/deploy/edge.example?preview=draft;
    gateway GET /.pop/history/edge.example; gateway POST /.pop/promote/edge.example?preview=draft;
    gateway POST /.pop/rollback/edge.example; gateway POST /.pop/rm/edge.example?version=1;
    gateway POST /.pop/purge/edge-zone.example?all; gateway POST /.pop/rollback/none.example;
    gateway GET /.pop/link/unknown; gateway GET /.pop/ready";
const TOKEN: &str = "0123456789abcdef0123";

/// The commands that undo those of [`WEB`].
const WEB_REMOVAL: &str = "zone rm zone.example; site rm www.example";

/// The commands that run without a daemon.
const STOPPED: &str =
    "status; --repo fresh init --yes; --repo restored restore node.backup --passphrase-file passphrase;
    demo --size 1MiB";

/// The requests to each listener: its field in the log or in the result of `ping`, then the method and the target.
const ROUTES: &str = "
    gateway GET /; gateway GET /ipfs/ROOT; gateway GET /ipfs/ROOT/; gateway GET /ROOT/site/data.bin;
    gateway HEAD /ipfs/ROOT/site/data.bin; gateway GET /ipfs/ROOT/site/; gateway GET /ipfs/ROOT/?format=json;
    gateway GET /ipfs/ROOT?format=raw; gateway GET /ipfs/ROOT?format=car; gateway GET /ipfs/ROOT?format=tar;
    gateway GET /ipfs/ROOT/nothing; gateway GET /ipfs/UNKNOWN; gateway GET /ipfs/nonsense; gateway OPTIONS /ipfs/ROOT;
    gateway POST /; admin GET /startupz; admin GET /livez; admin GET /readyz; admin GET /metrics;
    interledger POST /ilp";

/// The observations of one session.
struct Session<'a> {
    surface: &'a mut Surface,
    /// The words that commands and targets contain, with their replacements.
    words: Vec<(&'static str, String)>,
}

/// Runs the session in `folder`, and adds its facts.
pub(crate) fn observe(program: &Path, folder: &Path, surface: &mut Surface) {
    let (sender, written) = mpsc::channel();
    let influx = HttpServer::start(move |request| {
        let _ = sender.send(request.clone());
        Reply::status(204)
    });
    let influx = influx.unwrap();
    let mut seller = start_seller(program, folder, surface, &influx.url());
    let flags = seller.flags_to_join().unwrap();
    let buyer =
        Node::start_in(program, &folder.join("buyer"), &Vec::from_iter(flags.iter().map(String::as_str)));
    let buyer = buyer.unwrap();
    buyer.wait_for_peer(&seller).unwrap();
    seller.fund(&buyer, "10 FIL").unwrap();
    let address = seller.address().unwrap();
    let words = vec![
        ("ROOT", seller.publish(&seller.file("site")).unwrap()),
        ("UNKNOWN", UNKNOWN.to_owned()),
        ("PEER", address.rsplit('/').next().unwrap().to_owned()),
        ("ADDRESS", address),
        ("ORIGIN", influx.url()),
        ("WALLET", seller.wallet_address().unwrap()),
    ];
    let mut session = Session { surface, words };
    session.run_commands(&buyer, BUYER);
    session.run_commands(&seller, SELLER);
    session.run_commands(&seller, WEB);
    session.request_routes(&seller, ROUTES, "");
    session.run_commands(&seller, HOSTING);
    session.run_member(program, &folder.join("member"), &seller);
    session.run_commands(&seller, WEB_REMOVAL);
    session.call_methods(&seller);
    session.run_commands(&seller, "rm ROOT; off");
    seller.wait().unwrap();
    session.run_commands(&seller, STOPPED);
    for request in written.try_iter() {
        let words = ["the-org", "the-bucket", "the-token"]
            .into_iter()
            .filter(|word| request.head.text.contains(word));
        words.for_each(|word| surface.add("variables", "sent to INFLUXDB_URL", word));
    }
    observe_settings(&seller, surface);
}

/// Starts a node with a price, a passphrase, and all listeners that the program has.
fn start_seller(program: &Path, folder: &Path, surface: &mut Surface, influx: &str) -> Node {
    let (folder, bucket) = (folder.join("seller"), folder.join("bucket"));
    let mut flags = vec!["--price", "0.004 FIL/GiB", "--gateway-fetch", "free", "--gateway-timeout", "1s"];
    for (flag, value) in [
        ("--chain-listen", "127.0.0.1:0"),
        ("--gateway-listen", "127.0.0.2:0"),
        ("--admin-listen", "127.0.0.3:0"),
        ("--interledger-listen", "127.0.0.4:0"),
        ("--backing-store", bucket.to_str().unwrap()),
        ("--monthly-cap", "1TiB"),
        ("--signing-key-file", "signing.key"),
    ] {
        if surface.has("command start", "flags", &format!("{flag}=")) {
            flags.extend([flag, value]);
        }
    }
    let mut seller = Node::create(program, &folder, &flags).unwrap();
    [&bucket, &seller.file("site"), &seller.file("other")]
        .into_iter()
        .try_for_each(std::fs::create_dir)
        .unwrap();
    std::fs::write(seller.file("site/index.html"), "<h1>pop</h1>").unwrap();
    std::fs::write(seller.file("other/index.html"), "<h1>other</h1>").unwrap();
    std::fs::write(seller.file("site/data.bin"), random_bytes(100_000, 1)).unwrap();
    std::fs::write(seller.file("passphrase"), "a passphrase for tests").unwrap();
    std::fs::write(seller.file("signing.key"), "ab".repeat(32)).unwrap();
    let log = std::fs::File::create(seller.file("log")).unwrap();
    let variables = [("URL", influx), ("ORG", "the-org"), ("BUCKET", "the-bucket"), ("TOKEN", "the-token")];
    let started = seller.start_daemon_with(|command| {
        command.envs(variables.map(|(name, value)| (format!("INFLUXDB_{name}"), value)));
        command.env("POP_WALLET_PASSPHRASE", "a passphrase for tests");
        Ok(command.stdout(log.try_clone()?).stderr(log).spawn()?)
    });
    started.unwrap();
    seller
}

impl Session<'_> {
    fn fill(&self, template: &str) -> String {
        self.words.iter().fold(template.to_owned(), |text, (word, value)| text.replace(word, value))
    }

    /// Adds the exit code and the fields of each command. A command or flag that the program lacks is no fact.
    fn run_commands(&mut self, node: &Node, commands: &str) {
        for template in commands.split(';').map(str::trim) {
            let (code, output) = match node.call(&Vec::from_iter(self.fill(template).split(' '))) {
                Ok(output) => (0, output),
                Err(error) => (error.code.unwrap(), error.json),
            };
            if code != 2 || template == "no-such-command" {
                let subject = format!("pop --json {template}");
                self.surface.add(&subject, "exit code", code);
                self.surface.add_json(&subject, "", &output);
            }
        }
    }

    /// Adds the facts of a node that joins the cluster of `inviter` and is removed again, if the program has invitations.
    fn run_member(&mut self, program: &Path, folder: &Path, inviter: &Node) {
        let Ok(invitation) = inviter.call(&["cluster", "invite"]) else { return };
        self.surface.add_json("pop --json cluster invite", "", &invitation);
        self.words.push(("TICKET", invitation["ticket"].as_str().unwrap().to_owned()));
        let flags = ["--gateway-listen", "127.0.0.5:0", "--upload-token-file", "tokens"];
        let mut member = Node::create(program, folder, &flags).unwrap();
        std::fs::write(
            member.file("tokens"),
            format!("ci:{TOKEN} deploy=edge.example purge=edge-zone.example"),
        )
        .unwrap();
        std::fs::create_dir(member.file("site")).unwrap();
        std::fs::write(member.file("site/index.html"), "<h1>edge</h1>").unwrap();
        member.start_daemon().unwrap();
        self.run_commands(&member, MEMBER);
        self.request_routes(&member, MEMBER_ROUTES, &format!("Authorization: Bearer {TOKEN}\r\n"));
        self.run_commands(inviter, "cluster remove edge");
    }

    /// Adds the status, the headers and the JSON fields of each route, and the metric series.
    fn request_routes(&mut self, node: &Node, routes: &str, headers: &str) {
        let log = node.log();
        let mut reports: Vec<Value> =
            log.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        reports.push(node.call(&["ping"]).unwrap());
        for route in routes.split(';').map(str::trim) {
            let (listener, request) = route.split_once(' ').unwrap();
            let Some(url) = reports.iter().find_map(|report| report[listener].as_str()) else { continue };
            let host = url.trim_start_matches("http://").split('/').next().unwrap();
            let body = request_body(request);
            let response = wait_for("metrics of the store and the zone", TIMEOUT, || {
                let stream = TcpStream::connect(host)?;
                stream.set_read_timeout(Some(TIMEOUT))?;
                let response = exchange(stream, &self.fill(request), host, headers, &body);
                Ok(Some(response).filter(|it| {
                    !route.ends_with("/metrics")
                        || ["pop_store_", "pop_zone_"].iter().all(|name| it.text().contains(name))
                }))
            });
            let (response, subject) = (response.unwrap(), format!("route {route}"));
            if response.head.status == 404 && listener == "admin" {
                continue;
            }
            self.surface.add(&subject, "status", response.head.status);
            let names = response.head.text.lines().skip(1).filter_map(|line| line.split(':').next());
            let framing = ["connection", "date", "content-length", "transfer-encoding"];
            names
                .filter(|name| !framing.contains(name))
                .for_each(|name| self.surface.add(&subject, "headers", name));
            if let Some(media_type) = response.head.header("content-type") {
                self.surface.add(&subject, "type", media_type.split(';').next().unwrap());
            }
            if route.ends_with("/metrics") {
                add_metrics(&response.text(), self.surface);
            } else if let Ok(value) = response.json() {
                self.surface.add_json(&subject, "", &value);
            }
        }
    }

    /// Adds the OpenRPC document, and the result of a call with a parameter that no type of the API has.
    fn call_methods(&mut self, node: &Node) {
        let call = |method: &str, params: Value| {
            let address = std::fs::read_to_string(node.repo().join("api")).unwrap();
            let stream = UnixStream::connect(address.trim().trim_start_matches("unix:")).unwrap();
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            let body = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
            exchange(stream, "POST /", "localhost", "", &body.to_string()).json().unwrap()["result"].take()
        };
        crate::rpc::observe(&call("rpc.discover", json!({})), self.surface);
        let imported = call("pop_import", json!({ "path": node.file("site.car"), "partial": true }));
        if !imported.is_null() {
            self.surface.add_json("call of pop_import with partial", "", &imported);
        }
    }
}

/// Returns the body for a method and a target.
fn request_body(request: &str) -> String {
    if !request.starts_with("POST /.pop/deploy/") {
        return if request.starts_with("POST") { "{}" } else { "" }.to_owned();
    }
    let mut header = tar::Header::new_ustar();
    header.set_size(request.len().try_into().unwrap());
    header.set_mode(0o644);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, "index.html", request.as_bytes()).unwrap();
    String::from_utf8(archive.into_inner().unwrap()).unwrap()
}

/// Sends a request with further `headers`, and reads its response.
fn exchange(
    mut stream: impl Read + Write,
    request: &str,
    host: &str,
    headers: &str,
    body: &str,
) -> HttpResponse {
    let headers = format!("Host: {host}\r\nConnection: close\r\nContent-Type: application/json\r\n{headers}");
    let request = format!("{request} HTTP/1.1\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).unwrap();
    let mut bytes = Vec::new();
    let end = stream.read_to_end(&mut bytes);
    HttpResponse::parse(&bytes, end.is_err()).unwrap()
}

/// Adds the label values of each series.
fn add_metrics(text: &str, surface: &mut Surface) {
    for line in text.lines().filter(|line| line.starts_with("pop_")) {
        let series = line.split(' ').next().unwrap().replace('"', "");
        let (name, labels) = series.trim_end_matches('}').split_once('{').unwrap_or((&series, "-"));
        surface.add("metrics", name, labels);
    }
}

/// Adds each setting with its default, and the variables that the program reads.
fn observe_settings(node: &Node, surface: &mut Surface) {
    let run = |args: &[&str], variables: &[(&str, &str)]| {
        let output = node.command(&["--json"]).args(args).envs(variables.iter().copied()).output().unwrap();
        let code = output.status.code().unwrap_or_else(|| panic!("{variables:?} {args:?}: {output:?}"));
        (code, serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default())
    };
    let show = ["--repo", "empty", "config", "show"];
    let (_, defaults) = run(&show, &[]);
    for (key, default) in defaults.as_object().unwrap() {
        surface.add("settings", key, default);
        // The program either shows the word or refuses it, unless it ignores the variable.
        let name = format!("POP_{}", key.to_uppercase());
        let (code, shown) = run(&show, &[(&name, "word")]);
        if code != 0 || shown[key] != *default {
            surface.add("variables", "settings", name);
        }
    }
    // A node that accepts the passphrase then fails with another code, because its port is taken.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let start = [
        "start",
        "--listen",
        "/ip4/127.0.0.1/tcp/0",
        "--gateway-listen",
        &taken.local_addr().unwrap().to_string(),
    ];
    for (name, value) in [("POP_WALLET_PASSPHRASE", "wrong"), ("POP_WALLET_PASSPHRASE_FILE", "passphrase")] {
        surface.add(
            "variables",
            "exit code of start",
            format!("{name}={value} {}", run(&start, &[(name, value)]).0),
        );
    }
}
