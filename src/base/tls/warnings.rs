//! Certificates that can be loaded, but that the other end will probably refuse.

use super::material::{add_system_authorities, common_name, read_certificates};
use super::nodes::NodeCertificates;
use openssl::asn1::Asn1Time;
use openssl::error::ErrorStack;
use openssl::stack::Stack;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::{X509VerifyFlags, X509VerifyParam};
use openssl::x509::{X509, X509PurposeId, X509StoreContext};
use std::path::Path;

/// A warning if the certificate in `file` is not valid yet. `Reminder` watches its end.
pub fn too_early(file: &Path) -> Option<String> {
    let chain = read_certificates(file).ok()?;
    let now = Asn1Time::days_from_now(0).ok()?;
    let begin = chain.iter().map(|it| it.not_before()).find(|begin| *begin > now)?;
    Some(format!("the certificate in {} is not valid before {begin}", file.display()))
}

/// Why a node with the same flags would refuse this one, which it calls at `host`.
pub fn of_node(settings: &NodeCertificates, host: &str) -> Option<String> {
    let file = &settings.own.certificate;
    let chain = read_certificates(file).ok()?;
    let trusted = settings.authorities.as_deref().map(read_certificates).transpose().ok()?;
    let refusal = |purpose, name| verify(&chain, trusted.as_deref(), purpose, name).ok().flatten();
    let name = settings.server_name.as_deref().unwrap_or(host);
    let as_server = || {
        let why = refusal(X509PurposeId::SSL_SERVER, name)?;
        Some(format!("when they call it as {name:?}: {why}"))
    };
    let as_caller = || {
        let wanted = settings.callers.as_ref()?.common_name.as_ref();
        let why = match wanted.filter(|name| **name != common_name(&chain[0])) {
            Some(name) => format!("its common name is not {name:?}"),
            None => refusal(X509PurposeId::SSL_CLIENT, "")?.to_owned(),
        };
        Some(format!("when it calls them: {why}"))
    };
    let why = if settings.verifies { as_server().or_else(as_caller)? } else { as_caller()? };
    Some(format!("nodes with these flags refuse the certificate in {} {why}", file.display()))
}

/// OpenSSL's reason to refuse the chain. An empty `name` is not checked, and neither are the dates.
fn verify(
    chain: &[X509],
    trusted: Option<&[X509]>,
    purpose: X509PurposeId,
    name: &str,
) -> Result<Option<&'static str>, ErrorStack> {
    let mut demands = X509VerifyParam::new()?;
    demands.set_flags(X509VerifyFlags::PARTIAL_CHAIN | X509VerifyFlags::NO_CHECK_TIME)?;
    demands.set_purpose(purpose)?;
    match name.parse() {
        Ok(address) => demands.set_ip(address)?,
        Err(_) if name.is_empty() => {}
        Err(_) => demands.set_host(name)?,
    }
    let mut store = X509StoreBuilder::new()?;
    let mut others = Stack::new()?;
    store.set_param(&demands)?;
    match trusted {
        Some(trusted) => trusted.iter().try_for_each(|it| store.add_cert(it.clone()))?,
        None => add_system_authorities(&mut store)?,
    }
    chain[1..].iter().try_for_each(|certificate| others.push(certificate.clone()))?;
    X509StoreContext::new()?.init(&store.build(), &chain[0], &others, |context| {
        Ok((!context.verify_cert()?).then(|| context.error().error_string()))
    })
}
