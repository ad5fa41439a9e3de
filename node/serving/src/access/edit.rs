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
    /// Changes a list.
    ///
    /// # Errors
    /// The result would be invalid, or there is nothing to remove. The list is then unchanged.
    pub fn apply(self, entries: &mut Vec<AccessEntry>, mut entry: AccessEntry) -> Result<(), Error> {
        let known = entries.iter().position(|other| other.path == entry.path);
        let invalid = |why| Error::new(ErrorCode::Usage, why).with_hint("the entries are unchanged");
        if self == Self::Remove {
            let missing = Error::new(ErrorCode::NotFound, format!("there is no entry for {:?}", entry.path));
            entries.remove(known.ok_or(missing.with_hint("`pop access list` shows the entries"))?);
            return Ok(());
        }
        AccessRule::parse(entry.clone()).map_err(invalid)?;
        let Some(old) = known.and_then(|index| entries.get_mut(index)) else {
            if entries.len() >= MAX_ENTRIES {
                return Err(invalid(format!("a host can have at most {MAX_ENTRIES} entries")));
            }
            entries.push(entry);
            return Ok(());
        };
        if self == Self::Add {
            entry.login |= old.login;
            entry.public |= old.public;
            entry.rate = entry.rate.or(old.rate.clone());
            entry.forward_auth = entry.forward_auth.or(old.forward_auth.clone());
            for (new, old) in [(&mut entry.allow, &old.allow), (&mut entry.deny, &old.deny)] {
                new.retain(|item| !old.contains(item));
                new.splice(..0, old.iter().cloned());
            }
            let hint = format!("{} has the options {old}; --replace drops them", old.path);
            AccessRule::parse(entry.clone()).map_err(|why| invalid(why).with_hint(hint))?;
        }
        *old = entry;
        Ok(())
    }
}
