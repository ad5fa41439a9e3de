//! Content for stdout. The daemon writes it to a file in `<repo>/tmp`, and the command copies the file to stdout.
//!
//! The file is needed because the control socket does not carry content, and because a failed operation must not print
//! partial content.

use std::fs::{File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use pop_rpc::{Error, ErrorCode};

use crate::exchange_dir::ExchangeDir;
use crate::{blocking, errors};

/// The name of the file in its directory.
const NAME: &str = "output";

/// A temporary file that the daemon writes to. It is deleted on drop.
pub(crate) struct OutputFile {
    dir: ExchangeDir,
}

impl OutputFile {
    /// Chooses an unused path. The file does not exist until the daemon writes it.
    pub(crate) fn new(repo: &Path) -> Result<Self, Error> {
        Ok(Self { dir: ExchangeDir::new(repo)? })
    }

    /// Returns the path to which the daemon writes its output.
    pub(crate) fn path_for_daemon(&self) -> PathBuf {
        self.dir.for_daemon.join(NAME)
    }

    /// Copies the file to stdout.
    pub(crate) async fn copy_to_stdout(&self) -> Result<(), Error> {
        let path = self.dir.path.join(NAME);
        // Following the link would print a local file as if it were the content.
        if let Ok(target) = std::fs::read_link(&path) {
            let message = format!("the content is a symlink to {}", target.display());
            return Err(Error::new(ErrorCode::BadInput, message)
                .with_hint("write it as a symlink with `pop get -o PATH`"));
        }
        // The mode stored with the content may forbid reading.
        let _ = std::fs::set_permissions(&path, Permissions::from_mode(0o600));
        let mut file = File::open(&path).map_err(|error| errors::file_error(&path, &error))?;
        let copy = move || {
            let mut out = io::stdout().lock();
            io::copy(&mut file, &mut out)?;
            out.flush()
        };
        match blocking::run_blocking(copy).await {
            // The reader has all that it needs, as in `pop cat CID | head`.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
            Err(error) => {
                let shown = errors::stdout_error(&error);
                crate::output::record_stdout_error(Err(error));
                Err(shown)
            }
            Ok(()) => Ok(()),
        }
    }
}
