//! `accounts import`: accounts from a CSV or JSON file.
//!
//! The whole file is checked before the node gets it, and the node changes all accounts or none. So an import can be
//! repeated after any error.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum as _};
use pop_node::check_account;
use pop_rpc::{AccountParams, AccountRelation, AddAccountsParams, Client, Error, ErrorCode};
use pop_units::AssetAmount;
use serde_json::value::RawValue;

use super::change::{RelationArg, change_text, read_token};
use crate::cli::Context;
use crate::wallet::read_text;

/// Maximum size of a file.
const MAX_FILE: u64 = 1 << 20;
/// Maximum number of accounts in a file. The node accepts requests of up to 1 MiB.
const MAX_ACCOUNTS: usize = 1000;
/// The columns of a CSV file and the members of JSON objects.
const COLUMNS: [&str; 12] = [
    "name",
    "url",
    "token",
    "token_file",
    "incoming_token",
    "incoming_token_file",
    "relation",
    "scale",
    "settlement_engine",
    "limit",
    "own",
    "balance",
];

/// The arguments of `pop accounts import`.
#[derive(Debug, Args)]
pub(crate) struct ImportAccountsArgs {
    /// CSV or JSON file with the accounts, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Check the file, but change nothing
    #[arg(long)]
    check: bool,
}

/// An account in an imported file: the values of a line by column.
struct ImportedAccount {
    /// The line on which it begins.
    line: u64,
    /// The values that are not empty, with the number of their column in a CSV file.
    cells: BTreeMap<&'static str, (Option<usize>, String)>,
}

/// Runs `pop accounts import`.
pub(super) async fn run(args: ImportAccountsArgs, client: &Client, context: &Context) -> Result<(), Error> {
    let text = read_text(&args.file, MAX_FILE + 1).await?;
    if u64::try_from(text.len()).unwrap_or(u64::MAX) > MAX_FILE {
        return Err(bad_input("the file is larger than 1 MiB").with_hint("divide it into several files"));
    }
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    let rows = if text.trim_start().starts_with('[') { read_json(text)? } else { read_csv(text)? };
    if rows.is_empty() || rows.len() > MAX_ACCOUNTS {
        let message = format!("the file has {} accounts; expected 1 to {MAX_ACCOUNTS}", rows.len());
        return Err(bad_input(&message));
    }
    let folder = args.file.parent().unwrap_or(Path::new("."));
    let mut accounts = Vec::with_capacity(rows.len());
    let mut lines = HashMap::new();
    for row in &rows {
        let account = row.account(folder).await?;
        if let Some(first) = lines.insert(account.name.clone(), row.line) {
            let message = format!("{} is already on line {first}", account.name);
            return Err(row.error("name", &message));
        }
        accounts.push(account);
    }
    if args.check {
        let result = serde_json::json!({ "accounts": accounts.len() });
        context.output.show(&result, |_| format!("{} accounts, no errors", accounts.len()));
        return Ok(());
    }
    let change = client.accounts_add(AddAccountsParams { accounts }).await?;
    context.output.show(&change, change_text);
    Ok(())
}

impl ImportedAccount {
    /// Returns the value of a column, or `None` if the file does not have the column.
    fn get(&self, column: &str) -> Option<&str> {
        self.cells.get(column).map(|(_, value)| value.as_str())
    }

    /// Returns an error that names the line and the column of an invalid value.
    fn error(&self, column: &str, message: &str) -> Error {
        let number = self.cells.get(column).and_then(|(number, _)| *number);
        let number = number.map(|number| format!(", column {number}")).unwrap_or_default();
        bad_input(&format!("line {}{number}, {column}: {message}", self.line))
    }

    /// Parses the value of a column. Returns `None` if it is empty.
    fn parse<T: std::str::FromStr<Err: std::fmt::Display>>(&self, column: &str) -> Result<Option<T>, Error> {
        let value = self.get(column).map(str::parse).transpose();
        value.map_err(|error: T::Err| self.error(column, &error.to_string()))
    }

    /// Returns the secret token in a column, or reads it from the file that the column names. Relative paths begin at
    /// `folder`.
    async fn token(&self, column: &str, folder: &Path) -> Result<Option<String>, Error> {
        let file_column = format!("{column}_file");
        match (self.get(column), self.get(&file_column)) {
            (Some(_), Some(_)) => Err(self.error(&file_column, &format!("{column} is set too"))),
            (Some(token), None) => Ok(Some(token.to_owned())),
            (None, Some(file)) => {
                let token = read_token(&folder.join(file)).await;
                token.map(Some).map_err(|error| self.error(&file_column, &error.message))
            }
            (None, None) => Ok(None),
        }
    }

