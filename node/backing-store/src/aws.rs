//! The region, endpoint and identity for S3, from the environment and a profile.
//!
//! The client uses the identity of the machine if it is given no other. So settings that ask for another identity, but
//! cannot be followed, are errors here.

use std::sync::Arc;
use std::time::Duration;

use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::aws_profile::{KEY_ID, Profile, ProfileError, ProfileFiles, SECRET_KEY, SESSION_TOKEN};

/// How long the keys of a profile are used before its files are read again.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// Parts of the names of settings that have to do with an identity, also if they are misspelt.
const IDENTITY_WORDS: [&str; 10] =
    ["key", "secret", "token", "role", "sso", "credential", "source_profile", "login", "mfa", "external_id"];

/// The identity that a profile asks for.
enum ProfileIdentity {
    None,
    Keys(AwsCredential),
    /// A role that is assumed with the token in a file.
    WebIdentity {
        role: String,
        token_file: String,
    },
}

/// Adds the settings of a profile to those from the environment, which take precedence.
pub(crate) fn with_profile(
    mut builder: AmazonS3Builder,
    files: ProfileFiles,
) -> Result<AmazonS3Builder, ProfileError> {
    let has_keys = is_set(&builder, Key::AccessKeyId) || is_set(&builder, Key::SecretAccessKey);
    let of_workload =
        [Key::WebIdentityTokenFile, Key::ContainerCredentialsRelativeUri, Key::ContainerCredentialsFullUri];
    let has_workload_identity = of_workload.into_iter().any(|key| is_set(&builder, key));
    let is_identity_used = !has_keys && (files.is_selected() || !has_workload_identity);
    let profile = match files.read() {
        Err(error @ ProfileError::Unreadable { .. }) if !is_identity_used && !files.is_selected() => {
            tracing::warn!(%error, "the default AWS profile is ignored");
            Profile::default()
        }
        profile => profile?,
    };
    if let Some(region) = profile.get("region").filter(|_| !is_set(&builder, Key::Region)) {
        builder = builder.with_region(region);
    }
    if !is_set(&builder, Key::Endpoint)
        && !is_set(&builder, Key::S3Endpoint)
        && let Some(url) = endpoint(&profile).map_err(|reason| files.unusable(reason))?
    {
        builder = builder.with_endpoint(url);
    }
    let identity =
        if is_identity_used { identity(&profile, files.selector()) } else { Ok(ProfileIdentity::None) };
    match identity.map_err(|reason| files.unusable(reason))? {
        ProfileIdentity::Keys(keys) => {
            let last =
                Mutex::new(LastKeys { keys: Arc::new(keys), read_at: Instant::now(), is_stale: false });
            Ok(builder.with_credentials(Arc::new(ProfileKeys { files, last })))
        }
        ProfileIdentity::WebIdentity { role, token_file } => {
            if let Some(name) = profile.get("role_session_name") {
                builder = builder.with_config(Key::RoleSessionName, name);
            }
            Ok(builder.with_config(Key::RoleArn, role).with_config(Key::WebIdentityTokenFile, token_file))
        }
        ProfileIdentity::None if has_keys => Ok(builder),
        ProfileIdentity::None => check_workload_identity(&builder).map(|()| builder),
    }
}

/// Returns the settings of a zone's profile alone. It must have an identity, because that of the machine may allow more.
pub(crate) fn only_profile(files: ProfileFiles) -> Result<AmazonS3Builder, ProfileError> {
    match identity(&files.read()?, files.selector()).map_err(|reason| files.unusable(reason))? {
        ProfileIdentity::None => {
            Err(files.unusable(format!("has no keys: give it {KEY_ID} and {SECRET_KEY}")))
        }
        ProfileIdentity::Keys(_) | ProfileIdentity::WebIdentity { .. } => {
            with_profile(AmazonS3Builder::new(), files)
        }
    }
}

fn is_set(builder: &AmazonS3Builder, key: Key) -> bool {
    builder.get_config_value(&key).is_some()
}

/// Checks that the variables for the identity of a pod or container are complete.
fn check_workload_identity(builder: &AmazonS3Builder) -> Result<(), ProfileError> {
    let has = |key| is_set(builder, key);
    if has(Key::WebIdentityTokenFile) {
        let error = ProfileError::Incomplete { set: "AWS_WEB_IDENTITY_TOKEN_FILE", missing: "AWS_ROLE_ARN" };
        return if has(Key::RoleArn) { Ok(()) } else { Err(error) };
    }
    if has(Key::ContainerCredentialsFullUri)
        && !has(Key::ContainerAuthorizationTokenFile)
        && !has(Key::ContainerCredentialsRelativeUri)
    {
        let (set, missing) = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        return Err(ProfileError::Incomplete { set, missing });
    }
    Ok(())
}

