//! The life of a server that `pop serve` has set up.

use anyhow::{Result, ensure};
use pop_testkit::json::string_field;
use pop_testkit::{Nat, wait_for};

use super::network::{APPLICATION_PORT, ServeNetwork, start_application, wait_for_output};
use crate::machine::TIMEOUT;

const SITE: &str = "www.example.org";
const APPLICATION: &str = "app.example.org";
const LIVE: &str = "/ is live";

/// A name with a certificate is not live while port 443 is closed for other machines.
pub(super) fn open_firewall(network: &mut ServeNetwork) -> Result<()> {
    let server = &network.server;
    network.add_record(SITE, server)?;
    server.run("nft add table ip firewall")?;
    server.run("nft add chain ip firewall input { type filter hook input priority 0 ; }")?;
    server.run("nft add rule ip firewall input iifname wan tcp dport 443 reject with tcp reset")?;
    let _node = network.serve(
        server,
        &format!("{SITE} site"),
        "is not live: port 443 is closed for other machines",
    )?;
    server.run("nft delete table ip firewall")?;
    network.visit(SITE, server)?;
    wait_for_output(server, LIVE)
}

/// A mistyped first name leaves nothing behind, and a silent application is not called live.
pub(super) fn correct_mistakes(network: &mut ServeNetwork) -> Result<()> {
    let server = &network.server;
    let record = format!("ww.example.org A {}", server.address());
    let _node = network.serve(server, "ww.example.org site", &record)?;
    network.add_record(SITE, server)?;
    network.pop(server, &format!("serve {SITE} site"))?;
    network.visit(SITE, server)?;
    network.pop(server, "site rm ww.example.org")?;
    wait_for("end of the mistyped name", TIMEOUT, || {
        Ok((!network.pop(server, "--json certificate list")?.contains("\"ww.example.org")).then_some(()))
    })?;

    network.add_record(APPLICATION, server)?;
    let command = format!("--json serve {APPLICATION} {APPLICATION_PORT}");
    let silent = network.pop(server, &command);
    ensure!(
        silent.as_ref().is_err_and(|error| format!("{error:#}").contains("does not answer")),
        "{silent:?}"
    );
    let _application = start_application(server)?;
    network.pop(server, &command)?;
    network.visit(APPLICATION, server)?;
    follow_late_name(network)
}

/// The two commands of the dashboard lead a name from its missing record to its visitors.
fn follow_late_name(network: &ServeNetwork) -> Result<()> {
    const NAME: &str = "late.example.org";
    let server = &network.server;
    let wait = |text: &str| wait_for(text, TIMEOUT, || Ok(server.log("check")?.contains(text).then_some(())));
    network.pop(server, &format!("serve {NAME} site --no-check"))?;
    let _check = network.follow(server, NAME)?;
    wait(&format!(r#"{NAME} A {}\"","resolves":false,"certificate":false"#, server.address()))?;
    network.add_record(NAME, server)?;
    wait(r#""resolves":true,"certificate":true,"live":true"#)?;
    network.visit(NAME, server)
}

/// A name becomes live and leaves plain HTTP when its record appears, and the same command needs no second certificate.
pub(super) fn reboot(network: &mut ServeNetwork) -> Result<()> {
    let server = &network.server;
    let args = format!("{SITE} site");
    let node = network.serve(server, &args, "has no DNS record")?;
    network.add_record(SITE, server)?;
    wait_for_output(server, LIVE)?;
    let curl = format!("curl -sS -o /dev/null -w %{{redirect_url}} --connect-to ::{}:", server.address());
    let target = network.authority.run(&format!("{curl} http://{SITE}/"))?;
    ensure!(target == format!("https://{SITE}/"), "plain HTTP leads to {target:?}");
    drop(node);
    let _node = network.serve(server, &args, LIVE)?;
    network.visit(SITE, server)?;
    let scan = network.authority.run(&format!("curl -ksS -m 30 https://{}/", server.address()));
    ensure!(scan.is_err(), "a client that knows no name gets a certificate");
    network.check_issued(1)
}

/// Three commands publish an application from behind a NAT. The home can start again while the server is off.
pub(super) fn publish_from_home(network: &mut ServeNetwork) -> Result<()> {
    let home = network.add("home", Nat::Symmetric)?;
    let server = &network.server;
    network.add_record("eu.example.org", server)?;
    network.add_record(APPLICATION, server)?;
    let _application = start_application(&home)?;
    let server_node = network.serve(server, "eu.example.org", LIVE)?;
    let args = format!("{APPLICATION} {APPLICATION_PORT} --join {}", invite(network)?);
    let home_node = network.serve(&home, &args, LIVE)?;
    network.visit(APPLICATION, server)?;

    drop([home_node, server_node]);
    let _home_node = network.serve(&home, &args, "no connected member")?;
    let _server_node = network.serve(server, "eu.example.org", LIVE)?;
    wait_for_output(&home, LIVE)?;
    network.visit(APPLICATION, server)
}

/// A home that has tried to serve a name alone can still publish it through the server.
pub(super) fn join_late(network: &mut ServeNetwork) -> Result<()> {
    let home = network.add("home", Nat::Symmetric)?;
    let server = &network.server;
    network.add_record("eu.example.org", server)?;
    network.add_record(APPLICATION, server)?;
    let _application = start_application(&home)?;
    let _server_node = network.serve(server, "eu.example.org", LIVE)?;
    let args = format!("{APPLICATION} {APPLICATION_PORT}");
    drop(network.serve(&home, &args, "with --join")?);
    let _home_node = network.serve(&home, &format!("{args} --join {}", invite(network)?), LIVE)?;
    network.visit(APPLICATION, server)
}

/// A second server gets the site of the first one with its certificate.
pub(super) fn add_second_server(network: &mut ServeNetwork) -> Result<()> {
    let second = network.add("second", Nat::None)?;
    network.add_record(SITE, &network.server)?;
    network.add_record("us.example.org", &second)?;
    let _first_node = network.serve(&network.server, &format!("{SITE} site"), LIVE)?;
    let _second_node =
        network.serve(&second, &format!("us.example.org --join {}", invite(network)?), LIVE)?;
    wait_for("site at the second server", TIMEOUT, || Ok(network.visit(SITE, &second).ok()))?;
    network.check_issued(2)
}

/// Returns a ticket for the cluster of the server.
fn invite(network: &ServeNetwork) -> Result<String> {
    let invitation = network.pop(&network.server, "--json cluster invite")?;
    string_field(&serde_json::from_str(&invitation)?, "ticket")
}
