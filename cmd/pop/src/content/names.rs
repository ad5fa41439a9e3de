//! The names of stored roots, which text output shows beside their CIDs.

use std::collections::HashMap;

use pop_rpc::{CidText, Client, NoParams};

use crate::output::{Output, printable};

/// Maximum number of names that are shown for a root.
const MAX_NAMES: usize = 5;

/// The names of the entries of each stored root.
#[derive(Default)]
pub(crate) struct RootNames(HashMap<CidText, String>);

impl RootNames {
    /// Asks the daemon for the names, unless the output is JSON. After an error, the CIDs are shown alone.
    pub(crate) async fn load(client: &Client, output: Output) -> Self {
        if output.json {
            return Self::default();
        }
        let roots = client.list(NoParams {}).await.unwrap_or_default();
        Self(
            roots
                .iter()
                .map(|root| (root.root, join_names(root.keys.iter().map(|key| printable(key)))))
                .collect(),
        )
    }

    /// Returns the names of a root, or an empty string if there are none.
    pub(crate) fn of(&self, root: &CidText) -> String {
        self.0.get(root).cloned().unwrap_or_default()
    }

    /// Returns a table row with the names of a root, if there are any.
    pub(super) fn row(&self, root: &CidText) -> Option<(&'static str, String)> {
        Some(("name", self.of(root))).filter(|(_, names)| !names.is_empty())
    }
}

/// Formats the first names, and the number of further ones.
pub(super) fn join_names(names: impl ExactSizeIterator<Item = String>) -> String {
    let more = names.len().saturating_sub(MAX_NAMES);
    let text = names.take(MAX_NAMES).collect::<Vec<_>>().join(", ");
    if more > 0 { format!("{text} and {more} more") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_beyond_the_limit_are_counted() {
        let text = |count: usize| join_names((0..count).map(|key| key.to_string()));
        assert_eq!([0, 5, 1000].map(text), ["", "0, 1, 2, 3, 4", "0, 1, 2, 3, 4 and 995 more"]);
    }
}
