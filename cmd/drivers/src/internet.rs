//! The services around public servers: the name server of the parent zone, resolvers, a certificate authority, and locations.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::json;

use crate::machine::Machine;
use crate::program::{self, TerminateOnDrop};

/// The port of pebble's ACME server. The next one is that of its management interface.
pub(crate) const ACME_PORT: u16 = 14000;

/// Writes `geo.mmdb`. Its arguments are pairs of an address and a country.
const WRITE_GEO_FILE: &str = "
import sys, mmdb_writer, netaddr
writer = mmdb_writer.MMDBWriter()
for address, country in zip(sys.argv[1::2], sys.argv[2::2]):
    writer.insert_network(netaddr.IPSet([netaddr.IPNetwork(address + '/24').cidr]), {'country': {'iso_code': country}})
writer.to_db_file('geo.mmdb')
";

/// Writes `geo.mmdb` with the countries of machines.
pub(crate) fn write_geo_file(folder: &Path, countries: &[(&Machine, &str)]) -> Result<()> {
    let mut command = Command::new("python3");
    command.args(["-c", WRITE_GEO_FILE]).current_dir(folder);
    for (machine, country) in countries {
        command.arg(machine.address().to_string()).arg(country);
    }
    program::run(&mut command).map(drop).context("the location file needs `pip install mmdb_writer`")
}

/// Starts gdnsd for `example.org`. Its files are in the folder `gdnsd-PORT`.
pub(crate) fn start_gdnsd(
    machine: &Machine,
    folder: &Path,
    port: u16,
    records: &str,
) -> Result<TerminateOnDrop> {
    let (own, address) = (folder.join(format!("gdnsd-{port}")), machine.address());
    fs::create_dir_all(own.join("zones"))?;
    let path = own.display();
    let options =
        format!("listen => \"{address}:{port}\", run_dir => \"{path}/run\", state_dir => \"{path}/state\"");
    fs::write(own.join("config"), format!("options => {{ {options} }}\n"))?;
    // Resolvers remember for only five seconds that a name does not exist yet.
    let zone =
        format!("$TTL 3600\n@ SOA ns admin 1 7200 1800 259200 5\n@ NS ns\nns A {address}\n{records}\n");
    fs::write(own.join("zones/example.org"), zone)?;
    machine.serve(&format!("gdnsd -c gdnsd-{port} start"), port)
}

/// Adds lines to the zone of the gdnsd on port 53.
pub(crate) fn add_records(machine: &Machine, folder: &Path, records: &str) -> Result<()> {
    change_zone(machine, folder, |zone| zone + records + "\n")
}

/// Changes the text of the zone of the gdnsd on port 53.
pub(crate) fn change_zone(
    machine: &Machine,
    folder: &Path,
    change: impl FnOnce(String) -> String,
) -> Result<()> {
    let path = folder.join("gdnsd-53/zones/example.org");
    fs::write(&path, change(fs::read_to_string(&path)?))?;
    machine.run("gdnsdctl -c gdnsd-53 reload-zones").map(drop)
}

/// Starts unbound, which sends client subnets and varies the case of names, as public resolvers do.
pub(crate) fn start_unbound(machine: &Machine, folder: &Path, parent: &Machine) -> Result<TerminateOnDrop> {
    let settings = format!(
        "server:\n interface: {}\n access-control: 11.0.0.0/8 allow\n do-ip6: no\n username: \"\"\n chroot: \"\"\n \
         directory: \"\"\n pidfile: \"\"\n use-syslog: no\n log-servfail: yes\n use-caps-for-id: yes\n \
         module-config: \"subnetcache iterator\"\n send-client-subnet: 11.0.0.0/8\n \
         local-zone: . refuse\n local-zone: example.org transparent\n\
         stub-zone:\n name: example.org\n stub-addr: {}\n",
        machine.address(),
        parent.address(),
    );
    fs::write(folder.join(format!("{}.conf", machine.name)), settings)?;
    machine.serve(&format!("unbound -d -c {}.conf", machine.name), 53)
}

/// Starts pebble. Writes the certificate of its server to `pebble.pem`, its root to `root.pem`, and its intermediate
/// certificate to `cert.pem`.
pub(crate) fn start_pebble(machine: &Machine, folder: &Path, resolver: &Machine) -> Result<TerminateOnDrop> {
    let (address, management) = (machine.address(), ACME_PORT + 1);
    let certified = rcgen::generate_simple_self_signed([address.to_string()])?;
    fs::write(folder.join("pebble.pem"), certified.cert.pem())?;
    fs::write(folder.join("pebble.key"), certified.signing_key.serialize_pem())?;
    let settings = json!({ "pebble": {
        "listenAddress": format!("{address}:{ACME_PORT}"), "managementListenAddress": format!("{address}:{management}"),
        "certificate": "pebble.pem", "privateKey": "pebble.key", "httpPort": 80, "tlsPort": 443,
    }});
    fs::write(folder.join("pebble.json"), settings.to_string())?;
    // Otherwise it waits and rejects nonces at random.
    let env = "env PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0";
    let line = format!("{env} pebble -config pebble.json -dnsserver {}:53", resolver.address());
    let pebble = machine.serve(&line, ACME_PORT)?;
    for (file, path) in [("root.pem", "roots"), ("cert.pem", "intermediates")] {
        let curl = "curl -fsS --retry 3 --retry-connrefused --cacert pebble.pem";
        machine.run(&format!("{curl} -o {file} https://{address}:{management}/{path}/0"))?;
    }
    Ok(pebble)
}
