//! Tests of profiles. They send no requests.

use std::fs;

use tempfile::TempDir;

use super::*;

const KEYS: &str = "aws_access_key_id = id\naws_secret_access_key = hidden";
/// Nothing listens on this port.
const NOWHERE: &str = "http://127.0.0.1:1";

/// A home folder with the files of the AWS command line.
struct Home(TempDir);

impl Home {
    fn new(config: &str) -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        fs::create_dir(home.0.path().join(".aws")).unwrap();
        home.write("config", config);
        home
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.0.path().join(".aws").join(file), text).unwrap();
    }

    /// Applies the profile with this name, or the default one, to settings from the environment.
    fn apply(&self, name: &str, environment: &[(Key, &str)]) -> Result<AmazonS3Builder, ProfileError> {
        let files = ProfileFiles::new(&|variable| match variable {
            "HOME" => Some(self.0.path().into()),
            "AWS_PROFILE" => Some(name.into()),
            _ => None,
        });
        let builder = AmazonS3Builder::new().with_bucket_name("pins").with_metadata_endpoint(NOWHERE);
        let builder =
            environment.iter().fold(builder, |builder, (key, value)| builder.with_config(*key, *value));
        with_profile(builder, files)
    }
}

async fn keys(store: &object_store::aws::AmazonS3) -> (String, Option<String>) {
    let keys = store.credentials().get_credential().await.unwrap();
    (keys.key_id.clone(), keys.token.clone())
}

#[test]
fn a_profile_that_cannot_be_followed_is_refused_by_name() {
    let rows = [
        ("role_arn = arn:aws:iam::1:role/a\nsource_profile = b".to_owned(), "role_arn"),
        (format!("role_arn = arn:aws:iam::1:role/a\n{KEYS}"), "role_arn"),
        ("sso_session = a\nsso_account_id = 1".to_owned(), "sso_session"),
        ("credential_process = /bin/keys".to_owned(), "credential_process"),
        ("login_session = a".to_owned(), "login_session"),
        ("web_identity_token_file = /token".to_owned(), "web_identity_token_file"),
        ("access_key = id\nsecret_key = hidden".to_owned(), "access_key"),
        ("aws_access_key_id = id".to_owned(), "has no aws_secret_access_key"),
        ("aws_access_key_id =\naws_secret_access_key =".to_owned(), "has no aws_access_key_id"),
        ("aws_secret_access_key hidden".to_owned(), "line 2 of"),
        (format!("{KEYS}\nendpoint_url = s3.example"), "endpoint_url"),
        (format!("{KEYS}\nservices = r2"), "[services r2]"),
    ];
    for (settings, expected) in rows {
        for (section, name) in [("default", ""), ("profile cdn", "cdn")] {
            let error =
                Home::new(&format!("[{section}]\n{settings}")).apply(name, &[]).unwrap_err().to_string();
            let is_named = error.contains(if name.is_empty() { "\"default\"" } else { "\"cdn\"" });
            assert!(is_named && error.contains(expected) && !error.contains("hidden"), "{settings}: {error}");
        }
    }
}

#[test]
fn a_selected_profile_must_exist_and_be_readable() {
    let home = Home::new(&format!("[profile cdn]\n{KEYS}"));
    for environment in [&[][..], &[(Key::AccessKeyId, "other")]] {
        let error = home.apply("cnd", environment).unwrap_err().to_string();
        assert!(error.contains("\"cnd\" is not in ") && error.contains(".aws/credentials"), "{error}");
    }
    assert!(home.apply("", &[]).is_ok(), "without a profile, the machine's identity is used");
    fs::create_dir(home.0.path().join(".aws/credentials")).unwrap();
    for name in ["cdn", ""] {
        assert!(matches!(home.apply(name, &[]), Err(ProfileError::Unreadable { .. })), "{name}");
    }
    assert!(home.apply("", &[(Key::AccessKeyId, "other")]).is_ok());
}

#[test]
fn half_an_identity_in_the_environment_is_refused() {
    let home = Home::new("[default]\nregion = a\noutput = json");
    for key in [Key::WebIdentityTokenFile, Key::ContainerCredentialsFullUri] {
        assert!(matches!(home.apply("", &[(key, NOWHERE)]), Err(ProfileError::Incomplete { .. })), "{key:?}");
    }
    assert!(home.apply("", &[(Key::WebIdentityTokenFile, "/token"), (Key::RoleArn, "a")]).is_ok());
}

#[test]
fn the_endpoint_and_the_role_come_from_the_profile() {
    let rows = [
        ("endpoint_url = http://a", Key::Endpoint, Some("http://a")),
        ("endpoint_url = http://a\ns3 =\n  endpoint_url = http://b", Key::Endpoint, Some("http://b")),
        ("services = r2\n[services r2]\ns3 =\n  endpoint_url = http://c", Key::Endpoint, Some("http://c")),
        ("sts =\n  endpoint_url = http://a", Key::Endpoint, None),
        ("endpoint_url = http://a\nignore_configured_endpoint_urls = true", Key::Endpoint, None),
        ("role_arn = a\nweb_identity_token_file = /token", Key::RoleArn, Some("a")),
    ];
    for (settings, key, expected) in rows {
        let builder = Home::new(&format!("[default]\n{settings}")).apply("", &[]).unwrap();
        assert_eq!(builder.get_config_value(&key).as_deref(), expected, "{settings}");
    }
}

#[tokio::test]
async fn the_environment_takes_precedence_over_the_profile() {
    let home = Home::new("[default]\nregion = b\nendpoint_url = http://b\nsso_session = b");
    let environment = [
        (Key::Region, "a"),
        (Key::Endpoint, NOWHERE),
        (Key::AccessKeyId, "other"),
        (Key::SecretAccessKey, "s"),
    ];
    let builder = home.apply("", &environment).unwrap();
    for (key, value) in environment {
        assert_eq!(builder.get_config_value(&key).unwrap(), value);
    }
    assert_eq!(keys(&builder.build().unwrap()).await.0, "other");
}

#[tokio::test]
async fn a_selected_profile_takes_precedence_over_the_identity_of_the_container() {
    let home = Home::new(&format!("[profile cdn]\n{KEYS}\nendpoint_url = {NOWHERE}"));
    let container =
        [(Key::ContainerCredentialsFullUri, NOWHERE), (Key::ContainerAuthorizationTokenFile, "/none")];
    assert_eq!(keys(&home.apply("cdn", &container).unwrap().build().unwrap()).await.0, "id");
}

#[tokio::test(start_paused = true)]
async fn replaced_session_tokens_are_read_again() {
    let home = Home::new(&format!("[default]\nendpoint_url = {NOWHERE}\naws_session_token = unrelated"));
    home.write("credentials", &format!("[default]\n{KEYS}\naws_session_token = one"));
    let store = home.apply("", &[]).unwrap().build().unwrap();
    assert_eq!(keys(&store).await.1.unwrap(), "one");
    let rows = [
        (format!("[default]\n{KEYS}\naws_session_token = two"), Some("two")),
        // The file is being written.
        (String::new(), Some("two")),
        (format!("[default]\n{KEYS}"), None),
    ];
    for (text, token) in rows {
        home.write("credentials", &text);
        tokio::time::advance(READ_INTERVAL).await;
        assert_eq!(keys(&store).await, ("id".to_owned(), token.map(str::to_owned)), "{text}");
    }
}
