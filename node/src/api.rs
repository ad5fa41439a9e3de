//! Implementation of the control API's methods.

mod backup;
mod cluster;
mod content;
mod deny;
mod follow;
mod gc_hint;
mod income;
mod inner_content;
mod leases;
mod logs;
mod ls;
mod money;
mod names;
mod overview;
mod peers;
mod prices;
mod replicas;
pub(crate) mod retrieve;
mod share;
mod sites;
mod ticket_peers;

use pop_rpc::{
    AccountNameParams, AccountsChange, AddAccountsParams, AddParams, AddResult, Address, AddressParams, Api,
    BackupContentParams, BackupParams, BackupPhrase, BackupResult, Balance, ChainAdvanceParams, ChainInfo,
    Channel, ChannelParams, ClusterStatus, CommitParams, CommitResult, ConnectParams, ContentBackup,
    Diagnosis, DispatchParams, DispatchResult, Earnings, EffectiveConfig, ErrorCode, ExchangeRateEntry,
    ExchangeRateParams, ExportParams, ExportResult, ExportedKey, FindParams, FindResult, FreedSpace,
    GcParams, GetParams, GetResult, ImportParams, ImportResult, Income, IncomeParams, KeyEntry, KeyParams,
    LimitParams, ListedAccount, ListedSite, ListedWebhook, LsParams, LsResult, NameEntry, NameImportParams,
    NamePublishParams, NameRemoveParams, NameResolveParams, NoParams, OffParams, OffResult, PassphraseChange,
    PayDepositParams, PaySubmitParams, Payment, PaymentQuote, PaymentRoute, PeerAccount, PeerEntry, PinState,
    PingParams, Pong, PublishedName, PutParams, PutResult, QuoteParams, ReconcileParams, ReconciledAccount,
    RefEntry, ReplicasParams, ReplicatedRoot, Reporter, RequestedWithdrawal, ResolvedName, Result,
    RootParams, RouteParams, ShareParams, SharePrivateParams, ShareResult, SignedReceipts, SiteChange,
    SiteDeployParams, SiteParams, SiteRemoval, SiteRollbackParams, StoreStatistics, Transfer,
    TransfersParams, TxStatus, WalletCheckParams, WalletImportParams, WalletNewParams,
    WalletPassphraseParams, WalletPayParams, WalletRmParams, WebhookEntry, WebhookNameParams, WebhookParams,
    ZoneEntry, ZoneExplainParams, ZoneExplanation, ZonePurge, ZonePurgeParams,
};

use pop_api_error::ApiError;
use pop_billing::interledger::api::webhooks;
use pop_billing::interledger::{Interledger, api as interledger};
use pop_content::backup::backing_store::content_backup;

use crate::node::{NodeState, StopRequest};

/// Implements each method by a function that takes the node and the listed arguments.
macro_rules! delegate {
    ($( $method:ident $arguments:tt -> $result:ty = $function:path; )*) => {
        $( delegate!(@method $method $arguments $result, $function); )*
    };
    (@method $method:ident () $result:ty, $function:path) => {
        async fn $method(&self, _: NoParams) -> Result<$result> {
            Ok($function(self).await?)
        }
    };
    (@method $method:ident ($params:ty) $result:ty, $function:path) => {
        async fn $method(&self, params: $params) -> Result<$result> {
            Ok($function(self, params).await?)
        }
    };
    (@method $method:ident ($params:ty, Reporter) $result:ty, $function:path) => {
        async fn $method(&self, params: $params, progress: Reporter) -> Result<$result> {
            Ok($function(self, params, progress).await?)
        }
    };
}

