//! What an operator should do when two nodes do not understand each other. The texts appear in the
//! log of the node on which they are made, and speak of the other one.

use super::error::{Fault, ProtocolError};
use std::io;

/// Turns the error of a handshake into a text with advice. Other errors stay as they are.
pub fn explain(uses_key: bool, has_called: bool, error: io::Error) -> io::Error {
    let text = error.to_string();
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<ProtocolError>());
    let fault = cause.map_or(Fault::Other, |cause| cause.fault);
    let has_complained = matches!(fault, Fault::Alert | Fault::HandshakeFailure);
    let is_plain = fault == Fault::Plaintext;
    match error.kind() {
        io::ErrorKind::InvalidData => {}
        kind @ io::ErrorKind::UnexpectedEof => {
            return io::Error::new(kind, "it closed the connection before it was encrypted");
        }
        _ => return error,
    }
    let advice = match (has_called, uses_key) {
        (true, true) if is_plain => {
            "it does not encrypt the traffic between nodes, and this node does: start it with -cluster-key and a copy of this \
             node's key file"
                .to_owned()
        }
        (true, false) if is_plain => {
            "it does not encrypt the traffic between nodes, and this node does: start it with -node-cert and -node-key".to_owned()
        }
        (false, _) if is_plain => return error,
        (true, true) if has_complained => {
            "it has another cluster key: give all nodes a copy of one key file".to_owned()
        }
        (false, true) => {
            "it has no cluster key, or another one: give all nodes a copy of one key file".to_owned()
        }
        (true, true) => {
            "it presents a certificate, and this node has a cluster key: give all nodes \
             -cluster-key, or all of them certificates"
                .to_owned()
        }
        (true, false) if fault == Fault::HandshakeFailure => {
            "it wants a cluster key, or a certificate with another common name: give all nodes -cluster-key, or check \
             -node-verify-common-name there"
                .to_owned()
        }
        (true, false) if fault == Fault::WrongName => format!(
            "{text}: give it a certificate with the name or address that is called, or start this node with -node-verify-server-name and the \
             name in the certificate"
        ),
        (_, false) if has_complained => format!(
            "it does not accept the certificate of this node ({text}): check -node-ca-cert there and -node-cert here"
        ),
        (false, false) if fault == Fault::NoCertificate => {
            "it presents no certificate, and -node-verify-client requires one: start it with \
             -node-cert and -node-key".to_owned()
        }
        (_, false) => format!("{text}: check -node-cert there and -node-ca-cert here"),
    };
    io::Error::new(io::ErrorKind::InvalidData, advice)
}
