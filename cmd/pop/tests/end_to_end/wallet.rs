//! Keys of the wallet: backup, deletion and the change of the passphrase.

use std::fs;
use std::process::Stdio;

use pop_testkit::Node;

#[test]
fn key_is_restored_from_its_words() {
    let node = Node::start(&[]).unwrap();
    let address = node.call(&["wallet", "new"]).unwrap()["address"].clone();
    let backup = node.call(&["wallet", "backup", address.as_str().unwrap()]).unwrap();
    let words = node.file("words.txt");
    fs::write(&words, backup["phrase"].as_str().unwrap()).unwrap();
    let words = words.to_str().unwrap();
    let is_backed_up = || {
        let keys = node.call(&["wallet", "list"]).unwrap();
        keys.as_array().unwrap().iter().find(|key| key["address"] == address).unwrap()["backed_up"].clone()
    };
    assert_eq!(is_backed_up(), false);
    assert_eq!(node.call(&["wallet", "check", words]).unwrap()["address"], address);
    assert_eq!(is_backed_up(), true);

    node.call(&["wallet", "rm", address.as_str().unwrap()]).unwrap();
    node.call(&["wallet", "check", words]).unwrap_err().assert_code(4);
    assert_eq!(node.call(&["wallet", "import", words]).unwrap()["address"], address);
}

#[test]
fn keys_that_are_needed_are_not_deleted() {
    let node = Node::start(&[]).unwrap();
    let default = node.wallet_address().unwrap();
    node.call(&["wallet", "rm", &default, "--force"]).unwrap_err().assert_code(6);
    let rich = node.call(&["wallet", "new"]).unwrap()["address"].as_str().unwrap().to_owned();
    let sent = node.command(&["wallet", "pay", &default, &rich, "1 FIL"]).output().unwrap();
    assert!(sent.stdout.starts_with(b"sent 1 FIL to "), "{sent:?}");
    let message = node.call(&["wallet", "rm", &rich]).unwrap_err().assert_code(6);
    assert!(message.ends_with("it has 1 FIL"), "{message}");
    node.call(&["wallet", "rm", &rich, "--force"]).unwrap();
}

#[test]
fn changed_passphrase_is_needed_at_the_next_start() {
    let mut node = Node::start(&[]).unwrap();
    let address = node.wallet_address().unwrap();
    fs::write(node.file("passphrase"), "correct horse\n").unwrap();
    let changed = node.call(&["wallet", "passphrase", "passphrase"]).unwrap();
    assert_eq!(changed, serde_json::json!({ "changed": [address], "skipped": [] }));
    assert!(node.stop().unwrap().success());
    let output = node.command(&["--json", "start", "--listen", "/ip4/127.0.0.1/tcp/0"]).output().unwrap();
    assert_eq!(output.status.code(), Some(9));
    node.start_daemon_with(|command| {
        command.env("POP_WALLET_PASSPHRASE", "correct horse");
        Ok(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?)
    })
    .unwrap();
    assert_eq!(node.wallet_address().unwrap(), address);
}
