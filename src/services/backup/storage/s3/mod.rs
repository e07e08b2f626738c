//! Objects in a bucket of Amazon S3, or of a service that speaks the same protocol (MinIO, Ceph,
//! Cloudflare R2, Backblaze B2 and others).
//!
//! `Location` opens this `Storage` for backups. `credentials` finds the `keys` in the `environment`
//! or through `sts`, `sign` signs requests, and `xml` and `refusal` parse responses.
//!
//! A large object is a multipart upload, which is aborted on failure. After a crash its parts stay,
//! invisible, until a lifecycle rule of the bucket deletes them.

mod credentials;
mod environment;
mod keys;
mod refusal;
mod sign;
mod sts;
#[cfg(test)]
mod tests;
mod xml;

use super::download::Download;
use super::web::{
    self, CLEANUP_TIME_MAX, Clients, PART_BYTES, clock_error_s, encode, end_of, now_s,
};
use super::{
    ASK_TIME_MAX, Entry, Error, ErrorKind, Head, Metadata, Skip, Storage, check_name, paging,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use credentials::CredentialsProvider;
use environment::{Environment, amazon};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::text::time::parse_utc;
use ferrolite_base::tls::digest;
use ferrolite_transport::client::{Answer, Client};
use parking_lot::Mutex;
use refusal::ErrorResponse;
use sign::{Unsigned, split_url};
use std::fmt;
use std::io::{Cursor, Read};
use std::net::IpAddr;
use std::sync::{Arc, Once};
use std::time::{Duration, Instant, SystemTime};
use xml::element;

const METADATA_PREFIX: &str = "x-amz-meta-";
/// The part size doubles after every so many parts, because an object has at most `PARTS_MAX`.
const EQUAL_PARTS: usize = 2000;
const PARTS_MAX: usize = 10_000;
/// How much of a body is read to tell whether it is an error document.
const ERROR_START_BYTES: u64 = 4096;

/// Whether objects of this storage class may be in an archive. Other services have other names.
fn may_be_archived(class: Option<&str>) -> bool {
    const READABLE: [&str; 7] = [
        "",
        "STANDARD",
        "STANDARD_IA",
        "ONEZONE_IA",
        "GLACIER_IR",
        "REDUCED_REDUNDANCY",
        "EXPRESS_ONEZONE",
    ];
    class.is_some_and(|class| !READABLE.contains(&class))
}

/// The size of the part that follows `sent` others. Cloudflare R2 refuses parts of unequal size,
/// except for a smaller last one.
fn part_bytes(endpoint: Option<&str>, sent: usize) -> usize {
    let is_r2 = endpoint.is_some_and(|url| url.contains(".r2.cloudflarestorage.com"));
    if is_r2 { PART_BYTES } else { PART_BYTES << (sent / EQUAL_PARTS) }
}

/// Where the bucket is, and perhaps the keys for it.
#[derive(Clone, PartialEq, Eq)]
pub struct S3Settings {
    /// The service's URL. `None` selects the environment's endpoint, or else Amazon's.
    pub endpoint: Option<String>,
    /// `None`: the region comes from the environment, or from the service's responses.
    pub region: Option<String>,
    pub bucket: String,
    /// Whether the bucket is named in the URL's path instead of its host.
    pub path_style: bool,
    /// The id and the secret of an access key. If both are `None`, the environment is searched.
    pub keys: (Option<String>, Option<String>),
}

impl S3Settings {
    pub fn unused_credentials(&self) -> Vec<String> {
        match self.keys {
            (None, None) => Environment::of_process().unused_credentials(),
            _ => Vec::new(),
        }
    }
}

impl fmt::Debug for S3Settings {
    /// Omits the keys, which are secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3Settings")
            .field("endpoint", &self.endpoint)
            .field("bucket", &self.bucket)
            .finish_non_exhaustive()
    }
}

/// A [`Storage`] in a bucket of S3 or of a compatible service.
#[derive(Clone, Debug)]
pub struct S3 {
    clients: Clients,
    settings: S3Settings,
    /// The prefix of every object's key.
    prefix: String,
    credentials: Arc<CredentialsProvider>,
    corrections: Arc<Mutex<Corrections>>,
}

/// The region and clock offset for signing, as learned from the service's error responses.
#[derive(Clone, Debug)]
struct Corrections {
    region: String,
    /// What must be added to the clock of this machine.
    clock_s: i64,
}

