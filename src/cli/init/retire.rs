//! `ferrolite retire`: takes a host out of a site, and prints how to take it out of the cluster.

use super::changes::PUBLIC;
use super::folder::{Folder, RETIRED};
use super::host::Host;
use super::prometheus::Jobs;
use super::site::Site;
use super::steps;
use crate::cli::access::Defaults;
use crate::cli::command::{Command, quoted};
use anyhow::{Context, Result};
use ferrolite_base::config::RawFlags;
use std::path::{Path, PathBuf};

pub(in crate::cli) const RETIRE: Command = Command {
    summary: "take a host out of a site",
    operands: "<site> <host>",
    about: "Takes a host out of the settings of the other hosts, the clients' files and the job of \
            Prometheus, and prints how to remove it from the cluster. It contacts no machine.",
    examples: &[("Retire db1", "site db1")],
    notes: &[
        "The host is its ID or its address. Its folder, if the site still has it, is only marked \
              as retired, because a node may run from it.",
    ],
    ..Command::new("retire", |args| args.run(args.operands(), run))
};

fn run([path, name]: &[String; 2]) -> Result<i32> {
    let mut site = Site::existing(Path::new(path))?;
    let gone = take_host(&mut site, name)?;
    let flags: Vec<RawFlags> = site.folders.iter().map(Folder::flags).collect::<Result<_>>()?;
    let heir = flags.iter().position(|it| !it.bool("raft-non-voter"));
    let heir = heir.with_context(|| format!("{name} is the last voter: first add another host"))?;
    let heir = site.folders[heir].host.url();

    let voters = flags.iter().filter(|it| !it.bool("raft-non-voter")).count() as i64;
    let founders = flags.iter().filter(|it| it.int("bootstrap-expect") > 0).count() as i64;
    for (folder, flags) in site.folders.iter_mut().zip(&flags) {
        let mut join = flags.list("join").to_vec();
        join.retain(|address| !address.eq_ignore_ascii_case(&gone.address));
        if join != flags.list("join") {
            folder.set_list("join", &join);
        }
        // If only founders are left, they are the site that `init` would make of them.
        if founders == voters && flags.int("bootstrap-expect") > voters {
            folder.set("bootstrap-expect", voters);
        }
    }
    let is_gone = |url: &str| gone.host.has_url(url);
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
    let mut removal = String::new();
    if let Some(folder) = &gone.folder {
        let note = "This host is retired. Stop its node, and delete this folder.\n";
        site.changes.create(folder.join(RETIRED), PUBLIC, note);
        removal = format!("\nLast, delete its folder in the site:\n    rm -r {}\n", quoted(folder));
    }
    site.warn_of_two_voters(voters as usize);

    let id = &gone.id;
    site.write(|site| {
        format!(
            "The site no longer has {id}. To keep all requests working, go on in this order.
{}
Remove the host from the cluster:
    {}
    ferrolite shell {}

Stop its node for good, or it joins again at its next start. If you have started it by hand, kill it.
With systemd, run sudo systemctl disable --now ferrolite, and with a container docker rm -f.
Then wipe its folder and its data, which hold the keys and the database.
{removal}{}",
            steps::for_clients(&clients),
            site.admin_step(),
            quoted(format!(".remove {id}")),
            steps::updates(site).map(|steps| format!("\n{steps}")).unwrap_or_default(),
        )
    })
}

struct Gone {
    host: Host,
    id: String,
    /// The address by which others join it.
    address: String,
    folder: Option<PathBuf>,
}

/// Finds a host by its ID or its address, and drops its folder from the site's list.
fn take_host(site: &mut Site, name: &str) -> Result<Gone> {
    let mut all = Vec::new();
    for folder in &site.folders {
        let (id, address) = folder.id_and_address()?;
        all.push(Gone {
            host: folder.host.clone(),
            id,
            address,
            folder: Some(folder.path.clone()),
        });
    }
    for host in site.absent_hosts()? {
        all.push(Gone { id: host.id(), address: host.raft_address(), host, folder: None });
    }
    let by_address =
        || all.iter().position(|it| Host::parse(name).is_ok_and(|host| host.is(&it.host)));
    let at = all.iter().position(|it| it.id == name).or_else(by_address).with_context(|| {
        let ids = Vec::from_iter(all.iter().map(|it| it.id.as_str())).join(", ");
        format!("{} has no host {name}, only {ids}", site.path.display())
    })?;
    let gone = all.swap_remove(at);
    site.folders.retain(|it| Some(&it.path) != gone.folder.as_ref());
    Ok(gone)
}
