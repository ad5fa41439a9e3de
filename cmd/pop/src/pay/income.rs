//! `pay earnings --by`, `--since`, `--until` and `--csv`: shows the sales and fees by day, month, root or peer.

use std::io;

use clap::{Args, ValueEnum};
use pop_rpc::{Client, Error, ErrorCode, Income, IncomeGrouping, IncomeParams, IncomeRow};
use pop_units::{AttoUnits, Currency};

use super::spreadsheet::Spreadsheet;
use crate::output::{Output, print_note, table, write_line};
use crate::play_money::{print_play_money_note, uses_play_money};

/// The names of the columns with amounts, in the order of [`amounts`].
const AMOUNTS: [&str; 5] = ["channel sales", "interledger sales", "fees", "payments", "total"];

/// The options of `pop pay earnings` that select a report of the income.
#[derive(Debug, Args)]
#[group(id = "income")]
pub(crate) struct IncomeArgs {
    /// Sum all sales and fees for each day, month, root or peer. Days are in UTC [default with --since, --until or --csv: day]
    #[arg(long, value_name = "GROUP", ignore_case = true)]
    by: Option<Grouping>,
    /// Begin on this day in UTC, like 2026-12-01, 2026-12, today, 7d, 2w or 3mo
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// End with this day in UTC, or with the last day of a month or year, like 2026-12-31, 2026 or yesterday
    #[arg(long, value_name = "WHEN")]
    until: Option<String>,
    /// Print CSV for a spreadsheet
    #[arg(long)]
    csv: bool,
    /// Write numbers in the CSV like 0,5, and separate them with semicolons
    #[arg(long, requires = "csv")]
    decimal_comma: bool,
}

/// The values of `--by`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Grouping {
    Day,
    Month,
    Root,
    Peer,
}

impl IncomeArgs {
    /// Returns whether any of the options is given.
    pub(super) const fn is_given(&self) -> bool {
        self.by.is_some() || self.since.is_some() || self.until.is_some() || self.csv
    }
}

impl Grouping {
    /// Returns the names of the columns before the amounts.
    const fn head(self) -> &'static [&'static str] {
        match self {
            Self::Day => &["day (UTC)"],
            Self::Month => &["month (UTC)"],
            Self::Root => &["root", "name"],
            Self::Peer => &["peer"],
        }
    }

    /// Returns the values of these columns.
    fn cells(self, row: &IncomeRow) -> Vec<Option<String>> {
        match self {
            Self::Day => vec![row.day.clone()],
            Self::Month => vec![row.month.clone()],
            Self::Root => vec![row.root.clone(), row.name.clone()],
            Self::Peer => vec![row.peer.clone()],
        }
    }
}

/// Prints the income of this node as a table, as JSON or as CSV.
pub(super) async fn show_income(args: IncomeArgs, client: &Client, output: Output) -> Result<(), Error> {
    if args.csv && output.json {
        let error = Error::new(ErrorCode::Usage, "--csv cannot be used with --json");
        return Err(error.with_hint("use either --csv or --json"));
    }
    let by = args.by.unwrap_or(Grouping::Day);
    let grouping = match by {
        Grouping::Day => IncomeGrouping::Day,
        Grouping::Month => IncomeGrouping::Month,
        Grouping::Root => IncomeGrouping::Root,
        Grouping::Peer => IncomeGrouping::Peer,
    };
    let mut params = IncomeParams::new(grouping, args.since);
    params.until = args.until;
    let income = client.pay_income(params).await?;
    if args.csv {
        let text = to_csv(&income, by, Spreadsheet::new(args.decimal_comma), uses_play_money(client).await);
        match text.and_then(|text| write_line(io::stdout().lock(), &text)) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                return Err(Error::new(ErrorCode::Storage, format!("cannot write the CSV: {error}")));
            }
            Ok(()) | Err(_) => {}
        }
    } else {
        output.show(&income, |income| to_text(income, by));
    }
    if income.omits_undated && !output.json && !output.quiet {
        print_note(
            "income whose day is unknown is left out; run the command without --since and --until to see it",
        );
    }
    print_play_money_note(client, output).await;
    Ok(())
}

/// Returns the amounts of a row.
const fn amounts(row: &IncomeRow) -> [AttoUnits; 5] {
    [row.channel_sales_atto, row.interledger_sales_atto, row.fees_atto, row.payments_atto, row.total_atto]
}

/// Formats the income as a table with the totals in its last rows. Leaves out the columns that have no money.
fn to_text(income: &Income, by: Grouping) -> String {
    let period = match (&income.since, &income.until) {
        (None, None) => String::new(),
        (Some(first), None) => format!(" since {first} (UTC)"),
        (None, Some(last)) => format!(" until {last} (UTC)"),
        (Some(first), Some(last)) => format!(" from {first} to {last} (UTC)"),
    };
    if income.rows.is_empty() {
        return format!("no sales or fees{period}");
    }
    let is_used = |column: &usize| income.totals.iter().any(|total| !amounts(total)[*column].is_zero());
    let columns: Vec<usize> = (0..AMOUNTS.len()).filter(is_used).collect();
    let line = |row: &IncomeRow, unnamed: &str| {
        let mut cells: Vec<_> = by.cells(row).into_iter().map(Option::unwrap_or_default).collect();
        if cells[0].is_empty() {
            unnamed.clone_into(&mut cells[0]);
        }
        cells.push(row.sold.to_string());
        cells
            .extend(columns.iter().map(|column| amounts(row)[*column].of(row.currency.as_ref()).to_string()));
        cells
    };
    let unknown = if by == Grouping::Root { "(none or unknown)" } else { "(unknown)" };
    let totals = income.totals.iter().filter(|total| !total.total_atto.is_zero());
    let rows = income.rows.iter().map(|row| line(row, unknown));
    let mut head = [by.head(), &["sold"]].concat();
    head.extend(columns.iter().map(|column| AMOUNTS[*column]));
    table(&head, rows.chain(totals.map(|total| line(total, &format!("total{period}")))))
}

/// Formats the income as CSV. It has no row of totals, so that a spreadsheet can sum each column.
fn to_csv(income: &Income, by: Grouping, sheet: Spreadsheet, is_play_money: bool) -> io::Result<String> {
    let head = [by.head(), &["currency", "sold bytes"], &AMOUNTS, &["exact total", "note"]].concat();
    let line = |row: &IncomeRow| {
        let cells = by.cells(row).into_iter().map(Option::unwrap_or_default);
        // A day or a month becomes a date.
        let cell = |cell: String| {
            if matches!(by, Grouping::Day | Grouping::Month) { cell } else { Spreadsheet::text(&cell) }
        };
        let mut cells: Vec<_> = cells.map(cell).collect();
        let currency = row.currency.as_ref();
        cells.extend([Spreadsheet::text(Currency::code_or_fil(currency)), row.sold.get().to_string()]);
        cells.extend(amounts(row).map(|amount| sheet.number(amount)));
        cells.push(Spreadsheet::exact(&row.total_atto.of(currency)));
        cells.push(if is_play_money && currency.is_none() { "play money" } else { "" }.to_owned());
        cells
    };
    sheet.write(&head, income.rows.iter().map(line))
}
