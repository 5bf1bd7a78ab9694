//! Uploads to a mock store in the same process.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_runtime::exit::ExitReason;
use object_store::ClientOptions;
use object_store::aws::AmazonS3Builder;
use object_store::client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService};
use reqwest::StatusCode;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::backlog::PART_BYTES;
use crate::{Checksum, Location, Store, Upload};

#[derive(Debug, Clone, Default)]
struct MockStore {
    /// Parts get no response before this.
    is_awake: CancellationToken,
    /// The object that appears when the upload is completed. That request then gets a 412.
    winner: Option<&'static str>,
    object: Arc<Mutex<Option<&'static str>>>,
    /// The SHA-256 of each part.
    parts: Arc<Mutex<Vec<String>>>,
}

impl MockStore {
    async fn begin(&self) -> Upload {
        let builder = AmazonS3Builder::new().with_bucket_name("b").with_endpoint("https://127.0.0.1:1");
        let builder = builder.with_access_key_id("user").with_secret_access_key("secret");
        let store = Store {
            client: builder.with_http_connector(self.clone()).build().unwrap(),
            with_checksums: None,
            is_exclusive: Arc::default(),
            location: Location::parse("s3://b/named").unwrap(),
        };
        Upload::begin(store, false).await.unwrap()
    }

    async fn respond(&self, request: HttpRequest) -> (StatusCode, &'static str) {
        let is_completion = request.uri().query().is_some_and(|query| query.contains("uploadId="));
        match request.method().as_str() {
            "GET" => {
                self.object.lock().unwrap().map_or((StatusCode::NOT_FOUND, ""), |text| (StatusCode::OK, text))
            }
            "PUT" => {
                self.is_awake.cancelled().await;
                let sha256 = request.headers()["x-amz-content-sha256"].to_str().unwrap();
                self.parts.lock().unwrap().push(sha256.to_owned());
                (StatusCode::OK, "")
            }
            "POST" if is_completion && self.winner.is_some() => {
                *self.object.lock().unwrap() = self.winner;
                (StatusCode::PRECONDITION_FAILED, "")
            }
            _ => (StatusCode::OK, "<Result><UploadId>1</UploadId><ETag>1</ETag></Result>"),
        }
    }
}

impl HttpConnector for MockStore {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for MockStore {
    fn call<'s, 'f>(&'s self, request: HttpRequest) -> BoxFuture<'f, Result<HttpResponse, HttpError>>
    where
        's: 'f,
    {
        Box::pin(async {
            let (status, body) = self.respond(request).await;
            let mut response = HttpResponse::new(body.to_owned().into());
            *response.status_mut() = status;
            response.headers_mut().insert("etag", 1.into());
            response.headers_mut().insert("content-length", body.len().into());
            Ok(response)
        })
    }
}

fn checksum(bytes: &[u8]) -> Checksum {
    let mut checksum = Checksum::default();
    checksum.update(bytes);
    checksum
}

#[tokio::test]
async fn a_store_that_takes_no_part_does_not_stop_the_download() {
    let store = MockStore::default();
    let mut upload = store.begin().await;
    upload.trickle_bytes = f64::INFINITY;
    let mut expected = Vec::new();
    for number in 0..12 {
        let part = vec![number; if number < 11 { PART_BYTES } else { 1 }];
        expected.push(checksum(&part).sha256());
        let written = timeout(Duration::from_secs(30), upload.write(&part)).await;
        written.expect("the write waits for the store").unwrap();
    }
    store.is_awake.cancel();
    upload.finish(&Checksum::default()).await.unwrap();
    assert_eq!(*store.parts.lock().unwrap(), expected);
}

#[tokio::test]
async fn a_failed_condition_is_a_conflict_unless_the_object_is_that_of_the_upload() {
    for (winner, expected) in [("other", Err(ExitReason::Conflict)), ("own", Ok(()))] {
        let store = MockStore { winner: Some(winner), ..MockStore::default() };
        store.is_awake.cancel();
        let mut upload = store.begin().await;
        upload.write(b"own").await.unwrap();
        assert_eq!(upload.finish(&checksum(b"own")).await.map_err(|error| error.exit), expected);
    }
}
