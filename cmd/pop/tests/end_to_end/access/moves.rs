//! Applications that move to another member, or whose holder is restored or away.

use pop_testkit::{HttpServer, Node, Reply, wait_for};

use super::zones::start_origin;
use super::{add_user, pop, status, visit};
use crate::alerts::doctor;
use crate::daemon::TIMEOUT;
use crate::members::{GATEWAY, join, wait_for_members};

fn wait_for_status(node: &Node, url: &str, headers: &[&str], expected: u16) {
    wait_for("the status", TIMEOUT, || Ok((status(node, url, headers) == expected).then_some(()))).unwrap();
}

#[test]
fn a_member_without_a_gateway_cannot_serve_the_name_of_another() {
    let (origin, _) = start_origin();
    let mut old = Node::start(&[]).unwrap();
    let new = join(&old, "new", &[]);
    pop(&old, &format!("zone add a.example --origin {} --cluster --app --login", origin.url()));
    old.stop().unwrap();
    let refusal = new.call(&["serve", "a.example", &origin.url(), "--no-check"]).unwrap_err();
    assert!(refusal.assert_code(6).contains("from another member"));
}
