//! `pop`: the command line. `start` runs the daemon; most other commands call its control API and print the result.

mod access;
mod accounts;
mod allocator;
mod background;
mod backup;
mod blocking;
mod certificate;
mod chain;
mod cli;
mod client;
mod cluster;
mod config;
mod connector;
mod content;
mod context;
mod currency;
mod dashboard;
mod demo;
mod deny;
mod doctor;
mod errors;
mod exchange_dir;
mod failure;
mod follow;
mod help;
mod history;
mod host;
mod init;
mod input;
mod interrupt;
mod last_folder;
mod lease;
mod logs;
mod mirror;
mod name;
mod output;
mod overview;
mod own_hosts;
mod paths;
mod pay;
mod peers;
mod pipe;
mod play_money;
mod price;
mod program_path;
mod progress;
mod questions;
mod reconcile;
mod reload;
mod repair;
mod repo_owner;
mod restart;
mod serve;
mod service;
mod settings_file;
mod shared_dir;
mod signing_key;
mod sim;
mod site;
mod spool;
mod start;
mod system_service;
mod systemd;
mod transfers;
mod unit_flags;
mod update;
mod updater;
mod wallet;
mod webhook;
mod websites;
mod zone;

#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

/// Runs the command, and ends the process without the exit handlers of C libraries. Those of mimalloc and AWS-LC free state
/// that other threads, which nothing waits for, may still use.
fn main() {
    restart::inherit_sockets();
    if cfg!(target_feature = "crt-static") {
        pop_os::use_built_in_name_services();
    }
    pop_node::log_sled_panics();
    pop_node::set_page_release(allocator::release_pages);
    pop_node::set_console_program(program_path::program_path().map(Into::into));
    let code = cli::run();
    // A command has reported its own failure to write.
    let _ = std::io::Write::flush(&mut std::io::stdout());
    let number = (0..=u8::MAX).find(|number| std::process::ExitCode::from(*number) == code);
    signal_hook::low_level::exit(number.map_or(1, i32::from));
}
