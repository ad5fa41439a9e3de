//! The note on the modes and times that a share does not send.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use pop_node::internal::{AddOptions, ExcludePatterns, SourceTree};

use crate::content::args::ShareArgs;
use crate::context::Context;
use crate::output::printable;

/// Says what the receiver of these paths does not get. A browser gets neither modes nor times in any case.
pub(super) async fn note_dropped(paths: Vec<PathBuf>, args: &ShareArgs, context: &Context) {
    if args.preserve || args.link {
        return;
    }
    let Ok(exclude) = ExcludePatterns::new(args.exclude.iter().map(String::as_str)) else { return };
    let options = AddOptions { exclude, preserve: false };
    if let Ok(Some(note)) = tokio::task::spawn_blocking(move || describe(&paths, &options)).await {
        context.output.note(&note);
    }
}

/// Returns the note, unless there are only pipes. Blocks the thread.
fn describe(paths: &[PathBuf], options: &AddOptions) -> Option<String> {
    let mut has_files = false;
    let mut program = None;
    for root in paths {
        // The files are added already, so an error only hides the example.
        let _ = SourceTree::new(root, options).visit(&mut |path, found| {
            has_files |= found.is_file();
            if found.is_file() && found.mode() & 0o100 != 0 {
                program.get_or_insert_with(|| path.display().to_string());
            }
            // The samples of hooks are executable in every checkout.
            program.is_none() && !path.ends_with(".git")
        });
    }
    let effect = program.map(|path| format!(", so {} will not be executable", printable(&path)));
    has_files.then(|| {
        format!(
            "note: file modes and times are not sent{}; --preserve sends them",
            effect.unwrap_or_default()
        )
    })
}
