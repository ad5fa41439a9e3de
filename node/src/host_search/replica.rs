//! One member of the search: its records, and what its file says about the host.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use pop_cluster::hosts::{HostAccess, HostParts, Hosts, OpenedMark, RouteReaders, SettingsEntries};
use pop_cluster::records::{RecordOptions, Records};
use pop_config::host::{Declarer, Host, HostZone, MemberZone, apply, apply_to_preview};
use pop_rpc::{ALL_NETWORKS, AccessEdit, AccessEntry, HostChange, ZoneEdit};
use pop_server::UserDirectory;
use pop_store::{Batch, Row, STALE_RECORDS, Store};
use pop_task::Pool;
use pop_testkit::Result;
use pop_testkit::host_search::{
    ALL, Action, BANNED, Condition, DeployFlag, Entry, MEMBERS, Network, OFFICE, PASSWORDS, Visitor,
};
use pop_web_rules::{AccessRules, ClientOrigin, Protection, Source, SpelledPath};

use crate::host_change::order::{Plan, store_around};
use crate::users::{Users, restored};

/// The paths that a zone can have.
const ZONE_PATHS: [&str; 2] = ["/", "/api/"];

/// The number of salts that were used.
static SALTS: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Default)]
struct SettingsFile {
    zones: Vec<HostZone>,
    entries: Vec<AccessEntry>,
    /// Whether it has a table for the host even without these, as after an edit by hand.
    has_table: bool,
}

pub(super) struct Backup {
    file: SettingsFile,
    tables: Vec<(String, Vec<Row>)>,
}

pub(super) struct Replica {
    pub(super) id: String,
    pub(super) records: Records,
    hosts: Hosts,
    users: Arc<Users>,
    host: String,
    file: SettingsFile,
    /// The rules of the host and of its preview, with the entries from which they were made.
    rules: [(Arc<HostAccess>, AccessRules); 2],
    store: Store,
    folder: Arc<tempfile::TempDir>,
}

impl Replica {
    pub(super) fn new(index: usize) -> Result<Self> {
        // Each write waits for the disk.
        let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
        Self::open(id_of(index), Store::open(folder.path(), pop_store::Options::default())?, Arc::new(folder))
    }

    fn open(id: String, store: Store, folder: Arc<tempfile::TempDir>) -> Result<Self> {
        let pool = Pool::new();
        let records = Records::open(store.state(), pool.clone(), RecordOptions::default())?;
        restored::set_aside(&store, &records)?;
        let readers = RouteReaders { previews: previews_of, ..RouteReaders::default() };
        let parts =
            HostParts { records: records.clone(), state: store.state(), pool, own: id.clone(), readers };
        Ok(Self {
            id,
            hosts: Hosts::new(parts),
            users: Arc::new(Users::new(records.clone(), store.clone())),
            records,
            host: String::new(),
            file: SettingsFile::default(),
            rules: Default::default(),
            store,
            folder,
        })
    }

    pub(super) fn begin(&mut self, host: String) {
        self.host = host;
        self.set_file(SettingsFile::default());
    }

    pub(super) fn backup(&self) -> Result<Backup> {
        let state = self.store.state();
        let mut tables = Vec::new();
        for table in state.tables()?.into_iter().filter(|table| !table.starts_with("store/")) {
            let rows = state.scan(&table, &[])?;
            tables.push((table, rows));
        }
        Ok(Backup { file: self.file.clone(), tables })
    }

    pub(super) fn restore(&mut self, backup: Backup) -> Result<()> {
        let mut batch = Batch::new();
        for (table, rows) in self.backup()?.tables {
            batch = rows.into_iter().fold(batch, |batch, (key, _)| batch.delete(&table, key));
        }
        for (table, rows) in backup.tables {
            batch = rows.into_iter().fold(batch, |batch, (key, value)| batch.put(&table, key, value));
        }
        self.store.state().apply(batch.put(STALE_RECORDS, [], []))?;
        let host = std::mem::take(&mut self.host);
        *self = Self { host, ..Self::open(self.id.clone(), self.store.clone(), Arc::clone(&self.folder))? };
        self.set_file(backup.file);
        Ok(())
    }

