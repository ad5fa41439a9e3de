//! Each job has one behaviour: one table runs it through every entrance, and compares the results.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use pop_rpc::{Api, Client, Reporter, SiteDeployOptions, SiteDeployParams, SiteRollbackParams};
use pop_testkit::http::HttpResponse;
use pop_testkit::{Node, wait_for};
use tokio::runtime::Runtime;

use crate::daemon::TIMEOUT;
use crate::dashboard::Login;

const TOKEN: &str = "right-0123456789abcdef";
/// The header for the user `a` with the password `twelve letters`.
const LOGIN: &str = "\r\nAuthorization: Basic YTp0d2VsdmUgbGV0dGVycw==";
const KEY: &str = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
const ACCOUNT: &str = r#"{"private_key": "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"}"#;
const PHP: (&str, &str) = ("config.php", "<?php $password = 'hunter2';");
const GUARD: (&str, &str) = ("middleware.js", "export default (request) => request.cookies.has('session')");
const HTACCESS: (&str, &str) = ("staff/.htaccess", "AuthType Basic\nRequire valid-user");
const REWRITE: (&str, &str) =
    (".htaccess", "RewriteCond %{REQUEST_FILENAME} !-f\nRewriteRule ^ index.html [L]");
const HANDLER: (&str, &str) = ("api/pay.js", "export default (req, res) => {}");
const ROWS: (&str, &str) = ("rows.bin", "SQLite format 3\0");
const PAYROLL: (&str, &str) = ("payroll.csv", "name,salary");
const STAFF: (&str, &str) = ("staff/index.html", "staff");

/// The paths and the texts of a folder, beside its `index.html`. A file named `closed.txt` gets the mode 0600.
type Files = &'static [(&'static str, &'static str)];

#[derive(Clone, Copy)]
enum Step {
    Deploy(Files),
    RollBack,
    /// `pop site rm --file`, which only the command has.
    Remove(&'static str),
    /// A deploy of the command with a password.
    Protect(Files),
}

struct Job {
    name: &'static str,
    steps: &'static [Step],
    /// A part of the error of the last step, if that fails.
    refusal: Option<&'static str>,
    /// What the site serves afterwards of the files of all steps.
    served: &'static [&'static str],
}

const fn job(name: &'static str, steps: &'static [Step], served: &'static [&'static str]) -> Job {
    Job { name, steps, refusal: None, served }
}

const fn refused(name: &'static str, steps: &'static [Step], refusal: &'static str) -> Job {
    Job { name, steps, refusal: Some(refusal), served: &[] }
}

