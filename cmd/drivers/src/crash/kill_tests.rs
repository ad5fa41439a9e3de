//! `cargo drivers crash store|power|full|wallet`: runs the crash tests of `pop-store` and `pop-wallet` with more rounds,
//! and on any disk.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::cargo_test::{TestSelection, run_tests};
use crate::flags::Flags;

/// Kills the processes of a payer and a payee. Fails if money was lost or duplicated.
pub(super) fn run_wallet(args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(args, &["--kills", "--dir"], &[])?;
    let kills = flags.parse_count("--kills", "1000")?;
    let mut command = test_command(TestSelection::KILLED_WALLETS, &flags)?;
    command.env("POP_WALLET_KILLS", kills.to_string());
    print_lines(command, "kills ")?;
    println!("{kills} kills: no money lost or duplicated");
    Ok(true)
}

/// Runs one of the tests of the store. Fails if a check is violated.
pub(super) fn run(test: &str, args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(args, &["--rounds", "--dir"], &[])?;
    let (selection, default_rounds, needs_mount) = match test {
        "store" => (TestSelection::KILLED_STORE, "20", false),
        "power" => (TestSelection::POWER_CUTS, "10", true),
        _ => (TestSelection::FULL_DISKS, "1", true),
    };
    let rounds = flags.parse_count("--rounds", default_rounds)?;
    if needs_mount {
        check_can_mount()?;
    }
    let mut command = test_command(selection, &flags)?;
    command.args(needs_mount.then_some("--ignored"));
    command.env("POP_STORE_ROUNDS", rounds.to_string());
    let finished = print_lines(command, "round ")?;
    if test == "full" {
        println!(
            "full disks: no reported commit was lost, and the store continued when there was space again"
        );
        return Ok(true);
    }
    ensure!(finished == rounds, "only {finished} of {rounds} rounds ran");
    println!("{rounds} rounds: no reported commit lost or damaged, no removed content back, no failed start");
    Ok(true)
}

/// Returns the command that runs the tests on the disk of `--dir`.
fn test_command(selection: TestSelection, flags: &Flags) -> Result<Command> {
    let mut command = selection.command(&[]);
    if let Some(folder) = flags.value("--dir") {
        command.env("TMPDIR", std::path::absolute(folder)?);
    }
    Ok(command)
}

/// Runs a test and prints the lines that start with `prefix`. Returns their number.
fn print_lines(command: Command, prefix: &str) -> Result<u32> {
    let mut printed = 0u32;
    run_tests(command, |line| {
        if line.starts_with(prefix) {
            printed += 1;
            println!("{line}");
        }
    })?;
    Ok(printed)
}

/// Fails if this process cannot mount a disk image.
fn check_can_mount() -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "mounting a disk image needs root");
    ensure!(Path::new("/dev/loop-control").exists(), "this machine has no loop devices");
    Ok(())
}
