//! The network of all scenarios: a server and a visitor in each of two places, and an application in a home.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result};
use pop_testkit::{Nat, wait_for};
use pop_units::ByteCount;

use crate::internet::{self, ACME_PORT};
use crate::machine::{Machine, MachineLab, MachineNode, TIMEOUT};
use crate::program::TerminateOnDrop;

/// The name of the application.
pub(super) const SITE: &str = "photos.example.org";
/// The name that is delegated to the servers.
pub(super) const CDN_NAME: &str = "cdn.example.org";
/// The seconds for which resolvers keep the address of a server.
pub(super) const SERVER_TTL: u32 = 10;
/// The port of the application at home.
pub(super) const ORIGIN_PORT: u16 = 2283;

/// The flags of the driver.
pub(super) struct CdnOptions {
    pub(super) pop: PathBuf,
    pub(super) rounds: u32,
    pub(super) upload: ByteCount,
    pub(super) download: ByteCount,
    /// Whether all machines except the home have IPv6 too, and visitors use it for HTTPS.
    pub(super) has_ipv6: bool,
}

/// A server, and a visitor near it that also runs the resolver of the place.
pub(super) struct CdnPlace {
    pub(super) server: MachineNode,
    pub(super) visitor: Machine,
    pub(super) country: &'static str,
}

/// The cluster and all around it. The places and the home are 100 ms from each other.
pub(super) struct CdnNetwork<'a> {
    pub(super) options: &'a CdnOptions,
    pub(super) eu: CdnPlace,
    pub(super) us: CdnPlace,
    pub(super) home: MachineNode,
    /// The machine with pebble and the parent zone.
    pub(super) authority: Machine,
    /// The time of the first command of the operator.
    pub(super) begun: Instant,
    _services: Vec<TerminateOnDrop>,
    /// The last field, so that the programs end before their namespaces.
    pub(super) lab: MachineLab,
}

impl CdnOptions {
    /// Returns the address that stands for all those of a server.
    const fn wildcard_address(&self) -> &'static str {
        if self.has_ipv6 { "[::]" } else { "0.0.0.0" }
    }
}

impl<'a> CdnNetwork<'a> {
    /// Builds the network, runs the commands of the operator, and creates the DNS records that they print.
    pub(super) fn start(options: &'a CdnOptions, folder: &Path, logs: &Path) -> Result<Self> {
        let mut lab = MachineLab::new(folder, logs)?;
        lab.has_ipv6 = options.has_ipv6;
        let (authority, home) = (lab.add("authority", Nat::None)?, lab.add("home", Nat::Symmetric)?);
        let (eu, eu_visitor) = (lab.add("eu", Nat::None)?, lab.add("eu-visitor", Nat::None)?);
        let (us, us_visitor) = (lab.add("us", Nat::None)?, lab.add("us-visitor", Nat::None)?);
        let records = [&eu, &us].map(server_records).join("\n");
        let mut services = vec![internet::start_gdnsd(&authority, folder, 53, &records)?];
        for (server, visitor) in [(&eu, &eu_visitor), (&us, &us_visitor)] {
            server.link(visitor)?;
            services.push(internet::start_unbound(visitor, folder, &authority)?);
            server.use_resolver(visitor)?;
            visitor.use_resolver(visitor)?;
        }
        home.use_resolver(&eu_visitor)?;
        authority.use_resolver(&eu_visitor)?;
        internet::write_geo_file(folder, &[(&eu_visitor, "FR"), (&us_visitor, "CA")])?;
        services.push(internet::start_pebble(&authority, folder, &eu_visitor)?);
        services.push(start_origin(&home)?);

        let begun = Instant::now();
        let any = options.wildcard_address();
        let dns = if options.has_ipv6 { "0.0.0.0:53 --dns-listen [::]:53" } else { "0.0.0.0:53" };
        let start_place = |machine: Machine, visitor, country| {
            let flags = format!(
                "--gateway-listen {any}:80 --tls-listen {any}:443 --domains {}.example.org --location {country} \
                 --dns-listen {dns} \
                 --geo-file geo.mmdb --acme-directory https://{}:{ACME_PORT}/dir --acme-roots-file pebble.pem",
                machine.name,
                authority.address(),
            );
            anyhow::Ok(CdnPlace {
                server: MachineNode::start(&options.pop, machine, &flags)?,
                visitor,
                country,
            })
        };
        let (eu, us) = (start_place(eu, eu_visitor, "DE")?, start_place(us, us_visitor, "US")?);
        let home = MachineNode::start(&options.pop, home, "")?;
        us.server.join(&eu.server)?;
        home.join(&eu.server)?;
        home.pop(&format!("zone add {SITE} --origin http://127.0.0.1:{ORIGIN_PORT} --cluster --app"))?;
        let dns = eu.server.pop(&format!("cluster dns {CDN_NAME}"))?;
        let records: Vec<String> = serde_json::from_value(dns["records"].clone())?;
        internet::add_records(&authority, folder, &records.join("\n"))?;
        Ok(Self { options, eu, us, home, authority, begun, _services: services, lab })
    }