    /// Does what the tasks of a node do after a change: it declares its entries, publishes its zones, and shares their users.
    pub(super) async fn follow(&self) -> Result<()> {
        self.hosts.declare().await?;
        let mut changes = Vec::new();
        for (index, path) in ZONE_PATHS.into_iter().enumerate() {
            let key = format!("zone/{}/{}/{index}", self.host, self.id);
            let is_published =
                self.file.zones.iter().any(|own| own.policy.cluster && own.zone.path() == path);
            if is_published != self.records.get(&key).is_some() {
                changes.push((key, is_published.then(Vec::new)));
            }
        }
        self.records.write_many(changes).await?;
        Ok(self.users.update_records().await?)
    }

    /// Edits an entry of the file by hand, and returns whether the file can have that step.
    pub(super) fn edit_file(&mut self, action: Action) -> bool {
        let (Action::Protect(entry) | Action::Unprotect(entry)) = action else { return false };
        let edit = if action == Action::Protect(entry) { AccessEdit::Add } else { AccessEdit::Remove };
        let mut protection = Protection::new(Source::Settings, self.file.entries.clone());
        let is_edited = !entry.is_preview
            && protection.edit(edit, &[Source::Settings], &self.to_entry(entry, edit)).is_ok()
            && protection.of(&Source::Settings) != self.file.entries;
        if is_edited {
            let entries = protection.of(&Source::Settings);
            self.set_file(SettingsFile { entries, has_table: true, ..self.file.clone() });
        }
        is_edited
    }

    pub(super) async fn add_user(&self, name: &str) -> Result<String> {
        self.users.remove(&self.host, Some(name)).await?;
        Ok(self.users.add(&self.host, name, u64::MAX, self.has_own_zone()).await?)
    }

    /// Runs a command, and returns whether it is accepted. Those for files and names are not.
    pub(super) async fn run(&mut self, action: Action) -> Result<bool> {
        let host = self.view();
        if let Action::Deploy { is_preview, flag, .. } = action {
            self.deploy(host, is_preview, flag).await
        } else if let Action::Protect(entry) | Action::Unprotect(entry) = action {
            let edit = if action == Action::Protect(entry) { AccessEdit::Add } else { AccessEdit::Remove };
            let exists = !entry.is_preview || !host.previews.is_empty();
            let change = HostChange::Access { edit, entry: self.to_entry(entry, edit) };
            Ok(exists && self.change(&host, entry.is_preview, &[change]).await?)
        } else if let Action::RemoveEntry(path) = action {
            let entry = AccessEntry { path: path.to_owned(), ..AccessEntry::default() };
            self.change(&host, false, &[HostChange::Access { edit: AccessEdit::Remove, entry }]).await
        } else if let Action::AddZone { path, is_cluster, condition, .. } = action {
            let options = [("cluster", is_cluster), ("signed", condition == Some(Condition::Signed))];
            let zone = ZoneEdit {
                path: Some(path.trim_end_matches('*').to_owned()),
                origin: Some("http://origin.test/".to_owned()),
                login: condition == Some(Condition::Login),
                options: options.into_iter().map(|(key, is_set)| (key.to_owned(), is_set.into())).collect(),
                ..ZoneEdit::default()
            };
            Ok(!(host.has_site && path == ALL)
                && self.change(&host, false, &[HostChange::Zone(zone)]).await?)
        } else if let Action::RemoveZone(path) = action {
            let path = Some(path.trim_end_matches('*').to_owned());
            self.change(&host, false, &[HostChange::RemoveZone { path }]).await
        } else if let Action::RemoveUser(name) = action {
            Ok(self.users.remove(&self.host, Some(name)).await?)
        } else {
            self.remove(&host, action).await
        }
    }

