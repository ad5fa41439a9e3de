//! The reasons for which a provider ends a deal early.

use pop_exchange::deal::{DebtRefusal, TransferError};
use pop_wire::transfer::RefusalCode;

/// The reason why this node, as a provider, has refused a deal or ended it early.
pub(crate) struct DealAborted {
    pub(crate) code: RefusalCode,
    pub(crate) why: String,
    /// Whether the client can still be told.
    pub(crate) is_reported: bool,
}

impl DealAborted {
    pub(crate) fn new(code: RefusalCode, why: impl ToString) -> Self {
        Self { code, why: why.to_string(), is_reported: true }
    }

    /// Returns the error for a deal that must end immediately, because another client needs its permit.
    pub(super) fn displaced() -> Self {
        let why = "the client receives nothing and others wait".to_owned();
        Self { code: RefusalCode::Busy, why, is_reported: false }
    }
}

impl From<TransferError> for DealAborted {
    fn from(fault: TransferError) -> Self {
        let code = match &fault {
            TransferError::Silence { .. } | TransferError::TooSlow { .. } => RefusalCode::Silence,
            // This node's blocks cannot be traversed.
            TransferError::Traversal { .. } => RefusalCode::NotHere,
            _ => RefusalCode::Protocol,
        };
        Self::new(code, fault)
    }
}

impl From<DebtRefusal> for DealAborted {
    fn from(refusal: DebtRefusal) -> Self {
        let code = match refusal {
            DebtRefusal::Funds { .. } => RefusalCode::Funds,
            _ => RefusalCode::Unpaid,
        };
        Self::new(code, refusal)
    }
}

impl From<pop_task::PoolClosed> for DealAborted {
    fn from(stopped: pop_task::PoolClosed) -> Self {
        Self::new(RefusalCode::Busy, stopped)
    }
}