    pub(super) fn places(&self) -> [&CdnPlace; 2] {
        [&self.eu, &self.us]
    }

    /// Waits until each visitor finds its near server by DNS, and gets a page of the application from it over HTTPS.
    pub(super) fn wait_for_https(&self) -> Result<()> {
        for CdnPlace { server, visitor, .. } in self.places() {
            let (near, mut last) = (visited_address(&server.machine), String::new());
            wait_for(&format!("HTTPS at {}", server.machine.name), TIMEOUT, || {
                last = visit(visitor).unwrap_or_else(|error| format!("{error:#}"));
                Ok((last == near).then_some(()))
            })
            .with_context(|| format!("the last attempt gave {last}"))?;
        }
        Ok(())
    }

    /// Adds a server that is not yet a member. It has neither HTTPS nor a name server.
    pub(super) fn add_server(&mut self, name: &str, country: &str) -> Result<MachineNode> {
        let machine = self.lab.add(name, Nat::None)?;
        machine.use_resolver(&self.eu.visitor)?;
        MachineNode::start(
            &self.options.pop,
            machine,
            &format!("--gateway-listen {}:80 --location {country}", self.options.wildcard_address()),
        )
    }
}

impl CdnPlace {
    /// Requests a path from the server of the place over HTTP, and returns what curl writes for `format`.
    pub(super) fn get(&self, path: &str, format: &str) -> Result<String> {
        let address = self.server.machine.address();
        self.visitor.run(&format!("curl -sS -o /dev/null -w {format} -H Host:{SITE} http://{address}{path}"))
    }
}

/// Starts the application on a machine.
pub(super) fn start_origin(machine: &Machine) -> Result<TerminateOnDrop> {
    machine.serve(&format!("node ../photos-origin.mjs {ORIGIN_PORT}"), ORIGIN_PORT)
}

/// Returns the number of requests that the application on a machine has had for public files.
pub(super) fn origin_requests(machine: &Machine) -> Result<f64> {
    Ok(machine.run(&format!("curl -fsS http://127.0.0.1:{ORIGIN_PORT}/count"))?.parse()?)
}

/// Resolves the name of the application, and requests its uncached first page over HTTPS. Returns the server's address.
pub(super) fn visit(visitor: &Machine) -> Result<String> {
    let family = if visitor.has_ipv6 { "-6" } else { "-4" };
    visitor.run(&format!(
        "curl {family} -fsS -m 5 --cacert root.pem -o /dev/null -w %{{remote_ip}} https://{SITE}/"
    ))
}

/// Returns the address of a server that [`visit`] returns.
pub(super) fn visited_address(server: &Machine) -> String {
    if server.has_ipv6 { server.host.ipv6_address().to_string() } else { server.address().to_string() }
}

/// Returns the records of a server's own name.
fn server_records(server: &Machine) -> String {
    let name = &server.name;
    let ipv6 = server.has_ipv6.then(|| format!("\n{name} {SERVER_TTL} AAAA {}", server.host.ipv6_address()));
    format!("{name} {SERVER_TTL} A {}{}", server.address(), ipv6.unwrap_or_default())
}