    /// Checks the values, and returns the API parameters for the account. Relative paths of token files begin at
    /// `folder`.
    async fn account(&self, folder: &Path) -> Result<AccountParams, Error> {
        let name = self.get("name").ok_or_else(|| self.error("name", "it is empty"))?;
        let limit = self.parse::<AssetAmount>("limit")?.ok_or_else(|| self.error("limit", "it is empty"))?;
        let relation = self.get("relation").map(|text| RelationArg::from_str(text, true)).transpose();
        let relation = relation.map_err(|_| self.error("relation", "expected peer, child or parent"))?;
        // What the node owes is a balance of the account's owner.
        let balance = self.get("balance").map(|text| text.strip_prefix('-').ok_or(text));
        let amount = |text: &str| {
            text.trim().parse::<AssetAmount>().map_err(|error| self.error("balance", &error.to_string()))
        };
        let (opening_receivable, opening_payable) = match balance {
            None => (None, None),
            Some(Ok(owed)) => (Some(amount(owed)?), None),
            Some(Err(owned)) => (None, Some(amount(owned)?)),
        };
        let account = AccountParams {
            name: name.to_owned(),
            url: self.get("url").map(str::to_owned),
            token: self.token("token", folder).await?,
            incoming_token: self.token("incoming_token", folder).await?,
            relation: relation.map(AccountRelation::from),
            scale: self.parse("scale")?,
            settlement_engine: self.get("settlement_engine").map(str::to_owned),
            payable: self.parse("own")?.unwrap_or_else(|| limit.clone()),
            receivable: limit,
            opening_receivable,
            opening_payable,
        };
        check_account(&account).map_err(|error| {
            let column = match error.field {
                "receivable" => "limit",
                "payable" => "own",
                "opening_receivable" | "opening_payable" => "balance",
                field => field,
            };
            self.error(column, &error.reason)
        })?;
        Ok(account)
    }
}

/// Reads accounts from a CSV file. Its first line has the names of the columns. Spreadsheets separate them by commas,
/// semicolons or tabs.
fn read_csv(text: &str) -> Result<Vec<ImportedAccount>, Error> {
    let first_line = text.lines().next().unwrap_or_default();
    let count = |separator: &u8| first_line.bytes().filter(|byte| byte == separator).count();
    let separator = b",;\t".iter().max_by_key(|separator| count(separator)).copied().unwrap_or(b',');
    let mut reader = csv::ReaderBuilder::new();
    let reader = reader.delimiter(separator).trim(csv::Trim::All).flexible(true);
    let mut reader = reader.from_reader(text.as_bytes());
    let names = reader.headers().map_err(|error| bad_input(&error.to_string()))?.clone();
    let columns = names.iter().enumerate().map(|(index, name)| find_column(index + 1, name));
    let columns = columns.collect::<Result<Vec<_>, _>>()?;
    for (index, column) in columns.iter().enumerate() {
        if column.is_some() && columns.iter().take(index).any(|other| other == column) {
            let name = column.unwrap_or_default();
            return Err(bad_input(&format!("line 1, column {}: a second column {name}", index + 1)));
        }
    }
    let mut rows = Vec::new();
    for record in reader.records() {
        let record = record.map_err(|error| bad_input(&error.to_string()))?;
        let line = line_at(text, record.position().map_or(0, csv::Position::byte));
        if record.len() != columns.len() {
            let message =
                format!("line {line}: {} columns, but the first line has {}", record.len(), columns.len());
            return Err(bad_input(&message));
        }
        let mut cells = BTreeMap::new();
        for ((index, value), column) in record.iter().enumerate().zip(&columns) {
            match column {
                _ if value.is_empty() => {}
                Some(column) => drop(cells.insert(*column, (Some(index + 1), value.to_owned()))),
                None => {
                    let message = format!("line {line}, column {}: the column has no name", index + 1);
                    return Err(bad_input(&message));
                }
            }
        }
        // Spreadsheets also write the empty lines at the end.
        if !cells.is_empty() {
            rows.push(ImportedAccount { line, cells });
        }
    }
    Ok(rows)
}

/// Returns the line number of the first line at or after the byte offset `position` that is not empty. The CSV parser
/// does not count all line breaks.
fn line_at(text: &str, position: u64) -> u64 {
    let position = usize::try_from(position).unwrap_or(usize::MAX);
    let rest = text.get(position..).unwrap_or_default();
    let start = position + rest.len() - rest.trim_start_matches(['\r', '\n']).len();
    let before = text.bytes().take(start).filter(|byte| *byte == b'\n').count();
    u64::try_from(before).unwrap_or(u64::MAX).saturating_add(1)
}

/// Returns the known column that a name in the first line refers to, or `None` if the name is empty. `number` is the
/// number of the column in the file, for errors.
fn find_column(number: usize, name: &str) -> Result<Option<&'static str>, Error> {
    let normal = name.to_lowercase().replace([' ', '-'], "_");
    let column = COLUMNS.into_iter().find(|column| *column == normal);
    if column.is_none() && !name.is_empty() {
        return Err(bad_input(&format!("line 1, column {number}: unknown column {name:?}"))
            .with_hint(format!("the columns are {}", COLUMNS.join(", "))));
    }
    Ok(column)
}