// Methods without an implementation would return an error.
#[deny(clippy::missing_trait_methods)]
impl Api for NodeState {
    delegate! {
        cluster() -> ClusterStatus = cluster::cluster;
        community_list() -> Vec<pop_rpc::CommunityEntry> = follow::list_own;
        community_invite(pop_rpc::CommunityInviteParams) -> pop_rpc::CommunityInvitation = follow::invite;
        follow(pop_rpc::FollowParams, Reporter) -> pop_rpc::FollowEntry = follow::follow;
        follow_list() -> pop_rpc::FollowList = follow::list;
        follow_rm(pop_rpc::FollowRmParams) -> pop_rpc::FollowEntry = follow::remove;
        cluster_invite() -> pop_rpc::ClusterInvitation = cluster::invite;
        cluster_invite_as(pop_rpc::ClusterInviteParams) -> pop_rpc::ClusterInvitation = cluster::invite_as;
        cluster_role(pop_rpc::ClusterRoleParams) -> pop_rpc::ClusterChange = cluster::set_role;
        access_list(pop_rpc::AccessListParams) -> pop_rpc::AccessList = crate::access::list;
        access_user_add(pop_rpc::AccessUserParams) -> pop_rpc::AccessLogin = crate::access::commands::add_user;
        access_user_remove(pop_rpc::AccessUserRemovalParams) -> pop_rpc::AccessChange = crate::access::commands::remove_user;
        site_access(pop_rpc::SiteAccessParams, Reporter) -> pop_rpc::AccessChange = crate::host_change::change_entry;
        host_list(pop_rpc::HostListParams) -> Vec<pop_rpc::ListedHost> = crate::hosts::list::list;
        host_change(pop_rpc::HostChangeParams) -> pop_rpc::ChangedHost = crate::host_change::change;
        price_list() -> Vec<pop_rpc::PricedRoot> = prices::list;
        price_show(RootParams) -> pop_rpc::PricedRoot = prices::show;
        price_set(pop_rpc::PriceSetParams) -> pop_rpc::PricedRoot = prices::set;
        price_unset(RootParams) -> pop_rpc::PricedRoot = prices::unset;
        mirror_pins() -> Vec<pop_rpc::MirroredItem> = crate::zones::mirrors::pins;
        mirror_unpin(pop_rpc::MirrorUnpinParams) -> pop_rpc::MirroredItem = crate::zones::mirrors::unpin;
        mirror_warm(pop_rpc::MirrorWarmParams, Reporter) -> pop_rpc::MirroredItem = crate::zones::mirrors::warm;
        certificate_add(pop_rpc::CertificateParams) -> pop_rpc::WildcardChange = crate::cluster::wildcards::add;
        certificate_remove(pop_rpc::CertificateParams) -> pop_rpc::WildcardChange = crate::cluster::wildcards::remove;
        cluster_join(pop_rpc::ClusterJoinParams, Reporter) -> pop_rpc::ClusterChange = cluster::join;
        cluster_remove(pop_rpc::ClusterMemberParams) -> pop_rpc::ClusterChange = cluster::remove;
        cluster_dns(pop_rpc::ClusterDnsParams) -> pop_rpc::ClusterDns = crate::cluster::dns::configure;
        status(pop_rpc::StatusParams) -> TxStatus = content::status;
        tx_list() -> Vec<pop_rpc::ListedTx> = content::tx_list;
        tx_discard(pop_rpc::TxDiscardParams) -> pop_rpc::ListedTx = content::tx_discard;
        unput(KeyParams) -> TxStatus = content::unput;
        list() -> Vec<RefEntry> = content::list;
        find(FindParams) -> Vec<FindResult> = content::find;
        rm(RootParams) -> FreedSpace = content::rm;
        deny(pop_rpc::DenyParams, Reporter) -> pop_rpc::DenyResult = deny::deny;
        deny_list() -> Vec<pop_rpc::DenyEntry> = deny::list;
        deny_rm(pop_rpc::DenyRmParams) -> pop_rpc::DenyEntry = deny::rm;
        store() -> StoreStatistics = content::store;
        put(PutParams, Reporter) -> PutResult = content::put;
        add(AddParams, Reporter) -> AddResult = content::add;
        add_in_place(AddParams, Reporter) -> AddResult = content::add_in_place;
        share_watch(pop_rpc::ShareWatchParams, Reporter) -> String = share::watch;
        share_forward(pop_rpc::ShareForwardParams, Reporter) -> String = crate::shares::links::forward;
        commit(CommitParams, Reporter) -> CommitResult = content::commit;
        dispatch(DispatchParams, Reporter) -> DispatchResult = content::dispatch;
        import(ImportParams, Reporter) -> ImportResult = content::import;
        export(ExportParams, Reporter) -> ExportResult = content::export;
        gc(GcParams, Reporter) -> FreedSpace = content::gc;
        pay_receipts() -> SignedReceipts = income::pay_receipts;
        ls(LsParams, Reporter) -> LsResult = ls::ls;
        wallet_new(WalletNewParams) -> Address = money::wallet_new;
        wallet_list() -> Vec<KeyEntry> = money::wallet_list;
        wallet_default(AddressParams) -> Address = money::wallet_default;
        wallet_balance(AddressParams) -> Balance = money::wallet_balance;
        wallet_import(WalletImportParams) -> Address = money::wallet_import;
        wallet_export(AddressParams) -> ExportedKey = money::wallet_export;
        wallet_rm(WalletRmParams) -> Address = money::wallet_rm;
        wallet_backup(AddressParams) -> BackupPhrase = money::wallet_backup;
        wallet_check(WalletCheckParams) -> Address = money::wallet_check;
        wallet_passphrase(WalletPassphraseParams) -> PassphraseChange = money::wallet_passphrase;
        wallet_pay(WalletPayParams) -> Payment = money::wallet_pay;
        pay_list() -> Vec<Channel> = money::pay_list;
        pay_track(ChannelParams) -> Channel = money::pay_track;
        pay_deposit(PayDepositParams) -> Channel = money::pay_deposit;
        pay_submit(PaySubmitParams) -> Channel = money::pay_submit;
        pay_settle(ChannelParams) -> Channel = money::pay_settle;
        pay_collect(ChannelParams) -> Channel = money::pay_collect;
        chain_status() -> ChainInfo = money::chain_status;
        chain_advance(ChainAdvanceParams) -> ChainInfo = money::chain_advance;
        websites(pop_rpc::WebsitesParams) -> pop_rpc::Websites = crate::websites::websites;
        logs(pop_rpc::LogsParams) -> pop_rpc::LogLines = logs::logs;
        requests(pop_rpc::RequestsParams) -> pop_rpc::RequestLines = logs::requests;
        overview() -> pop_rpc::Overview = overview::overview;
        ping(PingParams) -> Pong = peers::ping;
        peers() -> Vec<PeerEntry> = peers::peers;
        lease_list(NoParams) -> pop_rpc::LeaseList = leases::list;
        lease_allow(pop_rpc::LeaseAllowParams) -> pop_rpc::LeaseList = leases::allow;
        lease_rm(pop_rpc::LeaseRmParams) -> pop_rpc::EndedLeases = leases::rm;
        replicas(ReplicasParams) -> Vec<ReplicatedRoot> = replicas::replicas;
        check_replicas(ReplicasParams, Reporter) -> Vec<ReplicatedRoot> = replicas::check_replicas;
        get(GetParams, Reporter) -> GetResult = retrieve::get;
        share(ShareParams) -> ShareResult = share::share;
        share_private(SharePrivateParams) -> ShareResult = share::share_private;
        share_public(ShareParams) -> ShareResult = share::share_public;
        site_deploy(SiteDeployParams, Reporter) -> SiteChange = sites::deploy;
        site_alias(pop_rpc::SiteAliasParams) -> pop_rpc::SiteAlias = sites::alias;
        site_promote(pop_rpc::SitePromoteParams, Reporter) -> SiteChange = sites::promote;
        site_rollback(SiteRollbackParams, Reporter) -> SiteChange = sites::rollback;
        site_rm_file(pop_rpc::SiteFileParams, Reporter) -> pop_rpc::SiteFileRemoval = sites::remove_file;
        site_list() -> Vec<ListedSite> = sites::list;
        site_history(SiteParams) -> Vec<ListedSite> = sites::history;
        zone_purge(ZonePurgeParams) -> ZonePurge = crate::zones::purge;
    }

