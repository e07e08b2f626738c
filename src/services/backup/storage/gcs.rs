//! Objects in a bucket of Google Cloud Storage, through its JSON interface.
//!
//! An object is uploaded in pieces, and it appears when the last one is there. The service forgets
//! an unfinished upload after a week.

use super::download::Download;
use super::web::{
    self, CLEANUP_TIME_MAX, Clients, PART_BYTES, clock_error_s, encode, end_of, left, now_s,
};
use super::{Entry, Error, ErrorKind, Head, Metadata, Skip, Storage, check_name, paging};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::text::file::read_text;
use ferrolite_base::text::time::parse_utc;
use ferrolite_base::tls::digest;
use ferrolite_transport::client::{Answer, Client};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fmt;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

const ENDPOINT: &str = "https://storage.googleapis.com";
const TOKEN_URL: &str = "https://oauth2.googleapis.com/token";
const MACHINE_TOKEN_URL: &str =
    "http://metadata.google.internal/computeMetadata/v1/instance/service-accounts/default/token";
/// Where `gcloud` keeps the credentials of a user.
const GCLOUD_FILE: &str = ".config/gcloud/application_default_credentials.json";
const SCOPE: &str = "https://www.googleapis.com/auth/devstorage.read_write";
/// A token is replaced when less than this is left.
const SPARE: Duration = Duration::from_secs(300);
const TOKEN_TIME_MAX: Duration = Duration::from_secs(20);

/// All pieces but the last one must be a multiple of this.
const _: () = assert!(PART_BYTES.is_multiple_of(256 * 1024));

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GcsSettings {
    /// `None`: Google. An emulator needs no credentials.
    pub endpoint: Option<String>,
    pub bucket: String,
    /// The key file of a service account. `None`: the machine gives tokens.
    pub credentials_path: Option<String>,
}

impl GcsSettings {
    pub fn unused_credentials(&self) -> Option<String> {
        let file = Path::new(&std::env::var_os("HOME")?).join(GCLOUD_FILE);
        let has_key = self.credentials_path.is_some() || key_file_of_environment().is_some();
        (!has_key && self.endpoint.is_none() && file.exists()).then(|| {
            format!("the account of the machine is used, and not the one in {}", file.display())
        })
    }
}

fn key_file_of_environment() -> Option<String> {
    let file = std::env::var_os("GOOGLE_APPLICATION_CREDENTIALS").filter(|it| !it.is_empty())?;
    Some(file.to_string_lossy().into_owned())
}

/// A [`Storage`] in a bucket of Google Cloud Storage.
#[derive(Clone, Debug)]
pub struct Gcs {
    clients: Clients,
    endpoint: String,
    bucket: String,
    /// Stands before the name of every object.
    prefix: String,
    account: Account,
    token: Arc<Mutex<Option<Token>>>,
}

#[derive(Clone, Debug)]
enum Account {
    /// An emulator asks for nothing.
    Nobody,
    Machine,
    /// The file is read for each token, because keys are rotated.
    KeyFile(String),
}

/// The key of a service account.
#[derive(Deserialize)]
struct Key {
    client_email: String,
    private_key: String,
    token_uri: Option<String>,
}

/// The response to a request for a token.
#[derive(Default, Deserialize)]
struct Grant {
    access_token: Option<String>,
    expires_in: Option<u64>,
    error_description: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Object {
    name: Option<String>,
    /// The service writes sizes as texts.
    size: Option<String>,
    time_created: Option<String>,
    /// It also changes with the storage class, or with a hold.
    updated: Option<String>,
    metadata: Option<Metadata>,
}

impl Object {
    fn bytes(&self) -> u64 {
        self.size.as_ref().and_then(|size| size.parse().ok()).unwrap_or(0)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    items: Option<Vec<Object>>,
    prefixes: Option<Vec<String>>,
    next_page_token: Option<String>,
}

struct Token {
    text: String,
    ends: Instant,
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("ends", &self.ends).finish_non_exhaustive()
    }
}

struct Call<'a> {
    method: &'a str,
    url: &'a str,
    headers: &'a [(&'a str, &'a str)],
    body: &'a [u8],
}

