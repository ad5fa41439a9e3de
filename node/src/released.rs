//! Released forms that the node does not use, as adapters.

use pop_rpc::Diagnosis;

use crate::checks::{ExtraFacts, Facts, evaluate};
use crate::role::Role;

/// Checks the facts about a node, and returns the result of each check.
pub fn diagnose(facts: &Facts) -> Diagnosis {
    evaluate(facts, Role::default(), ExtraFacts::default())
}

#[cfg(test)]
mod tests {
    use pop_rpc::CheckStatus;

    use super::*;
    use crate::checks::Reach;
    use crate::checks::tests::lonely_node;

    #[test]
    fn facts_alone_describe_a_node_that_needs_peers_and_open_ports() {
        let findings = diagnose(&lonely_node(Reach::Network)).findings;
        let errors = findings.iter().filter(|finding| finding.status == CheckStatus::Error);
        assert_eq!(errors.map(|finding| finding.check.as_str()).collect::<Vec<_>>(), ["ports", "peers"]);
    }
}