struct BucketUrl {
    scheme_and_host: String,
    /// Percent-encoded, without a slash at the end.
    path: String,
}

/// A request. The query is sorted by name, and the names of the headers are in small letters.
struct Call<'a> {
    method: &'a str,
    /// The key of the object; empty for the bucket.
    key: &'a str,
    query: &'a [(&'a str, &'a str)],
    headers: &'a [(&'a str, &'a str)],
    body: &'a [u8],
}

/// A large object that is uploaded.
struct Object<'a> {
    first: Vec<u8>,
    /// What follows the first part.
    content: &'a mut dyn Read,
    /// The size of the whole object, if the caller has announced it.
    bytes: Option<u64>,
    metadata: &'a Metadata,
}

impl S3 {
    /// `prefix`: the path that all names are relative to, without slashes at its ends.
    ///
    /// # Errors
    /// The settings are not valid. Nothing is asked over the network.
    pub fn new(settings: S3Settings, prefix: &str, cancel: &Cancel) -> Result<S3, Error> {
        S3::within(Environment::of_process(), settings, prefix, cancel)
    }

    fn within(
        environment: Environment,
        mut settings: S3Settings,
        prefix: &str,
        cancel: &Cancel,
    ) -> Result<S3, Error> {
        if settings.endpoint.is_none()
            && let Some(url) = environment.endpoint("s3")
        {
            // A host such as `localhost` has no subdomain for each bucket.
            settings.path_style |=
                environment.wants_path_style() || !split_url(&url).1.contains('.');
            settings.endpoint = Some(url);
        }
        if settings
            .endpoint
            .as_ref()
            .is_some_and(|url| !matches!(split_url(url).0, "http" | "https"))
        {
            return Err(Error::refused("the endpoint must begin with http:// or https://"));
        }
        let region = settings.region.clone().or_else(|| environment.region());
        let region = region.unwrap_or_else(|| "us-east-1".to_owned());
        let read = |file: String| {
            std::fs::read(&file)
                .map_err(|error| Error::refused(format!("AWS_CA_BUNDLE: {file}: {error}")))
        };
        let authorities = environment.setting("ca_bundle").map(read).transpose()?;
        Ok(S3 {
            clients: Clients::new(cancel, authorities)?,
            credentials: Arc::new(CredentialsProvider::new(settings.keys.clone(), environment)),
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
            corrections: Arc::new(Mutex::new(Corrections { region, clock_s: 0 })),
            settings,
        })
    }

    /// Adds a hint at path style, because most services but Amazon's have no subdomain per bucket.
    fn with_advice(&self, error: Error) -> Error {
        let S3Settings { endpoint, bucket, .. } = &self.settings;
        let url = self.bucket(&self.corrections.lock().region).scheme_and_host;
        match endpoint.is_some() && error.may_pass() && url.contains(&format!("//{bucket}.")) {
            true => Error::new(
                error.kind(),
                format_args!("{error}. Perhaps \"force_path_style\": true is missing"),
            ),
            false => error,
        }
    }

    /// The URL of the bucket.
    fn bucket(&self, region: &str) -> BucketUrl {
        let S3Settings { endpoint, bucket, path_style, .. } = &self.settings;
        // The global endpoint only redirects to the region of the bucket.
        let endpoint = endpoint
            .clone()
            .filter(|url| url != "https://s3.amazonaws.com" || region == "us-east-1");
        let endpoint = endpoint.unwrap_or_else(|| amazon("s3", region));
        let (scheme, host, base) = split_url(&endpoint);
        let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
        // An IP address cannot have a subdomain.
        let is_address = name.parse::<IpAddr>().is_ok() || name.starts_with('[');
        match *path_style || !is_label(bucket) || is_address {
            true => BucketUrl {
                scheme_and_host: format!("{scheme}://{host}"),
                path: format!("{base}/{}", encode(bucket)),
            },
            false => BucketUrl {
                scheme_and_host: format!("{scheme}://{bucket}.{host}"),
                path: base.to_owned(),
            },
        }
    }

    fn key(&self, name: &str) -> Result<String, Error> {
        check_name(name).map(|()| format!("{}{name}", self.prefix))
    }