impl Gcs {
    /// `prefix`: the path that all names are relative to, without slashes at its ends.
    ///
    /// # Errors
    /// The key file cannot be used. Nothing is asked over the network.
    pub fn new(settings: &GcsSettings, prefix: &str, cancel: &Cancel) -> Result<Gcs, Error> {
        let GcsSettings { endpoint, bucket, credentials_path } = settings;
        let account = match (credentials_path.clone(), key_file_of_environment()) {
            (Some(file), _) => read_key(&file).map(|_| Account::KeyFile(file))?,
            (None, Some(file)) => match read_key(&file) {
                Err(error) if endpoint.is_some() => return Err(Error::incomplete(error)),
                key => key.map(|_| Account::KeyFile(file))?,
            },
            (None, None) if endpoint.is_some() => Account::Nobody,
            (None, None) => Account::Machine,
        };
        let endpoint = endpoint.as_deref().unwrap_or(ENDPOINT).trim_end_matches('/');
        // Emulators are often given with the path of the interface.
        let endpoint = endpoint.trim_end_matches("/storage/v1").to_owned();
        Ok(Gcs {
            clients: Clients::new(cancel, None)?,
            endpoint,
            bucket: bucket.clone(),
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
            account,
            token: Arc::default(),
        })
    }

    fn key(&self, name: &str) -> Result<String, Error> {
        check_name(name).map(|()| format!("{}{name}", self.prefix))
    }

    /// The URL of all objects of the bucket.
    fn objects(&self) -> String {
        format!("{}/storage/v1/b/{}/o", self.endpoint, encode(&self.bucket))
    }

    fn object(&self, name: &str) -> Result<String, Error> {
        Ok(format!("{}/{}", self.objects(), encode(&self.key(name)?)))
    }

    /// Sends a request. The response may have any status.
    fn send(&self, client: &Client, call: &Call<'_>, until: Instant) -> Result<Answer, Error> {
        let response = self.send_once(client, call, until)?;
        // A token may be revoked, or expire while the machine is suspended.
        let was_stale = response.status() == 401 && self.token.lock().take().is_some();
        if was_stale { self.send_once(client, call, until) } else { Ok(response) }
    }

    fn send_once(&self, client: &Client, call: &Call<'_>, until: Instant) -> Result<Answer, Error> {
        let authorization = self.authorization(until)?;
        let authorization = authorization.as_deref().map(|value| ("authorization", value));
        let headers = call.headers.iter().copied().chain(authorization);
        web::send(client, call.method, call.url, headers, call.body, until)
            .inspect(|response| self.clients.note_clock(response))
    }

    fn send_checked(&self, call: &Call<'_>, until: Instant) -> Result<Answer, Error> {
        let response = self.send(&self.clients.usual, call, until)?;
        if (200..300).contains(&response.status()) {
            Ok(response)
        } else {
            Err(self.refused(response))
        }
    }

    fn read_json<T: DeserializeOwned>(&self, response: Answer) -> Result<T, Error> {
        let text = response.text().map_err(web::failure)?;
        serde_json::from_str(&text).map_err(|error| self.unexpected_response(error))
    }

    fn get_json<T: DeserializeOwned>(&self, url: &str, until: Instant) -> Result<T, Error> {
        let call = Call { method: "GET", url, headers: &[], body: &[] };
        let mut retries = self.clients.retries(until);
        loop {
            let found = self.read_json(self.send_checked(&call, until)?);
            if found.is_ok() || !retries.wait() {
                return found;
            }
        }
    }

    fn unexpected_response(&self, error: impl fmt::Display) -> Error {
        let text = format!("gs://{}: unexpected response: {error}", self.bucket);
        Error::new(ErrorKind::Temporary, text)
    }

    fn refused(&self, response: Answer) -> Error {
        let status = response.status();
        let found: Value = serde_json::from_str(&web::refusal_text(response)).unwrap_or_default();
        let reason = found["error"]["message"].as_str().unwrap_or("no reason is given");
        let text = format!("gs://{}: HTTP status {status}: {reason}", self.bucket);
        // Emulators leave out the code.
        let code = &found["error"]["errors"][0]["reason"];
        let is_locked = *code == "retentionPolicyNotMet"
            || *code == "objectUnderActiveHold"
            || reason.contains("retention policy");
        Error::new(web::by_status(status), text).denial_if(status == 403).locked_if(is_locked)
    }

