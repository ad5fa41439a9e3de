//! The account at the authority, which follows the settings.

use instant_acme::{Account, AccountCredentials, NewAccount};
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::cache::AcmeCache;
use super::client::AuthorityClient;
use super::config::AcmeConfig;
use super::order::{OrderError, has_type};

/// The file of an account.
#[derive(Serialize, Deserialize)]
struct StoredAccount {
    #[serde(flatten)]
    credentials: AccountCredentials,
    /// `None` if they are unknown.
    settings: Option<AccountSettings>,
}

/// What the authority has been told.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct AccountSettings {
    contact: Option<String>,
    /// The ID of the key.
    external_account: Option<String>,
}

/// Returns the stored account with the contact of the settings. Creates one if there is none, or if the settings name another
/// external account, to which only a new one can be bound.
pub(super) async fn load_or_create(
    config: &AcmeConfig,
    cache: &AcmeCache,
    client: &AuthorityClient,
) -> Result<Account, OrderError> {
    let builder = || Account::builder_with_http(Box::new(client.clone()));
    let settings = AccountSettings {
        contact: config.contact.as_deref().map(contact_url),
        external_account: config.options.external_account.as_ref().map(|account| account.key_id.clone()),
    };
    let contact = Vec::from_iter(settings.contact.as_deref());
    let store = |credentials, settings| {
        Ok::<_, OrderError>(
            cache.store_account(&serde_json::to_vec(&StoredAccount { credentials, settings })?)?,
        )
    };
    let json = cache.read_account()?;
    let read = || serde_json::from_slice::<StoredAccount>(json.as_deref()?).ok();
    // A key for binding often works only once, so one that is removed from the settings changes nothing.
    let is_rebound = |old: &AccountSettings| {
        settings.external_account.is_some() && old.external_account != settings.external_account
    };
    if json.is_some() && read().is_none() {
        warn!("cached account is invalid; creating a new one");
    }
    if let Some(stored) = read().filter(|stored| !stored.settings.as_ref().is_some_and(is_rebound)) {
        match builder().from_credentials(stored.credentials).await {
            Err(error @ (instant_acme::Error::KeyRejected | instant_acme::Error::Crypto)) => {
                warn!(%error, "the key of the cached account is damaged; creating a new one");
            }
            Err(error) => return Err(error.into()),
            Ok(account) if stored.settings.as_ref().is_some_and(|old| old.contact == settings.contact) => {
                return Ok(account);
            }
            Ok(account) => {
                let known = stored.settings.and_then(|old| old.external_account);
                let told = AccountSettings {
                    external_account: known.or(settings.external_account.clone()),
                    ..settings.clone()
                };
                // A refused address must not stop a renewal.
                match (account.update_contacts(&contact).await, read()) {
                    (Err(error), _) => warn!(%error, "cannot change the contact of the ACME account"),
                    (Ok(()), Some(stored)) => store(stored.credentials, Some(told))?,
                    (Ok(()), None) => {}
                }
                return Ok(account);
            }
        }
    }
    let new = NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
    let external = config.load_external_account()?;
    let (account, credentials) =
        match builder().create(&new, config.directory.clone(), external.as_ref()).await {
            Err(error) if external.is_none() && has_type(&error, "externalAccountRequired") => {
                return Err(OrderError::ExternalAccount);
            }
            created => created?,
        };
    store(credentials, Some(settings.clone()))?;
    Ok(account)
}

/// Returns a contact as a URL. Email addresses get the scheme `mailto:`.
fn contact_url(contact: &str) -> String {
    if contact.contains(':') { contact.to_owned() } else { format!("mailto:{contact}") }
}
