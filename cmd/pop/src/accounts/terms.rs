//! The options that `limit` and `accounts add` have in common.

use pop_rpc::SettlementParams;
use pop_units::{AssetAmount, HumanDuration};

/// The options that determine how much this node can owe the other one, and when it pays.
#[derive(Debug, clap::Args)]
pub(crate) struct TermsArgs {
    /// Largest debt of this node [default: that of the other node]
    #[arg(long, value_name = "AMOUNT")]
    pub(super) own: Option<AssetAmount>,
    /// Debt at which this node pays, with a voucher or through a settlement engine [default: half of --own]
    #[arg(long, value_name = "AMOUNT")]
    settle_at: Option<AssetAmount>,
    /// Debt that is left after a payment [default: 0]
    #[arg(long, value_name = "AMOUNT")]
    settle_to: Option<AssetAmount>,
    /// Also pay debts below --settle-at this long after the last payment, like 24h [default: never]
    #[arg(long, value_name = "TIME")]
    settle_after: Option<HumanDuration>,
    /// Do not pay the other node
    #[arg(long, conflicts_with_all = ["settle_at", "settle_to", "settle_after"])]
    no_settle: bool,
    /// Give an option its default again, like own or no-settle; repeat for more
    #[arg(long, value_name = "OPTION")]
    pub(super) unset: Vec<String>,
}

impl TermsArgs {
    /// Returns when this node pays, or `None` if no option changes that.
    pub(super) fn settlement(&self) -> Option<SettlementParams> {
        let params = SettlementParams {
            stopped: self.no_settle,
            threshold: self.settle_at.clone(),
            target: self.settle_to.clone(),
            interval: self.settle_after,
        };
        (params != SettlementParams::default()).then_some(params)
    }
}
