//! A temporary PostgreSQL server on a Unix socket.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::wait_for;

/// Debian's folder with one subfolder for each version.
const PACKAGES: &str = "/usr/lib/postgresql";
/// The longest time for a start. A loaded machine needs some seconds.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A running PostgreSQL server, which is stopped and deleted when it is dropped.
pub struct PostgresServer {
    dir: TempDir,
    programs: PathBuf,
    process: Child,
}

impl PostgresServer {
    /// The message of tests that need a server and do not start one.
    pub const SKIPPED: &str = "skipped: set POP_TEST_POSTGRES=1 to start a temporary PostgreSQL server";

    /// Starts a server. Returns `None` if `POP_TEST_POSTGRES` is not set.
    ///
    /// # Errors
    /// Fails if Debian's package `postgresql` is not installed, or if the server does not start.
    pub fn start() -> Result<Option<Self>> {
        if std::env::var("POP_TEST_POSTGRES").is_ok_and(|value| value == "1") {
            Self::start_installed().map(Some)
        } else {
            Ok(None)
        }
    }

    /// Starts a server, whatever the environment says.
    ///
    /// # Errors
    /// See [`Self::start`].
    pub fn start_installed() -> Result<Self> {
        let versions = fs::read_dir(PACKAGES).context("Debian's package `postgresql` is not installed")?;
        let versions: Vec<_> = versions.collect::<Result<_, _>>()?;
        let programs = versions.iter().map(|version| version.path().join("bin")).max();
        let programs = programs.context("Debian's package `postgresql` is incomplete")?;
        let dir = tempfile::tempdir()?;
        if rustix::process::geteuid().is_root() {
            // The server refuses to run as root. The package has created this user.
            run(Command::new("chown").arg("postgres").arg(dir.path()))?;
        }
        let mut initdb = command(&programs, "initdb");
        run(initdb.args(["--auth=trust", "--username=postgres", "--no-sync", "--pgdata"]).arg(data(&dir)))?;
        let process = spawn(&programs, &dir)?;
        let server = Self { dir, programs, process };
        server.wait_until_ready()?;
        Ok(server)
    }

    /// Returns the connection string for a database. `postgres` always exists.
    pub fn connection(&self, database: &str) -> String {
        format!("host={} user=postgres dbname={database}", self.dir.path().display())
    }

    /// Creates a database.
    ///
    /// # Errors
    /// Fails if it exists, or if the server does not respond.
    pub fn create_database(&self, name: &str) -> Result<()> {
        let mut create = command(&self.programs, "createdb");
        run(create.args(["-U", "postgres", "-h"]).arg(self.dir.path()).arg(name))
    }

    /// Stops the server as in a crash, and starts it again.
    ///
    /// # Errors
    /// Fails if the server does not start.
    pub fn restart(&mut self) -> Result<()> {
        self.stop();
        self.process = spawn(&self.programs, &self.dir)?;
        self.wait_until_ready()
    }

    fn wait_until_ready(&self) -> Result<()> {
        wait_for("PostgreSQL server", TIMEOUT, || {
            let mut is_ready = command(&self.programs, "pg_isready");
            let status = is_ready.arg("-q").arg("-h").arg(self.dir.path()).status()?;
            Ok(status.success().then_some(()))
        })
    }

    fn stop(&mut self) {
        let mut stop = command(&self.programs, "pg_ctl");
        stop.args(["stop", "--silent", "--mode", "immediate", "--pgdata"]).arg(data(&self.dir));
        drop(stop.status());
        drop(self.process.wait());
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        self.stop();
    }
}

fn data(dir: &TempDir) -> PathBuf {
    dir.path().join("data")
}

fn spawn(programs: &Path, dir: &TempDir) -> Result<Child> {
    let mut server = command(programs, "postgres");
    server.arg("-D").arg(data(dir)).arg("-k").arg(dir.path());
    // Processes are killed here, but not the machine, so nothing has to reach the disk.
    server.args(["-c", "listen_addresses=", "-c", "max_connections=50", "-c", "fsync=off"]);
    Ok(server.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?)
}

/// Returns a command of the package that runs as an unprivileged user.
fn command(programs: &Path, name: &str) -> Command {
    let program = programs.join(name);
    let mut command = if rustix::process::geteuid().is_root() {
        let mut command = Command::new("setpriv");
        command.args(["--reuid=postgres", "--regid=postgres", "--clear-groups", "--"]).arg(program);
        command
    } else {
        Command::new(program)
    };
    // The user may not have access to the current folder.
    command.current_dir("/").stdout(Stdio::null());
    command
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