    /// Connects to another node, which then counts as named by the operator.
    async fn connect(&self, params: ConnectParams) -> Result<Pong> {
        Ok(peers::connect(self, &params.target).await?)
    }

    /// Undoes `connect`.
    async fn disconnect(&self, params: ConnectParams) -> Result<String> {
        Ok(peers::disconnect(self, &params.target).await?)
    }

    /// Requests a graceful shutdown of the daemon.
    async fn off(&self, params: OffParams) -> Result<OffResult> {
        if params.restart {
            crate::daemon::check_running::check_restart(self).await?;
        }
        let drain = params.drain.unwrap_or_else(|| self.settings.borrow().drain).as_duration();
        self.stop.send_replace(Some(StopRequest { drain, restart: params.restart }));
        let delay = self.config.shutdown_delay.as_duration().max(crate::cluster::dns::leave_delay(self));
        let limit = drain.saturating_add(delay);
        Ok(OffResult { stopped: true, drain: Some(pop_units::HumanDuration::new(limit)) })
    }

    /// Takes over the sites of other nodes in the backing store.
    async fn site_adopt(&self, params: pop_rpc::SiteAdoptParams, _: Reporter) -> Result<Vec<SiteChange>> {
        Ok(sites::adopt(self, &params.sites).await?)
    }