/// Reads accounts from a JSON array of objects.
fn read_json(text: &str) -> Result<Vec<ImportedAccount>, Error> {
    let objects: Vec<&RawValue> =
        serde_json::from_str(text).map_err(|error| bad_input(&format!("invalid JSON: {error}")))?;
    objects.into_iter().map(|object| read_object(text, object.get())).collect()
}

/// Reads an account from `object`, one of the objects in `text`.
fn read_object(text: &str, object: &str) -> Result<ImportedAccount, Error> {
    let start = object.as_ptr().addr().saturating_sub(text.as_ptr().addr());
    let line = line_at(text, u64::try_from(start).unwrap_or(u64::MAX));
    let fail = |message: &str| bad_input(&format!("line {line}: {message}"));
    let members: BTreeMap<String, serde_json::Value> =
        serde_json::from_str(object).map_err(|_| fail("expected an object"))?;
    let mut cells = BTreeMap::new();
    for (name, value) in members {
        let column = COLUMNS.into_iter().find(|column| *column == name).ok_or_else(|| {
            fail(&format!("unknown member {name:?}"))
                .with_hint(format!("the members are {}", COLUMNS.join(", ")))
        })?;
        let value = match value {
            serde_json::Value::Null => continue,
            serde_json::Value::String(text) => text,
            serde_json::Value::Number(number) => number.to_string(),
            _ => return Err(fail(&format!("{name} is neither a string nor a number"))),
        };
        cells.insert(column, (None, value));
    }
    Ok(ImportedAccount { line, cells })
}

/// Returns the error for an invalid file, with the hint that nothing was changed.
fn bad_input(message: &str) -> Error {
    Error::new(ErrorCode::BadInput, message)
        .with_hint("nothing was changed; correct the file and import it again")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef";

    /// Reads and checks a file.
    async fn accounts(text: &str) -> Result<Vec<AccountParams>, String> {
        let rows = if text.starts_with('[') { read_json(text) } else { read_csv(text) };
        let mut accounts = Vec::new();
        for row in rows.map_err(|error| error.message)? {
            accounts.push(row.account(Path::new("/nonexistent")).await.map_err(|error| error.message)?);
        }
        Ok(accounts)
    }

    #[tokio::test]
    async fn exports_of_spreadsheets_and_json_are_the_same() {
        let files = [
            format!("name,token,limit,own,balance\nbob,{TOKEN},0.5 FIL,1 FIL,-0.25 FIL\n"),
            format!(
                "Name;Token;Limit;Own;Balance;\r\n\"bob\";{TOKEN};\"0.5 FIL\";1 FIL;- 0.25 FIL;\r\n;;;;;\r\n"
            ),
            format!("own\tname\ttoken\tlimit\tbalance\n1 FIL\tbob\t{TOKEN}\t0.5 FIL\t-0.25 FIL"),
            format!(
                r#"[{{"name": "bob", "token": "{TOKEN}", "limit": "0.5 FIL", "own": "1 FIL", "url": null,
                "balance": "-0.25 FIL"}}]"#
            ),
        ];
        for file in files {
            let found = accounts(&file).await.unwrap();
            let [bob] = &found[..] else { panic!("{found:?}") };
            assert_eq!((bob.name.as_str(), bob.token.as_deref()), ("bob", Some(TOKEN)));
            assert_eq!(bob.receivable.to_string(), "0.5 FIL");
            assert_eq!(bob.payable.to_string(), "1 FIL");
            assert_eq!(bob.opening_receivable.as_ref().unwrap().to_string(), "0.25 FIL");
            assert_eq!(bob.opening_payable, None);
        }
    }

    #[tokio::test]
    async fn errors_name_the_line_and_the_column() {
        let table = [
            ("name,tokn\n", "line 1, column 2: unknown column \"tokn\""),
            ("name,limit,name\n", "line 1, column 3: a second column name"),
            ("name,limit\nbob,1 FIL\n", "line 2, token: a node without a URL needs a token to connect"),
            ("name,limit\n\n\nbob,1\n", "line 4, column 2, limit: "),
            ("name,limit\n\"bob\n\",1\n,2 FIL\n", "line 2, column 2, limit: "),
            ("name,limit\nbob\n", "line 2: 1 columns, but the first line has 2"),
            ("name;limit;\r\nbob;1 FIL;x\r\n", "line 2, column 3: the column has no name"),
            ("name,limit,token_file\nbob,1 FIL,a\n", "line 2, column 3, token_file: "),
            ("[{\"name\": \"bob\"},\n{}]", "line 1, limit: it is empty"),
            ("[\n\n{\"nam\": \"bob\"}]", "line 3: unknown member \"nam\""),
            ("[\n1]", "line 2: expected an object"),
            ("[{\"name\": {}}]", "line 1: name is neither a string nor a number"),
            ("[\n{]", "invalid JSON: "),
        ];
        for (file, expected) in table {
            let message = accounts(file).await.unwrap_err();
            assert!(message.starts_with(expected), "{message}");
        }
    }
}
