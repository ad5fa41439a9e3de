//! The HTTP client for S3, which keeps the region that a bucket names when it is asked in another one.
//!
//! S3 names it in a header, but the errors of the storage client have only the bodies of failed requests.

use async_trait::async_trait;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};

use crate::error::WrongRegion;

/// The factory of a [`RegionClient`].
#[derive(Debug)]
pub(crate) struct RegionConnector;

/// A client that turns a redirect to another region into an error with that region.
#[derive(Debug)]
struct RegionClient(HttpClient);

impl HttpConnector for RegionConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(RegionClient(ReqwestConnector::default().connect(options)?)))
    }
}

#[async_trait]
impl HttpService for RegionClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.0.execute(request).await?;
        let region = response.headers().get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
        if let Some(region) = region.filter(|_| response.status() == 301) {
            // The storage client does not repeat a request after an error of this kind.
            return Err(HttpError::new(HttpErrorKind::Unknown, WrongRegion(region.to_owned())));
        }
        Ok(response)
    }
}