    /// Sends a request. Retries after temporary errors, and after correcting clock, region or keys.
    fn send(&self, client: &Client, call: &Call<'_>, until: Instant) -> Result<Answer, Error> {
        let mut retries = self.clients.retries(until);
        let mut has_renewed = false;
        loop {
            let corrections = self.corrections.lock().clone();
            let response = self.try_once(client, call, &corrections, until)?;
            let is_success = (200..300).contains(&response.status());
            // A response without an ETag may be an error, whatever its status says.
            let needs_tag = matches!(call.method, "PUT" | "HEAD");
            if is_success && (!needs_tag || response.header("etag").is_some()) {
                return Ok(response);
            }
            let was_skewed = self.learn_clock(&response, &corrections);
            let refusal = ErrorResponse::read(response);
            if is_success && refusal.code.is_empty() {
                if call.method == "HEAD" && retries.wait() {
                    continue;
                }
                return Err(self.unexpected_response("no ETag"));
            }
            let mut may_improve = was_skewed
                || refusal.needs_retry()
                || self.learn_region(client, &refusal, &corrections, until);
            if !may_improve && refusal.may_be_stale_keys() && !has_renewed {
                has_renewed = true;
                may_improve = self.credentials.forget();
            }
            if !(may_improve && retries.wait()) {
                return Err(self.refused(call.key, &refusal));
            }
        }
    }

    fn try_once(
        &self,
        client: &Client,
        call: &Call<'_>,
        corrections: &Corrections,
        until: Instant,
    ) -> Result<Answer, Error> {
        let keys = self.credentials.keys(&self.clients, &corrections.region, until)?;
        let BucketUrl { scheme_and_host, path } = self.bucket(&corrections.region);
        let parts: Vec<_> = call.key.split('/').map(encode).collect();
        let path = format!("{path}/{}", parts.join("/"));
        let pairs = call.query.iter().map(|(name, value)| format!("{name}={}", encode(value)));
        let query = pairs.collect::<Vec<_>>().join("&");
        let unsigned = Unsigned {
            service: "s3",
            method: call.method,
            host: scheme_and_host.split_once("://").map_or("", |(_, host)| host),
            path: &path,
            query: &query,
            body: call.body,
        };
        let headers = call.headers.iter();
        let mut headers: Vec<_> =
            headers.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let time_s = now_s() + corrections.clock_s;
        sign::sign(&unsigned, &mut headers, &keys, &corrections.region, time_s)?;
        let question = if query.is_empty() { "" } else { "?" };
        let url = format!("{scheme_and_host}{path}{question}{query}");
        let headers = headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        web::send(client, call.method, &url, headers, call.body, until)
            .inspect(|response| self.clients.note_clock(response))
    }

    /// Corrects the clock offset from an error response. Returns whether it was wrong.
    fn learn_clock(&self, response: &Answer, before: &Corrections) -> bool {
        let error_s = clock_error_s(response, before.clock_s);
        let (400 | 401 | 403, Some(error_s)) = (response.status(), error_s) else { return false };
        let clock_s = before.clock_s + error_s;
        self.corrections.lock().clock_s = clock_s;
        log::warn!(
            target: "uploader",
            "the clock of this machine differs by {clock_s}s from that of {}", self.display_url("")
        );
        true
    }

    /// Corrects the region from an error response, or asks the bucket. Returns whether it changed.
    fn learn_region(
        &self,
        client: &Client,
        refusal: &ErrorResponse,
        before: &Corrections,
        until: Instant,
    ) -> bool {
        let ask = |method, query| {
            let call = Call { method, key: "", query, headers: &[], body: &[] };
            ErrorResponse::read(self.try_once(client, &call, before, until).ok()?).region
        };
        let region = match &refusal.region {
            // Some services name the region only in a body, and `HEAD` gets none.
            None if refusal.may_be_wrong_region() => ask("HEAD", &[][..])
                .or_else(|| ask("GET", &[("list-type", "2"), ("max-keys", "1")])),
            region => region.clone(),
        };
        let Some(region) = region.filter(|region| *region != before.region) else { return false };
        self.corrections.lock().region = region;
        true
    }

    fn refused(&self, key: &str, refusal: &ErrorResponse) -> Error {
        Error::new(refusal.kind(), format_args!("{}: {refusal}", self.display_url(key)))
            .denial_if(refusal.code == "AccessDenied")
            .locked_if(refusal.is_locked())
            .archived_if(refusal.code == "InvalidObjectState")
    }