    /// Removes an earlier version of a site.
    async fn site_rm_version(&self, params: pop_rpc::SiteVersionParams) -> Result<SiteChange> {
        Ok(sites::remove_version(self, &params.site, params.version).await?)
    }

    /// Lists the certificates of all names.
    async fn certificate_list(&self, _: NoParams) -> Result<Vec<pop_rpc::CertificateEntry>> {
        Ok(crate::certificates::list(self))
    }

    /// Orders a missing or due certificate.
    async fn certificate_retry(
        &self,
        params: pop_rpc::CertificateParams,
    ) -> Result<pop_rpc::CertificateEntry> {
        crate::certificates::retry(self, &params.name).await
    }

    /// Removes a site with all its versions.
    async fn site_rm(&self, params: SiteParams) -> Result<SiteRemoval> {
        Ok(self.sites.remove(&params.site).await?)
    }

    /// Lists the zones with their counters.
    async fn zone_list(&self, _: NoParams) -> Result<Vec<ZoneEntry>> {
        let mut zones = self.zones.stats();
        self.cluster_zones.add_other_holders(&mut zones);
        self.cluster_zones.add_unserved(&mut zones);
        zones.iter_mut().for_each(|zone| zone.certificate = crate::certificates::find(self, &zone.zone));
        Ok(zones)
    }

    /// Lets the users of a restored backup log in again.
    async fn access_user_confirm(&self, _: NoParams) -> Result<Vec<pop_rpc::ListedUser>> {
        Ok(self.users.confirm().await?)
    }

    /// Returns what the cache has stored for a URL.
    async fn zone_explain(&self, params: ZoneExplainParams) -> Result<ZoneExplanation> {
        Ok(self.zones.explain(&params.url).await?)
    }

    /// Sends a test request to the bucket of a zone.
    async fn zone_test_bucket(&self, params: pop_rpc::BucketTestParams) -> Result<pop_rpc::BucketTest> {
        Ok(pop_rpc::BucketTest { problem: self.zones.test_bucket(&params.zone).await? })
    }

    /// Publishes an IPNS name.
    async fn name_publish(&self, params: NamePublishParams, progress: Reporter) -> Result<PublishedName> {
        Ok(names::publish(self, params, &progress).await?)
    }

    /// Resolves an IPNS name or a domain.
    async fn name_resolve(&self, params: NameResolveParams, progress: Reporter) -> Result<ResolvedName> {
        Ok(names::resolve(self, &params, &progress).await?)
    }

    /// Returns the own and the imported IPNS names.
    async fn name_list(&self, _: NoParams) -> Result<Vec<NameEntry>> {
        Ok(names::list(self).await)
    }

    /// Keeps an IPNS record.
    async fn name_import(&self, params: NameImportParams) -> Result<NameEntry> {
        Ok(names::import(self, &params).await?)
    }

