//! The things of which a node can have many, and the commands and requests that meet them.

use std::fs;
use std::path::Path;

use anyhow::Result;
use pop_testkit::json::string_field;
use pop_testkit::{Node, http};
use serde_json::json;

use self::Growth::{Constant, Linear};

/// How the job of a step grows with the size.
#[derive(Clone, Copy)]
pub(super) enum Growth {
    Constant,
    Linear,
}

/// One kind of thing.
#[derive(Clone, Copy)]
pub(super) struct Dimension {
    pub(super) name: &'static str,
    pub(super) usual: usize,
    /// Gives a node these things, and returns the other nodes that this needs.
    pub(super) fill: fn(&Filling<'_>) -> Result<Vec<Node>>,
    /// The steps of a round, whose number replaces `#`. Each round has a new `site/index.html`, and a file `new#`.
    pub(super) steps: &'static [(Growth, &'static str)],
}

/// A node that gets `size` things.
pub(super) struct Filling<'a> {
    pub(super) node: &'a Node,
    pub(super) size: usize,
    pub(super) origin: &'a str,
    pub(super) pop: &'a Path,
    pub(super) folder: &'a Path,
}

const DEPLOY: &str = "site deploy a.test site";
const RULES: &[(Growth, &str)] =
    &[(Linear, DEPLOY), (Constant, "GET a.test / 200"), (Constant, "GET a.test /x/y 404")];
const PURGES: &[(Growth, &str)] = &[
    (Constant, "zone purge z.test /new#"),
    (Constant, "zone purge z.test --prefix /new#/"),
    (Constant, "GET z.test /kept 200"),
    (Constant, "GET z.test /new# 200"),
];

pub(super) const DIMENSIONS: [Dimension; 16] = [
    Dimension {
        name: "hosts",
        usual: 100,
        fill: hosts,
        steps: &[
            (Constant, DEPLOY),
            (Constant, "site rollback a.test"),
            (Constant, "access add a.test /p#/* --login"),
            (Constant, "zone add new#.test --origin ORIGIN/new#/"),
            (Constant, "zone purge z1.test /a"),
            (Constant, "host a.test"),
            (Constant, "GET z1.test / 200"),
            (Constant, "GET s1.test / 200"),
            (Linear, "host"),
            (Linear, "site list"),
            (Linear, "zone list"),
            (Linear, "websites"),
            (Linear, "doctor"),
        ],
    },
    Dimension {
        name: "versions",
        usual: 10,
        fill: |filling| filling.repeat(|number| filling.deploy("a.test", number, None)),
        steps: &[
            (Constant, DEPLOY),
            (Constant, "site rollback a.test"),
            (Constant, "GET a.test /gone.js 404"),
            (Linear, "site history a.test"),
        ],
    },
    Dimension {
        name: "previews",
        usual: 9,
        fill: |filling| {
            filling.deploy("a.test", 0, None)?;
            filling.repeat(|number| filling.deploy("a.test", number, Some(format!("p{number}"))))
        },
        steps: &[
            (Constant, DEPLOY),
            (Constant, "site deploy a.test site --preview new#"),
            (Constant, "site rm a.test --preview new#"),
            (Constant, "GET p1.preview.a.test / 200"),
            (Linear, "access add a.test /p#/* --login"),
            (Linear, "site list"),
        ],
    },
    Dimension {
        name: "files",
        usual: 2000,
        fill: |filling| {
            filling.write_files("site")?;
            filling.deploy("a.test", 0, None).map(|()| Vec::new())
        },
        steps: &[
            (Linear, DEPLOY),
            (Constant, "site rollback a.test"),
            (Constant, "access add a.test /p#/* --login"),
            (Constant, "GET a.test /7/7.txt 200"),
            (Linear, "site rm a.test --file #/#.txt"),
        ],
    },
    Dimension {
        name: "redirects",
        usual: 1000,
        fill: |filling| filling.rules("_redirects", "/old/# /new/#"),
        steps: RULES,
    },
    Dimension {
        name: "placeholders",
        usual: 200,
        fill: |filling| filling.rules("_redirects", "/:language/old#/:page /:language/:page"),
        steps: RULES,
    },
    Dimension {
        name: "splats",
        usual: 200,
        fill: |filling| filling.rules("_redirects", "/old#/* /new/:splat"),
        steps: RULES,
    },
    Dimension {
        name: "headers",
        usual: 200,
        fill: |filling| filling.rules("_headers", "/*.x#\n  X-Kind: #"),
        steps: RULES,
    },
    Dimension {
        name: "zone-rules",
        usual: 9,
        fill: |filling| {
            filling.add_zone()?;
            filling.call_each("zone rule add z.test /*.x# --ttl 1h")
        },
        steps: &[(Constant, "zone rule add z.test /new#/* --bypass"), (Constant, "GET z.test /kept 200")],
    },
    Dimension {
        name: "entries",
        usual: 9,
        fill: |filling| {
            filling.deploy("a.test", 0, None)?;
            filling.call_each("access add a.test /p#/* --deny 192.0.2.#")
        },
        steps: &[
            (Constant, "access add a.test /new#/* --login"),
            (Constant, "GET a.test / 200"),
            (Linear, "access list a.test"),
        ],
    },
    Dimension {
        name: "users",
        usual: 100,
        fill: |filling| {
            filling.deploy("a.test", 0, None)?;
            filling.node.call(&["access", "add", "a.test", "/*", "--login"])?;
            let user = |number: usize| json!({ "host": "a.test", "name": format!("user{number}") });
            filling.repeat(|number| filling.node.call_method("pop_accessUserAdd", &user(number)).map(drop))
        },
        steps: &[
            (Constant, "access user add a.test new#"),
            (Constant, "access user rm a.test user#"),
            (Constant, "GET a.test / 401"),
            (Linear, "access user list a.test"),
        ],
    },
    Dimension { name: "purged-paths", usual: 1000, fill: |filling| filling.purges("/old/#"), steps: PURGES },
    Dimension {
        name: "purged-prefixes",
        usual: 1000,
        fill: |filling| filling.purges("/old/#/*"),
        steps: PURGES,
    },
    Dimension {
        name: "roots",
        usual: 200,
        fill: |filling| {
            let node = filling.node;
            let path = filling.node.file("file");
            filling.repeat(|number| {
                fs::write(&path, number.to_string())?;
                node.call_method("pop_add", &json!({ "put": { "paths": [path] }, "cache_rf": 0 })).map(drop)
            })
        },
        steps: &[(Constant, "add new# --cache-rf 0"), (Constant, "status"), (Linear, "list"), (Linear, "gc")],
    },
    Dimension {
        name: "keys",
        usual: 400,
        fill: |filling| {
            let paths = filling.write_files("keys")?;
            filling.node.call_method("pop_put", &json!({ "paths": paths })).map(|_| Vec::new())
        },
        // Each change returns the root of all keys.
        steps: &[(Linear, "put new#"), (Linear, "unput #.txt"), (Linear, "status")],
    },
    Dimension {
        name: "followers",
        usual: 2,
        fill: followers,
        steps: &[(Constant, DEPLOY), (Linear, "community list")],
    },
];

