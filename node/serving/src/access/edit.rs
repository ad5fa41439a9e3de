//! The changes that commands make to a list of entries.

use pop_rpc::{AccessEntry, Error, ErrorCode};

use super::{AccessRule, MAX_ENTRIES};

/// What a command does with the entry for a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessEdit {
    /// It adds options and networks, so that a new rate does not end a login.
    Add,
    /// It replaces all options.
    Replace,
    /// It removes the entry.
    Remove,
}

impl AccessEdit {
    /// Changes all entries of a list that have the path.
    ///
    /// # Errors
    /// The result would be invalid, or there is nothing to remove. The list is then unchanged.
    pub fn apply(self, entries: &mut Vec<AccessEntry>, entry: AccessEntry) -> Result<(), Error> {
        let path = entry.path.clone();
        let known = entries.iter().position(|other| other.path == path);
        if self != Self::Remove {
            AccessRule::parse(entry.clone()).map_err(invalid)?;
        }
        let next = match (self, known) {
            (Self::Remove, None) => {
                let missing = Error::new(ErrorCode::NotFound, format!("there is no entry for {path:?}"));
                return Err(missing.with_hint("`pop access list` shows the entries"));
            }
            (Self::Remove, Some(_)) => Vec::new(),
            (Self::Add | Self::Replace, None) if entries.len() >= MAX_ENTRIES => {
                return Err(invalid(format!("a host can have at most {MAX_ENTRIES} entries")));
            }
            (Self::Add, Some(_)) => entries
                .iter()
                .filter(|old| old.path == path)
                .map(|old| merge(old, entry.clone()))
                .collect::<Result<_, _>>()?,
            (Self::Add | Self::Replace, _) => vec![entry],
        };
        entries.retain(|old| old.path != path);
        let at = known.unwrap_or(entries.len());
        entries.splice(at..at, next);
        entries.dedup();
        Ok(())
    }
}

fn merge(old: &AccessEntry, mut entry: AccessEntry) -> Result<AccessEntry, Error> {
    entry.login |= old.login;
    entry.public |= old.public;
    entry.rate = entry.rate.or(old.rate.clone());
    entry.forward_auth = entry.forward_auth.or(old.forward_auth.clone());
    for (new, old) in [(&mut entry.allow, &old.allow), (&mut entry.deny, &old.deny)] {
        new.retain(|item| !old.contains(item));
        new.splice(..0, old.iter().cloned());
    }
    let hint = format!("{} has the options {old}; --replace drops them", old.path);
    Ok(AccessRule::parse(entry).map_err(|why| invalid(why).with_hint(hint))?.entry)
}

fn invalid(why: String) -> Error {
    Error::new(ErrorCode::Usage, why).with_hint("the entries are unchanged")
}