    /// Returns whether a visitor passes the entries for a path.
    pub(super) fn admits(
        &mut self,
        is_preview: bool,
        path: &str,
        visitor: Visitor,
        token: Option<&str>,
    ) -> bool {
        let access = if is_preview {
            let Some(preview) = previews_of(&self.records, &self.host).pop() else { return false };
            self.hosts.preview_access(&preview, &self.host)
        } else {
            self.hosts.access(&self.host)
        };
        let user = token.and_then(|token| self.users.find(token.as_bytes()));
        let is_user = user.is_some_and(|user| {
            user.host == self.host && (!user.is_local || (user.is_own && self.has_own_zone()))
        });
        let (known, rules) = &mut self.rules[usize::from(is_preview)];
        if !Arc::ptr_eq(known, &access) {
            *rules = AccessRules::of(&access.protection);
            *known = access;
        }
        let address = match visitor.network {
            Network::Outside => [198, 19, 0, 1],
            Network::Office => [198, 18, 0, 1],
            Network::Banned => [198, 18, 128, 1],
        };
        let client = ClientOrigin {
            address: std::net::Ipv4Addr::from(address).into(),
            country: None,
            is_proxy: false,
        };
        let path = SpelledPath::new(path);
        let sent = visitor.password.map(digest);
        let mut matching = rules.all().iter().enumerate().filter(|(_, rule)| rule.matches(&path));
        !rules.is_closed()
            && matching.all(|(index, _)| rules.admits(index, &path, client))
            && (is_user || rules.login_rule(&path).is_none())
            && (visitor.is_signed || rules.signature_rule(&path).is_none())
            && rules
                .passwords(&path)
                .all(|(_, hash)| sent.as_ref().is_some_and(|sent| hash.to_string().ends_with(sent)))
    }

    /// Returns the entry of a step that adds or removes a condition.
    fn to_entry(&self, entry: Entry, edit: AccessEdit) -> AccessEntry {
        let mut named = AccessEntry { path: entry.path.to_owned(), ..AccessEntry::default() };
        match entry.condition {
            Condition::Login => named.login = true,
            Condition::Password(password) => named.password = Some(self.hash(entry, password)),
            Condition::Signed => named.signed = true,
            Condition::Allow => {
                named.allow.push(if edit == AccessEdit::Remove { ALL_NETWORKS } else { OFFICE }.to_owned())
            }
            Condition::Deny => named.deny.push(BANNED.to_owned()),
            Condition::Public => named.public = true,
        }
        named
    }

    /// Returns the hash that the path of an entry has for a password, or one with a new salt, as a node does.
    fn hash(&self, entry: Entry, password: &str) -> String {
        let name = if entry.is_preview { preview_name(&self.host) } else { self.host.clone() };
        let access = self.hosts.access(&name);
        let digest = digest(password);
        let mut known =
            access.entries().filter(|own| own.path == entry.path).filter_map(|own| own.password.clone());
        known
            .find(|hash| hash.ends_with(&digest))
            .unwrap_or_else(|| format!("{:064x}:{digest}", SALTS.fetch_add(1, Ordering::Relaxed)))
    }

    fn has_own_zone(&self) -> bool {
        self.file.zones.iter().any(|own| !own.policy.cluster)
    }

    fn set_file(&mut self, file: SettingsFile) {
        let is_named = file.has_table || !file.zones.is_empty() || !file.entries.is_empty();
        let is_shared = file.zones.iter().any(|own| own.policy.cluster);
        let settings = (
            self.host.clone(),
            SettingsEntries { entries: file.entries.clone(), is_shared, has_route: !file.zones.is_empty() },
        );
        self.hosts.set_settings(is_named.then_some(settings).into_iter().collect());
        self.file = file;
    }

    /// Returns what this member knows about the host.
    fn view(&self) -> Host {
        let mut host = Host {
            name: self.host.clone(),
            zones: self.file.zones.clone(),
            has_site: self.records.get(&site_key(&self.host)).is_some(),
            protection: self.hosts.access(&self.host).distinct.clone(),
            ..Host::default()
        };
        for preview in previews_of(&self.records, &self.host) {
            let own = self.hosts.access(&preview).distinct.of(&Source::Shared);
            host.previews.insert(preview, own);
        }
        for id in (0..MEMBERS).map(id_of).filter(|id| *id != self.id) {
            let mut has_route = false;
            for (index, path) in ZONE_PATHS.into_iter().enumerate() {
                if self.records.get(&format!("zone/{}/{id}/{index}", self.host)).is_some() {
                    host.member_zones.push(MemberZone {
                        holder: id.clone(),
                        path: path.to_owned(),
                        kind: None,
                    });
                    has_route = true;
                }
            }
            if !host.protection.of(&Source::Member(id.clone())).is_empty() {
                host.members.insert(id.clone(), Declarer { name: id, has_route });
            }
        }
        host
    }

