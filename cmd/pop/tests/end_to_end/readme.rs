//! The examples of the README, as a user pastes them.

use std::fs;
use std::path::Path;
use std::process::Command;

use pop_testkit::Node;

/// Runs each line on a terminal, and replaces `TICKET` and `ROOT` by the last ones that were printed.
const PRELUDE: &str = r#"set -e
ip link set lo up
touch log
paste() {
    line=${1//TICKET/$(grep -ao 'popticket[0-9a-z]*' log | tail -1)}
    script -qefc "${line//ROOT/$(sed -n 's/^root  *\(baf[0-9a-z]*\).*/\1/p' log | tail -1)}" /dev/null >>log
}
wait_for_ticket() { timeout 60 sh -c 'until grep -q "popticket.*[[:space:]]" log; do sleep 0.1; done'; }
"#;

#[test]
#[ignore = "needs root, and the programs script and curl"]
fn the_console_blocks_of_the_readme_work_as_pasted() {
    let readme = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../README.md")).unwrap();
    let lines = readme.lines().filter_map(|line| line.strip_prefix("$ ")).map(|line| {
        let end = if line.contains("until Ctrl-C") { " &\nwait_for_ticket" } else { "" };
        format!("paste '{}'{end}\n", line.replace('\'', r"'\''"))
    });
    let user = Node::new(&[]).unwrap();
    for (name, content) in [("photos/cat.jpg", "a cat"), ("site/index.html", "<p>my site")] {
        fs::create_dir_all(user.file(name).parent().unwrap()).unwrap();
        fs::write(user.file(name), content).unwrap();
    }
    let pop = user.command(&[]);
    let folder = Path::new(pop.get_program()).parent().unwrap();
    // The namespaces keep the fixed ports free, and end all nodes with the script.
    let mut shell = Command::new("unshare");
    shell.args(["--net", "--pid", "--mount-proc", "--kill-child", "timeout", "240", "bash", "-c"]);
    shell.arg(PRELUDE.to_owned() + &lines.collect::<String>()).env_clear().current_dir(user.file(""));
    shell.env("PATH", format!("{}:{}", folder.display(), std::env::var("PATH").unwrap()));
    let output = shell.env("HOME", user.file("")).env("TMPDIR", user.file("")).output().unwrap();
    let log = fs::read_to_string(user.file("log")).unwrap_or_default();
    assert!(output.status.success() && log.contains("<p>my site"), "{output:?}\n{log}");
    for copy in ["received/cat.jpg", "bought/cat.jpg"] {
        assert_eq!(fs::read_to_string(user.file(copy)).unwrap(), "a cat");
    }
}
