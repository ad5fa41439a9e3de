//! Sites: host names with a history of deployed roots.
