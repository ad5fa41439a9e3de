//! Charts of the history in SVG. The drawing stretches to any width; its labels are HTML and keep their size.

use std::fmt::Write;

use maud::{Markup, html};
use pop_rpc::{History, HistoryRow, HistoryStep};
use pop_units::ByteCount;
use time::OffsetDateTime;
use time::macros::format_description;

use super::parts::{duration, rounded};

/// The height of a chart and the width of a column, in the units of the drawing.
const HEIGHT: u128 = 200;
const COLUMN: usize = 10;
/// Maximum number of columns. With more steps, a column has a multiple of seven of them: a year is shown in weeks.
const MAX_COLUMNS: u64 = 60;

/// What a chart shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Chart {
    Traffic,
    HitRatio,
    Disk,
    Earnings,
}

/// A column of a chart.
struct Column {
    start_s: u64,
    /// Whether the node has records of this time. Missing records are not zero.
    is_recorded: bool,
    /// The stacked values. A ratio has none without requests.
    values: Vec<u128>,
}

impl Chart {
    /// Draws the chart.
    pub(super) fn render(self, history: &History, period: &str) -> Markup {
        let (columns, span) = self.columns(history);
        let highest = columns.iter().map(|column| sum(column.values.iter().copied())).max().unwrap_or(0);
        let top = self.top(highest);
        let label = format!(
            "{}, {period}; at most {} in {}",
            self.names().join(" and "),
            self.format(highest),
            duration(span)
        );
        let length = history.to_s.saturating_sub(history.from_s);
        html! {
            div.chart.(self.class()) {
                div.scale aria-hidden="true" {
                    @for part in [top, top / 2] { span { @if highest > 0 { (self.format(part)) } } }
                    span { "0" }
                }
                svg role="img" aria-label=(label) viewBox={ "0 0 " (columns.len() * COLUMN) " " (HEIGHT) } preserveAspectRatio="none" {
                    path.gap d=(gaps(&columns)) {}
                    path.grid d={ @for y in [0, HEIGHT / 2, HEIGHT] { "M0 " (y) "H" (columns.len() * COLUMN) } } {}
                    (self.series(&columns, top))
                    @for (index, column) in columns.iter().enumerate() {
                        rect x=(index * COLUMN) width=(COLUMN) height=(HEIGHT) { title { (self.describe(column, history.step)) } }
                    }
                }
                @if highest == 0 { p { "Nothing to show for this period yet" } }
                div.times aria-hidden="true" {
                    span { (duration(length)) " ago" }
                    span.legend {
                        @for (name, class) in self.names().iter().zip(["first", "second"]) {
                            span class=(class) { (name) }
                        }
                        @if matches!(self, Self::Traffic | Self::Earnings) { "per " (unit(span)) }
                        @if columns.iter().any(|column| !column.is_recorded) { span.missing { "no data" } }
                    }
                    span { "now" }
                }
            }
        }
    }

    /// Divides the period into columns, and returns them with their length in seconds. The last one ends with the period.
    fn columns(self, history: &History) -> (Vec<Column>, u64) {
        let steps = (history.to_s.saturating_sub(history.from_s) / history.step.seconds()).max(1);
        let merged = if steps > MAX_COLUMNS + 1 { steps.div_ceil(7 * MAX_COLUMNS) * 7 } else { 1 };
        let span = merged * history.step.seconds();
        let column = |back: u64| {
            let end = history.to_s.saturating_sub(back * span);
            let start_s = end.saturating_sub(span).max(history.from_s);
            let before = |time| history.rows.partition_point(|row| row.start_s < time);
            let rows = history.rows.get(before(start_s)..before(end)).unwrap_or_default();
            let values = Some(rows).filter(|rows| !rows.is_empty()).and_then(|rows| self.values(rows));
            Column { start_s, is_recorded: values.is_some(), values: values.unwrap_or_default() }
        };
        ((0..steps.div_ceil(merged)).rev().map(column).collect(), span)
    }

    /// Returns the values of a column, or `None` if they are not known.
    fn values(self, rows: &[HistoryRow]) -> Option<Vec<u128>> {
        let total = |value: fn(&HistoryRow) -> u64| sum(rows.iter().map(|row| value(row).into()));
        Some(match self {
            Self::Traffic => vec![total(|row| row.sent.get()), total(|row| row.received.get())],
            Self::HitRatio => {
                let hits = total(|row| row.gateway.hits.min(row.gateway.requests));
                Vec::from_iter((hits * 1000).checked_div(total(|row| row.gateway.requests)))
            }
            Self::Disk => vec![rows.last()?.used.get().into()],
            Self::Earnings => {
                let amounts: Option<Vec<_>> = rows.iter().map(|row| Some(row.earned_atto?.get())).collect();
                vec![sum(amounts?.into_iter())]
            }
        })
    }

