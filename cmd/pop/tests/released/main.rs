//! Holds what each release of the program has offered: commands, flags, settings, variables, JSON fields, exit codes, RPC
//! methods, routes and metric series. `testdata/released/README.md` says how a release is recorded.
#![expect(clippy::unwrap_used, reason = "in tests, `unwrap` is an assertion")]

mod help;
mod record;
mod rpc;
mod session;

use std::io::Write;
use std::path::Path;

use pop_testkit::fixtures;

use self::record::Surface;

const RECORD: &str = "program.txt";

/// Returns what all recorded releases have offered.
fn released() -> Surface {
    let records = fixtures::read_all(&fixtures::path("released"), RECORD).unwrap();
    Surface::parse(&String::from_utf8(records.concat()).unwrap())
}

/// Runs a program and returns what it offers. `released` names what its help may hide.
fn observe(program: &Path, released: &Surface) -> Surface {
    let (mut surface, folder) = (Surface::default(), tempfile::tempdir().unwrap());
    help::observe(program, folder.path(), released, &mut surface);
    session::observe(program, folder.path(), &mut surface);
    surface
}

#[test]
fn the_program_offers_all_that_was_released() {
    let released = released();
    assert!(released.has_subject("command get"), "there is no record");
    let broken = released.broken_by(&observe(Path::new(env!("CARGO_BIN_EXE_pop")), &released));
    assert!(broken.is_empty(), "bring these back, hidden or deprecated if need be:\n{}", broken.join("\n"));
}

#[test]
#[ignore = "records the program POP_RELEASE_PROGRAM as the release POP_RELEASE"]
fn record_a_release() {
    let variable = |name| std::env::var(name).expect("the variable is set");
    let released = released();
    let added = observe(Path::new(&variable("POP_RELEASE_PROGRAM")), &released).without(&released);
    let folder = fixtures::path("released").join(variable("POP_RELEASE"));
    std::fs::create_dir_all(&folder).unwrap();
    let mut file = std::fs::File::create_new(folder.join(RECORD)).expect("a record is never replaced");
    file.write_all(added.to_string().as_bytes()).unwrap();
}
