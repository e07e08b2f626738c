//! `ferrolite retire`: takes a host out of a site, and prints how to take it out of the cluster.

use super::clients::{ADMIN, url};
use super::folder::Folder;
use super::host::Host;
use super::prometheus::Jobs;
use super::site::Site;
use super::steps;
use crate::cli::access::Defaults;
use crate::cli::command::{Command, quoted};
use anyhow::{Context, Result};
use ferrolite_base::config::RawFlags;
use std::path::Path;

pub(in crate::cli) const RETIRE: Command = Command {
    summary: "take a host out of a site",
    operands: "<site> <host>",
    about: "Takes a host out of the settings of the other hosts, the clients' files and the job of \
            Prometheus, and prints how to remove it from the cluster. It contacts no machine.",
    examples: &[("Retire db1", "site db1")],
    notes: &["The host is its ID or its address. Its folder moves to <site>/set-aside."],
    ..Command::new("retire", |args| args.run(args.operands(), run))
};

fn run([path, name]: &[String; 2]) -> Result<i32> {
    let mut site = Site::existing(Path::new(path))?;
    let mut flags: Vec<RawFlags> = site.folders.iter().map(Folder::flags).collect::<Result<_>>()?;
    let ids = Vec::from_iter(flags.iter().map(|it| it.text("node-id")));
    let address = Host::parse(name).map(|host| host.http_address()).unwrap_or_default();
    let at = ids.iter().position(|id| id == name).or_else(|| {
        site.folders.iter().position(|it| it.host.http_address().eq_ignore_ascii_case(&address))
    });
    let at = at.with_context(|| format!("{path} has no host {name}, only {}", ids.join(", ")))?;
    let (gone, own) = (site.folders.remove(at), flags.remove(at));
    let heir = flags.iter().position(|it| !it.bool("raft-non-voter"));
    let heir = heir.with_context(|| format!("{name} is the last voter: first add another host"))?;
    let heir = url(&site.folders[heir].host);

    let voters = flags.iter().filter(|it| !it.bool("raft-non-voter")).count() as i64;
    let founders = flags.iter().filter(|it| it.int("bootstrap-expect") > 0).count() as i64;
    for (folder, flags) in site.folders.iter_mut().zip(&flags) {
        let mut join = flags.list("join").to_vec();
        join.retain(|address| !address.eq_ignore_ascii_case(own.text("raft-adv-addr")));
        if join != flags.list("join") {
            folder.set_list("join", &join);
        }
        // If only founders are left, they are the site that `init` would make of them.
        if founders == voters && flags.int("bootstrap-expect") > voters {
            folder.set("bootstrap-expect", voters);
        }
    }
    let gone_url = url(&gone.host);
    let is_gone = |it: &str| it.trim().trim_end_matches('/').eq_ignore_ascii_case(&gone_url);
    for file in &mut site.env_files {
        file.edit(Defaults::NODE, |node| is_gone(node).then(|| heir.clone()))?;
        file.edit(Defaults::HOSTS, |hosts| {
            Some(Vec::from_iter(hosts.split(',').filter(|it| !is_gone(it))).join(","))
        })?;
    }
    let mut clients = site.changed_env_files();
    if let Some(mut jobs) = Jobs::read(&site.path)?
        && jobs.remove_target(&gone.host)?
    {
        clients.push(jobs.path.clone());
        site.changes.replace(jobs.path, jobs.text);
    }
    site.changes.remove(gone.path.clone());
    site.warn_of_two_voters(voters as usize);

    let id = Some(own.text("node-id")).filter(|it| !it.is_empty());
    let id = id.unwrap_or(own.text("raft-adv-addr"));
    site.write(|site| {
        format!(
            "The site no longer has {id}. To keep all requests working, go on in this order.
{}
Remove the host from the cluster:
    . {}
    ferrolite shell {}

Stop its node for good, or it joins again at its next start. With systemd, that is
sudo systemctl disable --now ferrolite, and with a container docker rm -f.
Then wipe its folder and its data, which hold the keys and the database.
{}",
            steps::for_clients(&clients),
            quoted(site.path.join(ADMIN)),
            quoted(format!(".remove {id}")),
            steps::updates(site).map(|steps| format!("\n{steps}")).unwrap_or_default(),
        )
    })
}
