//! Finds the keys for S3 in the order of the AWS SDK for Go: variables, web identity (Kubernetes),
//! the profile, a container, the machine.
//!
//! A source that is configured and fails is an error. The next one would be another identity.
//!
//! So is an incomplete one, such as a key id without its secret. Three cases only warn and go on:
//! both keys refer to variables without a value, `AWS_SESSION_TOKEN` is set without a key, or a
//! variable names a shared file that does not exist. `AWS_ROLE_ARN` without its token file is
//! ignored only if the profile has keys or a role, so that a pod never signs as its machine.

use super::super::web::{self, Clients, end_of, left};
use super::super::{Error, ErrorKind};
use super::environment::{Environment, Section, amazon, default_address};
use super::keys::Keys;
use super::sts::{SourceIdentity, Sts};
use ferrolite_base::text::file::read_text;
use ferrolite_transport::client::{self, Answer, Client};
use parking_lot::Mutex;
use std::cell::Cell;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// A service on the machine or in the platform responds fast, or is not there.
const ASK_TIME_MAX: Duration = Duration::from_secs(10);
/// In a container, the hop limit of the machine may drop the response with the IMDSv2 token.
const TOKEN_TIME_MAX: Duration = Duration::from_secs(2);
/// Between two attempts to renew keys that S3 still accepts.
const RENEW_PAUSE: Duration = Duration::from_secs(30);
/// A longer chain of `source_profile` is a cycle.
const CHAIN_MAX: usize = 8;

/// Gives the keys for each request. `Debug` shows none.
pub struct CredentialsProvider {
    given: (Option<String>, Option<String>),
    /// Keys came from the environment or a file. If they vanish, the platform must not step in.
    had_own: AtomicBool,
    environment: Environment,
    found: Mutex<Option<Keys>>,
}

impl fmt::Debug for CredentialsProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialsProvider").finish_non_exhaustive()
    }
}

impl CredentialsProvider {
    /// `given`: the id and the secret from the configuration.
    pub fn new(
        given: (Option<String>, Option<String>),
        environment: Environment,
    ) -> CredentialsProvider {
        CredentialsProvider {
            given,
            had_own: AtomicBool::new(false),
            environment,
            found: Mutex::new(None),
        }
    }

    /// The keys that are valid now.
    ///
    /// # Errors
    /// There are none, or the service that has them does not respond.
    pub fn keys(&self, clients: &Clients, region: &str, until: Instant) -> Result<Keys, Error> {
        if let Some(given) = pair(self.given.clone(), ["access_key_id", "secret_access_key"])? {
            // A temporary key is valid only with its token.
            let is_same =
                self.environment.variable("AWS_ACCESS_KEY_ID").as_ref() == Some(&given.id);
            let token = self.environment.variable("AWS_SESSION_TOKEN").filter(|_| is_same);
            return Ok(Keys { token, ..given });
        }
        let mut found = self.found.lock();
        let is_fresh = |keys: &&Keys| keys.renew_at.is_none_or(|at| Instant::now() < at);
        if let Some(keys) = found.as_ref().filter(is_fresh) {
            return Ok(keys.clone());
        }
        let finder = ProviderChain {
            environment: &self.environment,
            clients,
            region,
            until,
            had_own: self.had_own.load(Ordering::Relaxed),
            has_defaulted: Cell::new(false),
        };
        let keys = match (finder.find(), found.take()) {
            (Ok(keys), _) => {
                self.had_own.store(!finder.has_defaulted.get(), Ordering::Relaxed);
                keys
            }
            // They serve until S3 refuses them.
            (Err(_), Some(old)) => Keys { renew_at: Some(end_of(RENEW_PAUSE)), ..old },
            // A 404 of another service must not look like a missing object.
            (Err(error), None) if error.kind() == ErrorKind::NotFound => return Err(none(error)),
            (Err(error), None) => return Err(error),
        };
        Ok(found.insert(keys).clone())
    }

    /// The service does not accept the keys any more. Returns whether there may be others.
    pub fn forget(&self) -> bool {
        *self.found.lock() = None;
        self.given.0.is_none()
    }
}

struct ProviderChain<'a> {
    environment: &'a Environment,
    clients: &'a Clients,
    region: &'a str,
    until: Instant,
    had_own: bool,
    /// No source was configured, so the platform was asked.
    has_defaulted: Cell<bool>,
}