/// Returns the URL of the server that a profile names, or the reason why it is invalid.
fn endpoint(profile: &Profile) -> Result<Option<&str>, String> {
    if profile.get("ignore_configured_endpoint_urls").is_some_and(|value| value.eq_ignore_ascii_case("true"))
    {
        return Ok(None);
    }
    match profile.get("s3.endpoint_url").or_else(|| profile.get("endpoint_url")) {
        Some(url) if !url.starts_with("https://") && !url.starts_with("http://") => {
            Err("has an invalid endpoint_url: write it like https://s3.example.org".to_owned())
        }
        url => Ok(url),
    }
}

/// Returns the identity of a profile, or the reason why it cannot be used. `selector` chooses another profile.
fn identity(profile: &Profile, selector: &str) -> Result<ProfileIdentity, String> {
    let get = |name: &str| profile.get(name).map(str::to_owned);
    let unsupported = |name: &str| {
        format!(
            "has the setting {name}, which is not supported: give it {KEY_ID} and {SECRET_KEY}, or select another one with {selector}"
        )
    };
    if let (Some(role), Some(token_file)) = (get("role_arn"), get("web_identity_token_file")) {
        return Ok(ProfileIdentity::WebIdentity { role, token_file });
    }
    // With these, the keys of the profile are not those of its identity.
    let indirect = ["role_arn", "sso_session", "sso_start_url", "sso_role_name"];
    if let Some(name) = indirect.into_iter().find(|name| profile.get(name).is_some()) {
        return Err(unsupported(name));
    }
    match (get(KEY_ID), get(SECRET_KEY)) {
        (Some(key_id), Some(secret_key)) => {
            Ok(ProfileIdentity::Keys(AwsCredential { key_id, secret_key, token: get(SESSION_TOKEN) }))
        }
        (Some(_), None) => Err(format!("has no {SECRET_KEY}")),
        (None, _) if profile.settings.contains_key(SECRET_KEY) || profile.settings.contains_key(KEY_ID) => {
            Err(format!("has no {KEY_ID}"))
        }
        (None, _) => {
            let is_for_identity = |name: &&String| IDENTITY_WORDS.iter().any(|word| name.contains(word));
            match (profile.settings.keys().find(is_for_identity), &profile.invalid_line) {
                (Some(name), _) => Err(unsupported(name)),
                (None, Some(line)) => Err(format!("has no keys, and {line} is not like `name = value`")),
                (None, None) => Ok(ProfileIdentity::None),
            }
        }
    }
}

/// The keys of a profile. They are read again, because other programs replace session tokens before they expire.
#[derive(Debug)]
struct ProfileKeys {
    files: ProfileFiles,
    last: Mutex<LastKeys>,
}

/// The keys that a profile had when it last had some.
#[derive(Debug)]
struct LastKeys {
    keys: Arc<AwsCredential>,
    read_at: Instant,
    /// Whether the last reading has failed, which is logged only once.
    is_stale: bool,
}

impl ProfileKeys {
    /// Returns whether the caller must read the files. Other requests use the last keys in the meantime.
    fn begin_reading(&self) -> bool {
        let mut last = self.last.lock();
        let is_due = last.read_at.elapsed() >= READ_INTERVAL;
        if is_due {
            last.read_at = Instant::now();
        }
        is_due
    }
}

#[async_trait::async_trait]
impl CredentialProvider for ProfileKeys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        if self.begin_reading() {
            let files = self.files.clone();
            let read = tokio::task::spawn_blocking(move || read_keys(&files)).await?;
            let mut last = self.last.lock();
            let was_stale = std::mem::replace(&mut last.is_stale, read.is_err());
            match read {
                Ok(keys) => last.keys = Arc::new(keys),
                Err(_) if was_stale => {}
                Err(error) => tracing::warn!(%error, "cannot read the AWS keys again; using the last ones"),
            }
        }
        Ok(Arc::clone(&self.last.lock().keys))
    }
}

fn read_keys(files: &ProfileFiles) -> Result<AwsCredential, ProfileError> {
    match identity(&files.read()?, files.selector()).map_err(|reason| files.unusable(reason))? {
        ProfileIdentity::Keys(keys) => Ok(keys),
        ProfileIdentity::None | ProfileIdentity::WebIdentity { .. } => {
            Err(files.unusable("has no keys".to_owned()))
        }
    }
}

#[cfg(test)]
mod tests;