    /// With `skip`, the list is flat.
    fn list_pages(
        &self,
        prefix: &str,
        skip: Option<Skip>,
        until: Instant,
    ) -> Result<Vec<Entry>, Error> {
        let key = |name: &str| encode(&format!("{}{name}", self.prefix));
        let name = |key: &String| key.strip_prefix(&self.prefix).map(str::to_owned);
        paging::join(skip, |token, after| {
            let mut url = format!("{}?prefix={}", self.objects(), key(prefix));
            url.extend(skip.map(|_| "&delimiter=%2F"));
            url.extend(after.map(|after| format!("&startOffset={}", key(after))));
            url.extend(token.map(|token| format!("&pageToken={}", encode(token))));
            let found: Page = self.get_json(&url, until)?;
            let entry = |item: &Object| {
                let name = name(item.name.as_ref()?).filter(|name| check_name(name).is_ok())?;
                let written = item.time_created.as_deref().or(item.updated.as_deref());
                Some(Entry::new(name, item.bytes(), web::time(written.and_then(parse_utc))))
            };
            Ok(paging::Page {
                entries: found.items.iter().flatten().filter_map(entry).collect(),
                folders: found.prefixes.iter().flatten().filter_map(name).collect(),
                token: found.next_page_token.filter(|token| !token.is_empty()),
            })
        })
    }

    /// The value of `Authorization`.
    fn authorization(&self, until: Instant) -> Result<Option<String>, Error> {
        let mut token = self.token.lock();
        if let Some(token) = token.as_ref().filter(|token| left(token.ends) > SPARE) {
            return Ok(Some(format!("Bearer {}", token.text)));
        }
        let limit = left(until).min(TOKEN_TIME_MAX);
        let response = match &self.account {
            Account::Nobody => return Ok(None),
            Account::Machine => self
                .clients
                .direct()?
                .get(MACHINE_TOKEN_URL)
                .header("metadata-flavor", "Google")
                .timeout(limit)
                .send(),
            Account::KeyFile(file) => {
                let key = read_key(file)?;
                let ask = |assertion: String| {
                    let grant = encode("urn:ietf:params:oauth:grant-type:jwt-bearer");
                    let body = format!("grant_type={grant}&assertion={assertion}");
                    let request = self
                        .clients
                        .usual
                        .post(key.token_uri.as_deref().unwrap_or(TOKEN_URL))
                        .header("content-type", "application/x-www-form-urlencoded");
                    request.body(body.as_bytes()).repeatable().timeout(limit).send()
                };
                let response = ask(assertion(&key, now_s())?);
                let refusal = response.as_ref().ok().filter(|response| response.status() != 200);
                match refusal.and_then(|refusal| clock_error_s(refusal, 0)) {
                    Some(error_s) => ask(assertion(&key, now_s() + error_s)?),
                    None => response,
                }
            }
        };
        let response = response.map_err(|error| {
            let text = format!("no token for gs://{}: {error}", self.bucket);
            Error::new(web::failure(error).kind(), text)
        })?;
        let status = response.status();
        let text = response.text().map_err(web::failure)?;
        let grant: Grant = serde_json::from_str(&text).unwrap_or_default();
        let Some(text) = grant.access_token else {
            let reason = grant.error_description.as_deref().unwrap_or("no reason is given");
            let text = format!("no token for gs://{}: HTTP status {status}: {reason}", self.bucket);
            // A 404 of another service must not look like a missing object.
            let kind = Some(web::by_status(status)).filter(|kind| *kind != ErrorKind::NotFound);
            return Err(Error::new(kind.unwrap_or(ErrorKind::Refused), text));
        };
        let authorization = format!("Bearer {text}");
        let ends = end_of(Duration::from_secs(grant.expires_in.unwrap_or(0)));
        *token = Some(Token { text, ends });
        Ok(Some(authorization))
    }

    /// Begins an upload and returns its URL, which is a secret.
    fn begin(&self, name: &str, metadata: &Metadata, until: Instant) -> Result<String, Error> {
        let url = format!(
            "{}/upload/storage/v1/b/{}/o?uploadType=resumable&name={}",
            self.endpoint,
            encode(&self.bucket),
            encode(&self.key(name)?)
        );
        let body = json!({ "metadata": metadata }).to_string();
        let headers = &[("content-type", "application/json; charset=UTF-8")];
        let call = Call { method: "POST", url: &url, headers, body: body.as_bytes() };
        let response = self.send_checked(&call, until)?;
        let location =
            response.header("location").ok_or_else(|| self.unexpected_response("no Location"))?;
        // Emulators may name a host that is only known where they run.
        match location.find("/upload/") {
            Some(path) if self.endpoint != ENDPOINT => {
                Ok(format!("{}{}", self.endpoint, &location[path..]))
            }
            _ => Ok(location.to_owned()),
        }
    }

