//! An owner and three volunteers on slow lines with certificates of pebble, beside Caddy on the owner's line.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use pop_testkit::json::string_field;
use pop_testkit::{Nat, wait_for};
use pop_units::ByteCount;
use serde_json::Value;

use crate::files;
use crate::machine::{Machine, TIMEOUT};
use crate::program::{self, TerminateOnDrop};
use crate::serve::network::ServeNetwork;
use crate::table::{MeasurementRow, RowLimit, to_f64};

const SITE: &str = "films.example.org";
const VOLUNTEERS: [&str; 3] = ["alice", "bob", "carol"];
const LARGE: ByteCount = ByteCount::new(128 << 20);
/// The size of the file for volunteers with faults, whose delay does not grow with it.
const SMALL: ByteCount = ByteCount::new(32 << 20);
/// The delay between a machine and the middle of the internet. A round trip takes 40 ms.
const DELAY: Duration = Duration::from_millis(10);
/// The faults, as the visitor's firewall causes them: a hook, the end of the match for the volunteers, and the action.
const FAULTS: [(&str, &str, &str); 3] = [
    ("dead", "filter hook input priority 0", "saddr VOLUNTEERS drop"),
    ("slow", "filter hook input priority 0", "saddr VOLUNTEERS limit rate over 200 kbytes/second drop"),
    ("lying", "nat hook output priority -100", "daddr VOLUNTEERS tcp dport 443 redirect to 8444"),
];
const CADDYFILE: &str = "{\nauto_https off\nadmin off\nservers {\nprotocols h1 h2\n}\n}\n\
                         :8443 {\ntls pebble.pem pebble.key\nroot * site\nfile_server\n}\n";

/// The machines with their programs.
struct Lab {
    owner: Machine,
    visitor: Machine,
    /// The addresses of the volunteers, as a set of nftables.
    volunteers: String,
    _programs: Vec<TerminateOnDrop>,
    network: ServeNetwork,
}

/// Returns the rows of some rounds. Firefox then gets the file and the video once.
pub(super) fn measure(pop: &Path, folder: &Path, rounds: u32) -> Result<Vec<MeasurementRow>> {
    let programs = [
        ("caddy", "caddy"),
        ("certutil", "libnss3-tools"),
        ("dnsmasq", "dnsmasq-base"),
        ("pebble", "pebble"),
    ];
    program::check_installed(&programs)?;
    let lab = Lab::start(pop, folder)?;
    let mut pairs = Vec::new();
    let mut shares = Vec::new();
    let mut delays = [const { Vec::new() }; 5];
    for _ in 0..rounds {
        let caddy = lab.visit("chromium", ":8443", "large.bin")?.0;
        let (ours, sent) = lab.visit("chromium", "", "large.bin")?;
        pairs.push((seconds(&ours, "seconds")?, seconds(&caddy, "seconds")?));
        shares.push(100.0 * sent / to_f64(LARGE.get()));
        for (all, delay) in delays.iter_mut().zip(lab.measure_delays()?) {
            all.push(delay);
        }
    }
    let mut rows = vec![
        MeasurementRow::from_ratios(
            format!("{LARGE}: Caddy's time ÷ ours"),
            RowLimit::AtLeast(2.5),
            &pairs,
            "s",
        ),
        MeasurementRow::new("the same: sent by the owner", RowLimit::AtMost(1.0), "%", shares),
    ];
    let limits = [
        ("start of a video", 0.3),
        ("a jump", 0.3),
        ("all dead", 2.0),
        ("all slow", 2.0),
        ("all lying", 2.0),
    ];
    rows.extend(limits.into_iter().zip(delays).map(|((name, limit), values)| {
        MeasurementRow::new(format!("{name}: more than Caddy"), RowLimit::AtMost(limit), "s", values)
    }));
    let (firefox, sent) = lab.visit("firefox", "", "large.bin")?;
    let note = format!("the owner has sent {:.2} %", 100.0 * sent / to_f64(LARGE.get()));
    let values = vec![seconds(&firefox, "seconds")?];
    rows.push(
        MeasurementRow::new(format!("{LARGE} in Firefox"), RowLimit::None, "s", values).with_note(&note),
    );
    lab.visit("firefox", "", "film.webm").map(|_| rows)
}

fn seconds(result: &Value, name: &str) -> Result<f64> {
    result[name].as_f64().with_context(|| format!("no {name} in {result}"))
}

