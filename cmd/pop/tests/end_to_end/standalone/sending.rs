//! What a sender leaves out, and a sender that stops.

use super::*;

#[test]
fn a_checkout_arrives_clean_or_the_sender_learns_why_not() {
    let user = Node::new(&[]).unwrap();
    let shell = |script| {
        let output = Command::new("sh")
            .args(["-ec", script])
            .current_dir(user.file(""))
            .env("HOME", user.file(""))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    shell(
        "git init -q app; cd app; echo true >run; chmod +x run; ln -s run link; git add .
         git -c user.name=test -c user.email=test@example.org commit -qm first",
    );
    for (flag, status) in [("--private", " M run\n"), ("--preserve", "")] {
        let share = Running::start(&mut pop(&user, &["share", "--standalone", flag, "app"]));
        let (code, errors) = outcome(&mut pop(&user, &["get", &share.ticket(), "-o", "copy"]));
        assert_eq!(code, 0, "{errors}");
        assert_eq!(shell("git -C copy status --short; rm -rf copy"), status);
        assert_eq!(share.text().contains("app/run will not be executable; --preserve"), !status.is_empty());
    }
}

#[test]
fn a_frozen_sender_is_given_up_after_the_timeout() {
    let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
    fs::write(sender.file("film"), random_bytes(32 * MIB, 3)).unwrap();
    let share =
        Running::start(pop(&sender, &["share", "--standalone", "film"]).env("POP_UP_LIMIT", "2MiB/s"));
    let mut get =
        Running::start(&mut pop(&receiver, &["--json", "get", "--timeout", "10s", &share.ticket()]));
    get.line(|line| serde_json::from_str::<Value>(line).unwrap()["done"].as_u64() > Some(2 * MIB as u64));
    signal(share.process.id(), "-STOP");
    assert_eq!(get.wait(), Some(5));
    let text = get.text();
    assert!(text.contains("no response for") && !text.contains("for 20 s"), "{text}");
}