    /// Removes an IPNS name.
    async fn name_remove(&self, params: NameRemoveParams) -> Result<NameEntry> {
        Ok(names::remove(self, &params.name).await?)
    }

    /// Pins a root, which protects it from eviction.
    async fn pin(&self, params: RootParams) -> Result<PinState> {
        Ok(content::set_pinned(self, params, true).await?)
    }

    /// Unpins a root, so that it can be evicted when space is needed.
    async fn unpin(&self, params: RootParams) -> Result<PinState> {
        Ok(content::set_pinned(self, params, false).await?)
    }

    /// Checks the node and its machine, and how other nodes can reach it.
    async fn doctor(&self, _: NoParams) -> Result<Diagnosis> {
        Ok(crate::checks::check_running(self).await)
    }

    /// Returns an encrypted backup of the keys, payments and settings.
    async fn backup(&self, params: BackupParams) -> Result<BackupResult> {
        Ok(backup::create(self, params).await?)
    }

    /// Returns the total amounts that this node has earned and spent.
    async fn pay_earnings(&self, _: NoParams) -> Result<Earnings> {
        Ok(self.wallet.earnings().await?)
    }

    /// Returns all sales and fees, summed by day, root or peer.
    async fn pay_income(&self, params: IncomeParams) -> Result<Income> {
        Ok(income::pay_income(self, &params).await?)
    }

    /// Lists the accounts with other nodes.
    async fn accounts(&self, _: NoParams) -> Result<Vec<ListedAccount>> {
        Ok(interledger::accounts(interledger_of(self)?).await?)
    }

    /// Opens accounts with other nodes, or changes them.
    async fn accounts_add(&self, params: AddAccountsParams) -> Result<AccountsChange> {
        Ok(interledger::add_accounts(interledger_of(self)?, &params).await?)
    }

    /// Closes an account with another node.
    async fn accounts_remove(&self, params: AccountNameParams) -> Result<PeerAccount> {
        Ok(interledger::remove_account(interledger_of(self)?, params).await?)
    }

    /// Asks another node to pay its debt to this one.
    async fn accounts_withdraw(&self, params: AccountNameParams) -> Result<RequestedWithdrawal> {
        Ok(interledger::withdraw(interledger_of(self)?, params).await?)
    }

    /// Returns the secret URL for settlement engines.
    async fn accounts_engine_url(&self, _: NoParams) -> Result<pop_rpc::UrlForEngines> {
        Ok(interledger::url_for_engines(interledger_of(self)?)?)
    }

    /// Sets an exchange rate, and lists all of them.
    async fn accounts_rate(&self, params: ExchangeRateParams) -> Result<Vec<ExchangeRateEntry>> {
        Ok(interledger::exchange_rates(interledger_of(self)?, params).await?)
    }

    /// Sets the limits of an account with another node.
    async fn limit(&self, params: LimitParams) -> Result<PeerAccount> {
        Ok(interledger::set_limit(interledger_of(self)?, params).await?)
    }

    /// Returns the price of a payment through other nodes.
    async fn quote(&self, params: QuoteParams) -> Result<PaymentQuote> {
        Ok(interledger::quote(interledger_of(self)?, &params)?)
    }

    /// Lists the routes for payments through other nodes.
    async fn route(&self, params: RouteParams) -> Result<Vec<PaymentRoute>> {
        Ok(interledger::routes(interledger_of(self)?, params.destination.as_deref())?)
    }

    /// Adds a webhook, to which events are posted.
    async fn webhook_add(&self, params: WebhookParams) -> Result<WebhookEntry> {
        Ok(webhooks::add(interledger_of(self)?, params).await?)
    }

    /// Lists the webhooks.
    async fn webhook_list(&self, _: NoParams) -> Result<Vec<ListedWebhook>> {
        Ok(webhooks::list(interledger_of(self)?).await?)
    }

    /// Removes a webhook and the events that it has not confirmed.
    async fn webhook_remove(&self, params: WebhookNameParams) -> Result<WebhookEntry> {
        Ok(webhooks::remove(interledger_of(self)?, params.name).await?)
    }