const JOBS: &[Job] = &[
    job("clean", &[Step::Deploy(&[STAFF, ("js/app.js", "a()"), (".env", "A=1")])], &["js/app.js", STAFF.0]),
    job(
        "build",
        &[Step::Deploy(&[
            ("_downloads/1/app.py", "import flask"),
            ("api/index.html", "manual"),
            ("api/search.js", "export {}"),
            ("assets/server.1.js", "export {}"),
            ("closed.txt", "notes"),
        ])],
        &["_downloads/1/app.py", "api/index.html", "api/search.js", "assets/server.1.js"],
    ),
    refused(
        "project",
        &[
            Step::Deploy(&[]),
            Step::Deploy(&[
                ("shop-4f2a.json", ACCOUNT),
                ROWS,
                PHP,
                ("package.json", "{}"),
                HANDLER,
                ("node_modules/a/a.js", ""),
                ("node_modules/a/package.json", "{}"),
            ]),
        ],
        "shop-4f2a.json (keys); rows.bin (databases); config.php (server code); api/, node_modules/ (sources and settings); \
         package.json (parts of a project)",
    ),
    job(
        "answered",
        &[Step::Deploy(&[
            ("a.key", KEY),
            ("b.key", KEY),
            ("b.key.gz", ""),
            PHP,
            HANDLER,
            ROWS,
            ("_publish", "a.key\nconfig.php\napi/"),
            (".popignore", "/b.key\n/rows.bin"),
        ])],
        &["_publish", "a.key", HANDLER.0, PHP.0],
    ),
    job("private-answer", &[Step::Deploy(&[PHP, ("_publish", PHP.0), (".popignore", "_publish")])], &[PHP.0]),
    refused("bytes", &[Step::Deploy(&[]), Step::Deploy(&[ROWS, ("a.txt", KEY)])], "a.txt (keys); rows.bin"),
    refused(
        "other-language",
        &[
            Step::Deploy(&[]),
            Step::Deploy(&[("rebar.config", "{deps, []}."), ("lib/shop.erl", "-module(shop)."), PAYROLL]),
        ],
        "lib/, rebar.config (sources and settings); payroll.csv (parts of a project)",
    ),
    refused(
        "copy",
        &[Step::Deploy(&[]), Step::Deploy(&[("Dump.SQL.gz", "rows")])],
        "Dump.SQL.gz (databases)",
    ),
    refused(
        "archive",
        &[Step::Deploy(&[]), Step::Deploy(&[("backup.zip", "PK\u{3}\u{4}")])],
        "backup.zip (archives)",
    ),
    refused("guard", &[Step::Deploy(&[]), Step::Deploy(&[GUARD, STAFF])], "middleware.js (guards)"),
    job("ignored-guard", &[Step::Deploy(&[GUARD, STAFF, (".popignore", "middleware.js\nstaff/")])], &[]),
    refused(
        "apache",
        &[Step::Deploy(&[]), Step::Deploy(&[HTACCESS, STAFF, (".popignore", ".*")])],
        "line 2 of staff/.htaccess can keep visitors out",
    ),
    refused(
        "git",
        &[Step::Deploy(&[]), Step::Deploy(&[PAYROLL, (".gitignore", "*.csv")])],
        "payroll.csv (listed in",
    ),
    job("git-output", &[Step::Deploy(&[STAFF, (".gitignore", "*")])], &[STAFF.0]),
    refused(
        "ignored-mark",
        &[
            Step::Deploy(&[]),
            Step::Deploy(&[("app.js", "listen()"), ("package.json", "{}"), (".popignore", "package.json")]),
        ],
        "app.js (parts of a project)",
    ),
    refused(
        "ignored-code",
        &[Step::Deploy(&[]), Step::Deploy(&[PHP, PAYROLL, (".popignore", "*.php")])],
        "payroll.csv (parts of a project)",
    ),
    refused(
        "ignored-source",
        &[
            Step::Deploy(&[]),
            Step::Deploy(&[("app.lua", "listen()"), ("settings.json", "{}"), (".popignore", "*.lua")]),
        ],
        "settings.json (parts of a project)",
    ),
    job(
        "ignored-note",
        &[Step::Deploy(&[("notes.org", "* Ideas"), ("app.js", "a()"), (".popignore", "notes.org")])],
        &["app.js"],
    ),
    job("apache-rewrite", &[Step::Deploy(&[REWRITE, STAFF])], &[STAFF.0]),
    job(
        "answered-apache",
        &[Step::Deploy(&[HTACCESS, STAFF, (".popignore", "/staff/.htaccess")])],
        &[STAFF.0],
    ),
    job("ignored-apache", &[Step::Deploy(&[HTACCESS, STAFF, (".popignore", "staff/")])], &[]),
    refused(
        "country",
        &[Step::Deploy(&[]), Step::Deploy(&[("_redirects", "/staff/* /index.html 451! Country=us"), STAFF])],
        "line 1 of _redirects is skipped",
    ),
    refused(
        "other-ignore-file",
        &[Step::Deploy(&[]), Step::Deploy(&[(".vercelignore", "staff/"), STAFF])],
        "copy it to .popignore",
    ),
    job(
        "deleted",
        &[
            Step::Deploy(&[PAYROLL, STAFF, ("a.js", "a()"), ("a.css", "a{}"), ("a.png", "a")]),
            Step::Deploy(&[]),
        ],
        &["a.css", "a.js"],
    ),
    job(
        "hidden",
        &[Step::Deploy(&[("a.js", "a()")]), Step::Deploy(&[("a.js", "a()"), (".popignore", "a.js")])],
        &[],
    ),
    job(
        "removed",
        &[Step::Deploy(&[PAYROLL]), Step::Remove(PAYROLL.0), Step::Deploy(&[PAYROLL, STAFF])],
        &[STAFF.0],
    ),
    job(
        "rollback",
        &[Step::Deploy(&[STAFF]), Step::Deploy(&[PAYROLL, ("a.js", "a()")]), Step::RollBack],
        &[STAFF.0],
    ),
    job("protected", &[Step::Deploy(&[STAFF]), Step::Protect(&[PAYROLL]), Step::RollBack], &[STAFF.0]),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Entrance {
    Command,
    CommandWithArchive,
    Serve,
    Setting,
    Token,
    ControlApi,
    Dashboard,
    Library,
}

/// What a job has left.
#[derive(Debug, PartialEq)]
struct Outcome {
    is_refused: bool,
    needs_password: bool,
    served: Vec<&'static str>,
    /// The root of the current version, unless its files are encrypted with a random key.
    root: Option<String>,
}

/// A node that is used through one entrance.
struct EntranceNode {
    entrance: Entrance,
    node: Node,
    gateway: SocketAddr,
    embedded: Option<pop_node::Node>,
    runtime: Runtime,
}

#[test]
fn each_job_has_the_same_result_through_every_entrance() {
    let expected = EntranceNode::open(Entrance::Command).run_all();
    for (job, outcome) in JOBS.iter().zip(&expected) {
        assert_eq!(outcome.served, job.served, "{}", job.name);
        assert_eq!(outcome.is_refused, job.refusal.is_some(), "{}", job.name);
        assert_eq!(outcome.needs_password, job.name == "protected", "{}", job.name);
    }
    let others = [
        Entrance::CommandWithArchive,
        Entrance::Serve,
        Entrance::Setting,
        Entrance::Token,
        Entrance::ControlApi,
        Entrance::Dashboard,
        Entrance::Library,
    ];
    let outcomes = std::thread::scope(|scope| {
        let runs = others.map(|entrance| scope.spawn(move || EntranceNode::open(entrance).run_all()));
        runs.map(|run| run.join().unwrap())
    });
    for (entrance, outcomes) in others.iter().zip(outcomes) {
        for ((job, outcome), expected) in JOBS.iter().zip(&outcomes).zip(&expected) {
            assert_eq!(outcome, expected, "{} through {entrance:?}", job.name);
        }
    }
}

impl Job {
    fn site(&self) -> String {
        format!("{}.localhost", self.name)
    }
}

impl EntranceNode {
    fn open(entrance: Entrance) -> Self {
        let mut node = Node::new(&[]).unwrap();
        let runtime = Runtime::new().unwrap();
        let grants = Vec::from_iter(JOBS.iter().map(|job| format!("deploy={}", job.site()))).join(" ");
        fs::create_dir_all(node.repo()).unwrap();
        fs::write(node.repo().join("tokens"), format!("ci:{TOKEN} {grants}\n")).unwrap();
        fs::write(node.repo().join("config.toml"), Self::settings("")).unwrap();
        fs::write(node.file("password"), "twelve letters").unwrap();
        let embedded = if entrance == Entrance::Library {
            let builder = pop_node::Node::builder(node.repo()).set("listen", "/ip4/127.0.0.1/tcp/0");
            Some(
                runtime
                    .block_on(builder.set("mdns", "off").set("upnp", "off").with_control_api().start())
                    .unwrap(),
            )
        } else {
            node.start_daemon().unwrap();
            None
        };
        Self { entrance, gateway: node.gateway().unwrap(), node, embedded, runtime }
    }

    fn settings(sites: &str) -> String {
        format!("gateway_listen = '127.0.0.1:0'\nupload_token_file = 'tokens'\nsites = [{sites}]\n")
    }

    fn run_all(mut self) -> Vec<Outcome> {
        let outcomes = JOBS.iter().map(|job| self.run(job)).collect();
        if let Some(embedded) = self.embedded.take() {
            self.runtime.block_on(embedded.shutdown()).unwrap();
        }
        outcomes
    }

    fn run(&self, job: &Job) -> Outcome {
        let site = job.site();
        let mut paths = Vec::new();
        let mut last = Ok(());
        for step in job.steps {
            assert_eq!(last, Ok(()), "{site} through {:?}", self.entrance);
            if let Step::Deploy(files) | Step::Protect(files) = step {
                self.build(files);
                paths.extend(files.iter().map(|(path, _)| *path));
            }
            last = match step {
                Step::Deploy(_) => self.deploy(&site),
                Step::RollBack => self.roll_back(&site),
                Step::Remove(path) => self.call(&["site", "rm", &site, "--file", path]),
                Step::Protect(_) => {
                    self.call(&["site", "deploy", &site, "dist", "--password-file", "password"])
                }
            };
        }
        if let Err(error) = &last {
            assert!(
                job.refusal.is_some_and(|part| error.contains(part)),
                "{site} through {:?}: {error}",
                self.entrance
            );
        }
        paths.sort_unstable();
        paths.dedup();
        let status =
            |path: &str, login| self.request(&site, &format!("GET /{path} HTTP/1.1{login}"), b"").head.status;
        assert_eq!(status("", LOGIN), 200, "{site} through {:?}", self.entrance);
        paths.retain(|path| status(path, LOGIN) == 200);
        let needs_password = status("", "") == 401;
        let root = self.node.call(&["site", "history", &site]).unwrap()[0]["root"].to_string();
        Outcome {
            is_refused: last.is_err(),
            needs_password,
            served: paths,
            root: (!needs_password).then_some(root),
        }
    }

    /// Writes the folder `dist`, and its archive.
    fn build(&self, files: Files) {
        let folder = self.node.file("dist");
        let _ = fs::remove_dir_all(&folder);
        for (name, text) in files.iter().chain(&[("index.html", "page")]) {
            let path = folder.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            let mode = if *name == "closed.txt" { 0o600 } else { 0o644 };
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        }
        let tar =
            Command::new("tar").args(["cf", "dist.tar", "dist"]).current_dir(self.node.file("")).status();
        assert!(tar.unwrap().success());
    }

    fn deploy(&self, site: &str) -> Result<(), String> {
        let path = self.node.file("dist");
        let archive = fs::read(self.node.file("dist.tar")).unwrap();
        let params = SiteDeployParams {
            site: site.to_owned(),
            path: path.clone(),
            no_fallback: false,
            options: SiteDeployOptions::default(),
        };
        match self.entrance {
            Entrance::Command => self.call(&["site", "deploy", site, "dist"]),
            Entrance::CommandWithArchive => self.call(&["site", "deploy", site, "dist.tar"]),
            Entrance::Serve => self.call(&["serve", site, "dist"]),
            Entrance::Setting => {
                let settings = Self::settings(&format!("'{site}={}'", path.display()));
                fs::write(self.node.repo().join("config.toml"), settings).unwrap();
                self.call(&["reload"])
            }
            Entrance::Token => self.post(&format!("deploy/{site}"), &archive),
            Entrance::ControlApi => self.wait(async {
                let client = Client::open(self.node.repo()).await?;
                client.site_deploy(params).await?.finish(|_| {}).await
            }),
            Entrance::Dashboard => {
                let login = self.log_in();
                let form = format!("form=deploy&host={site}&folder=dist");
                let job = login.send_body(&format!("POST /run?{form}"), &archive).text();
                let has_ended = |page: &String| page.contains(">done<") || page.contains(">failed<");
                let read =
                    || Ok(Some(login.send(&format!("GET /view?{form}&job={job}")).text()).filter(has_ended));
                let page = wait_for("the upload", TIMEOUT, read).unwrap();
                if page.contains(">done<") { Ok(()) } else { Err(page) }
            }
            Entrance::Library => {
                self.wait(async { self.api().await.site_deploy(params, Reporter::mute()).await })
            }
        }
    }

    fn roll_back(&self, site: &str) -> Result<(), String> {
        let params = SiteRollbackParams {
            site: site.to_owned(),
            version: None,
            no_fallback: false,
            keep_access: None,
        };
        match self.entrance {
            Entrance::Command | Entrance::Serve | Entrance::Setting => self.call(&["site", "rollback", site]),
            Entrance::CommandWithArchive => self.call(&["site", "rollback", site, "--keep-access"]),
            Entrance::Token => self.post(&format!("rollback/{site}"), b""),
            Entrance::ControlApi => self.wait(async {
                let client = Client::open(self.node.repo()).await?;
                client.site_rollback(params).await?.finish(|_| {}).await
            }),
            Entrance::Dashboard => {
                check(&self.log_in().send(&format!("POST /rollback?site={site}&version=1")))
            }
            Entrance::Library => {
                self.wait(async { self.api().await.site_rollback(params, Reporter::mute()).await })
            }
        }
    }

    fn call(&self, args: &[&str]) -> Result<(), String> {
        self.node.call(args).map(drop).map_err(|error| error.json.to_string())
    }

    fn wait<T>(&self, call: impl Future<Output = Result<T, pop_rpc::Error>>) -> Result<(), String> {
        self.runtime.block_on(call).map(drop).map_err(|error| error.message)
    }

    async fn api(&self) -> impl Api {
        self.embedded.as_ref().unwrap().api().await.unwrap()
    }

    fn log_in(&self) -> Login {
        Login::new(&self.node.call(&["dashboard", "--admin"]).unwrap()["url"])
    }

    fn post(&self, command: &str, body: &[u8]) -> Result<(), String> {
        let head = format!("POST /.pop/{command} HTTP/1.1\r\nAuthorization: Bearer {TOKEN}");
        check(&self.request("localhost", &head, body))
    }

    /// Sends a request to the gateway. `head` is the request line, with further headers.
    fn request(&self, host: &str, head: &str, body: &[u8]) -> HttpResponse {
        let mut stream = TcpStream::connect(self.gateway).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let head =
            format!("{head}\r\nHost: {host}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
        let mut bytes = Vec::new();
        let was_reset = stream.read_to_end(&mut bytes).is_err();
        HttpResponse::parse(&bytes, was_reset).unwrap()
    }
}

fn check(response: &HttpResponse) -> Result<(), String> {
    if response.head.status == 200 { Ok(()) } else { Err(response.text()) }
}
