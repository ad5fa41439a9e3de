//! `reconcile`: compares payments with other nodes.

use std::process::ExitCode;

use pop_rpc::{Error, ErrorCode, ReconcileParams, ReconciledAccount};

use crate::client::{self, finish};
use crate::context::Context;
use crate::output::table;

/// Compares payments and debts with one node, or with all. The exit code is that of a failure if the books still differ.
pub(crate) async fn run(account: Option<String>, context: &Context) -> Result<ExitCode, Error> {
    let client = client::connect(&context.repo).await?;
    // Without a name, nodes that cannot compare payments are no failure.
    let mut accepted = vec!["equal", "corrected", "unverified"];
    accepted.extend(account.is_none().then_some("unsupported"));
    let accounts = finish(client.reconcile(ReconcileParams { account }).await?, context.output).await?;
    context.output.show(&accounts, |accounts| match accounts.as_slice() {
        [] => "no accounts to compare".to_owned(),
        accounts => text(accounts),
    });
    let differs = accounts.iter().any(|account| !accepted.contains(&account.state.as_str()));
    Ok(if differs { ExitCode::from(ErrorCode::Internal.exit_code()) } else { ExitCode::SUCCESS })
}

/// Formats the results as a table, with the next step for each account that still differs.
fn text(accounts: &[ReconciledAccount]) -> String {
    let row = |account: &ReconciledAccount| {
        let amounts = [account.found_atto, account.disputed_atto, account.refused_atto];
        let amounts = amounts.map(|amount| amount.of(account.currency.as_ref()).to_string());
        [vec![account.name.clone(), account.state.clone()], amounts.to_vec()].concat()
    };
    let mut text = table(
        &["account", "result", "was missing", "not paid to us", "not paid by us"],
        accounts.iter().map(row),
    );
    for account in accounts {
        let step = match (account.state.as_str(), &account.error) {
            ("disputed", _) => "ask its operator why only one of the nodes knows these payments".to_owned(),
            ("different", Some(debts)) => {
                format!("{debts}; compare backups, opening balances and settlements with its operator")
            }
            ("unverified", _) => {
                "the payments agree, but the other node is too old to state its debt; ask its operator"
                    .to_owned()
            }
            ("pending", Some(reason)) => format!("{reason}; try again in a minute"),
            ("pending", None) => "one of the nodes needs more time; try again in a minute".to_owned(),
            ("unsupported", _) => {
                "this node belongs to another system, which cannot compare payments".to_owned()
            }
            (_, Some(error)) => error.clone(),
            _ => continue,
        };
        text.push_str(&format!("\n{}: {step}", account.name));
    }
    text
}

#[cfg(test)]
mod tests {
    use pop_units::AttoUnits;

    use super::*;

    #[test]
    fn accounts_that_differ_have_a_next_step() {
        let account = |state: &str, error: Option<&str>| ReconciledAccount {
            name: state.to_uppercase(),
            currency: None,
            state: state.to_owned(),
            found_atto: AttoUnits::new(1),
            disputed_atto: AttoUnits::ZERO,
            refused_atto: AttoUnits::ZERO,
            skipped: false,
            error: error.map(str::to_owned),
        };
        let text =
            text(&[account("equal", None), account("disputed", None), account("failed", Some("no answer"))]);
        // After the table and an empty line.
        let notes: Vec<&str> = text.lines().skip(5).collect();
        let disputed = "DISPUTED: ask its operator why only one of the nodes knows these payments";
        assert_eq!(notes, [disputed, "FAILED: no answer"]);
    }
}
