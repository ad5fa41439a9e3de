//! The records by which a node tells the members of the entries that its settings have for a shared host.
//!
//! A node ends a declared restriction only if it remembers having declared it, and its settings still name the host. So an old
//! backup, a lost file or a removed zone opens nothing.

use std::collections::BTreeSet;

use pop_rpc::AccessEntry;
use pop_store::{Batch, KeyValueError};
use pop_web_rules::{ALL_PREVIEWS, Condition, Protection, Source};

use super::parts::{declare, join, split, strictest};
use super::stored::{StoredHost, StoredList, WantedHost, declared_folder, key_of};
use super::{Hosts, SettingsEntries};
use crate::records::{ClusterRecords, RecordError};

/// The table of the state with an empty row for the key of each record that this node has declared.
const TABLE: &str = "hosts/declared";

/// What the settings of this node ask for.
#[derive(Default)]
struct Declaration {
    /// The hosts whose records must change, each with its parts.
    changed: Vec<(String, Vec<AccessEntry>)>,
    /// The keys of all parts in the settings that are declared then.
    keys: BTreeSet<String>,
}

impl Hosts {
    /// Makes the declared entries of this node follow its settings. Returns whether it has written a record. A member that only
    /// serves writes nothing.
    ///
    /// # Errors
    /// The records or the state cannot be written.
    pub async fn declare(&self) -> Result<bool, RecordError> {
        self.declare_with(None).await
    }

    /// Like [`Self::declare`], for a host that is about to get a site.
    ///
    /// # Errors
    /// As [`Self::declare`].
    pub async fn declare_site(&self, name: &str) -> Result<bool, RecordError> {
        if self.0.view.read().settings().get(name).is_none_or(|settings| settings.entries.is_empty()) {
            return Ok(false);
        }
        self.declare_with(Some(name)).await
    }

    async fn declare_with(&self, site: Option<&str>) -> Result<bool, RecordError> {
        let parts = &self.0.parts;
        if ClusterRecords(&parts.records).check_rights().is_err() {
            return Ok(false);
        }
        let mut writing = self.0.writing.lock().await;
        let known = match writing.clone() {
            Some(known) => known,
            None => writing.insert(self.load_declared().await?).clone(),
        };
        let mut declaration = self.plan(&known, site);
        if !declaration.changed.is_empty() && !parts.records.is_caught_up() {
            parts.records.caught_up().await;
            declaration = self.plan(&known, site);
        }
        let Declaration { changed, keys } = declaration;
        for (name, next) in &changed {
            self.keep_for_previews(name, next).await?;
            let declared = || [(parts.own.clone(), next.clone())].into();
            self.write(name, |_| WantedHost { declared: declared(), ..WantedHost::default() }).await?;
        }
        if keys != known {
            let ended = known.difference(&keys).fold(Batch::new(), |batch, key| batch.delete(TABLE, key));
            let batch = keys.difference(&known).fold(ended, |batch, key| batch.put(TABLE, key, ""));
            let state = parts.state.clone();
            // A full disk must not keep a zone from being published.
            parts.pool.run(move || state.apply(batch.use_reserve())).await??;
            *writing = Some(keys);
        }
        Ok(!changed.is_empty())
    }

    async fn load_declared(&self) -> Result<BTreeSet<String>, RecordError> {
        let state = self.0.parts.state.clone();
        let load = move || -> Result<BTreeSet<String>, KeyValueError> {
            Ok(state
                .scan(TABLE, b"")?
                .iter()
                .map(|(key, _)| String::from_utf8_lossy(key).into_owned())
                .collect())
        };
        Ok(self.0.parts.pool.run(load).await??)
    }

    /// Compares the settings with the records. `known` are the keys that this node remembers.
    fn plan(&self, known: &BTreeSet<String>, site: Option<&str>) -> Declaration {
        let parts = &self.0.parts;
        let settings = self.0.view.read().settings();
        let mut names: BTreeSet<_> = self.0.view.write().own_old_zones(parts).into_iter().collect();
        names.extend(known.iter().filter_map(|key| super::stored::name_in(key)).map(str::to_owned));
        names
            .extend(settings.iter().filter(|(_, own)| !own.entries.is_empty()).map(|(name, _)| name.clone()));
        let mut declaration = Declaration::default();
        let empty = StoredList::default();
        let undeployed = self.0.view.read().undeployed.clone();
        for name in names {
            let access = self.access(&name);
            let list = access.stored.declared.get(&parts.own).unwrap_or(&empty);
            let own = settings.get(&name);
            let is_shared = own.is_some_and(|own| own.is_shared)
                || site == Some(name.as_str())
                || !list.parts.is_empty()
                || ["site", "zone"]
                    .iter()
                    .any(|kind| parts.records.last(&format!("{kind}/{name}/")).is_some());
            if is_shared {
                let folder = declared_folder(&name, &parts.own);
                let waiting = own.filter(|_| undeployed.contains(&name)).map(|own| {
                    let mut declared = list.parts.clone();
                    declared.retain(|part| known.contains(&key_of(&folder, part)));
                    SettingsEntries { entries: strictest(&declared, &own.entries), ..own.clone() }
                });
                let next = next_parts(list, waiting.as_ref().or(own), &folder, known, &mut declaration.keys);
                if list.has_old || next != list.parts {
                    declaration.changed.push((name, next));
                }
            }
        }
        declaration
    }

