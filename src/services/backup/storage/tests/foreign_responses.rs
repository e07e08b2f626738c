//! Responses that do not come from the storage: a proxy, or the portal of a hotel's network, says
//! "200 OK" to everything.

use crate::backup::storage::{Error, ErrorKind, Location, Metadata, Storage};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_transport::client::testing::{Server, reply};
use serde_json::{Value, json};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(20);

fn s3(server: &Server) -> Arc<dyn Storage> {
    open(&json!({"type": "s3", "sub": {
        "endpoint": server.url(""), "bucket": "b", "path": "p", "force_path_style": true,
        "access_key_id": "id", "secret_access_key": "secret",
    }}))
}

fn gcs(server: &Server) -> Arc<dyn Storage> {
    open(&json!({"type": "gcs", "sub": {"endpoint": server.url(""), "bucket": "b", "name": "p"}}))
}

fn open(settings: &Value) -> Arc<dyn Storage> {
    let location = Location::from_keys(settings.as_object().expect("an object"));
    let location = location.expect("they are valid");
    location.open_directory(&Cancel::default()).expect("nothing is asked yet")
}

fn unexpected_response<T: Debug>(result: Result<T, Error>) {
    let error = result.expect_err("the storage has not answered");
    assert!(error.to_string().contains("unexpected response"), "{error}");
    assert_eq!(error.kind(), ErrorKind::Temporary, "it may pass");
}

fn put(storage: &dyn Storage) -> Result<u64, Error> {
    storage.put("a", &mut &b"content"[..], None, &Metadata::new(), LIMIT)
}

#[test]
fn a_portal_that_says_yes_to_everything_has_stored_nothing() {
    let server = Server::start(|_, seen| match seen.head.starts_with("HEAD ") {
        true => reply("200 OK", "", ""),
        false => reply("200 OK", "", "<html>Welcome! Please log in.</html>"),
    });
    let storages = [s3(&server), gcs(&server)];
    // Each call pauses between its attempts.
    std::thread::scope(|scope| {
        for storage in &storages {
            scope.spawn(|| unexpected_response(put(&**storage)));
            scope.spawn(|| unexpected_response(storage.head("a", LIMIT)));
            scope.spawn(|| unexpected_response(storage.list("", LIMIT)));
            scope.spawn(|| unexpected_response(storage.probe("a", LIMIT)));
        }
    });
    // It comes in the way after the upload has begun.
    let server = Server::start(|number, _| match number {
        0 => reply("200 OK", "Location: /upload/x\r\n", ""),
        _ => reply("200 OK", "", "<html>"),
    });
    unexpected_response(put(&*gcs(&server)));
}

/// Objects seem to be missing otherwise.
#[test]
fn a_list_that_is_cut_off_is_an_error() {
    let page = |rest: &str| {
        let object = "<Contents><Key>p/a</Key><Size>1</Size></Contents>";
        let text = format!("<ListBucketResult xmlns=\"x\">{object}{rest}</ListBucketResult>");
        reply("200 OK", "", &text)
    };
    let server = Server::start(move |number, _| match number {
        0 => page("<IsTruncated>false</IsTruncated>"),
        _ => page("<IsTruncated>true</IsTruncated>"),
    });
    let storage = s3(&server);
    assert_eq!(storage.list("", LIMIT).expect("a whole list").len(), 1);
    unexpected_response(storage.list("", LIMIT));
}
