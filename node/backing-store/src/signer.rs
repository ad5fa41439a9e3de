//! Signatures for requests that another client sends to S3, with the credentials of a profile or of the node.

use std::ffi::OsString;

use http::{HeaderMap, Method, Uri};

/// The choices of a zone for its signatures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SignerOptions {
    /// The AWS profile. Without one, the credentials are those that a backing store would use.
    pub profile: Option<String>,
    /// The region, whatever the name of the server is.
    pub region: Option<String>,
}

/// A signer with one identity at S3.
#[derive(Debug)]
pub struct S3Signer {
    #[cfg(feature = "cloud")]
    credentials: object_store::aws::AwsCredentialProvider,
    /// The region for all servers.
    #[cfg(feature = "cloud")]
    fixed_region: Option<String>,
    /// The region for servers whose names have none.
    #[cfg(feature = "cloud")]
    default_region: String,
}

#[cfg(feature = "cloud")]
impl S3Signer {
    /// Reads the environment and the profile. `variable` is the environment for a named profile. Sends no request. Blocks
    /// the thread.
    ///
    /// # Errors
    /// The settings for the identity are invalid, or the profile does not exist.
    pub fn new(options: &SignerOptions, variable: &dyn Fn(&str) -> Option<OsString>) -> Result<Self, String> {
        let builder = match &options.profile {
            Some(name) => {
                let files = crate::aws_profile::ProfileFiles::for_zone(name, variable);
                crate::aws::only_profile(files).map_err(|error| error.to_string())?.with_bucket_name("any")
            }
            None => crate::connect::cloud::s3_builder("any").map_err(|error| error.to_string())?,
        };
        let text = |name: &str| variable(name)?.into_string().ok().filter(|value| !value.is_empty());
        let default_region = builder
            .get_config_value(&object_store::aws::AmazonS3ConfigKey::Region)
            .or_else(|| text("AWS_REGION"))
            .or_else(|| text("AWS_DEFAULT_REGION"))
            .unwrap_or_else(|| "us-east-1".to_owned());
        let credentials = builder.build().map_err(|error| error.to_string())?.credentials().clone();
        Ok(Self { credentials, fixed_region: options.region.clone(), default_region })
    }

    /// Returns the headers that authorize a request without a body. Can wait long for temporary credentials. Cancel safe.
    ///
    /// # Errors
    /// There are no credentials.
    pub async fn sign(&self, method: &Method, url: &Uri) -> Result<HeaderMap, String> {
        let credential = self.credentials.get_credential().await.map_err(|error| error.to_string())?;
        let region = self.fixed_region.as_deref().or_else(|| region_of(url.host()?));
        let region = region.unwrap_or(&self.default_region);
        // The library panics if these do not fit into a header.
        let texts = [credential.token.as_deref().unwrap_or_default(), credential.key_id.as_str(), region];
        if texts.iter().any(|text| text.contains(char::is_control)) {
            return Err("the key, the token or the region has a line break".to_owned());
        }
        let mut request = http::Request::new(object_store::client::HttpRequestBody::empty());
        *request.method_mut() = method.clone();
        *request.uri_mut() = url.clone();
        let authorizer = object_store::aws::AwsAuthorizer::new(&credential, "s3", region);
        authorizer.try_authorize(&mut request, None).map_err(|error| error.to_string())?;
        Ok(request.into_parts().0.headers)
    }
}

#[cfg(not(feature = "cloud"))]
impl S3Signer {
    /// Fails, because buckets need the feature `cloud`.
    ///
    /// # Errors
    /// Always.
    pub fn new(_: &SignerOptions, _: &dyn Fn(&str) -> Option<OsString>) -> Result<Self, String> {
        Err("this program was built without the feature `cloud`".to_owned())
    }

    /// Fails like [`Self::new`]. Cancel safe.
    ///
    /// # Errors
    /// Always.
    pub async fn sign(&self, _: &Method, _: &Uri) -> Result<HeaderMap, String> {
        let refused = Self::new(&SignerOptions::default(), &|_| None).map(|_| HeaderMap::new());
        std::future::ready(refused).await
    }
}