impl Lab {
    /// Starts all nodes and Caddy, and waits until the volunteers have passed their check.
    fn start(pop: &Path, folder: &Path) -> Result<Self> {
        let mut network = ServeNetwork::start(pop, folder, &folder.join("logs"))?;
        super::write_site(folder)?;
        files::write_random(&folder.join("site/large.bin"), LARGE)?;
        files::write_random(&folder.join("site/small.bin"), SMALL)?;
        fs::write(folder.join("Caddyfile"), CADDYFILE)?;
        let mut add = |name: &str, host: &str| {
            let machine = network.lab.add_with_delay(name, Nat::None, DELAY)?;
            machine.use_resolver(&network.authority)?;
            network.add_record(host, &machine).map(|()| machine)
        };
        let visitor = add("visitor", "visitor.org")?;
        let owner = add("owner", SITE)?;
        let volunteers =
            VOLUNTEERS.iter().map(|name| add(name, &format!("{name}.org"))).collect::<Result<Vec<_>>>()?;
        let serve = format!(
            "env SSL_CERT_FILE=root.pem {}",
            network.pop_line("owner", &format!("serve {SITE} site"))
        );
        let mut programs = vec![owner.serve("caddy run", 8443)?, owner.serve(&serve, 443)?];
        let call = |machine: &Machine, args: &str| {
            let result =
                wait_for(args, TIMEOUT, || Ok(network.pop(machine, &format!("--json {args}")).ok()))?;
            anyhow::Ok(serde_json::from_str::<Value>(&result)?)
        };
        let invitation = string_field(&call(&owner, &format!("community invite {SITE}"))?, "invitation")?;
        for volunteer in &volunteers {
            let start = format!("start --gateway-listen 0.0.0.0:80 --domains {}.org", volunteer.name);
            programs.push(volunteer.serve(&network.pop_line(&volunteer.name, &start), 443)?);
            call(volunteer, &format!("follow {invitation} --space 1GiB"))?;
        }
        let passed = wait_for("three volunteers", TIMEOUT, || {
            Ok((call(&owner, "community list")?.to_string().matches("\"passed\":true").count() == 3)
                .then_some(()))
        });
        passed.with_context(|| network.pop(&owner, "community list").unwrap_or_default())?;
        volunteers.iter().chain([&owner]).try_for_each(Machine::limit_line)?;
        let addresses: Vec<_> = volunteers.iter().map(|machine| machine.address().to_string()).collect();
        Ok(Self {
            owner,
            visitor,
            volunteers: format!("{{ {} }}", addresses.join(", ")),
            _programs: programs,
            network,
        })
    }

    /// Returns the times of a new browser for a file at a port of the owner, and all bytes that the owner has sent meanwhile.
    fn visit(&self, browser: &str, port: &str, file: &str) -> Result<(Value, f64)> {
        let before = self.owner.traffic("tx")?;
        let mut command =
            self.visitor.command(&format!("node speed.mjs {browser} https://{SITE}{port}/ {file}"));
        let result = program::run_with_timeout(&mut command, 2 * TIMEOUT)?;
        let sent = self.owner.traffic("tx")? - before;
        eprintln!("{browser}, {SITE}{port}/{file}: {}; the owner has sent {sent} bytes", result.trim());
        Ok((serde_json::from_str(&result)?, sent))
    }

    /// Returns the seconds beyond Caddy's: for the start of a video, for a jump, and for each of the faults.
    fn measure_delays(&self) -> Result<Vec<f64>> {
        let [caddy, ours] = [":8443", ""].map(|port| self.visit("chromium", port, "film.webm"));
        let caddy = caddy?.0;
        let ours = ours?.0;
        let difference = |name| anyhow::Ok(seconds(&ours, name)? - seconds(&caddy, name)?);
        let mut delays = vec![difference("start")?, difference("jump")?];
        let caddy = seconds(&self.visit("chromium", ":8443", "small.bin")?.0, "seconds")?;
        for (name, hook, rule) in FAULTS {
            let rule = rule.replace("VOLUNTEERS", &self.volunteers);
            let table = format!("table ip fault {{\nchain {name} {{\ntype {hook};\nip {rule}\n}}\n}}\n");
            fs::write(self.network.lab.folder.join("fault.nft"), table)?;
            self.visitor.run("nft -f fault.nft")?;
            delays.push(seconds(&self.visit("chromium", "", "small.bin")?.0, "seconds")? - caddy);
            self.visitor.run("nft delete table ip fault")?;
        }
        Ok(delays)
    }
}
