//! The released items of `ferrolite-transport`.

pub mod client {
    pub use ferrolite_transport::client::{
        Answer, Client, ClientSettings, Error, ErrorKind, Proxies, Request, TlsSettings,
    };
}

pub mod net {
    pub use ferrolite_transport::net::{
        AnswerSender, Call, CallAnswer, CallError, CallWithCredentials, Claimant, Continuation,
        Feed, Fetched, Hosts, Net, NetError, NetHandle, NetIdentity, NetOptions, PeerLink, Service,
        SnapshotSender, SnapshotSource,
    };
    pub mod call {
        pub use ferrolite_transport::net::call::TurnStep;
        pub use ferrolite_transport::net::call::{
            Call, CallAnswer, CallFailure, CallWithCredentials, Candidate, FailureKind, Fate,
            JoinRequest, LeaderHint, NodeInfo, ReadLevel, ReadPurpose, Readmission, UNAUTHORIZED,
            WriteCall,
        };
    }
    pub mod codec {
        pub use ferrolite_transport::net::codec::{
            CodecError, TEXT_BYTES_MAX, answer_bytes, call_bytes, cut, decode_answer, decode_call,
            decode_fetch, encode_answer, encode_call, encode_fetch,
        };
    }
    pub mod frame {
        pub use ferrolite_transport::net::frame::{
            Frame, FrameError, FrameKind, FrameReader, HEADER_BYTES, Header, IncomingBytes, MAGIC,
            begin, finish, header_of, parse_header, put,
        };
    }
    pub mod handshake {
        pub use ferrolite_transport::net::handshake::two_copies_text;
        pub use ferrolite_transport::net::handshake::{
            Hello, HelloError, Lane, Own, PROTOCOL, Welcome, printable, refusal,
        };
    }
    pub mod limits {
        pub use ferrolite_transport::net::limits::{
            ANSWER_QUEUE_BYTES_MAX, ANSWER_QUEUE_MAX, BACK_OFF_MAX, BACK_OFF_MIN,
            BUFFER_KEPT_BYTES, BULK_FRAME_BYTES_MAX, BULK_QUEUE_BYTES_MAX, BULK_QUEUE_MAX,
            CALL_CONNECTIONS_MAX, CALL_FRAME_BYTES_MAX, CALL_QUEUE_BYTES_MAX, CALL_TIMEOUT_MAX,
            CALLS_IN_FLIGHT_MAX, CALLS_UNANSWERED_MAX, CONNECT_TIMEOUT_MAX, CONNECTIONS_MAX,
            CONNECTIONS_PER_LANE_MAX, CONNECTIONS_SPARE, CONTROL_FRAME_BYTES_MAX,
            CONTROL_QUEUE_MAX, ENTRY_BYTES_MAX, FETCH_ACK_WAIT_MAX, FETCH_CHUNK_BYTES,
            FETCH_PIECES_MAX, FETCH_PREPARE_MAX, FETCH_SILENCE_MAX, FETCH_WINDOW_BYTES,
            FRAME_BYTES_PER_S_MIN, FRAME_STALL_MAX, HANDSHAKE_MAX, HELLO_BYTES_MAX, HOSTS_MAX,
            IDENTITY_WAIT_MAX, IDLE_IN_MAX, IDLE_OUT_MAX, INCOMING_BYTES_MAX, IO_TICK,
            KEEPALIVE_IDLE, KEEPALIVE_INTERVAL, KEEPALIVE_PROBES, LARGE_CALL_BYTES, LINGER_MAX,
            LINKS_MAX, LOG_INTERVAL, NAMES_MAX, RAFT_CONNECT_MAX, READ_BUFFER_BYTES,
            REFUSAL_LINGER_MAX, REFUSED_PAUSE, RIVAL_SILENCE, RIVAL_WAIT_MAX, SNAPSHOT_ACK_BYTES,
            SNAPSHOT_CHUNK_BYTES_MAX, SNAPSHOT_FRAME_BYTES_MAX, SNAPSHOT_HEADER_BYTES_MAX,
            SNAPSHOT_SILENCE_MAX, SNAPSHOT_WINDOW_BYTES, STACK_BYTES, STOP_MAX,
            STRANGER_CALL_BYTES_MAX, TRANSFER_FAILURE_BYTES_MAX, UNACKNOWLEDGED_MAX,
            WRITE_BATCH_BYTES, WRITE_STALL_MAX,
        };
        pub use ferrolite_transport::net::limits::{
            GREETING_PATIENCE, IDENTITY_LOOK_INTERVAL, RIVAL_LOOK_INTERVAL, RIVAL_LOOK_MAX,
        };
    }
}

pub mod otlp {
    pub use ferrolite_transport::otlp::{Otlp, OtlpSettings};
}
