//! The reader for the files that people type: settings, lists, tokens, passphrases and keys.
