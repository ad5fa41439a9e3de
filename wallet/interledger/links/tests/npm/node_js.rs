//! A Node.js process with npm packages.

use std::process::Stdio;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::in_time;

/// A node of `nodes.js`. It is killed on drop.
pub(crate) struct NodeJs {
    _process: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl NodeJs {
    /// Starts a node.
    pub(crate) fn start(name: &str, settings: &Value) -> Self {
        let folder =
            std::env::var("POP_ILP_MODULES").expect("POP_ILP_MODULES must be a folder with npm packages");
        let mut command = Command::new("node");
        command.arg("-e").arg(include_str!("nodes.js")).arg(name).arg(settings.to_string());
        command.current_dir(folder).env("DEBUG", "").kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("node must be installed");
        let input = process.stdin.take().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { _process: process, input, output }
    }

    /// Returns the next JSON line.
    pub(crate) async fn read(&mut self) -> Value {
        loop {
            let line = in_time(self.output.next_line()).await.unwrap().expect("the node has ended");
            // Some packages also print text.
            if let Ok(value) = serde_json::from_str::<Value>(&line) {
                assert!(value["error"].is_null(), "{line}");
                return value;
            }
        }
    }

    /// Executes a command.
    pub(crate) async fn call(&mut self, command: &Value) -> Value {
        self.input.write_all(format!("{command}\n").as_bytes()).await.unwrap();
        self.read().await
    }
}
