//! Retries, regions and credentials, against stand-ins on loopback. The environment of the process
//! is never read, and `default_address` leads nowhere in tests.

use super::*;
use ferrolite_transport::client::testing::{Reply, Seen, Server, reply};
use std::path::PathBuf;

const LIMIT: Duration = Duration::from_secs(60);
const TAG: &str = "ETag: \"1\"\r\n";
const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "variable"), ("AWS_SECRET_ACCESS_KEY", "s")];

fn environment(variables: &[(&str, &str)]) -> Environment {
    Environment(variables.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect())
}

fn open(server: &Server, variables: &[(&str, &str)]) -> S3 {
    let url = server.url("");
    let endpoints = [("AWS_ENDPOINT_URL", &*url), ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*url)];
    let settings = S3Settings {
        endpoint: None,
        region: None,
        bucket: "b".into(),
        path_style: false,
        keys: (None, None),
    };
    let environment = environment(&[&endpoints, variables].concat());
    S3::within(environment, settings, "", &Cancel::default()).expect("valid settings")
}

fn put(storage: &S3, mut content: &[u8]) -> Result<u64, Error> {
    storage.put("a", &mut content, None, &Metadata::new(), LIMIT)
}

fn error(status: &str, code: &str) -> Reply {
    reply(status, "", &format!("<Error><Code>{code}</Code></Error>"))
}

/// A response whose body breaks off after `body`.
fn broken(status: &str, headers: &str, body: &str) -> Reply {
    let head = format!("HTTP/1.1 {status}\r\nTransfer-Encoding: chunked\r\n{headers}");
    Reply::Send(format!("{head}\r\n{:x}\r\n{body}\r\nbroken\r\n", body.len()).into_bytes())
}

#[test]
fn a_transient_error_repeats_one_request_and_not_the_upload() {
    let server = Server::start(|number, _| match number {
        0 => reply("200 OK", "", "<R><UploadId>u</UploadId></R>"),
        2 => error("400 Bad Request", "RequestTimeout"),
        1 | 3 => reply("200 OK", TAG, ""),
        4 => error("200 OK", "InternalError"),
        5 => reply("200 OK", "", "  "),
        _ => reply("200 OK", "", "<R><ETag>1</ETag></R>"),
    });
    put(&open(&server, &KEYS), &vec![0; PART_BYTES + 1]).expect("it is stored");
    assert_eq!(server.seen().len(), 7);
    let server = Server::start(|_, _| error("403 Forbidden", "AccessDenied"));
    assert!(!put(&open(&server, &KEYS), b"x").expect_err("it is denied").may_pass());
    assert_eq!(server.seen().len(), 1);
}

#[test]
fn an_error_with_status_200_is_not_taken_for_the_object() {
    let server = Server::start(|number, _| match number {
        0 => error("200 OK", "InternalError"),
        2 => reply("200 OK", "", ""),
        1 => reply("200 OK", "", "content"),
        _ => reply("200 OK", TAG, ""),
    });
    let storage = open(&server, &KEYS);
    let content = std::io::read_to_string(storage.get("a", LIMIT).expect("it begins"));
    assert_eq!(content.expect("it ends"), "content");
    assert!(storage.head("a", LIMIT).expect("an answer").is_some());
}

#[test]
fn a_list_that_breaks_off_is_requested_again() {
    let page = "<ListBucketResult><Contents><Key>a</Key></Contents></ListBucketResult>";
    let server = Server::start(move |number, _| match number {
        0 => broken("200 OK", "", &page[..20]),
        1 => reply("200 OK", "", &page[..20]),
        _ => reply("200 OK", "", page),
    });
    assert_eq!(open(&server, &KEYS).list("", LIMIT).expect("a list").len(), 1);
}

#[test]
fn a_download_resumes_only_within_one_version() {
    let content = "0123456789".repeat(20_000);
    for (has_ranges, tag) in [(true, TAG), (false, TAG), (true, "ETag: \"2\"\r\n")] {
        let whole = content.clone();
        let server = Server::start(move |_, seen| {
            let Some((_, range)) = seen.head.split_once("range: bytes=") else {
                return broken("200 OK", TAG, &whole[..150_000]);
            };
            let from: usize = range.split('-').next().unwrap().parse().unwrap();
            assert!(from > 0, "nothing is resumed");
            let range = format!("{tag}Content-Range: bytes {from}-199999/200000\r\n");
            match has_ranges {
                true => reply("206 Partial Content", &range, &whole[from..]),
                false => reply("200 OK", tag, &whole),
            }
        });
        match std::io::read_to_string(open(&server, &KEYS).get("a", LIMIT).expect("it begins")) {
            Ok(text) => assert!(text == content && tag == TAG),
            Err(error) => assert!(tag != TAG && error.to_string().contains("replaced"), "{error}"),
        }
    }
}