    /// Draws amounts as stacked bars, and levels as a line above an area.
    fn series(self, columns: &[Column], top: u128) -> Markup {
        // Rounding up keeps small values visible.
        let y = |value: u128| HEIGHT.saturating_sub(value.saturating_mul(HEIGHT).div_ceil(top));
        let [mut first, mut second, mut line] = [const { String::new() }; 3];
        let mut continues = false;
        for (index, column) in columns.iter().enumerate() {
            let (x, mut below) = (index * COLUMN, 0_u128);
            for (value, path) in column.values.iter().zip([&mut first, &mut second]) {
                let (from, to) = (y(below), y(below.saturating_add(*value)));
                below = below.saturating_add(*value);
                // Writing to a `String` cannot fail.
                let _ = match self {
                    Self::Traffic | Self::Earnings if from == to => Ok(()),
                    Self::Traffic | Self::Earnings => write!(path, "M{} {from}V{to}h8V{from}z", x + 1),
                    Self::HitRatio | Self::Disk => write!(path, "M{x} {from}V{to}h{COLUMN}V{from}z")
                        .and_then(|()| {
                            write!(line, "{}{x} {to}h{COLUMN}", if continues { 'L' } else { 'M' })
                        }),
                };
            }
            continues = !column.values.is_empty();
        }
        html! { path.first d=(first) {} path.second d=(second) {} path.line d=(line) {} }
    }

    /// Returns the round number at the top of the scale.
    fn top(self, highest: u128) -> u128 {
        let highest = highest.max(2);
        match self {
            Self::Traffic | Self::Disk => {
                let power = highest.checked_next_power_of_two().unwrap_or(highest);
                if highest <= power / 4 * 3 { power / 4 * 3 } else { power }
            }
            Self::HitRatio => 1000,
            Self::Earnings => {
                let tops =
                    [1, 2, 4, 6, 10].map(|factor| 10_u128.pow(highest.ilog10()).saturating_mul(factor));
                tops.into_iter().find(|top| *top >= highest).unwrap_or(highest)
            }
        }
    }

    /// Returns the tooltip of a column.
    fn describe(self, column: &Column, step: HistoryStep) -> String {
        let format = match step {
            HistoryStep::Minute | HistoryStep::Hour => format_description!("[hour]:[minute] UTC"),
            HistoryStep::Day => format_description!("[year]-[month]-[day]"),
        };
        let time = i64::try_from(column.start_s)
            .ok()
            .and_then(|time| OffsetDateTime::from_unix_timestamp(time).ok());
        let time = time.and_then(|time| time.format(format).ok()).unwrap_or_default();
        let values = column
            .values
            .iter()
            .zip(self.names())
            .map(|(value, name)| format!("{} {name}", self.format(*value)));
        match values.collect::<Vec<_>>().join(", ") {
            _ if !column.is_recorded => format!("{time}: no data"),
            values if values.is_empty() => format!("{time}: no requests"),
            values => format!("{time}: {values}"),
        }
    }

    fn format(self, value: u128) -> String {
        match self {
            Self::Traffic | Self::Disk => {
                ByteCount::new(u64::try_from(value).unwrap_or(u64::MAX)).to_string()
            }
            Self::HitRatio => format!("{} %", value / 10),
            Self::Earnings => rounded(value),
        }
    }

    const fn names(self) -> &'static [&'static str] {
        match self {
            Self::Traffic => &["sent", "received"],
            Self::HitRatio => &["hits"],
            Self::Disk => &["used"],
            Self::Earnings => &["earned"],
        }
    }

    const fn class(self) -> &'static str {
        match self {
            Self::Traffic => "traffic",
            Self::HitRatio | Self::Disk => "level",
            Self::Earnings => "earnings",
        }
    }
}

/// Returns the path that covers the columns without records.
fn gaps(columns: &[Column]) -> String {
    let missing = columns.iter().enumerate().filter(|(_, column)| !column.is_recorded);
    missing.map(|(index, _)| format!("M{} 0v{HEIGHT}h{COLUMN}V0z", index * COLUMN)).collect()
}

/// Returns the name of the length of a column.
const fn unit(seconds: u64) -> &'static str {
    match seconds {
        0..3600 => "minute",
        3600..86_400 => "hour",
        86_400 => "day",
        _ => "week",
    }
}

fn sum(values: impl Iterator<Item = u128>) -> u128 {
    values.fold(0, u128::saturating_add)
}