    /// Sends a test event to a webhook.
    async fn webhook_test(&self, params: WebhookNameParams) -> Result<WebhookEntry> {
        Ok(webhooks::test(interledger_of(self)?, &params.name).await?)
    }

    /// Returns the configuration of the daemon.
    async fn config_show(&self, _: NoParams) -> Result<EffectiveConfig> {
        Ok(self.stated_settings().show())
    }

    /// Returns the settings, sites and zones that have no effect.
    async fn config_warnings(&self, _: NoParams) -> Result<Vec<pop_rpc::Finding>> {
        Ok(crate::settings_check::check_all(self).await)
    }

    /// Checks that the node could start with the configuration file.
    async fn config_check(&self, _: NoParams) -> Result<Vec<pop_rpc::Finding>> {
        crate::daemon::check_running::check_file(self).await?;
        Ok(crate::settings_check::check_all(self).await)
    }

    /// Applies the changes of the configuration file.
    async fn reload(&self, _: NoParams) -> Result<pop_rpc::ReloadResult> {
        crate::daemon::reload::reload(self).await
    }

    /// Returns the history of a period.
    async fn history(&self, params: pop_rpc::HistoryParams) -> Result<pop_rpc::History> {
        Ok(self.recorder.history(params).await?)
    }

    /// Returns the counters of the node.
    async fn statistics(&self, _: NoParams) -> Result<pop_rpc::Statistics> {
        let mut stats = self.recorder.statistics().await?;
        (stats.month, stats.monthly_cap) = (self.traffic.used_this_month(), self.traffic.limits().1);
        Ok(stats)
    }

    /// Lists the latest events.
    async fn events(&self, _: NoParams) -> Result<Vec<pop_rpc::NodeEvent>> {
        Ok(self.recorder.events())
    }

    /// Returns a page of the stored roots.
    async fn list_page(&self, params: pop_rpc::ListPageParams) -> Result<pop_rpc::RootPage> {
        let hidden = (params.without_sites == Some(true)).then(|| self.sites.needed_roots());
        let mut page = self.recorder.list_page(params, hidden.unwrap_or_default()).await?;
        leases::add_publishers(self, &mut page.roots);
        Ok(page)
    }

    /// Returns a link that logs in to the dashboard.
    async fn dashboard(&self, params: pop_rpc::DashboardParams) -> Result<pop_rpc::DashboardLink> {
        self.dashboard.link(&params)
    }

    /// Ends all logins to the dashboard.
    async fn dashboard_logout(&self, _: NoParams) -> Result<pop_rpc::DashboardLogout> {
        self.dashboard.log_out().await
    }

    /// Lists the running transfers with other nodes.
    async fn transfers(&self, params: TransfersParams, progress: Reporter) -> Result<Vec<Transfer>> {
        Ok(peers::transfers(self, &params, &progress).await)
    }

    /// Compares the payments of other nodes with the books of this one.
    async fn reconcile(&self, params: ReconcileParams, _: Reporter) -> Result<Vec<ReconciledAccount>> {
        Ok(interledger::reconcile(interledger_of(self)?, params).await?)
    }

    /// Copies the pinned content to a bucket or folder.
    async fn backup_content(&self, params: BackupContentParams, progress: Reporter) -> Result<ContentBackup> {
        crate::private_tmp::check_backup(self, &params.url).await?;
        let source = backup::source(self);
        Ok(content_backup::create(&source, &params, &progress).await?)
    }
}

/// Returns the part of the node that handles Interledger payments, or an error if it is off.
fn interledger_of(node: &NodeState) -> Result<&Interledger, ApiError> {
    node.trade.interledger().ok_or_else(|| {
        if node.money.unknown_chain.is_none() {
            return ApiError::new(
                ErrorCode::Storage,
                "the accounts are closed, because the disk was full at the start",
            )
            .with_hint("free disk space, then run `pop restart`");
        }
        ApiError::new(ErrorCode::Refused, "the chain has never responded, so its accounts are unknown")
            .with_hint(pop_api_error::CHAIN_DOWN)
    })
}