    /// Applies steps to the host or to its preview, and stores the difference. Returns whether they are accepted.
    async fn change(&mut self, before: &Host, is_preview: bool, changes: &[HostChange]) -> Result<bool> {
        let after = if is_preview {
            apply_to_preview(before, &preview_name(&self.host), changes)
        } else {
            apply(before, changes)
        };
        let Ok(after) = after else { return Ok(false) };
        for (preview, own) in &after.previews {
            let old =
                Protection::new(Source::Shared, before.previews.get(preview).cloned().unwrap_or_default());
            self.hosts
                .store(preview, &old, &Protection::new(Source::Shared, own.clone()), OpenedMark::IfEnded)
                .await?;
        }
        let file = SettingsFile {
            zones: after.zones.clone(),
            entries: after.protection.of(&Source::Settings),
            has_table: false,
        };
        let hosts = self.hosts.clone();
        hosts.declare().await?;
        let save = async {
            self.set_file(file);
            self.hosts.declare().await.unwrap();
            Ok(())
        };
        let plan = Plan { before: before.clone(), after };
        store_around(&hosts, &plan, OpenedMark::IfEnded, save).await.map_err(|error| error.0)?;
        Ok(true)
    }

    /// Translates the flag of a deploy into steps. A password and signed URLs end each other.
    async fn deploy(&mut self, mut host: Host, is_preview: bool, flag: Option<DeployFlag>) -> Result<bool> {
        let mut zone_paths = host
            .zones
            .iter()
            .map(|own| own.zone.path())
            .chain(host.member_zones.iter().map(|other| other.path.as_str()));
        if zone_paths.any(|path| path == "/") || (is_preview && !host.has_site) {
            return Ok(false);
        }
        host.has_site = true;
        let name = if is_preview { preview_name(&self.host) } else { self.host.clone() };
        let own: Vec<_> =
            self.hosts.access(&name).distinct.all().filter(|entry| entry.path == ALL).cloned().collect();
        let step = |edit: AccessEdit, condition: Condition| HostChange::Access {
            edit,
            entry: self.to_entry(Entry { is_preview, path: ALL, condition }, edit),
        };
        let mut changes = Vec::new();
        if let Some(DeployFlag::Close(condition)) = flag {
            changes.push(step(AccessEdit::Add, condition));
        }
        if own.iter().any(|entry| entry.signed)
            && matches!(flag, Some(DeployFlag::Open | DeployFlag::Close(Condition::Password(_))))
        {
            changes.push(step(AccessEdit::Remove, Condition::Signed));
        }
        if own.iter().any(|entry| entry.password.is_some())
            && matches!(flag, Some(DeployFlag::Open | DeployFlag::Close(Condition::Signed)))
        {
            changes.push(step(AccessEdit::Remove, Condition::Password(PASSWORDS[0])));
        }
        if !changes.is_empty() && !self.change(&host, is_preview, &changes).await? {
            return Ok(false);
        }
        self.hosts.declare_site(&self.host).await?;
        self.records.put(&site_key(&name), Vec::new()).await?;
        Ok(true)
    }

    /// Removes the preview, the site with it, or the host with both.
    async fn remove(&mut self, host: &Host, action: Action) -> Result<bool> {
        let is_possible = (action == Action::RemovePreview && !host.previews.is_empty())
            || (action == Action::RemoveSite && host.has_site)
            || (action == Action::RemoveHost && apply(host, &[HostChange::Remove]).is_ok());
        if !is_possible {
            return Ok(false);
        }
        let preview = preview_name(&self.host);
        self.records.delete(&site_key(&preview)).await?;
        self.hosts.remove(&preview).await?;
        if action != Action::RemovePreview {
            self.records.delete(&site_key(&self.host)).await?;
        }
        if action == Action::RemoveHost {
            self.set_file(SettingsFile::default());
            self.hosts.remove(&self.host).await?;
            self.users.remove(&self.host, None).await?;
        }
        Ok(true)
    }
}

fn id_of(index: usize) -> String {
    format!("member{index}")
}

fn preview_name(host: &str) -> String {
    format!("draft.preview.{host}")
}

fn site_key(name: &str) -> String {
    format!("site/{name}/version")
}

fn previews_of(records: &Records, host: &str) -> Vec<String> {
    Vec::from_iter(Some(preview_name(host)).filter(|preview| records.get(&site_key(preview)).is_some()))
}

/// Returns what stands for the hash of a password, which would be slow to make.
fn digest(password: &str) -> String {
    format!("{:064x}", PASSWORDS.iter().position(|known| *known == password).unwrap())
}
