//! A temporary PostgreSQL server on a Unix socket, optionally also on loopback, and PgBouncer in front of it.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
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
/// The port of a server that has only a Unix socket, in a folder of its own.
const DEFAULT_PORT: u16 = 5432;

/// A running PostgreSQL server, which is stopped and deleted when it is dropped.
pub struct PostgresServer {
    dir: TempDir,
    programs: PathBuf,
    process: Child,
    /// The port in the name of the socket, and on loopback.
    port: u16,
    poolers: Vec<Child>,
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
        fs::write(data(&dir).join("postgresql.auto.conf"), "listen_addresses = ''\n")?;
        let process = spawn(&programs, &dir, DEFAULT_PORT)?;
        let server = Self { dir, programs, process, port: DEFAULT_PORT, poolers: Vec::new() };
        server.wait_until_ready()?;
        Ok(server)
    }

    /// Returns the connection string for a database. `postgres` always exists.
    pub fn connection(&self, database: &str) -> String {
        format!("host={} port={} user=postgres dbname={database}", self.dir.path().display(), self.port)
    }

    /// Creates a database.
    ///
    /// # Errors
    /// Fails if it exists, or if the server does not respond.
    pub fn create_database(&self, name: &str) -> Result<()> {
        let mut create = command(&self.programs, "createdb");
        run(create
            .args(["-U", "postgres", "-p", &self.port.to_string(), "-h"])
            .arg(self.dir.path())
            .arg(name))
    }

    /// Runs statements as the superuser in the database `postgres`, and returns the rows of the results.
    ///
    /// # Errors
    /// Fails if a statement fails.
    pub fn execute(&self, statements: &str) -> Result<String> {
        let mut psql = command(&self.programs, "psql");
        psql.args(["-qAtX", "-c", statements, &self.connection("postgres")]).stdout(Stdio::piped());
        let output = psql.output()?;
        ensure!(output.status.success(), "{statements}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }

    /// Restarts the server so that it also listens on 127.0.0.1, and returns the port. `rules` are lines of `pg_hba.conf`,
    /// and `settings` of `postgresql.conf`. `files` are copied to the server's folder, where settings can name them.
    ///
    /// # Errors
    /// Fails if the server does not start.
    pub fn listen(&mut self, rules: &str, settings: &str, files: &[PathBuf]) -> Result<u16> {
        let data = data(&self.dir);
        fs::write(data.join("pg_hba.conf"), format!("local all all trust\n{rules}\n"))?;
        fs::write(
            data.join("postgresql.auto.conf"),
            format!("listen_addresses = '127.0.0.1'\n{settings}\n"),
        )?;
        for file in files {
            let copy = data.join(file.file_name().context("a file has no name")?);
            fs::copy(file, &copy)?;
            std::os::unix::fs::chown(copy, Some(fs::metadata(&data)?.uid()), None)?;
        }
        self.port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        self.restart()?;
        Ok(self.port)
    }

    /// Starts PgBouncer with these lines of its section `[pgbouncer]`, and returns the connection string that leads through
    /// it to the database `postgres`. It ends with the server.
    ///
    /// # Errors
    /// Fails if Debian's package `pgbouncer` is not installed.
    pub fn start_pooler(&mut self, settings: &str) -> Result<String> {
        // Only the name of its socket has this port.
        let (folder, port) = (self.dir.path().display(), self.poolers.len() + 1);
        let file = self.dir.path().join(format!("pgbouncer-{port}.ini"));
        let database = format!("[databases]\npostgres = {}", self.connection("postgres"));
        let own = format!("[pgbouncer]\nunix_socket_dir = {folder}\nlisten_port = {port}\nauth_type = any");
        fs::write(&file, format!("{database}\n{own}\n{settings}\n"))?;
        ensure!(Path::new("/usr/sbin/pgbouncer").exists(), "Debian's package `pgbouncer` is not installed");
        let mut pooler = command(Path::new("/usr/sbin"), "pgbouncer");
        self.poolers.push(pooler.arg(file).stderr(Stdio::null()).spawn()?);
        let socket = format!("{folder}/.s.PGSQL.{port}");
        wait_for("PgBouncer", TIMEOUT, || Ok(UnixStream::connect(&socket).ok()))?;
        Ok(format!("host={folder} port={port} user=postgres dbname=postgres"))
    }

    /// Stops the server as in a crash, and starts it again.
    ///
    /// # Errors
    /// Fails if the server does not start.
    pub fn restart(&mut self) -> Result<()> {
        self.stop();
        self.process = spawn(&self.programs, &self.dir, self.port)?;
        self.wait_until_ready()
    }

    fn wait_until_ready(&self) -> Result<()> {
        wait_for("PostgreSQL server", TIMEOUT, || {
            let mut is_ready = command(&self.programs, "pg_isready");
            let status =
                is_ready.args(["-q", "-p", &self.port.to_string(), "-h"]).arg(self.dir.path()).status()?;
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
        for pooler in &mut self.poolers {
            drop(pooler.kill());
            drop(pooler.wait());
        }
        self.stop();
    }
}

fn data(dir: &TempDir) -> PathBuf {
    dir.path().join("data")
}

fn spawn(programs: &Path, dir: &TempDir, port: u16) -> Result<Child> {
    let mut server = command(programs, "postgres");
    server.arg("-D").arg(data(dir)).arg("-k").arg(dir.path());
    // Processes are killed here, but not the machine, so nothing has to reach the disk.
    server.args(["-p", &port.to_string(), "-c", "max_connections=50", "-c", "fsync=off"]);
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