    fn abort(&self, url: &str) {
        let call = Call { method: "DELETE", url, headers: &[], body: &[] };
        let Ok(client) = self.clients.cleanup_client() else { return };
        // The service forgets it after a week anyway.
        let _ = self.send(&client, &call, end_of(CLEANUP_TIME_MAX));
    }

    fn upload(
        &self,
        url: &str,
        content: &mut dyn Read,
        bytes: Option<u64>,
        until: Instant,
    ) -> Result<u64, Error> {
        let mut part = Vec::new();
        let mut sent = 0;
        loop {
            web::next_part(content, &mut part, PART_BYTES)?;
            let end = sent + part.len() as u64;
            let is_last = part.len() < PART_BYTES;
            if is_last {
                web::check_size(bytes, end)?;
            }
            let mut rest = &part[..];
            let mut retries = self.clients.retries(until);
            loop {
                let total = if is_last { end.to_string() } else { "*".to_owned() };
                let range = match rest.len() {
                    0 => format!("bytes */{total}"),
                    _ => format!("bytes {sent}-{}/{total}", end - 1),
                };
                let headers = &[("content-range", range.as_str())];
                let call = Call { method: "PUT", url, headers, body: rest };
                let response = self.send(&self.clients.usual, &call, until)?;
                if is_last && (200..300).contains(&response.status()) {
                    // A proxy or the portal of a network may say "200 OK" to everything.
                    return match self.read_json::<Object>(response)?.size {
                        Some(size) if size == total => Ok(end),
                        _ => {
                            Err(self
                                .unexpected_response("the response lacks the size of the object"))
                        }
                    };
                }
                if response.status() != 308 {
                    return Err(self.refused(response));
                }
                // The service says how much it has; it need not take all of a piece.
                let has = response.header("range").and_then(|range| range.rsplit_once('-'));
                let has = has.and_then(|(_, last)| last.parse::<u64>().ok()).map_or(0, |n| n + 1);
                if has < sent || has > end || has == sent && !retries.wait() {
                    return Err(
                        self.unexpected_response("it did not accept the bytes that were sent")
                    );
                }
                rest = &part[part.len() - (end - has) as usize..];
                sent = has;
                if sent == end && !is_last {
                    break;
                }
            }
        }
    }
}

impl Storage for Gcs {
    fn put(
        &self,
        name: &str,
        content: &mut dyn Read,
        bytes: Option<u64>,
        metadata: &Metadata,
        timeout: Duration,
    ) -> Result<u64, Error> {
        let until = end_of(timeout);
        let url = self.begin(name, metadata, until)?;
        let uploaded = self.upload(&url, content, bytes, until);
        if uploaded.is_err() {
            self.abort(&url);
        }
        uploaded
    }

    fn get(&self, name: &str, timeout: Duration) -> Result<Box<dyn Read + Send>, Error> {
        let url = format!("{}?alt=media", self.object(name)?);
        let storage = self.clone();
        let until = end_of(timeout);
        let get = move |headers: &[(&str, &str)]| {
            storage.send_checked(&Call { method: "GET", url: &url, headers, body: &[] }, until)
        };
        let response = get(&[])?;
        let retries = self.clients.retries(until);
        Ok(Box::new(Download::new(response, retries, move |range: &str| get(&[("range", range)]))))
    }

    fn head(&self, name: &str, timeout: Duration) -> Result<Option<Head>, Error> {
        let found: Object = match self.get_json(&self.object(name)?, end_of(timeout)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            found => found?,
        };
        // Every storage class of this service can be read at once.
        let (bytes, metadata) = (found.bytes(), found.metadata.unwrap_or_default());
        Ok(Some(Head { bytes, metadata, may_be_archived: false }))
    }

    fn list(&self, prefix: &str, timeout: Duration) -> Result<Vec<Entry>, Error> {
        self.list_pages(prefix, None, end_of(timeout))
    }

