//! The clients of the storage providers.
//!
//! Credentials come from the environment variables and files that the provider documents: keys, workload identities, or
//! the metadata service of a cloud machine.

use std::path::Path;

use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;

use crate::url::StoragePlace;
use crate::{BackingStoreUrl, Error};

/// Creates the client for the bucket or folder of a URL. Does not send requests.
pub(crate) fn connect(url: &BackingStoreUrl) -> Result<Box<dyn ObjectStore>, Error> {
    let store = match &url.place {
        StoragePlace::Folder(path) => folder(url, path),
        #[cfg(feature = "cloud")]
        StoragePlace::S3(bucket) => cloud::s3(bucket).map_err(|error| setup(url, &*error)),
        #[cfg(feature = "cloud")]
        StoragePlace::GoogleCloud(bucket) => cloud::google(bucket).map_err(|error| setup(url, &error)),
        #[cfg(feature = "cloud")]
        StoragePlace::Azure(container) => cloud::azure(container).map_err(|error| setup(url, &error)),
        #[cfg(not(feature = "cloud"))]
        StoragePlace::S3(_) | StoragePlace::GoogleCloud(_) | StoragePlace::Azure(_) => {
            let reason = "this program was built without the feature `cloud`".to_owned();
            Err(Error::Setup { url: url.clone(), reason })
        }
    };
    let store = store?;
    Ok(if url.prefix.as_ref().is_empty() {
        store
    } else {
        Box::new(PrefixStore::new(store, url.prefix.clone()))
    })
}

/// Opens a folder as a backing store. It must exist, so that a volume that is not mounted does not look like an empty
/// one.
fn folder(url: &BackingStoreUrl, path: &Path) -> Result<Box<dyn ObjectStore>, Error> {
    if !path.is_dir() {
        return Err(Error::MissingFolder { url: url.clone() });
    }
    let store = LocalFileSystem::new_with_prefix(path).map_err(|error| setup(url, &error))?;
    Ok(Box::new(store.with_fsync(true).with_automatic_cleanup(true)))
}

/// Returns the error for a storage client that cannot be created.
fn setup(url: &BackingStoreUrl, error: &dyn std::error::Error) -> Error {
    Error::Setup { url: url.clone(), reason: error.to_string() }
}

#[cfg(feature = "cloud")]
pub(crate) mod cloud {
    use std::time::Duration;

    use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
    use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
    use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
    use object_store::{BackoffConfig, ClientConfigKey, ObjectStore, Result, RetryConfig};

    use crate::aws::with_profile;
    use crate::aws_profile::ProfileFiles;

    /// The settings of the HTTP clients. The timeout covers a whole request. Up to 64 MiB are sent at the same time, as
    /// parts of large roots or as small roots, which takes 18 minutes at 0.5 Mbit/s. Requests other than for writing have
    /// shorter limits in `bucket`. Plain HTTP is used only if the operator sets such an endpoint, and the signatures of
    /// requests do not reveal keys.
    const CLIENT: [(ClientConfigKey, &str); 3] = [
        (ClientConfigKey::Timeout, "1200 seconds"),
        (ClientConfigKey::ConnectTimeout, "10 seconds"),
        (ClientConfigKey::AllowHttp, "true"),
    ];

    /// Returns the settings for repeating failed requests. If half of all requests fail, one in a million still fails
    /// after 20 attempts.
    fn retries() -> RetryConfig {
        RetryConfig {
            backoff: BackoffConfig {
                init_backoff: Duration::from_millis(50),
                max_backoff: Duration::from_secs(10),
                base: 2.0,
            },
            max_retries: 20,
            retry_timeout: Duration::from_secs(180),
        }
    }

    /// Creates the client for a bucket of S3 or a compatible server.
    pub(super) fn s3(bucket: &str) -> Result<Box<dyn ObjectStore>, Box<dyn std::error::Error>> {
        Ok(Box::new(s3_builder(bucket)?.build()?))
    }

    /// Returns the settings for that client, from the environment and the profile.
    pub(crate) fn s3_builder(bucket: &str) -> Result<AmazonS3Builder, Box<dyn std::error::Error>> {
        // Deleting objects one by one works with all compatible servers, and costs nothing.
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_retry(retries())
            .with_http_connector(crate::region::RegionConnector)
            .with_disable_bulk_delete(true);
        for (key, value) in CLIENT {
            builder = builder.with_config(AmazonS3ConfigKey::Client(key), value);
        }
        let files = ProfileFiles::new(&|name| std::env::var_os(name));
        Ok(with_profile(builder, files)?)
    }

    /// Creates the client for a bucket of Google Cloud Storage.
    pub(super) fn google(bucket: &str) -> Result<Box<dyn ObjectStore>> {
        let builder = GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket).with_retry(retries());
        let builder = CLIENT
            .into_iter()
            .fold(builder, |builder, (key, value)| builder.with_config(GoogleConfigKey::Client(key), value));
        Ok(Box::new(builder.build()?))
    }

    /// Creates the client for a container of Azure Blob Storage.
    pub(super) fn azure(container: &str) -> Result<Box<dyn ObjectStore>> {
        let builder = MicrosoftAzureBuilder::from_env().with_container_name(container).with_retry(retries());
        let builder = CLIENT
            .into_iter()
            .fold(builder, |builder, (key, value)| builder.with_config(AzureConfigKey::Client(key), value));
        Ok(Box::new(builder.build()?))
    }
}