    /// With `skip`, the list is flat.
    fn list_pages(
        &self,
        prefix: &str,
        skip: Option<Skip>,
        until: Instant,
    ) -> Result<Vec<Entry>, Error> {
        let prefix = format!("{}{prefix}", self.prefix);
        paging::join(skip, |token, after| {
            let after = after.map(|name| format!("{}{name}", self.prefix));
            let mut query = Vec::from_iter(token.map(|token| ("continuation-token", token)));
            query.extend(skip.map(|_| ("delimiter", "/")));
            query.extend([("encoding-type", "url"), ("list-type", "2"), ("prefix", &*prefix)]);
            query.extend(after.as_deref().map(|key| ("start-after", key)));
            let call = Call { method: "GET", key: "", query: &query, headers: &[], body: &[] };
            self.read_page(&self.text(&call, "ListBucketResult", until)?)
        })
    }

    fn read_page(&self, page: &str) -> Result<paging::Page, Error> {
        let is_encoded = element(page, "EncodingType") == Some("url");
        let name = |found: &str, field: &str| {
            let key = xml::key(element(found, field)?, is_encoded)?;
            key.strip_prefix(&self.prefix).map(str::to_owned)
        };
        let entry = |found: &str| {
            Some(Entry {
                name: name(found, "Key").filter(|name| check_name(name).is_ok())?,
                bytes: element(found, "Size").and_then(|size| size.parse().ok()).unwrap_or(0),
                modified: web::time(element(found, "LastModified").and_then(parse_utc)),
                may_be_archived: may_be_archived(element(found, "StorageClass")),
            })
        };
        let token = element(page, "NextContinuationToken").filter(|token| !token.is_empty());
        // A list that is cut off looks like a destination where objects are missing.
        if token.is_none() && element(page, "IsTruncated") == Some("true") {
            return Err(self.unexpected_response("no NextContinuationToken"));
        }
        let folders = xml::elements(page, "CommonPrefixes").filter_map(|it| name(it, "Prefix"));
        Ok(paging::Page {
            entries: xml::elements(page, "Contents").filter_map(entry).collect(),
            folders: folders.collect(),
            token: token.map(xml::unescape),
        })
    }

    fn display_url(&self, key: &str) -> String {
        display_url(&self.settings, key)
    }

    /// The XML of a response, which must hold the whole element `wanted`. The service may send
    /// "200 OK" before it knows the result, and then an error or nothing.
    fn text(&self, call: &Call<'_>, wanted: &str, until: Instant) -> Result<String, Error> {
        let mut retries = self.clients.retries(until);
        loop {
            let error = match self.send(&self.clients.usual, call, until)?.text() {
                Ok(text) if element(&text, "Code").is_some() => {
                    self.refused(call.key, &ErrorResponse::of(500, &text))
                }
                Ok(text) if text.contains(&format!("</{wanted}>")) => return Ok(text),
                Ok(_) => self.unexpected_response(format_args!("no {wanted}")),
                Err(error) => web::failure(error),
            };
            if !retries.wait() {
                return Err(error);
            }
        }
    }

    fn unexpected_response(&self, error: impl fmt::Display) -> Error {
        let text = format!("{}: unexpected response: {error}", self.display_url(""));
        Error::new(ErrorKind::Temporary, text)
    }

    /// Returns the ETag, which shows that the service itself has responded: a proxy or a captive
    /// portal may say "200 OK" to everything.
    fn tag(&self, response: &Answer) -> Result<String, Error> {
        let tag = response.header("etag").ok_or_else(|| self.unexpected_response("no ETag"))?;
        Ok(tag.to_owned())
    }

