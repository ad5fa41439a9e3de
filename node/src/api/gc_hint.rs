//! The advice for a `gc` that cannot write.

use pop_api_error::ApiError;
use pop_rpc::ErrorCode;

/// Replaces the hint of an error of the store, because the usual one for a lack of space is to run `pop gc`.
pub(super) fn with_gc_hint(error: ApiError, is_disk_full: bool) -> ApiError {
    if error.0.code != ErrorCode::Storage {
        return error;
    }
    error.with_hint(if is_disk_full {
        "freeing space needs some free space itself; delete other files on the disk or enlarge it, then try again"
    } else {
        "check the disk and its quota, and try again; `pop doctor` shows whether the error lasts"
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_gc_does_not_advise_itself() {
        for (code, is_disk_full, expected) in [
            (ErrorCode::Storage, true, "delete other files on the disk"),
            (ErrorCode::Storage, false, "check the disk and its quota"),
            (ErrorCode::Interrupted, true, "the usual hint"),
        ] {
            let error = ApiError::new(code, "cannot write").with_hint("the usual hint");
            let hint = with_gc_hint(error, is_disk_full).0.hint.unwrap();
            assert!(hint.contains(expected) && !hint.contains("pop gc"), "{hint}");
        }
    }
}
