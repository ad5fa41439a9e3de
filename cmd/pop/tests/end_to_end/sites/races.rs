//! Simultaneous commands on connected members report success only for what is served.

use super::durability::start_cluster;
use super::*;

#[test]
fn a_change_that_succeeds_beside_the_removal_of_a_file_on_another_member_is_served() {
    let (_folder, members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
    for (round, verb) in ["deploy", "promote", "rollback"].repeat(3).into_iter().enumerate() {
        let name = format!("round-{round}.example");
        let site = name.as_str();
        build(&members[1], 2, &[("round.txt", site)]);
        let argument = match verb {
            "deploy" => "dist",
            "promote" => "next",
            _ => "1",
        };
        if verb == "rollback" {
            members[1].call(&["site", "deploy", site, "dist"]).unwrap();
        }
        build(&members[0], 1, &[("leak.txt", site)]);
        members[0].call(&["site", "deploy", site, "dist"]).unwrap();
        if verb == "promote" {
            members[1].call(&["site", "deploy", site, "dist", "--preview", "next"]).unwrap();
        }
        let command = ["site", verb, site, argument];
        let change = std::thread::scope(|scope| {
            scope.spawn(|| members[0].call(&["site", "rm", site, "--file", "leak.txt"]).is_ok());
            members[1].call(&command)
        });
        if let Ok(change) = change {
            assert!(!change["warnings"].to_string().contains("has just protected"), "{change}");
        } else {
            wait_for("the repeated command", TIMEOUT, || Ok(members[1].call(&command).ok())).unwrap();
        }
        for member in &members {
            let page = request_for(site, member.gateway().unwrap(), "GET / HTTP/1.1", b"");
            assert_eq!(page.text(), "2", "{verb} in round {round}");
        }
    }
}
