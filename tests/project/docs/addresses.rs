//! Translates between the hosts and paths that a page shows and those of this machine.

use crate::support::node::{free_port, free_port_pair};
use regex_lite::{Captures, Regex};
use std::collections::BTreeSet;
use std::path::Path;

/// Pairs of a documented text and a real one. The first pair that fits is used.
pub struct Addresses(Vec<(String, String)>);

impl Addresses {
    pub fn of(page: &str, dir: &Path) -> Addresses {
        let mut pairs = vec![
            ("s3://bucket".to_owned(), format!("file://{}/bucket", dir.display())),
            ("s3://bucket".to_owned(), format!("{}/bucket", dir.display())),
            ("/home/you".to_owned(), dir.display().to_string()),
        ];
        let page = format!("{page} localhost:4001 localhost:4002");
        for (address, port) in with_ports(&page, r"\b(localhost|host\d*):40\d\d\b", free_port) {
            pairs.push((address.to_owned(), format!("localhost:{port}")));
        }
        // `init` gives Raft the port after that of HTTP, and puts the port into the node's ID.
        for (host, http) in with_ports(&page, r"\bdb\d\b", free_port_pair) {
            let raft = http + 1;
            pairs.extend([
                (format!("{host}:4001"), format!("localhost:{http}")),
                (format!("{host}:4002"), format!("localhost:{raft}")),
                (format!("{host}.example"), format!("{host}.example")),
                (format!("{host} {host}"), format!("localhost_{http} localhost")),
                (host.to_owned(), format!("localhost_{http}")),
                ("4001 to clients, and 4002".to_owned(), format!("{http} to clients, and {raft}")),
            ]);
        }
        Addresses(pairs)
    }

    pub fn real(&self, command: &str) -> String {
        let real = translate(command, self.0.iter().map(|(shown, real)| (shown, real)).collect());
        let names_hosts = command.starts_with("ferrolite init");
        if names_hosts { real.replace(" localhost_", " localhost:") } else { real }
    }

    pub fn documented(&self, output: &str) -> String {
        translate(output, self.0.iter().map(|(shown, real)| (real, shown)).collect())
    }
}

/// The ports have the order of the names, so that answers that are sorted by address keep theirs.
fn with_ports<'a>(page: &'a str, pattern: &str, port: fn() -> u16) -> Vec<(&'a str, u16)> {
    let pattern = Regex::new(pattern).expect("it is valid");
    let names: BTreeSet<&str> = pattern.find_iter(page).map(|name| name.as_str()).collect();
    let ports: BTreeSet<u16> = names.iter().map(|_| port()).collect();
    names.into_iter().zip(ports).collect()
}

fn translate(text: &str, pairs: Vec<(&String, &String)>) -> String {
    let words = Vec::from_iter(pairs.iter().map(|(from, _)| regex_lite::escape(from)));
    let pattern = format!(r"\b{{start-half}}(?:{})\b", words.join("|"));
    let to = |found: &Captures| pairs.iter().find(|it| *it.0 == found[0]).expect("it is one").1;
    Regex::new(&pattern).expect("it is valid").replace_all(text, to).into_owned()
}

#[test]
fn addresses_are_translated_both_ways() {
    let text = "http://host1:4001/x?at=12:4001 localhost:4002,db2:4002 site/db2 s3://bucket/a 0db2";
    let addresses = Addresses::of(text, Path::new("/dir"));
    let real = addresses.real(text);
    assert!(!real.contains("host1") && real.contains("at=12:4001"), "{real}");
    assert!(real.contains("site/localhost_") && real.ends_with("file:///dir/bucket/a 0db2"));
    assert_eq!(addresses.documented(&real), text);
    assert!(addresses.real("ferrolite init site db2").ends_with(&addresses.real("db2:4001")));
}
