//! The check whether the wallet could collect the money of new vouchers. A node sells, and accepts payments of debts, only
//! while it could.

use pop_keys::Address;
use pop_payments::paych::method;
use pop_payments::{ChainError, Message};
use pop_units::AttoFil;

use crate::error::WalletError;
use crate::wallet::Wallet;

/// The age in seconds from which the head of the chain is out of date: 30 epochs, far more than ever pass without a block.
const MAX_HEAD_AGE: u64 = 900;
/// The number of seconds for which a successful check holds.
const VALIDITY: u64 = 900;
/// The gas that is assumed for submitting a voucher and collecting its channel.
const COLLECTION_GAS: u128 = 50_000_000;

/// The reason why a wallet could not collect the money of new vouchers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Obstacle {
    /// There is no recent result of a check.
    #[error("the chain's node has not answered recently")]
    NoAnswer,
    /// The node does not know the recent epochs, in which a channel may have been settled or collected.
    #[error("the newest block of the chain's node is {minutes} minutes old")]
    Behind {
        /// The age of its head.
        minutes: u64,
    },
    /// The node accepts no messages.
    #[error("the chain's node accepts no messages from this node")]
    ReadOnly,
    /// The payee cannot pay the fees of its messages.
    #[error("{0} cannot pay the fees for collecting: it has {1}")]
    NoGas(Address, AttoFil),
    /// The key cannot be used, or the node has refused a call.
    #[error("{0}")]
    Failed(String),
}

impl Obstacle {
    /// The values of [`Self::name`].
    pub const NAMES: [&str; 5] = ["no_answer", "behind", "read_only", "no_gas", "failed"];

    /// Returns a name for metrics.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::NoAnswer => "no_answer",
            Self::Behind { .. } => "behind",
            Self::ReadOnly => "read_only",
            Self::NoGas(..) => "no_gas",
            Self::Failed(_) => "failed",
        }
    }

    /// Returns what the operator can do.
    pub fn next_step(&self) -> String {
        match self {
            Self::NoAnswer => "check that the node in the setting chain runs".to_owned(),
            Self::Behind { .. } => "wait until it has synced, or check the clock of this machine".to_owned(),
            Self::ReadOnly => {
                "put a token with the permission \"write\" into chain_token_file, and start this node again"
                    .to_owned()
            }
            Self::NoGas(address, _) => format!("send 0.2 FIL to {address}"),
            Self::Failed(_) => {
                "check `pop wallet list`, and that the setting chain names a Filecoin node".to_owned()
            }
        }
    }
}

/// The result of a check for one payee.
pub(crate) struct CollectionCheck {
    unix_seconds: u64,
    obstacle: Option<Obstacle>,
}

impl Wallet {
    /// Returns why vouchers to `payee` could not be collected at the time `unix_seconds`, according to the last
    /// [`Self::check_collection`]. An embedded ledger has no obstacles.
    pub fn collection_obstacle(&self, payee: &Address, unix_seconds: u64) -> Option<Obstacle> {
        if self.0.chain.channel_salt().is_some() {
            return None;
        }
        let records = self.lock_records();
        let recent = records
            .collection
            .get(payee)
            .filter(|check| unix_seconds.saturating_sub(check.unix_seconds) < VALIDITY);
        recent.map_or(Some(Obstacle::NoAnswer), |check| check.obstacle.clone())
    }

    /// Asks the chain whether vouchers to `payee` could be collected, which takes up to four calls. Returns the
    /// new [`Self::collection_obstacle`]. Without an answer, the last result holds for a quarter of an hour. Cancel safe.
    pub async fn check_collection(&self, payee: &Address, unix_seconds: u64) -> Option<Obstacle> {
        let obstacle = match self.find_obstacle(payee, unix_seconds).await {
            Ok(obstacle) => obstacle,
            Err(WalletError::Chain(ChainError::ReadOnly(_))) => Some(Obstacle::ReadOnly),
            Err(WalletError::Chain(error)) if error.is_transient() => {
                return self.collection_obstacle(payee, unix_seconds);
            }
            Err(error) => Some(Obstacle::Failed(error.to_string())),
        };
        self.lock_records().collection.insert(*payee, CollectionCheck { unix_seconds, obstacle });
        self.collection_obstacle(payee, unix_seconds)
    }

    /// Tries what collecting needs, without changing the chain.
    async fn find_obstacle(
        &self,
        payee: &Address,
        unix_seconds: u64,
    ) -> Result<Option<Obstacle>, WalletError> {
        let (chain, max_fee) = (&self.0.chain, self.0.policy.max_fee);
        let Some(head) = chain.head_details().await? else { return Ok(None) };
        let age = unix_seconds.saturating_sub(head.unix_seconds);
        if age > MAX_HEAD_AGE {
            return Ok(Some(Obstacle::Behind { minutes: age / 60 }));
        }
        chain.check_push().await?;
        self.0.keystore.secret_key(payee)?;
        let balance = chain.balance(payee).await?;
        // Nodes cannot estimate a message from an address that has never had money.
        if balance.is_zero() {
            return Ok(Some(Obstacle::NoGas(*payee, balance)));
        }
        let sample = Message::new(*payee, *payee, AttoFil::ZERO, method::SEND, Vec::new());
        let price = chain.estimate_gas(sample, max_fee).await?.fee_cap;
        let fees =
            AttoFil::new(price.get().saturating_mul(COLLECTION_GAS)).min(max_fee.checked_add(max_fee)?);
        Ok((balance < fees).then_some(Obstacle::NoGas(*payee, balance)))
    }
}