#[test]
fn the_region_is_found_in_a_body_or_by_asking_the_bucket() {
    for in_body in [true, false] {
        let server = Server::start(move |_, seen| match &seen.head {
            head if head.contains("/eu-west-3/s3/") => reply("200 OK", TAG, ""),
            head if head.starts_with("HEAD /b/ ") && !in_body => {
                reply("301 Moved", "x-amz-bucket-region: eu-west-3\r\n", "")
            }
            head if head.starts_with("HEAD ") || !in_body => reply("400 Bad Request", "", ""),
            _ => reply("400 Bad Request", "", "<Error><Region>eu-west-3</Region></Error>"),
        });
        put(&open(&server, &KEYS), b"x").expect("it is stored");
        assert!(open(&server, &KEYS).head("a", LIMIT).expect("an answer").is_some());
    }
}

struct SharedFile(PathBuf);

impl SharedFile {
    fn new(text: &str) -> SharedFile {
        let path = std::env::temp_dir()
            .join(format!("aws-{:x}", ferrolite_base::sys::random::u64().unwrap()));
        std::fs::write(&path, text).expect("a file");
        SharedFile(path)
    }

    fn path(&self) -> &str {
        self.0.to_str().expect("a text")
    }
}

impl Drop for SharedFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

fn signer(seen: &Seen) -> &str {
    seen.head.split_once("Credential=").map_or("web", |(_, rest)| rest.split('/').next().unwrap())
}

/// S3, IMDSv1 and STS, whose clock is in 2001. The key of a role is named `SIGNER+ROLE`.
fn aws(_: usize, seen: &Seen) -> Reply {
    let date = "Date: Mon, 01 Jan 2001 12:00:00 GMT\r\n";
    match seen.head.split(' ').nth(1).expect("a path") {
        "/latest/api/token" => reply("405 Method Not Allowed", "", ""),
        path if path.ends_with("credentials/") => reply("200 OK", "", "role"),
        path if path.ends_with("/role") => {
            reply("200 OK", "", r#"{"AccessKeyId": "machine", "SecretAccessKey": "s"}"#)
        }
        "/" if signer(seen) != "web" && !seen.head.contains("/20010101/us-east-1/sts/") => {
            reply("403 Forbidden", date, "")
        }
        "/" => {
            let form = String::from_utf8_lossy(&seen.body);
            let role = form.split('&').find_map(|field| field.strip_prefix("RoleArn=")).unwrap();
            let id = format!("<AccessKeyId>{}+{role}</AccessKeyId>", signer(seen));
            reply("200 OK", date, &format!("{id}<SecretAccessKey>s</SecretAccessKey>"))
        }
        "/b/a" => reply("200 OK", TAG, ""),
        _ => reply("404 Not Found", "", ""),
    }
}

#[test]
fn the_identity_is_the_configured_one_or_none() {
    let token = SharedFile::new("token");
    let keys = "aws_access_key_id = file\naws_secret_access_key = s";
    let config = SharedFile::new(&format!(
        "[profile keys]\n{keys}
         [profile a]\nrole_arn = a\nsource_profile = keys
         [profile b]\nrole_arn = b\nsource_profile = a
         [profile own]\nrole_arn = own\nsource_profile = own\n{keys}
         [profile ec2]\nrole_arn = ec2\ncredential_source = Ec2InstanceMetadata
         [profile pod]\nrole_arn = pod\nweb_identity_token_file = {}
         [profile cycle]\nrole_arn = a\nsource_profile = cycle
         [profile colon]\naws_access_key_id: colon\naws_secret_access_key: s=
         [profile region]\nregion = us-east-1\naws_access_key_id =
         [profile typo]\naws_access_key = a\naws_secret_key = s
         [profile blank]\naws_access_key_id a
         [profile Case]\n{keys}\n[profile case]
         [profile rolearn]\nrolearn = a
         [profile source]\nrole_arn = a\nsource-profile = keys
         [profile sso]\nsso_session = x",
        token.path()
    ));
    let server = Server::start(aws);
    let web = [("AWS_WEB_IDENTITY_TOKEN_FILE", token.path()), ("AWS_ROLE_ARN", "k8s")];
    let headless = SharedFile::new(keys);
    let gone = server.url("/gone");
    for (profile, variables, expected) in [
        ("keys", &[][..], Ok("file")),
        ("keys", &KEYS, Ok("variable")),
        ("keys", &web, Ok("web+k8s")),
        ("b", &[], Ok("file+a+b")),
        ("own", &[], Ok("file+own")),
        ("ec2", &[], Ok("machine+ec2")),
        ("pod", &[], Ok("web+pod")),
        ("", &[], Ok("machine")),
        ("", &[("AWS_EC2_METADATA_V1_DISABLED", "true")], Err("405")),
        ("", &[("AWS_EC2_METADATA_DISABLED", "TRUE")], Err("no credentials")),
        ("", &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*gone)], Err("404")),
        ("cycle", &[], Err("cycle of source_profile")),
        ("sso", &[], Err("uses sso_session")),
        ("colon", &[], Ok("colon")),
        ("region", &[], Ok("machine")),
        ("typo", &[], Err("is meant as credentials")),
        ("blank", &[], Err("is meant as credentials")),
        ("case", &[], Err("is meant as credentials")),
        ("rolearn", &[], Err("is meant as credentials")),
        ("source", &[], Err("is meant as credentials")),
        ("", &[("AWS_SHARED_CREDENTIALS_FILE", headless.path())], Err("line 1 of")),
        ("", &[("AWS_SHARED_CREDENTIALS_FILE", "/")], Err("directory")),
        ("keys", &KEYS[..1], Err("AWS_SECRET_ACCESS_KEY is missing")),
        ("", &KEYS[1..], Err("AWS_ACCESS_KEY_ID is missing")),
        ("", &web[1..], Err("needs AWS_WEB_IDENTITY_TOKEN_FILE")),
        ("region", &web[1..], Err("needs AWS_WEB_IDENTITY_TOKEN_FILE")),
        ("keys", &web[1..], Ok("file")),
        ("a", &web[1..], Ok("file+a")),
        ("misspelt", &[], Err("is not in any shared file")),
    ] {
        let chosen = [("AWS_CONFIG_FILE", config.path()), ("AWS_PROFILE", profile)];
        match open(&server, &[&chosen, variables].concat()).head("a", LIMIT) {
            Ok(_) => assert_eq!(Ok(signer(server.seen().last().unwrap())), expected),
            Err(error) => {
                assert!(expected.is_err_and(|why| error.to_string().contains(why)), "{error}")
            }
        }
    }
}

