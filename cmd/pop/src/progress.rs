//! Displays the progress of a command on stderr: as a bar on a terminal, as one line per stage elsewhere, or as JSON
//! lines with `--json`.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use pop_rpc::Progress;

use crate::output::{self, Output};

/// The minimum interval between JSON lines of one stage.
const JSON_INTERVAL: Duration = Duration::from_millis(200);

/// The progress display of a command.
pub(crate) struct ProgressDisplay {
    style: DisplayStyle,
    stage: String,
    /// Whether the last report of the stage contained a total.
    has_total: bool,
    last_json: Option<Instant>,
}

/// The style of a progress display.
enum DisplayStyle {
    Silent,
    Json,
    Lines,
    Bar(ProgressBar),
}

impl ProgressDisplay {
    /// Creates a display whose style depends on the flags and on whether stderr is a terminal.
    pub(crate) fn new(output: Output) -> Self {
        let style = match (output.quiet, output.json, std::io::stderr().is_terminal()) {
            (true, _, _) => DisplayStyle::Silent,
            (_, true, _) => DisplayStyle::Json,
            (_, _, false) => DisplayStyle::Lines,
            (_, _, true) => DisplayStyle::Bar(empty_bar()),
        };
        Self { style, stage: String::new(), has_total: false, last_json: None }
    }

    /// Creates a display that shows a progress bar on a terminal, and nothing elsewhere.
    pub(crate) fn with_bar_only(output: Output) -> Self {
        let mut display = Self::new(output);
        if !matches!(display.style, DisplayStyle::Bar(_)) {
            display.style = DisplayStyle::Silent;
        }
        display
    }

    /// Displays a progress report from the daemon.
    pub(crate) fn update(&mut self, report: Progress) {
        let is_new = self.stage != report.stage;
        if is_new {
            self.stage.clone_from(&report.stage);
        }
        match &self.style {
            DisplayStyle::Silent => {}
            DisplayStyle::Json => self.print_json(is_new, &report),
            DisplayStyle::Lines => match &report.note {
                Some(note) => output::print_note(&output::printable(note)),
                None if is_new => output::print_note(stage_label(&report.stage)),
                None => {}
            },
            DisplayStyle::Bar(bar) => {
                let has_total = report.total.is_some();
                let had_total = std::mem::replace(&mut self.has_total, has_total);
                draw(bar, is_new || has_total != had_total, &report);
            }
        }
    }

    /// Prints a progress report as JSON. Notes and the first and last report of each stage are always printed; other
    /// reports are rate-limited.
    fn print_json(&mut self, is_new_stage: bool, report: &Progress) {
        let is_last = report.total == Some(report.done);
        let is_due = self.last_json.is_none_or(|last| last.elapsed() >= JSON_INTERVAL);
        if is_new_stage || is_last || is_due || report.note.is_some() {
            output::print_json_note(report);
            self.last_json = Some(Instant::now());
        }
    }
}

impl Drop for ProgressDisplay {
    fn drop(&mut self) {
        if let DisplayStyle::Bar(bar) = &self.style {
            bar.finish_and_clear();
        }
    }
}

/// Returns the label that is displayed for a stage.
fn stage_label(stage: &str) -> &str {
    match stage {
        "check" | "roots" => "checking",
        "connect" => "connecting",
        "compress" => "packing",
        "copies" => "copying",
        "read" => "reading",
        "route" => "searching",
        "send" => "sending",
        "transfer" => "receiving",
        "verify" => "verifying",
        "write" => "writing",
        other => other,
    }
}

/// Creates a bar that is invisible until the first stage begins.
fn empty_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{msg}").unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr()).with_style(style)
}

/// Updates the progress bar, or prints the note of `report` above it. `reset` starts the bar again, for a new stage.
fn draw(bar: &ProgressBar, reset: bool, report: &Progress) {
    if let Some(note) = &report.note {
        bar.println(output::printable(note));
        return;
    }
    if reset {
        let template = match report.total {
            // The only stages that do not count bytes.
            Some(_) if ["copies", "roots"].contains(&report.stage.as_str()) => {
                "{msg:10} [{bar:30}] {pos}/{len}"
            }
            Some(_) => {
                "{msg:10} [{wide_bar}] {percent}%  {binary_bytes}/{binary_total_bytes}  {binary_bytes_per_sec}  {eta}{prefix}"
            }
            None => "{msg:10} {spinner} {binary_bytes}  {binary_bytes_per_sec}{prefix}",
        };
        let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
        bar.set_style(style.progress_chars("=> "));
        bar.set_message(stage_label(&report.stage).to_owned());
        bar.reset();
        // What is stored already does not count for the rate.
        bar.set_position(report.done);
        bar.reset_eta();
    }
    if let Some(total) = report.total {
        bar.set_length(total);
    }
    bar.set_prefix(format_purchase(report));
    bar.set_position(report.done);
}

/// Formats the number of providers and the cost so far, for the end of the progress bar.
fn format_purchase(report: &Progress) -> String {
    let providers = match report.providers.len() {
        0 => String::new(),
        1 => "  1 provider".to_owned(),
        count => format!("  {count} providers"),
    };
    let spent = report.spent_atto.filter(|spent| !spent.is_zero());
    providers + &spent.map(|spent| format!("  {spent}")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use pop_units::AttoFil;

    use super::*;

    #[test]
    fn free_content_shows_no_cost() {
        let report = |count: usize, spent| Progress {
            providers: vec![String::new(); count],
            spent_atto: Some(spent),
            ..Progress::default()
        };
        assert_eq!(format_purchase(&report(0, AttoFil::ZERO)), "");
        assert_eq!(format_purchase(&report(1, AttoFil::ZERO)), "  1 provider");
        assert_eq!(format_purchase(&report(2, AttoFil::from_fil(3))), "  2 providers  3 FIL");
    }
}
