//! The keys of rows in the database: the length of the table's name, the name, and the key in the table.

/// Returns the key of a row in the database.
pub(super) fn row_key(table: &str, key: &[u8]) -> Vec<u8> {
    let table_len = u8::try_from(table.len()).unwrap_or(u8::MAX);
    [&[table_len], table.as_bytes(), key].concat()
}

/// Returns the name of the table in a key of the database, or `None` if the row is in no table.
pub(super) fn table_of(key: &[u8]) -> Option<&[u8]> {
    key.split_first().and_then(|(len, rest)| rest.get(..usize::from(*len)))
}