#[test]
fn half_a_key_in_the_configuration_signs_nothing() {
    let server = Server::start(aws);
    let mut storage = open(&server, &KEYS);
    for given in [(Some("id".to_owned()), None), (None, Some("secret".to_owned()))] {
        storage.credentials = Arc::new(CredentialsProvider::new(given, environment(&KEYS)));
        assert!(storage.head("a", LIMIT).expect_err("half a key").is_incomplete());
    }
    assert_eq!(server.seen().len(), 0);
}

#[test]
fn keys_that_vanish_are_not_replaced_by_those_of_the_machine() {
    let file = SharedFile::new("[default]\naws_access_key_id = a\naws_secret_access_key = s");
    let server = Server::start(aws);
    let storage = open(&server, &[("AWS_SHARED_CREDENTIALS_FILE", file.path())]);
    storage.head("a", LIMIT).expect("an answer");
    std::fs::write(file.path(), "").expect("a file");
    storage.credentials.forget();
    let error = storage.head("a", LIMIT).expect_err("they are gone");
    assert!(error.to_string().contains("has lost its credentials"), "{error}");
}

#[test]
fn a_shared_file_that_is_named_but_missing_gets_a_warning() {
    let unused = environment(&[("AWS_SHARED_CREDENTIALS_FILE", "/none")]).unused_credentials();
    assert!(matches!(&unused[..], [only] if only.contains("/none")), "{unused:?}");
    assert_eq!(environment(&KEYS).unused_credentials(), [""; 0]);
}

#[test]
fn a_role_without_its_token_file_gets_a_warning() {
    let web = [("AWS_ROLE_ARN", "k8s"), ("AWS_WEB_IDENTITY_TOKEN_FILE", "token")];
    let unused = environment(&web[..1]).unused_credentials();
    assert!(matches!(&unused[..], [only] if only.starts_with("AWS_ROLE_ARN")), "{unused:?}");
    assert_eq!(environment(&web).unused_credentials(), [""; 0]);
}

#[test]
fn a_bucket_that_is_no_host_name_goes_in_the_path() {
    let mut storage = open(&Server::start(aws), &KEYS);
    storage.settings.endpoint = Some("https://s3.invalid".to_owned());
    storage.settings.path_style = false;
    for bucket in ["my_bucket", "MyBucket", "a.b", "-a", "a-", &"a".repeat(64), "my-bucket"] {
        storage.settings.bucket = bucket.to_owned();
        let is_in_path = storage.bucket("x").path == format!("/{bucket}");
        assert_eq!(is_in_path, bucket != "my-bucket", "{bucket}");
    }
}

#[test]
fn the_most_specific_endpoint_counts() {
    let config = SharedFile::new(
        "[default]\nendpoint_url = profile\nservices = x\n[services x]\ns3 =\n  endpoint_url = service",
    );
    let all = [
        ("AWS_CONFIG_FILE", config.path()),
        ("AWS_ENDPOINT_URL", "all/"),
        ("AWS_ENDPOINT_URL_S3", "s3"),
        ("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true"),
    ];
    for (count, expected) in
        [None, Some("service"), Some("all"), Some("s3"), None].iter().enumerate()
    {
        assert_eq!(environment(&all[..count]).endpoint("s3").as_deref(), *expected);
    }
    assert_eq!(environment(&all[..1]).endpoint("sts").as_deref(), Some("profile"));
}

#[test]
fn parts_grow_except_at_r2() {
    let sizes = |endpoint| [1, PARTS_MAX - 1].map(|sent| part_bytes(endpoint, sent) >> 20);
    assert_eq!(sizes(None), [8, 128]);
    assert_eq!(sizes(Some("https://account.eu.r2.cloudflarestorage.com")), [8, 8]);
}