    fn head_object(&self, key: &str, until: Instant) -> Result<Option<Head>, Error> {
        let call = Call { method: "HEAD", key, query: &[], headers: &[], body: &[] };
        let response = match self.send(&self.clients.usual, &call, until) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            response => response?,
        };
        let bytes = response.header("content-length").and_then(|bytes| bytes.parse().ok());
        let bytes = bytes.ok_or_else(|| self.unexpected_response("no Content-Length"))?;
        let own = |(name, value): (&str, &str)| {
            Some((name.strip_prefix(METADATA_PREFIX)?.to_owned(), value.to_owned()))
        };
        let metadata = response.headers().filter_map(own).collect();
        let may_be_archived = may_be_archived(response.header("x-amz-storage-class"));
        Ok(Some(Head { bytes, metadata, may_be_archived }))
    }

    /// Begins an upload in parts and returns its id.
    fn begin(&self, key: &str, headers: &[(&str, &str)], until: Instant) -> Result<String, Error> {
        let query = &[("uploads", "")];
        let response =
            self.text(&Call { method: "POST", key, query, headers, body: &[] }, "UploadId", until)?;
        let id = element(&response, "UploadId")
            .ok_or_else(|| self.unexpected_response("no UploadId"))?;
        Ok(xml::unescape(id))
    }

    /// Deletes the parts of an upload.
    fn abort(&self, key: &str, id: &str) -> Result<(), Error> {
        let query = &[("uploadId", id)];
        let call = Call { method: "DELETE", key, query, headers: &[], body: &[] };
        self.send(&self.clients.cleanup_client()?, &call, end_of(CLEANUP_TIME_MAX)).map(drop)
    }

    fn is_last_upload(&self, key: &str, bytes: u64, metadata: &Metadata, until: Instant) -> bool {
        let found = self.head_object(key, until).ok().flatten();
        found.is_some_and(|it| it.bytes == bytes && it.metadata == *metadata)
    }

    /// Uploads the parts of an object: the first one, which is in `object`, and all that follow.
    /// Returns the number of bytes.
    fn upload(
        &self,
        key: &str,
        id: &str,
        object: Object<'_>,
        until: Instant,
    ) -> Result<u64, Error> {
        let Object { first: mut part, content, bytes, metadata } = object;
        let mut tags: Vec<String> = Vec::new();
        let mut sent = 0;
        while !part.is_empty() {
            let number = (tags.len() + 1).to_string();
            if tags.len() == PARTS_MAX {
                let text = format!("{}: the object is too large", self.display_url(key));
                return Err(Error::refused(text));
            }
            let sum = md5(&part);
            let headers: Vec<_> = sum.iter().map(|sum| ("content-md5", sum.as_str())).collect();
            let query = &[("partNumber", number.as_str()), ("uploadId", id)];
            let call = Call { method: "PUT", key, query, headers: &headers, body: &part };
            let response = self.send(&self.clients.usual, &call, until)?;
            tags.push(self.tag(&response)?);
            sent += part.len() as u64;
            web::next_part(
                content,
                &mut part,
                part_bytes(self.settings.endpoint.as_deref(), tags.len()),
            )?;
        }
        web::check_size(bytes, sent)?;
        let part = |(number, tag)| {
            format!("<Part><PartNumber>{}</PartNumber><ETag>{tag}</ETag></Part>", number + 1)
        };
        let parts: String = tags.iter().enumerate().map(part).collect();
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let query = &[("uploadId", id)];
        let call = Call { method: "POST", key, query, headers: &[], body: body.as_bytes() };
        match self.text(&call, "ETag", until) {
            // An earlier attempt completed the upload, but its response was lost.
            Err(error)
                if error.kind() == ErrorKind::NotFound
                    && self.is_last_upload(key, sent, metadata, until) =>
            {
                Ok(sent)
            }
            response => response.map(|_| sent),
        }
    }
}

/// The URL of an object, for messages.
pub fn display_url(settings: &S3Settings, key: &str) -> String {
    let S3Settings { endpoint, bucket, .. } = settings;
    match endpoint.as_deref().filter(|endpoint| !endpoint.ends_with("amazonaws.com")) {
        Some(endpoint) => format!("{endpoint}/{bucket}/{key}"),
        None => format!("s3://{bucket}/{key}"),
    }
}

impl Storage for S3 {
    fn put(
        &self,
        name: &str,
        content: &mut dyn Read,
        bytes: Option<u64>,
        metadata: &Metadata,
        timeout: Duration,
    ) -> Result<u64, Error> {
        let key = self.key(name)?;
        let until = end_of(timeout);
        let named: Vec<_> = metadata
            .iter()
            .map(|(name, value)| (format!("{METADATA_PREFIX}{name}"), value.as_str()))
            .collect();
        let mut headers: Vec<_> =
            named.iter().map(|(name, value)| (name.as_str(), *value)).collect();
        let mut part = Vec::new();
        web::next_part(content, &mut part, PART_BYTES)?;
        if part.len() < PART_BYTES {
            web::check_size(bytes, part.len() as u64)?;
            let sum = md5(&part);
            headers.extend(sum.iter().map(|sum| ("content-md5", sum.as_str())));
            headers.sort_unstable();
            let call =
                Call { method: "PUT", key: &key, query: &[], headers: &headers, body: &part };
            return self.send(&self.clients.usual, &call, until).map(|_| part.len() as u64);
        }
        let id = self.begin(&key, &headers, until)?;
        let object = Object { first: part, content, bytes, metadata };
        let uploaded = self.upload(&key, &id, object, until);
        if uploaded.is_err()
            && let Err(error) = self.abort(&key, &id)
        {
            log::warn!(
                target: "uploader",
                "the parts of a failed upload stay in the bucket until a rule deletes them: {error}"
            );
        }
        uploaded
    }