/// Returns the region that the name of a server has or implies.
#[cfg(feature = "cloud")]
fn region_of(host: &str) -> Option<&str> {
    /// The domains whose servers have the region as the label before them.
    const AFTER_REGION: [&str; 8] = [
        ".scw.cloud",
        ".wasabisys.com",
        ".backblazeb2.com",
        ".digitaloceanspaces.com",
        ".your-objectstorage.com",
        ".io.cloud.ovh.net",
        ".perf.cloud.ovh.net",
        ".cloud.ovh.net",
    ];
    if host.ends_with(".r2.cloudflarestorage.com") {
        return Some("auto");
    }
    if let Some(rest) = AFTER_REGION.into_iter().find_map(|domain| host.strip_suffix(domain)) {
        // Wasabi's first region has no label.
        return rest.rsplit('.').next().map(|label| if label == "s3" { "us-east-1" } else { label });
    }
    // Amazon's forms are `s3-eu-west-1.amazonaws.com` and `s3.eu-west-1.…`. Other providers use the second too.
    let with_hyphen = || host.strip_suffix(".amazonaws.com")?.rsplit('.').next()?.strip_prefix("s3-");
    let label = with_hyphen().or_else(|| {
        let rest = host.rsplit_once(".s3.").map(|(_, rest)| rest).or_else(|| host.strip_prefix("s3."))?;
        rest.strip_prefix("dualstack.").unwrap_or(rest).split('.').next()
    })?;
    (label.matches('-').count() >= 2 && label.ends_with(|last: char| last.is_ascii_digit())).then_some(label)
}

#[cfg(test)]
#[cfg(feature = "cloud")]
mod tests {
    use super::*;

    const PROFILES: &str = "[near]\naws_access_key_id = near\naws_secret_access_key = a\nregion = of-profile\n\
        [plain]\naws_access_key_id = plain\naws_secret_access_key = b\n\
        [empty]\nregion = a\n[sso]\nsso_session = a\n";

    /// Returns the `Authorization` for a server, in an environment with other keys, another profile and a region.
    async fn authorization(profile: &str, region: Option<&str>, host: &str) -> Result<String, String> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("credentials");
        std::fs::write(&file, PROFILES).unwrap();
        let options = SignerOptions { profile: Some(profile.to_owned()), region: region.map(str::to_owned) };
        let signer = S3Signer::new(&options, &|name| match name {
            "AWS_SHARED_CREDENTIALS_FILE" => Some(file.clone().into()),
            "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" | "AWS_PROFILE" => Some("other".into()),
            "AWS_REGION" => Some("of-environment".into()),
            _ => None,
        })?;
        let headers = signer.sign(&Method::GET, &format!("https://{host}/a").parse().unwrap()).await?;
        Ok(headers["authorization"].to_str().unwrap().to_owned())
    }

    #[tokio::test]
    async fn the_region_is_that_of_the_zone_the_server_the_profile_or_the_environment() {
        for (profile, region, host, expected) in [
            ("near", Some("of-zone"), "s3.fr-par.scw.cloud", "of-zone"),
            ("near", None, "s3.fr-par.scw.cloud", "fr-par"),
            ("near", None, "s3.example", "of-profile"),
            ("plain", None, "s3.example", "of-environment"),
        ] {
            let header = authorization(profile, region, host).await.unwrap();
            assert!(header.contains(&format!("Credential={profile}/")), "{header}");
            assert!(header.contains(&format!("/{expected}/s3/")), "{header}");
        }
    }

    #[tokio::test]
    async fn no_other_identity_replaces_a_named_profile() {
        for (profile, expected) in [
            ("unknown", "add it there, or correct --s3-profile"),
            ("empty", "has no keys"),
            ("sso", "select another one with --s3-profile"),
        ] {
            let error = authorization(profile, None, "s3.example").await.unwrap_err();
            assert!(error.contains(profile) && error.contains(expected), "{error}");
        }
    }

    #[test]
    fn the_name_of_a_server_can_have_its_region() {
        for (host, region) in [
            ("a.b.s3.eu-west-1.amazonaws.com", Some("eu-west-1")),
            ("s3.dualstack.us-east-2.amazonaws.com", Some("us-east-2")),
            ("a.s3-eu-west-1.amazonaws.com", Some("eu-west-1")),
            ("s3.us-west-004.backblazeb2.com", Some("us-west-004")),
            ("a.s3.fr-par.scw.cloud", Some("fr-par")),
            ("s3.eu-central-2.wasabisys.com", Some("eu-central-2")),
            ("a.s3.wasabisys.com", Some("us-east-1")),
            ("a.nyc3.digitaloceanspaces.com", Some("nyc3")),
            ("fsn1.your-objectstorage.com", Some("fsn1")),
            ("a.s3.gra.io.cloud.ovh.net", Some("gra")),
            ("s3.sbg.perf.cloud.ovh.net", Some("sbg")),
            ("account.eu.r2.cloudflarestorage.com", Some("auto")),
            ("a.s3.amazonaws.com", None),
            ("a.s3-accelerate.amazonaws.com", None),
            ("s3.my-home.example", None),
        ] {
            assert_eq!(region_of(host), region, "{host}");
        }
    }
}
