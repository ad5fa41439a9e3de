//! Released forms that the node does not use, as adapters.

use pop_rpc::{CheckStatus, Finding};

use crate::backing_store::BackedContent;
use crate::backing_store::advice::BackingFacts;

impl BackedContent {
    /// Replaces the general advice in the finding of `pop doctor` about the backing store, if the cause is known.
    pub fn correct_finding(&self, findings: &mut [Finding]) {
        let status = self.status();
        if let Some(finding) = findings.iter_mut().find(|finding| finding.check == "backing") {
            correct(finding, BackingFacts::of(self), &status.url, status.restoring);
        }
    }
}

fn correct(finding: &mut Finding, facts: BackingFacts, url: &str, restoring: u64) {
    if finding.status == CheckStatus::Error && facts.is_region_wrong {
        finding.next_step = Some(facts.next_step().to_owned());
    } else if finding.status == CheckStatus::Ok
        && restoring == 0
        && let Some(warning) = facts.read_only_warning(url)
    {
        *finding = warning;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_gets_the_advice_for_a_known_cause() {
        let wrong_region = BackingFacts { is_region_wrong: true, ..BackingFacts::default() };
        let backup = BackingFacts { is_read_only: true, ..BackingFacts::default() };
        for (status, facts, restoring, expected) in [
            (CheckStatus::Error, wrong_region, 0, "set that region"),
            (CheckStatus::Error, backup, 0, "general"),
            (CheckStatus::Ok, backup, 0, "set `backing_store`"),
            (CheckStatus::Ok, backup, 1, "general"),
        ] {
            let next_step = Some("general".to_owned());
            let mut finding =
                Finding { check: "backing".to_owned(), status, message: String::new(), next_step };
            correct(&mut finding, facts, "s3://bucket", restoring);
            assert!(finding.next_step.as_ref().unwrap().starts_with(expected), "{finding:?}");
        }
    }
}