    fn get(&self, name: &str, timeout: Duration) -> Result<Box<dyn Read + Send>, Error> {
        let storage = self.clone();
        let key = self.key(name)?;
        let until = end_of(timeout);
        let get = move |headers: &[(&str, &str)]| {
            let call = Call { method: "GET", key: &key, query: &[], headers, body: &[] };
            storage.send(&storage.clients.usual, &call, until)
        };
        let mut retries = self.clients.retries(until);
        loop {
            let mut response = get(&[])?;
            if response.header("etag").is_some() {
                let resume = move |range: &str| get(&[("range", range)]);
                return Ok(Box::new(Download::new(response, self.clients.retries(until), resume)));
            }
            // A proxy has dropped the ETag, or this is an error in spite of its status.
            let mut start = Vec::new();
            let read = response.by_ref().take(ERROR_START_BYTES).read_to_end(&mut start);
            let refusal = ErrorResponse::of(500, &String::from_utf8_lossy(&start));
            let error = match read {
                Err(error) => self.unexpected_response(error),
                Ok(_) if start.trim_ascii_start().starts_with(b"<") && !refusal.code.is_empty() => {
                    self.refused(name, &refusal)
                }
                Ok(_) => return Ok(Box::new(Cursor::new(start).chain(response))),
            };
            if !retries.wait() {
                return Err(error);
            }
        }
    }

    fn head(&self, name: &str, timeout: Duration) -> Result<Option<Head>, Error> {
        self.head_object(&self.key(name)?, end_of(timeout))
    }

    fn list(&self, prefix: &str, timeout: Duration) -> Result<Vec<Entry>, Error> {
        self.list_pages(prefix, None, end_of(timeout))
    }

    fn list_flat(&self, prefix: &str, skip: Skip, timeout: Duration) -> Result<Vec<Entry>, Error> {
        self.list_pages(prefix, Some(skip), end_of(timeout))
    }

    /// Only a read tells: a class may have tiers, and an object may have been fetched for a while.
    fn is_archived(&self, name: &str) -> Result<bool, Error> {
        let (key, headers) = (self.key(name)?, &[("range", "bytes=0-0")]);
        let call = Call { method: "GET", key: &key, query: &[], headers, body: &[] };
        match self.send(&self.clients.usual, &call, end_of(ASK_TIME_MAX)) {
            Err(error) if error.may_pass() => Err(error),
            response => Ok(response.is_err_and(|error| error.is_archived())),
        }
    }

    fn clock(&self) -> Option<SystemTime> {
        self.clients.clock()
    }

    fn delete(&self, name: &str, timeout: Duration) -> Result<(), Error> {
        let key = self.key(name)?;
        let call = Call { method: "DELETE", key: &key, query: &[], headers: &[], body: &[] };
        match self.send(&self.clients.usual, &call, end_of(timeout)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Ok(response) if response.header("x-amz-delete-marker") == Some("true") => {
                static WARNING: Once = Once::new();
                WARNING.call_once(|| {
                    log::warn!(
                        target: "uploader",
                        "{} is versioned: deleting old backups frees no space unless a lifecycle rule expires noncurrent versions",
                        self.display_url("")
                    );
                });
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Begins an upload and aborts it: this needs the same permission as a real one.
    fn probe(&self, name: &str, timeout: Duration) -> Result<(), Error> {
        let key = self.key(name)?;
        let begun = self.begin(&key, &[], end_of(timeout));
        let id = begun.map_err(|error| self.with_advice(error))?;
        // A failed abort is harmless, because an upload without parts costs nothing.
        let _ = self.abort(&key, &id);
        Ok(())
    }
}

/// Whether a bucket can be a part of a host name. With a dot, no certificate would be valid for it.
fn is_label(bucket: &str) -> bool {
    let is_valid = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    bucket.len() <= 63 && bucket.bytes().all(is_valid) && bucket.trim_matches('-') == bucket
}

/// The value of `Content-MD5`. `None`: this machine permits no MD5.
fn md5(bytes: &[u8]) -> Option<String> {
    digest::md5(bytes).map(|sum| STANDARD.encode(sum))
}