impl ProviderChain<'_> {
    fn variable(&self, name: &str) -> Option<String> {
        self.environment.variable(name)
    }

    fn find(&self) -> Result<Keys, Error> {
        if let Some(keys) = self.in_variables()? {
            return Ok(keys);
        }
        let Some(file) = self.variable("AWS_WEB_IDENTITY_TOKEN_FILE") else {
            self.environment.check_files().map_err(incomplete)?;
            return self.profile(&self.environment.profile_name(), 0);
        };
        let role = self.environment.setting("role_arn");
        let role = role.ok_or_else(|| none("AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN"))?;
        let session = self.variable("AWS_ROLE_SESSION_NAME");
        let options =
            Section::from_iter(session.map(|name| ("role_session_name".to_owned(), name)));
        self.sts().assume(&role, &options, &SourceIdentity::WebIdentity(read(&file)?))
    }

    fn in_variables(&self) -> Result<Option<Keys>, Error> {
        let either = |name, older| self.variable(name).or_else(|| self.variable(older));
        let names = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
        let keys =
            pair((either(names[0], "AWS_ACCESS_KEY"), either(names[1], "AWS_SECRET_KEY")), names)?;
        Ok(keys.map(|keys| Keys { token: self.variable("AWS_SESSION_TOKEN"), ..keys }))
    }

    /// `depth`: how many profiles have led here through `source_profile`.
    fn profile(&self, name: &str, depth: usize) -> Result<Keys, Error> {
        let wrong = |why: &str| none(format_args!("the profile {name:?} {why}"));
        let profile = match self.environment.profile(name) {
            _ if depth > CHAIN_MAX => return Err(wrong("is in a cycle of source_profile")),
            Some(profile) => profile,
            None if name == "default" && depth == 0 => Section::new(),
            None => return Err(wrong("is not in any shared file")),
        };
        let value = |key: &str| profile.get(key).cloned();
        let own = match (value("aws_access_key_id"), value("aws_secret_access_key")) {
            (Some(id), Some(secret)) => {
                Some(Keys { token: value("aws_session_token"), ..Keys::lasting(id, secret) })
            }
            (None, None) => None,
            _ => return Err(wrong("needs both aws_access_key_id and aws_secret_access_key")),
        };
        let role = value("role_arn");
        // A source profile with keys ends the chain. So a profile can be its own source.
        if let Some(keys) = own.as_ref().filter(|_| depth > 0 || role.is_none()) {
            return Ok(keys.clone());
        }
        let unsupported =
            ["credential_process", "sso_session", "sso_start_url", "login_session", "mfa_serial"];
        if let Some(key) = unsupported.iter().find(|key| profile.contains_key(**key)) {
            return Err(wrong(&format!("uses {key}, which is not supported")));
        }
        let Some(role) = role else {
            return if depth == 0 {
                self.platform(name, false)
            } else {
                Err(wrong("has no credentials"))
            };
        };
        let identity = if let Some(source) = value("source_profile") {
            SourceIdentity::Keys(self.profile(&source, depth + 1)?)
        } else if let Some(source) = value("credential_source") {
            let keys = match source.as_str() {
                "Environment" => self.in_variables().transpose(),
                "EcsContainer" => self.container_url().map(|url| self.container(&url)),
                "Ec2InstanceMetadata" => Some(self.machine()),
                _ => None,
            };
            SourceIdentity::Keys(
                keys.ok_or_else(|| wrong(&format!("gets none from credential_source {source}")))??,
            )
        } else if let Some(file) = value("web_identity_token_file") {
            SourceIdentity::WebIdentity(read(&file)?)
        } else {
            SourceIdentity::Keys(own.map_or_else(|| self.platform(name, true), Ok)?)
        };
        self.sts().assume(&role, &profile, &identity)
    }

    fn limit(&self) -> Duration {
        left(self.until).min(ASK_TIME_MAX)
    }

    fn sts(&self) -> Sts<'_> {
        let endpoint =
            self.environment.endpoint("sts").unwrap_or_else(|| amazon("sts", self.region));
        Sts { clients: self.clients, endpoint, region: self.region, until: end_of(self.limit()) }
    }

    /// The default, for a profile that names no source.
    fn platform(&self, profile: &str, has_role: bool) -> Result<Keys, Error> {
        if let Some(line) = self.environment.stray_credentials(profile, has_role) {
            let why = "is meant as credentials, but cannot be used: check its name and its section";
            return Err(incomplete(format_args!("{line} {why}")));
        }
        // A pod that lacks its token must not sign as the machine that it runs on.
        if !has_role && self.variable("AWS_ROLE_ARN").is_some() {
            return Err(incomplete("AWS_ROLE_ARN needs AWS_WEB_IDENTITY_TOKEN_FILE"));
        }
        if self.had_own {
            return Err(none(format_args!("the profile {profile:?} has lost its credentials")));
        }
        self.has_defaulted.set(true);
        self.container_url().map_or_else(|| self.machine(), |url| self.container(&url))
    }

    fn container_url(&self) -> Option<String> {
        let relative = self.variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
        let relative = relative.map(|path| default_address("http://169.254.170.2") + &path);
        relative.or_else(|| self.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))
    }

    fn container(&self, url: &str) -> Result<Keys, Error> {
        let token = match self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
            Some(file) => Some(read(&file)?),
            None => self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
        };
        let header = token.as_deref().map(|token| ("authorization", token));
        keys_in(self.get(&self.clients.direct()?, url, header)?)
    }

    /// Asks the instance metadata service (IMDS).
    fn machine(&self) -> Result<Keys, Error> {
        let environment = self.environment;
        if environment.is_set_to("ec2_metadata_disabled", "true") {
            return Err(none("they are not in the environment or in a shared file"));
        }
        let endpoint = environment.setting("ec2_metadata_service_endpoint").unwrap_or_else(|| {
            let is_v6 = environment.is_set_to("ec2_metadata_service_endpoint_mode", "IPv6");
            default_address(if is_v6 { "http://[fd00:ec2::254]" } else { "http://169.254.169.254" })
        });
        let endpoint = endpoint.trim_end_matches('/');
        // This is the last source: the reason is usually that the others are empty.
        let absent = |error: &dyn fmt::Display| {
            let why = "they are not in the configuration, the environment or a shared file, and the metadata service provides none";
            none(format_args!("{why}: {error}"))
        };
        let client = self.clients.direct()?;
        let token = self.machine_token(&client, endpoint).map_err(|error| absent(&error))?;
        let header = token.as_deref().map(|token| ("x-aws-ec2-metadata-token", token.trim()));
        let url = format!("{endpoint}/latest/meta-data/iam/security-credentials/");
        let roles = self.get(&client, &url, header);
        let roles = roles.map_err(|error| if token.is_some() { error } else { absent(&error) })?;
        let roles = roles.text().map_err(web::failure)?;
        let role = roles.lines().next().unwrap_or_default().trim();
        keys_in(self.get(&client, &format!("{url}{role}"), header)?)
    }

    /// The token for IMDSv2. `None`: fall back to IMDSv1.
    fn machine_token(
        &self,
        client: &Client,
        endpoint: &str,
    ) -> Result<Option<String>, client::Error> {
        use client::ErrorKind::{Broken, Status, Timeout};
        let request = client
            .put(&format!("{endpoint}/latest/api/token"))
            .header("x-aws-ec2-metadata-token-ttl-seconds", "300")
            .timeout(self.limit().min(TOKEN_TIME_MAX));
        let has_v1 = !self.environment.is_set_to("ec2_metadata_v1_disabled", "true");
        match request.send().and_then(Answer::ok).and_then(Answer::text) {
            Err(error) if has_v1 && matches!(error.kind(), Status(401..) | Timeout | Broken) => {
                Ok(None)
            }
            token => token.map(Some),
        }
    }

    fn get(
        &self,
        client: &Client,
        url: &str,
        header: Option<(&str, &str)>,
    ) -> Result<Answer, Error> {
        let mut request = client.get(url).timeout(self.limit());
        if let Some((name, value)) = header {
            request = request.header(name, value);
        }
        request.send().and_then(Answer::ok).map_err(web::failure)
    }
}

fn none(why: impl fmt::Display) -> Error {
    Error::refused(format_args!("there are no credentials for S3: {why}"))
}

fn incomplete(why: impl fmt::Display) -> Error {
    Error::incomplete(none(why))
}

/// The key of an id and a secret with these names. `None`: neither is given.
fn pair(given: (Option<String>, Option<String>), names: [&str; 2]) -> Result<Option<Keys>, Error> {
    let [present, missing] = match given {
        (Some(id), Some(secret)) => return Ok(Some(Keys::lasting(id, secret))),
        (None, None) => return Ok(None),
        (Some(_), None) => names,
        (None, Some(_)) => [names[1], names[0]],
    };
    Err(incomplete(format_args!("{present} is set, but {missing} is missing or empty")))
}

fn read(file: &str) -> Result<String, Error> {
    let text = read_text(file);
    let text = text.map_err(|error| none(format_args!("{file}: {error}")))?;
    Ok(text.trim().to_owned())
}

fn keys_in(response: Answer) -> Result<Keys, Error> {
    Keys::read(response)?
        .0
        .ok_or_else(|| none("the response of the metadata service contains none"))
}
