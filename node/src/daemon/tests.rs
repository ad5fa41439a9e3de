//! The order of a start.

use super::*;
use crate::zones::ZonesComponent;

/// The gateway loads the certificates for these names before it accepts the visitors that have waited during a restart.
/// The runtime has one thread, so no task runs between the start of the component and the assertion.
#[tokio::test]
async fn host_names_are_known_before_any_task_of_the_zones_has_run() {
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");
    let settings = [
        ("listen", "/ip4/127.0.0.1/tcp/0"),
        ("mdns", "off"),
        ("upnp", "off"),
        ("zones", "a.example=http://127.0.0.1:1"),
    ];
    let mut config = Config::load(&repo, &settings.map(|(key, value)| (key, value.to_owned()))).unwrap();
    let blueprint = Blueprint {
        repo,
        config: config.clone(),
        sources: Vec::new(),
        finders: Vec::new(),
        has_control_api: false,
        sockets: KeptSockets::default(),
    };
    let (repo, _lock) = open_repo(&blueprint.repo, &mut config).unwrap();
    let mut tasks = Tasks::default();
    let (node, _) =
        Box::pin(build_node(&blueprint, &repo, config, watch::Sender::new(None), &mut tasks)).await.unwrap();
    crate::node::Component::start(&ZonesComponent::default(), &node, &mut tasks).await.unwrap();
    assert_eq!(Vec::from_iter(node.host_names.borrow().clone()), ["a.example"]);
}
