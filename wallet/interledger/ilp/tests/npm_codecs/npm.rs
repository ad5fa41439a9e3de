//! The process with the npm packages.

use std::fs::File;
use std::io::{BufRead as _, BufReader, BufWriter, Write as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

/// The number of values in one process, which limits its memory.
const BATCH: usize = 20_000;

/// The folder with the npm packages, and the settings of the test.
pub(crate) struct Npm {
    folder: PathBuf,
    values: usize,
    seed: u64,
}

/// A question about one packet.
pub(crate) struct Request {
    pub(crate) codec: &'static str,
    pub(crate) packet: Vec<u8>,
    pub(crate) value: Value,
    pub(crate) damaged: Vec<u8>,
}

/// The answers: results or error messages.
pub(crate) struct Reply {
    /// The decoded packet.
    pub(crate) decoded: Result<Value, String>,
    /// The encoded value.
    pub(crate) encoded: Result<Value, String>,
    /// The decoded damaged packet.
    pub(crate) damaged: Result<Value, String>,
}

impl Npm {
    /// Reads the settings.
    pub(crate) fn from_environment() -> Self {
        let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
        let folder = std::env::var("POP_ILP_MODULES");
        Self {
            folder: folder.expect("POP_ILP_MODULES must be a folder with npm packages").into(),
            values: usize::try_from(number("POP_ILP_VALUES", 100_000)).unwrap(),
            seed: number("POP_ILP_SEED", 1),
        }
    }

    /// Returns the number of values for each codec.
    pub(crate) fn values(&self) -> usize {
        self.values
    }

    /// Returns a generator that returns the same values for the same seed.
    pub(crate) fn rng(&self) -> StdRng {
        StdRng::seed_from_u64(self.seed)
    }

    /// Sends requests and passes each of them with its reply to `check`.
    pub(crate) fn ask(
        &self,
        requests: impl Iterator<Item = Request>,
        mut check: impl FnMut(&Request, Reply),
    ) {
        let temporary = |name: &str| {
            let name = format!("{name}-{:?}-{}", std::thread::current().id(), std::process::id());
            PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name.replace(['(', ')'], ""))
        };
        let (input, output) = (temporary("requests"), temporary("replies"));
        let mut requests = requests.peekable();
        while requests.peek().is_some() {
            let batch: Vec<Request> = requests.by_ref().take(BATCH).collect();
            let mut file = BufWriter::new(File::create(&input).unwrap());
            for request in &batch {
                let line = json!({
                    "codec": request.codec,
                    "packet": hex::encode(&request.packet),
                    "value": request.value,
                    "damaged": hex::encode(&request.damaged),
                });
                writeln!(file, "{line}").unwrap();
            }
            drop(file.into_inner().unwrap());
            let mut command = Command::new("node");
            command.arg("-e").arg(include_str!("codecs.js")).current_dir(&self.folder);
            command.stdin(Stdio::from(File::open(&input).unwrap()));
            command.stdout(Stdio::from(File::create(&output).unwrap()));
            assert!(command.status().expect("node must be installed").success());
            let mut lines = BufReader::new(File::open(&output).unwrap()).lines();
            for request in &batch {
                check(request, Reply::parse(&lines.next().unwrap().unwrap()));
            }
        }
        for path in [input, output] {
            std::fs::remove_file(path).unwrap();
        }
    }
}

impl Reply {
    fn parse(line: &str) -> Self {
        let reply: Value = serde_json::from_str(line).unwrap();
        let result = |name: &str| match &reply[name]["error"] {
            // `undefined` results have no field.
            Value::Null => Ok(reply[name]["ok"].clone()),
            error => Err(error.as_str().unwrap().to_owned()),
        };
        Self { decoded: result("decoded"), encoded: result("encoded"), damaged: result("damaged") }
    }
}
