//! Certificates as operators make them: with the `openssl` command.

use super::TempDir;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

static SERIAL: AtomicU32 = AtomicU32::new(1);

/// The arguments of `openssl req` for a new key.
pub const EC: &str = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1";
pub const RSA: &str = "-newkey rsa:2048";

/// A directory with an authority, `ca.pem` and `ca.key`.
pub struct Pki(TempDir);

/// A certificate with its key, as paths for the command line.
#[derive(Clone, Debug)]
pub struct Pair {
    pub certificate: String,
    pub key: String,
}

impl Pki {
    pub fn new() -> Pki {
        let pki = Pki(TempDir::new("pki"));
        pki.own_authority("ca");
        pki
    }

    pub fn dir(&self) -> &Path {
        self.0.path()
    }

    pub fn path(&self, name: &str) -> String {
        self.dir().join(name).display().to_string()
    }

    pub fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.dir().join(name)).expect("the file was made")
    }

    /// Runs `openssl` with words separated by spaces.
    pub fn openssl(&self, words: &str) {
        let done = Command::new("openssl")
            .args(words.split_whitespace())
            .current_dir(self.dir())
            .output()
            .expect("openssl is installed");
        assert!(
            done.status.success(),
            "openssl {words}: {}",
            String::from_utf8_lossy(&done.stderr)
        );
    }

    /// Makes `NAME.pem` and `NAME.key`, signed by itself.
    pub fn own_authority(&self, name: &str) -> Pair {
        self.self_signed(name, EC, "")
    }

    pub fn self_signed(&self, name: &str, kind: &str, more: &str) -> Pair {
        self.openssl(&format!(
            "req -x509 {kind} -nodes -days 30 -subj /CN={name} -keyout {name}.key -out {name}.pem \
             -addext subjectAltName=DNS:localhost,IP:127.0.0.1 {more}"
        ));
        self.pair(name)
    }

    /// Makes `NAME.pem` and `NAME.key`, signed by an authority of this directory. `more` are
    /// lines of the extensions file.
    pub fn issue(&self, name: &str, authority: &str, kind: &str, days: i32, more: &str) -> Pair {
        let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
        std::fs::write(self.dir().join(format!("{name}.ext")), more).expect("writable");
        self.openssl(&format!(
            "req -new {kind} -nodes -subj /CN={name} -keyout {name}.key -out {name}.csr"
        ));
        self.openssl(&format!(
            "x509 -req -in {name}.csr -CA {authority}.pem -CAkey {authority}.key -days {days} \
             -set_serial {serial} -extfile {name}.ext -out {name}.pem"
        ));
        self.pair(name)
    }

    /// A certificate for `localhost` and `127.0.0.1`.
    pub fn server(&self, name: &str) -> Pair {
        self.issue(name, "ca", EC, 30, "subjectAltName=DNS:localhost,IP:127.0.0.1")
    }

    pub fn client(&self, name: &str) -> Pair {
        self.issue(name, "ca", EC, 30, "extendedKeyUsage=clientAuth")
    }

    pub fn pair(&self, name: &str) -> Pair {
        Pair {
            certificate: self.path(&format!("{name}.pem")),
            key: self.path(&format!("{name}.key")),
        }
    }
}

impl Pair {
    /// The flags of a server with this certificate.
    pub fn flags(&self) -> [&str; 4] {
        ["-http-cert", &self.certificate, "-http-key", &self.key]
    }

    pub fn files(&self) -> ferrolite_base::tls::CertificateFiles {
        ferrolite_base::tls::CertificateFiles {
            certificate: PathBuf::from(&self.certificate),
            key: PathBuf::from(&self.key),
        }
    }
}
