//! A bucket of S3 in memory, with locks and storage classes, which a MinIO of the tests lacks.

use crate::support::destinations::{Site, now_us};
use ferrolite_base::text::percent;
use ferrolite_base::text::time::utc_us;
use ferrolite_transport::client::testing::{Reply, Seen, Server, reply};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

const PAGE_ROWS: usize = 100;

#[derive(Default)]
pub struct Object {
    pub content: Vec<u8>,
    /// Its metadata, as lines of a response.
    pub headers: String,
    pub stored_us: i64,
    pub class: &'static str,
    pub is_archived: bool,
}

#[derive(Default)]
pub struct Contents {
    pub objects: BTreeMap<String, Object>,
    /// What is stored after this time can be neither replaced nor deleted.
    pub locked_after_us: Option<i64>,
    /// The first upload of each object is stored, but gets no response.
    pub drops_responses: bool,
    /// The start of the names whose uploads fail, and the status and code of that.
    pub upload_error: Option<(&'static str, &'static str, &'static str)>,
    pub uploads: usize,
    pub listed_rows: usize,
}

pub struct Bucket(Arc<Mutex<Contents>>);

impl Bucket {
    /// A site whose destination is `db` in a new bucket.
    pub fn site(keys: &Value) -> (Site, Bucket) {
        let contents = Arc::<Mutex<Contents>>::default();
        let bucket = Bucket(Arc::clone(&contents));
        let server = Server::start(move |_, seen| contents.lock().expect("no panic").serve(seen));
        let mut site = Site::new(keys);
        site.destination = json!({"type": "s3", "sub": {
            "endpoint": server.url(""), "region": "us-east-1", "bucket": "b", "path": "db",
            "access_key_id": "test", "secret_access_key": "test",
        }});
        site.configure(keys);
        (site, bucket)
    }

    pub fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().expect("no panic")
    }

    pub fn names(&self, part: &str) -> Vec<String> {
        self.lock().objects.keys().filter(|it| it.contains(part)).cloned().collect()
    }
}

fn decode(text: &str) -> String {
    String::from_utf8_lossy(&percent::decode(text, false).expect("it is encoded")).into_owned()
}

fn error(status: &str, code: &str) -> Reply {
    reply(status, "", &format!("<Error><Code>{code}</Code></Error>"))
}

impl Contents {
    fn serve(&mut self, seen: &Seen) -> Reply {
        let words = Vec::from_iter(seen.head.splitn(3, ' '));
        let (path, query) = words[1].split_once('?').unwrap_or((words[1], ""));
        let name = decode(path.trim_start_matches("/b/"));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let query = BTreeMap::from_iter(pairs.map(|(key, value)| (key, decode(value))));
        let found = self.objects.get(&name);
        let is_locked = found.zip(self.locked_after_us).is_some_and(|(it, us)| it.stored_us > us);
        match (words[0], found) {
            ("POST", _) => reply("200 OK", "", "<Result><UploadId>1</UploadId></Result>"),
            _ if query.contains_key("uploadId") => reply("200 OK", "", ""),
            _ if name.is_empty() => reply("200 OK", "", &self.list(&query)),
            ("PUT" | "DELETE", _) if is_locked => error("409 No", "ObjectLockedByBucketPolicy"),
            ("PUT", _)
                if let Some((_, status, code)) =
                    self.upload_error.filter(|it| name.starts_with(it.0)) =>
            {
                error(status, code)
            }
            ("PUT", _) => {
                let lines = seen.head.lines().filter(|it| it.starts_with("x-amz-meta-"));
                let headers = lines.flat_map(|it| [it, "\r\n"]).collect();
                let (content, stored_us) = (seen.body.clone(), now_us());
                let object = Object { content, headers, stored_us, ..Object::default() };
                self.uploads += 1;
                match self.objects.insert(name, object).is_none() && self.drops_responses {
                    true => Reply::Close,
                    false => reply("200 OK", "ETag: \"1\"\r\n", ""),
                }
            }
            ("DELETE", _) => {
                self.objects.remove(&name);
                reply("200 OK", "", "")
            }
            ("HEAD", None) => reply("404 Not Found", "", ""),
            (_, None) => error("404 Not Found", "NoSuchKey"),
            ("GET", Some(it)) if it.is_archived => error("403 No", "InvalidObjectState"),
            (method, Some(Object { content, headers, class, .. })) => {
                let head = format!(
                    "HTTP/1.1 200 OK\r\nETag: \"1\"\r\nContent-Length: {}\r\nx-amz-storage-class: {class}\r\n{headers}\r\n",
                    content.len()
                );
                let body = if method == "GET" { &content[..] } else { &[] };
                Reply::Send([head.as_bytes(), body].concat())
            }
        }
    }

    fn list(&mut self, query: &BTreeMap<&str, String>) -> String {
        let prefix = &query["prefix"];
        let after = query.get("continuation-token").or(query.get("start-after"));
        let (mut rows, mut last) = (Vec::new(), after.cloned().unwrap_or_default());
        for (name, it) in self.objects.iter().filter(|it| it.0.starts_with(prefix)) {
            if *name <= last || rows.len() == PAGE_ROWS {
                continue;
            }
            let slash = name[prefix.len()..].find('/').filter(|_| query.contains_key("delimiter"));
            if let Some(folder) = slash.map(|at| &name[..=prefix.len() + at]) {
                rows.push(format!("<CommonPrefixes><Prefix>{folder}</Prefix></CommonPrefixes>"));
                last = format!("{folder}~");
                continue;
            }
            rows.push(format!(
                "<Contents><Key>{name}</Key><LastModified>{}</LastModified><Size>{}</Size>\
                 <StorageClass>{}</StorageClass></Contents>",
                utc_us(it.stored_us),
                it.content.len(),
                it.class
            ));
            last.clone_from(name);
        }
        self.listed_rows += rows.len();
        if rows.len() == PAGE_ROWS {
            rows.push(format!("<NextContinuationToken>{last}</NextContinuationToken>"));
        }
        format!("<ListBucketResult>{}</ListBucketResult>", rows.concat())
    }
}
