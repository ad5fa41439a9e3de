//! The ways through IPNS names and the Routing v1 API.

use super::*;

#[test]
fn names_and_the_router_reveal_only_public_content() {
    let mut owner = Owner::start();
    // The index rejects every record, but the node keeps it.
    let publish = |node: &Node, content: &Content| {
        node.call(&["name", "publish", &content.root, "--key", &content.root]).unwrap_err().to_string()
    };
    let is_published =
        |node: &Node, content: &Content| !publish(node, content).contains("private or was removed");
    assert!(owner.contents.iter().all(|content| is_published(&owner.node, content)));
    owner.withdraw();
    owner.node.call(&["config", "set", "gateway_routing", "on"]).unwrap();
    owner.node.kill();
    owner.published.lock().unwrap().clear();
    owner.node.start_daemon().unwrap();
    let is_renewed =
        |content: &Content| owner.published.lock().unwrap().contains(&format!("/ipfs/{}", content.root));
    wait_for("renewal", TIMEOUT, || Ok(is_renewed(&owner.contents[0]).then_some(()))).unwrap();
    let names = owner.node.call(&["name", "list"]).unwrap();
    let response = |target: String| {
        let response = http::get(owner.node.gateway().unwrap(), &target).unwrap();
        format!("{}{}", response.head.text, response.text())
    };
    let reveals = |content: &Content, target: &str| {
        let name =
            names.as_array().unwrap().iter().find(|name| name["key"] == content.root.as_str()).unwrap();
        response(target.replace("NAME", &string_field(name, "name").unwrap())).contains(&content.root)
    };
    owner.check(&[
        ("providers of the router", &|Content { root, file }| {
            [root, file].iter().any(|cid| response(format!("/routing/v1/providers/{cid}")).contains("Addrs"))
        }),
        ("names of the router", &|content| reveals(content, "/routing/v1/ipns/NAME")),
        ("record in the gateway", &|content| reveals(content, "/ipns/NAME?format=ipns-record")),
        ("name in the gateway", &|content| reveals(content, "/ipns/NAME/?format=json")),
        ("new record", &|content| is_published(&owner.node, content)),
        ("renewal", &is_renewed),
    ]);
}
