//! The reasons of refusals for which the released protocol has no code, read from their fixed texts.
//!
//! A new code would make released clients take such a refusal for a final one.

use pop_wire::Reason;
use pop_wire::transfer::RefusalCode;

/// Returns whether a provider says that a file which it has added in place has changed.
pub(crate) fn is_changed_file(code: RefusalCode, why: &Reason) -> bool {
    code == RefusalCode::NotHere && why.as_str().starts_with("the file ")
}
