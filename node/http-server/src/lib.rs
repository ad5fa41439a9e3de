//! What the HTTP servers of a node share: the accept loop, bearer tokens, and certificates from files.
//!
//! This crate offers nothing to other programs.

mod bearer;
mod idle;
mod server;
#[cfg(feature = "tls")]
mod tls;

/// Items for the other crates of this workspace. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::bearer::{bearer_token, is_same_token};
    pub use crate::server::{Listener, Server};
    #[cfg(feature = "tls")]
    pub use crate::tls::{
        CIPHER_SUITES, Certificate, CertificateFault, CertificateFiles, CertificateStore, MAX_FILE, PemFile,
        TlsError, crypto_provider, http1_config, invalid_content, server_config, tls_from_files,
    };
}
