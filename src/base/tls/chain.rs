//! Finds the certificate whose expiry ends a port's connections: its own, an intermediate or a CA.
//!
//! A CA file may hold old certificates beside their replacements. Those are ignored.

use super::error::SetupError;
use super::expiry::Expiry;
use super::material::{common_name, read_certificates};
use openssl::x509::{X509, X509Ref, X509VerifyResult};
use std::path::{Path, PathBuf};

/// No longer chain is followed. CAs that have signed each other form an endless one.
const DEPTH_MAX: usize = 6;

/// The certificate that expires first among those that a port needs.
#[derive(Clone, Debug)]
pub struct FirstToExpire {
    pub file: PathBuf,
    name: String,
    end: Expiry,
}

impl FirstToExpire {
    /// `chain` is the content of `file`, and is not empty.
    pub(super) fn find<'a>(
        chain: &[X509],
        file: &Path,
        ca_files: impl IntoIterator<Item = &'a Path>,
    ) -> Result<FirstToExpire, SetupError> {
        let mut needed: Vec<_> = chain.iter().map(|it| (it.clone(), file)).collect();
        for file in ca_files {
            let all = read_certificates(file)?;
            let issuers = all.iter().filter(|ca| chain.iter().any(|it| has_issued(ca, it)));
            // If the own chain leads elsewhere, any of the file's chains may be that of the others.
            let lowest = all.iter().filter(|ca| !all.iter().any(|it| has_issued(ca, it)));
            let first = best_chain(issuers.collect(), &all, DEPTH_MAX)
                .or_else(|| best_chain(lowest.collect(), &all, DEPTH_MAX));
            needed.extend(first.map(|it| (it.clone(), file)));
        }
        let (first, file) =
            needed.into_iter().min_by_key(|(it, _)| end(it)).expect("a chain is not empty");
        Ok(FirstToExpire {
            file: file.to_owned(),
            name: common_name(&first),
            end: Expiry::of(&[first])?,
        })
    }

    pub fn days_left(&self) -> i64 {
        self.end.days_left()
    }

    /// The text of the alarm, once it has expired.
    pub fn alarm(&self) -> Option<String> {
        let name = &self.name;
        let file = self.file.display();
        (self.days_left() < 0).then(|| format!("the certificate {name:?} in {file} has expired"))
    }
}

/// Takes the chain that lasts longest among those that begin at one of `starts`. Returns its
/// certificate that expires first.
fn best_chain<'a>(starts: Vec<&'a X509>, all: &'a [X509], depth: usize) -> Option<&'a X509> {
    let first_of = |start: &'a X509| {
        let issuers = all.iter().filter(|ca| depth > 0 && has_issued(ca, start));
        let above = best_chain(issuers.collect(), all, depth.saturating_sub(1));
        above.filter(|above| end(above) < end(start)).unwrap_or(start)
    };
    starts.into_iter().map(first_of).max_by_key(|it| end(it))
}

/// A root has no issuer. The signature counts, because a new CA often has the name of the old one.
fn has_issued(ca: &X509Ref, certificate: &X509Ref) -> bool {
    let is_signed_by = |signer: &X509Ref| {
        signer.issued(certificate) == X509VerifyResult::OK
            && signer.public_key().and_then(|key| certificate.verify(&key)).unwrap_or(false)
    };
    is_signed_by(ca) && !is_signed_by(certificate)
}

fn end(certificate: &X509) -> Option<Expiry> {
    Expiry::of(std::slice::from_ref(certificate)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::testing::{Pki, lasting, new_key};

    #[test]
    fn only_certificates_that_are_needed_count() {
        let (root_key, middle_key, key) = (new_key(), new_key(), new_key());
        let root = |days| lasting(days, "root", &root_key, None);
        let middle = |days| lasting(days, "middle", &middle_key, Some((&root(1), &root_key)));
        let leaf = |days| lasting(days, "leaf", &key, Some((&middle(1), &middle_key)));
        let namesake = |days| lasting(days, "root", &key, None);
        let pki = Pki::create();
        let cases = [
            (vec![leaf(1), middle(5)], vec![root(9)], "leaf"),
            (vec![leaf(5), middle(1)], vec![root(9)], "middle"),
            (vec![leaf(5), middle(9)], vec![root(1)], "root"),
            (vec![leaf(5)], vec![root(9), middle(1)], "middle"),
            (vec![leaf(5)], vec![root(1), middle(9)], "root"),
            (vec![leaf(5), middle(9)], vec![namesake(9), root(1)], "root"),
            (vec![leaf(5), middle(9)], vec![namesake(1), root(9)], "leaf"),
            (vec![leaf(5)], vec![middle(1), middle(9), root(1), root(9)], "leaf"),
            // The CAs of clients need not be those of the server.
            (vec![leaf(5)], vec![namesake(1)], "root"),
            (vec![leaf(5)], vec![namesake(1), root(9)], "leaf"),
            (vec![namesake(5)], vec![root(9), middle(1)], "middle"),
        ];
        for (at, (chain, cas, name)) in cases.into_iter().enumerate() {
            let pem: Vec<_> = cas.iter().flat_map(|it| it.to_pem().unwrap()).collect();
            std::fs::write(pki.authority(), pem).unwrap();
            let first = FirstToExpire::find(&chain, Path::new("own"), [&*pki.authority()]).unwrap();
            assert_eq!(first.name, name, "case {at}");
        }
    }
}
