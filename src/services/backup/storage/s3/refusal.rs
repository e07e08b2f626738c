//! What an AWS service says about a request that it does not execute.

use super::super::{ErrorKind, web};
use super::xml::element;
use ferrolite_transport::client::Answer;
use std::fmt;

/// Codes of failures that pass, whatever status they come with.
const TRANSIENT: [&str; 18] = [
    "BadDigest",
    "BandwidthLimitExceeded",
    "IDPCommunicationError",
    "IncompleteBody",
    "InternalError",
    "OperationAborted",
    "PriorRequestNotComplete",
    "RequestLimitExceeded",
    "RequestThrottled",
    "RequestThrottledException",
    "RequestTimeout",
    "RequestTimeoutException",
    "ServiceUnavailable",
    "SlowDown",
    "ThrottledException",
    "Throttling",
    "ThrottlingException",
    "TooManyRequestsException",
];

pub struct ErrorResponse {
    pub status: u16,
    /// Such as `NoSuchBucket`; empty if the response has none, as for every `HEAD`.
    pub code: String,
    message: String,
    /// Where the bucket is.
    pub region: Option<String>,
}

impl ErrorResponse {
    /// Takes only the reason: the rest may repeat a token of the request.
    pub fn read(response: Answer) -> ErrorResponse {
        let status = response.status();
        let region = response.header("x-amz-bucket-region").and_then(region);
        let refusal = ErrorResponse::of(status, &web::refusal_text(response));
        ErrorResponse { region: region.or(refusal.region), ..refusal }
    }

    pub fn of(status: u16, text: &str) -> ErrorResponse {
        let part = |name| element(text, name).unwrap_or_default().to_owned();
        let region = element(text, "Region").and_then(region);
        ErrorResponse { status, code: part("Code"), message: part("Message"), region }
    }

    pub fn kind(&self) -> ErrorKind {
        match self.code.as_str() {
            "NoSuchBucket" => ErrorKind::Refused,
            _ if self.is_locked() => ErrorKind::Refused,
            code if TRANSIENT.contains(&code) => ErrorKind::Temporary,
            _ => web::by_status(self.status),
        }
    }

    /// Whether it passes, although its status has not made the HTTP client repeat the request.
    pub fn needs_retry(&self) -> bool {
        self.kind() == ErrorKind::Temporary && !matches!(self.status, 408 | 429 | 500 | 502..=504)
    }

    /// R2 and gateways to Azure have codes for it. MinIO and others tell it only in the message.
    pub fn is_locked(&self) -> bool {
        ["ObjectLocked", "BlobImmutable"].iter().any(|code| self.code.starts_with(code))
            || ["WORM protected", "by object lock"].iter().any(|text| self.message.contains(text))
    }

    pub fn may_be_wrong_region(&self) -> bool {
        matches!(
            (self.status, self.code.as_str()),
            (301 | 302 | 307, _)
                | (400, "" | "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException")
        )
    }

    /// The keys have expired, or somebody has rotated them.
    pub fn may_be_stale_keys(&self) -> bool {
        match self.code.as_str() {
            "" => matches!(self.status, 400 | 403),
            "InvalidAccessKeyId" | "SignatureDoesNotMatch" => true,
            code => code.contains("Token"),
        }
    }
}

/// It becomes a part of a host name.
fn region(text: &str) -> Option<String> {
    let is_name = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    (is_name && !text.is_empty()).then(|| text.to_owned())
}

impl fmt::Display for ErrorResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code.as_str() {
            "" => write!(f, "HTTP status {}", self.status),
            code => write!(f, "{code}: {}", self.message),
        }
    }
}