    /// Gives the previews of a site the conditions that they would lose if this node declares `next`.
    async fn keep_for_previews(&self, name: &str, next: &[AccessEntry]) -> Result<(), RecordError> {
        let parts = &self.0.parts;
        let access = self.access(name);
        let mut before = Protection::new(Source::Shared, join(access.stored.shared.parts.clone()));
        for (peer, list) in access.stored.declared.iter().filter(|(peer, _)| **peer != parts.own) {
            before.add(Source::Member(peer.clone()), join(list.parts.clone()));
        }
        let mut after = before.clone();
        let current = access.stored.declared.get(&parts.own).map_or(&[][..], |list| list.parts.as_slice());
        before.add(Source::Settings, join(current.to_vec()));
        after.add(Source::Settings, join(next.to_vec()));
        let of_all = Vec::from_iter(self.access(&format!("{ALL_PREVIEWS}{name}")).distinct.all().cloned());
        let [before, after] = [before, after].map(|site| site.for_preview(&of_all));
        for preview in (parts.readers.previews)(&parts.records, name) {
            let edit = |stored: &StoredHost| {
                let known = join(stored.shared.parts.clone());
                let mut own = known.clone();
                before.keep_for_preview(&after, &mut own, |condition| goes_on(condition, current, next));
                WantedHost { shared: (own != known).then(|| split(&own)), ..WantedHost::default() }
            };
            self.write(&preview, edit).await?;
        }
        Ok(())
    }
}

/// Returns the parts that a folder of this node should have, and adds those of the `settings` to `keys`.
fn next_parts(
    list: &StoredList,
    settings: Option<&SettingsEntries>,
    folder: &str,
    known: &BTreeSet<String>,
    keys: &mut BTreeSet<String>,
) -> Vec<AccessEntry> {
    let mut next = list.parts.clone();
    let Some(settings) = settings else { return next };
    let wanted = declare(&settings.entries);
    next.retain(|part| {
        let key = key_of(folder, part);
        // A zone record can have the entries of the settings in another form.
        let is_replaced = !list.has_record(&key) && has_all_conditions(part, &wanted);
        wanted.contains(part) || !(part.public || known.contains(&key) || is_replaced)
    });
    for part in wanted {
        let key = key_of(folder, &part);
        // The settings and the state are from before the end of this public path.
        let has_ended = part.public && known.contains(&key);
        if !next.contains(&part) && !has_ended {
            next.push(part);
        }
        keys.insert(key);
    }
    next
}

/// Returns whether `others` restrict the path of a part at least as it does.
fn has_all_conditions(part: &AccessEntry, others: &[AccessEntry]) -> bool {
    let has = |test: &dyn Fn(&AccessEntry) -> bool| {
        others.iter().any(|other| other.path == part.path && test(other))
    };
    (!part.login || has(&|other| other.login))
        && (!part.signed || has(&|other| other.signed))
        && (part.forward_auth.is_none() || has(&|other| other.forward_auth.is_some()))
        && (part.password.is_none() || has(&|other| other.password == part.password))
        && (part.allow.is_empty() || has(&|other| other.allow == part.allow))
        && part.deny.iter().all(|network| has(&|other| other.deny.contains(network)))
}

/// Returns whether the networks, the passwords or the signed URLs only take another form, which previews follow.
fn goes_on(condition: Condition, current: &[AccessEntry], next: &[AccessEntry]) -> bool {
    let forms: &[Condition] = match condition {
        Condition::Allow => &[Condition::Allow],
        Condition::Password | Condition::Signed => &[Condition::Password, Condition::Signed],
        Condition::Login | Condition::ForwardAuth | Condition::Deny => return false,
    };
    let has_heir = |old: &AccessEntry| {
        next.iter().any(|new| new.path == old.path && forms.iter().any(|form| form.is_in(new)))
    };
    current.iter().filter(|old| condition.is_in(old)).all(has_heir)
        && next.iter().all(|new| !new.public || current.contains(new))
}
