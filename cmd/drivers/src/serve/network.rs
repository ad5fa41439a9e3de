//! The network of all scenarios: a server, and a machine with the DNS, the authority and the visitor.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use pop_testkit::{Nat, wait_for};

use crate::internet::{self, ACME_PORT};
use crate::machine::{Machine, MachineLab, TIMEOUT};
use crate::program::TerminateOnDrop;

/// The first page of the folder `site`, which the application serves too.
pub(super) const PAGE: &str = "the first page";
/// The port of the application.
pub(super) const APPLICATION_PORT: u16 = 3000;

/// The machines, which are 100 ms from each other.
pub(crate) struct ServeNetwork {
    pub(super) server: Machine,
    pub(crate) authority: Machine,
    _services: [TerminateOnDrop; 2],
    /// The last field, so that the programs end before their namespaces.
    pub(crate) lab: MachineLab,
}

impl ServeNetwork {
    /// Builds the network. No name has a record, and no node runs.
    pub(crate) fn start(pop: &Path, folder: &Path, logs: &Path) -> Result<Self> {
        let mut lab = MachineLab::new(folder, logs)?;
        let authority = lab.add("authority", Nat::None)?;
        let server = lab.add("server", Nat::None)?;
        authority.use_resolver(&authority)?;
        server.use_resolver(&authority)?;
        std::os::unix::fs::symlink(std::path::absolute(pop)?, folder.join("pop"))?;
        fs::create_dir(folder.join("records"))?;
        fs::create_dir(folder.join("site"))?;
        fs::write(folder.join("site/index.html"), PAGE)?;
        let dnsmasq = "dnsmasq --keep-in-foreground --conf-file=/dev/null --no-resolv --no-hosts --user=root --pid-file=";
        let records = folder.join("records");
        let dns =
            authority.serve(&format!("{dnsmasq} --local=/org/ --hostsdir={}", records.display()), 53)?;
        let pebble = internet::start_pebble(&authority, folder, &authority)?;
        let roots = [fs::read(folder.join("pebble.pem"))?, fs::read(folder.join("root.pem"))?];
        fs::write(folder.join("roots.pem"), roots.concat())?;
        Ok(Self { server, authority, _services: [dns, pebble], lab })
    }

    /// Adds a machine that uses the DNS.
    pub(super) fn add(&mut self, name: &str, nat: Nat) -> Result<Machine> {
        let machine = self.lab.add(name, nat)?;
        machine.use_resolver(&self.authority)?;
        Ok(machine)
    }

    /// Creates the DNS record of a name, and waits until it resolves.
    pub(crate) fn add_record(&self, name: &str, machine: &Machine) -> Result<()> {
        fs::write(self.lab.folder.join("records").join(name), format!("{} {name}\n", machine.address()))?;
        wait_for("DNS record", TIMEOUT, || {
            Ok(self.authority.run(&format!("getent hosts {name}")).ok().map(drop))
        })
    }

    /// Returns the URL of the authority.
    pub(super) fn directory(&self) -> String {
        format!("https://{}:{ACME_PORT}/dir", self.authority.address())
    }

    /// Returns the line for a command of a user with the folder `home`, whose system trusts the authority.
    pub(crate) fn pop_line(&self, home: &str, args: &str) -> String {
        let folder = self.lab.folder.display();
        let directory = self.directory();
        format!(
            "env HOME={folder}/{home} POP_ACME_ROOTS_FILE={folder}/roots.pem POP_ACME_DIRECTORY={directory} ./pop {args}"
        )
    }

    /// Runs a command of `pop`, and returns its output.
    pub(crate) fn pop(&self, machine: &Machine, args: &str) -> Result<String> {
        machine.run(&self.pop_line(&machine.name, args))
    }

    /// Starts `pop serve` in the foreground, and waits until it prints a text.
    pub(super) fn serve(&self, machine: &Machine, args: &str, expected: &str) -> Result<TerminateOnDrop> {
        let line = self.pop_line(&machine.name, &format!("serve {args}"));
        let running = TerminateOnDrop(machine.spawn(&line, "serve")?);
        wait_for_output(machine, expected)?;
        Ok(running)
    }

    /// Starts to follow a name, with the log `check`.
    pub(super) fn follow(&self, machine: &Machine, name: &str) -> Result<TerminateOnDrop> {
        Ok(TerminateOnDrop(
            machine.spawn(&self.pop_line(&machine.name, &format!("--json serve {name} --check")), "check")?,
        ))
    }

    /// Checks that a visitor who begins with plain HTTP at a server gets the page of a name over HTTPS.
    pub(super) fn visit(&self, name: &str, server: &Machine) -> Result<()> {
        let curl = "curl -fsSL -m 30 --cacert root.pem -w %{url_effective}";
        let page =
            self.authority.run(&format!("{curl} --connect-to ::{}: http://{name}/", server.address()))?;
        ensure!(page == format!("{PAGE}https://{name}/"), "{name} has the page {page:?}");
        Ok(())
    }

    /// Checks the number of certificates that the authority has issued.
    pub(super) fn check_issued(&self, expected: usize) -> Result<()> {
        let issued = self.authority.log(&ACME_PORT.to_string())?.matches("Issued certificate").count();
        ensure!(issued == expected, "{issued} certificates were issued instead of {expected}");
        Ok(())
    }
}

/// Waits until the `pop serve` of a machine has printed a text.
pub(super) fn wait_for_output(machine: &Machine, expected: &str) -> Result<()> {
    wait_for(&format!("{expected:?}"), TIMEOUT, || Ok(machine.log("serve")?.contains(expected).then_some(())))
        .with_context(|| machine.log("serve").unwrap_or_default())
}

/// Starts the application on a machine.
pub(super) fn start_application(machine: &Machine) -> Result<TerminateOnDrop> {
    let line = format!("python3 -m http.server {APPLICATION_PORT} --bind 127.0.0.1 --directory site");
    machine.serve(&line, APPLICATION_PORT)
}
