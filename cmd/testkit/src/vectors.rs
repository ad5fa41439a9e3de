//! The test sets of other projects, which are not in the repository: `POP_VECTORS` names their folder.
//!
//! A test that needs them is ignored, and its name begins with `vectors_`. `testdata/README.md` has their sources.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Set for the tests that [`repeat_tests`] runs.
const REPEATED: &str = "POP_VECTORS_REPEATED";

/// Returns the path of a file or folder of the test sets.
///
/// # Errors
/// `POP_VECTORS` is not set, or the file does not exist.
pub fn path(name: &str) -> Result<PathBuf> {
    let folder = std::env::var_os("POP_VECTORS").filter(|folder| !folder.is_empty());
    let folder =
        folder.with_context(|| format!("{name} is needed: set POP_VECTORS, see testdata/README.md"))?;
    let path = PathBuf::from(folder).join(name);
    ensure!(path.exists(), "{} is missing: see testdata/README.md", path.display());
    Ok(path)
}

/// Returns the content of a file of the test sets.
///
/// # Errors
/// See [`path`]. Also fails if the file cannot be read.
pub fn read(name: &str) -> Result<Vec<u8>> {
    std::fs::read(path(name)?).with_context(|| format!("cannot read {name}"))
}

/// Runs the tests of this program whose names contain `filter` again, with [`is_repeated`] true.
///
/// # Errors
/// A test fails, or there is none.
pub fn repeat_tests(filter: &str) -> Result<()> {
    let output = Command::new(std::env::current_exe()?).arg(filter).env(REPEATED, "1").output()?;
    let report = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success() && !report.contains(" 0 passed"), "{report}");
    Ok(())
}

/// Returns whether [`repeat_tests`] runs this test, which must then use a test set instead of the project's own fixtures.
pub fn is_repeated() -> bool {
    std::env::var_os(REPEATED).is_some()
}