    fn list_flat(&self, prefix: &str, skip: Skip, timeout: Duration) -> Result<Vec<Entry>, Error> {
        self.list_pages(prefix, Some(skip), end_of(timeout))
    }

    fn clock(&self) -> Option<SystemTime> {
        self.clients.clock()
    }

    fn delete(&self, name: &str, timeout: Duration) -> Result<(), Error> {
        let url = self.object(name)?;
        let call = Call { method: "DELETE", url: &url, headers: &[], body: &[] };
        match self.send_checked(&call, end_of(timeout)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Begins an upload and aborts it: this needs the same permission as a real one.
    fn probe(&self, name: &str, timeout: Duration) -> Result<(), Error> {
        match self.begin(name, &Metadata::new(), end_of(timeout)) {
            Ok(url) => {
                self.abort(&url);
                Ok(())
            }
            // There is no object in an upload: it is the bucket that is not found.
            Err(error) if error.kind() == ErrorKind::NotFound => Err(Error::refused(error)),
            Err(error) => Err(error),
        }
    }
}

fn read_key(file: &str) -> Result<Key, Error> {
    let refuse = |why: &dyn fmt::Display| Error::refused(format_args!("{file}: {why}"));
    let text = read_text(file).map_err(|error| refuse(&error))?;
    let found: Value = serde_json::from_str(&text).map_err(|error| refuse(&error))?;
    // The error for a file that is one string would quote the key.
    let key = Key::deserialize(if found.is_object() { found } else { json!({}) });
    let key = key.map_err(|why| refuse(&format!("{why}: is it the key of a service account?")))?;
    digest::sign_rs256(&key.private_key, b"").map_err(|error| refuse(&error))?;
    Ok(key)
}

/// The signed text (a JSON web token) for which Google gives a token.
fn assertion(key: &Key, now: i64) -> Result<String, Error> {
    let token_url = key.token_uri.as_deref().unwrap_or(TOKEN_URL);
    let claims = json!({
        "iss": key.client_email, "scope": SCOPE, "aud": token_url, "iat": now, "exp": now + 3600,
    });
    let head = URL_SAFE_NO_PAD.encode(r#"{"alg":"RS256","typ":"JWT"}"#);
    let signed = format!("{head}.{}", URL_SAFE_NO_PAD.encode(claims.to_string()));
    let signature =
        digest::sign_rs256(&key.private_key, signed.as_bytes()).map_err(Error::refused)?;
    Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_transport::client::testing::{Server, reply};

    #[test]
    fn lists_and_metadata_are_read() {
        let pages = [
            r#"{"items":[{"name":"p/a","size":"7","timeCreated":"1970-01-01T00:00:09.000Z",
                "updated":"1971-01-01T00:00:00.000Z"}],"nextPageToken":"t"}"#,
            r#"{"kind":"storage#objects","items":null}"#,
            r#"{"size":"7","generation":"1","metadata":{"k":"v"}}"#,
        ];
        let server = Server::start(move |number, _| reply("200 OK", "", pages[number]));
        let storage = Gcs {
            clients: Clients::new(&Cancel::default(), None).unwrap(),
            endpoint: server.url(""),
            bucket: "b".to_owned(),
            prefix: "p/".to_owned(),
            account: Account::Nobody,
            token: Arc::default(),
        };
        let entry = Entry::new("a", 7, web::time(Some(9)));
        assert_eq!(storage.list("", Duration::MAX).unwrap(), [entry]);
        let head = Head {
            bytes: 7,
            metadata: [("k".to_owned(), "v".to_owned())].into(),
            may_be_archived: false,
        };
        assert_eq!(storage.head("a", Duration::MAX).unwrap(), Some(head));
    }

    #[test]
    fn the_error_for_a_wrong_key_file_does_not_quote_it() {
        let path = std::env::temp_dir().join(format!("ferrolite-gcs-key-{}", std::process::id()));
        for text in [r#""secret""#, r#"{"private_key":"secret"}"#] {
            std::fs::write(&path, text).unwrap();
            let error = read_key(path.to_str().unwrap()).err().unwrap().to_string();
            assert!(error.contains("client_email") && !error.contains("secret"), "{error}");
        }
        std::fs::remove_file(path).unwrap();
    }
}
