//! The reasons of refusals for which released providers have no code, read from their fixed texts.

use pop_wire::Reason;
use pop_wire::transfer::RefusalCode;

/// Returns the code that a current provider sends for this refusal.
pub(crate) fn refusal_code(code: RefusalCode, why: &Reason) -> RefusalCode {
    if code == RefusalCode::NotHere && why.as_str().starts_with("the file ") {
        RefusalCode::FileChanged
    } else {
        code
    }
}
