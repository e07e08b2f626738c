//! The request and the response of `POST /db/edge/writes`, by which a device delivers its outbox.
//!
//! Only a [`Receipt`] settles a write. After any other response, or none, the device sends the
//! same records again. That is always safe: the cluster remembers what became of each.
//!
//! The parameter `after` names the device's last applied entry, which the member must have too.
//!
//! | status | meaning |
//! |---|---|
//! | 200 | the body is a [`Receipt`] for at least the first record |
//! | 400 | the batch was damaged on its way, or the member does not know its version |
//! | 401 | the user is unknown, lacks `replicate`, or may write no table |
//! | 409 | the member belongs to another cluster, or has another entry than `after` |
//! | 413 | a proxy takes only smaller bodies |
//! | 421 | the node is an edge replica, which forwards no writes |
//! | 503 | no leader, a busy cluster, or the member is behind `after` |
//! | 507 | the cluster is short of disk space |
//!
//! A batch is: version u8, cluster u128, secret, count u32, the records, and the CRC-32C of all
//! that. A record is: number u64, time i64, length u32 and body. Integers are little-endian.

use raft::ClusterId;
use raft::bytes::Reader;
use serde::{Deserialize, Serialize};

pub const WRITES_PATH: &str = "/db/edge/writes";
pub const RECORDS_MAX: usize = 500;
/// Most bytes of one body, and of all bodies of a batch together. The largest write makes a batch
/// of 1 MiB, which nginx allows by default.
pub const BODY_BYTES_MAX: usize = (1 << 20) - RECORD_HEAD_BYTES - ENVELOPE_BYTES;
/// Most bytes of an encoded batch.
pub const BATCH_BYTES_MAX: usize =
    BODY_BYTES_MAX + RECORDS_MAX * RECORD_HEAD_BYTES + ENVELOPE_BYTES;

const VERSION: u8 = 2;
const RECORD_HEAD_BYTES: usize = 20;
/// What a batch has besides its records.
const ENVELOPE_BYTES: usize = 41;

/// Names a stream, which is the writes that a device accepts between a start and a stop. Whoever
/// knows it can write in the stream's name, so the log has only its hash.
pub type Secret = [u8; 16];

/// The oldest waiting records of one stream, by rising number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub cluster: ClusterId,
    pub secret: Secret,
    pub records: Vec<Record>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// A stream counts up from any number above 0. Each gap costs the cluster a row.
    pub number: u64,
    /// The time of acceptance, in microseconds since the Unix epoch.
    pub time_us: i64,
    /// A JSON list of statements, as for `/db/execute`.
    pub body: Vec<u8>,
}

/// How far a member has come with a batch, as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The records up to this number are committed, except for those in `rejected`.
    pub through: u64,
    pub rejected: Vec<Rejection>,
}

/// A record that will never run under its number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    pub number: u64,
    pub error: String,
}

impl Batch {
    pub fn encode(&self) -> Vec<u8> {
        let length = |length| u32::try_from(length).expect("a batch is small").to_le_bytes();
        let mut out = vec![VERSION];
        out.extend_from_slice(&self.cluster.0.to_le_bytes());
        out.extend_from_slice(&self.secret);
        out.extend_from_slice(&length(self.records.len()));
        for record in &self.records {
            out.extend_from_slice(&record.number.to_le_bytes());
            out.extend_from_slice(&record.time_us.to_le_bytes());
            out.extend_from_slice(&length(record.body.len()));
            out.extend_from_slice(&record.body);
        }
        out.extend_from_slice(&crc32c::crc32c(&out).to_le_bytes());
        out
    }

    /// `None`: the bytes are damaged, or the records are none, too many or out of order.
    pub fn decode(bytes: &[u8]) -> Option<Batch> {
        let (content, checksum) = bytes.split_last_chunk()?;
        let mut input = Reader::<()>::new(content);
        if crc32c::crc32c(content).to_le_bytes() != *checksum || input.u8() != Ok(VERSION) {
            return None;
        }
        let cluster = ClusterId(u128::from_le_bytes(input.array().ok()?));
        let secret = input.array().ok()?;
        let count = input.count(RECORD_HEAD_BYTES).ok()?;
        let mut records: Vec<Record> = Vec::new();
        for _ in 0..count {
            let previous = records.last().map_or(0, |record| record.number);
            records.push(Record {
                number: input.u64().ok().filter(|number| *number > previous)?,
                time_us: input.i64().ok()?,
                body: input.bytes().ok()?.to_vec(),
            });
        }
        input.end().ok()?;
        (1..=RECORDS_MAX).contains(&count).then_some(Batch { cluster, secret, records })
    }
}

impl Receipt {
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(&self).expect("numbers and texts can be encoded")
    }

    /// `None`: it is no receipt for this batch. A captive portal responds with 200 too.
    pub fn decode(bytes: &[u8], batch: &Batch) -> Option<Receipt> {
        let receipt: Receipt = serde_json::from_slice(bytes).ok()?;
        let last = batch.records.iter().position(|record| record.number == receipt.through)?;
        let is_settled = |number| batch.records[..=last].iter().any(|it| it.number == number);
        receipt.rejected.iter().all(|it| is_settled(it.number)).then_some(receipt)
    }
}