impl Filling<'_> {
    pub(super) fn start_node(pop: &Path, folder: &Path) -> Result<Node> {
        Node::start_in(pop, folder, &["--gateway-listen", "127.0.0.1:0", "--mdns", "off", "--upnp", "off"])
    }

    fn repeat(&self, add: impl FnMut(usize) -> Result<()>) -> Result<Vec<Node>> {
        (0..self.size).try_for_each(add).map(|()| Vec::new())
    }

    fn numbered(&self, text: &str) -> Vec<String> {
        (0..self.size).map(|number| text.replace('#', &number.to_string())).collect()
    }

    fn call_each(&self, line: &str) -> Result<Vec<Node>> {
        for line in self.numbered(line) {
            self.node.call(&Vec::from_iter(line.split(' ')))?;
        }
        Ok(Vec::new())
    }

    fn deploy(&self, site: &str, number: usize, preview: Option<String>) -> Result<()> {
        fs::write(self.node.file("site/index.html"), format!("page {number}"))?;
        let params = json!({ "site": site, "path": self.node.file("site"), "preview": preview });
        self.node.call_method("pop_siteDeploy", &params).map(drop)
    }

    /// Writes files into a hundred folders, and returns their paths.
    fn write_files(&self, parent: &str) -> Result<Vec<std::path::PathBuf>> {
        let write = |number: usize| {
            let folder = self.node.file(parent).join((number % 100).to_string());
            let path = folder.join(format!("{number}.txt"));
            fs::create_dir_all(folder).and_then(|()| fs::write(&path, format!("file {number}")))?;
            Ok(path)
        };
        (0..self.size).map(write).collect()
    }

    fn rules(&self, file: &str, rule: &str) -> Result<Vec<Node>> {
        fs::write(self.node.file("site").join(file), self.numbered(rule).join("\n"))?;
        self.deploy("a.test", 0, None).map(|()| Vec::new())
    }

    /// Adds a zone with one stored response.
    fn add_zone(&self) -> Result<()> {
        self.node.call(&["zone", "add", "z.test", "--origin", self.origin])?;
        http::send_to_host(self.node.gateway()?, "z.test", "/kept", "")?.read_response().map(drop)
    }

    fn purges(&self, path: &str) -> Result<Vec<Node>> {
        self.add_zone()?;
        let paths = self.numbered(path);
        let words = ["zone", "purge", "z.test"].into_iter().chain(paths.iter().map(String::as_str));
        self.node.call(&Vec::from_iter(words))?;
        Ok(Vec::new())
    }
}

/// Half of them are sites, and half are zones.
fn hosts(filling: &Filling<'_>) -> Result<Vec<Node>> {
    let half = Filling { size: filling.size / 2, ..*filling };
    half.deploy("a.test", 0, None)?;
    half.repeat(|number| half.deploy(&format!("s{number}.test"), number, None))?;
    let zones = half.numbered(&format!("z#.test={}/#/", half.origin));
    half.node.call(&["config", "set", "zones", &zones.join(" ")])?;
    Ok(Vec::new())
}

fn followers(filling: &Filling<'_>) -> Result<Vec<Node>> {
    filling.deploy("a.test", 0, None)?;
    let invitation = string_field(&filling.node.call(&["community", "invite", "a.test"])?, "invitation")?;
    let follow = |number: usize| {
        let node = Filling::start_node(filling.pop, &filling.folder.join(number.to_string()))?;
        node.call(&["follow", &invitation, "--space", "16MiB"])?;
        Ok(node)
    };
    (0..filling.size).map(follow).collect()
}
