//! Signatures for requests that another client sends to S3, with the credentials that a backing store would use.

use http::{HeaderMap, Method, Uri};

/// A signer with the identity of this node at S3.
#[derive(Debug)]
pub struct S3Signer {
    #[cfg(feature = "cloud")]
    credentials: object_store::aws::AwsCredentialProvider,
    /// The region for servers whose names have none.
    #[cfg(feature = "cloud")]
    region: String,
}

#[cfg(feature = "cloud")]
impl S3Signer {
    /// Reads the environment and the profile. Sends no request. Blocks the thread.
    ///
    /// # Errors
    /// The settings for the identity are invalid.
    pub fn new() -> Result<Self, String> {
        let builder = crate::connect::cloud::s3_builder("any").map_err(|error| error.to_string())?;
        let region = builder.get_config_value(&object_store::aws::AmazonS3ConfigKey::Region);
        let credentials = builder.build().map_err(|error| error.to_string())?.credentials().clone();
        Ok(Self { credentials, region: region.unwrap_or_else(|| "us-east-1".to_owned()) })
    }

    /// Returns the headers that authorize a request without a body. Can wait long for temporary credentials. Cancel safe.
    ///
    /// # Errors
    /// There are no credentials.
    pub async fn sign(&self, method: &Method, url: &Uri) -> Result<HeaderMap, String> {
        let credential = self.credentials.get_credential().await.map_err(|error| error.to_string())?;
        // The library panics if these do not fit into a header.
        if credential
            .token
            .iter()
            .chain([&credential.key_id, &self.region])
            .any(|text| text.contains(char::is_control))
        {
            return Err("the key, the token or the region has a line break".to_owned());
        }
        let mut request = http::Request::new(object_store::client::HttpRequestBody::empty());
        *request.method_mut() = method.clone();
        *request.uri_mut() = url.clone();
        let region = url.host().and_then(region_of).unwrap_or(&self.region);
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
    pub fn new() -> Result<Self, String> {
        Err("this program was built without the feature `cloud`".to_owned())
    }

    /// Fails like [`Self::new`]. Cancel safe.
    ///
    /// # Errors
    /// Always.
    pub async fn sign(&self, _: &Method, _: &Uri) -> Result<HeaderMap, String> {
        std::future::ready(Self::new().map(|_| HeaderMap::new())).await
    }
}

/// Returns the region in a name such as `bucket.s3.eu-west-1.amazonaws.com`, a form that other providers use too.
#[cfg(feature = "cloud")]
fn region_of(host: &str) -> Option<&str> {
    let rest = host.rsplit_once(".s3.").map(|(_, rest)| rest).or_else(|| host.strip_prefix("s3."))?;
    let label = rest.strip_prefix("dualstack.").unwrap_or(rest).split('.').next()?;
    (label.matches('-').count() >= 2 && label.ends_with(|last: char| last.is_ascii_digit())).then_some(label)
}

#[cfg(all(test, feature = "cloud"))]
mod tests {
    #[test]
    fn the_name_of_a_server_can_have_its_region() {
        for (host, region) in [
            ("a.b.s3.eu-west-1.amazonaws.com", Some("eu-west-1")),
            ("s3.dualstack.us-east-2.amazonaws.com", Some("us-east-2")),
            ("s3.us-west-004.backblazeb2.com", Some("us-west-004")),
            ("a.s3.amazonaws.com", None),
            ("s3.my-home.example", None),
        ] {
            assert_eq!(super::region_of(host), region);
        }
    }
}
