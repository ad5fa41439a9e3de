//! `pop connector` with its accounts in PostgreSQL.

use std::fs;
use std::process::Child;

use pop_testkit::{Node, PostgresServer, wait_for};

use crate::daemon::TIMEOUT;

/// The process `pop connector`. It is killed on drop.
struct SharedConnector {
    node: Node,
    process: Child,
}

impl SharedConnector {
    fn spawn(connection: &str, variables: &[(&str, &str)]) -> Self {
        let node = Node::new(&[]).unwrap();
        let log = fs::File::create(node.file("log")).unwrap();
        let mut command = node.command(&["connector", "--postgres", connection]);
        command.envs(variables.iter().copied()).stdout(log.try_clone().unwrap()).stderr(log);
        Self { process: command.spawn().unwrap(), node }
    }

    /// Waits until the process has ended with this code, and checks the end of its output.
    fn assert_end(&mut self, code: i32, expected: &str) {
        let status = wait_for("end of the connector", TIMEOUT, || Ok(self.process.try_wait()?)).unwrap();
        let log = self.node.log();
        let message = log.rsplit_once("error: ").unwrap_or_default().1;
        assert!(status.code() == Some(code) && message.contains(expected), "{status}: {log}");
    }
}

impl Drop for SharedConnector {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_connector_ends_when_its_rights_are_revoked() {
    let server = PostgresServer::start_installed().unwrap();
    server.execute("CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app").unwrap();
    let mut connector = SharedConnector::spawn(&format!("{} user=app", server.connection("postgres")), &[]);
    wait_for("connector", TIMEOUT, || Ok(connector.node.call(&["accounts"]).ok())).unwrap();
    server.execute("REVOKE ALL ON pop_ledger FROM app").unwrap();
    connector.assert_end(8, "permission denied for table pop_ledger");
}

#[test]
#[ignore = "needs PostgreSQL and PgBouncer"]
fn a_connector_names_the_pooler_or_the_tls_option_that_it_cannot_use() {
    let mut server = PostgresServer::start_installed().unwrap();
    let port = server.listen("host all all 127.0.0.1/32 trust", "", &[]).unwrap();
    let url = format!("postgres://postgres@127.0.0.1:{port}/postgres");
    SharedConnector::spawn(&url, &[("PGSSLMODE", "require")]).assert_end(8, "does not support TLS");
    SharedConnector::spawn(&format!("{url}?sslmode=verify-full"), &[]).assert_end(2, "set sslrootcert");
    let pooled = server.start_pooler("pool_mode = transaction").unwrap();
    SharedConnector::spawn(&pooled, &[]).assert_end(2, "PgBouncer");
}
