//! The next steps after a change of a site. Each indented line is a command for a shell, and
//! `tests/packaging/first_cluster.py` runs them.

use super::folder::Folder;
use super::prometheus::PROMETHEUS;
use super::site::{CERTIFICATE, Site};
use crate::cli::command::quoted;
use ferrolite_base::config::sources::FILE_IN_FOLDER;
use ferrolite_services::backup::storage::{Kind, Location};
use std::path::{Path, PathBuf};

const INSTALLED: &str = "/etc/ferrolite/node";
const CONF: &str = "/etc/ferrolite/ferrolite.conf";

pub(super) fn of(site: &Site, backup: &str) -> String {
    let new = Vec::from_iter(site.folders.iter().filter(|folder| folder.is_new()));
    let updates = updates(site).map(|steps| steps + &first_backups(site, backup));
    if new.is_empty() {
        let is_changed = site.changes.replaced().next().is_some();
        let rest =
            if is_changed { "No machine needs an update.\n" } else { "The site is unchanged.\n" };
        return updates.unwrap_or_else(|| rest.to_owned());
    }
    let (path, admin) = (quoted(&site.path), site.admin_step());
    let mut text = format!("Keep {path} safe: it holds the passwords and the key of the CA.\n");
    if new.len() < site.folders.len() {
        text +=
            "New hosts only join. If the cluster has never run, make a new site with all hosts.\n";
    }
    let (local, remote): (Vec<&Folder>, Vec<&Folder>) =
        new.into_iter().partition(|folder| folder.host.is_local());
    if let Some(first) = remote.first() {
        text += "\nCopy each new folder to its machine:\n";
        text.extend(remote.iter().map(|folder| copy(&folder.path, folder)));
        text += &start(first, backup);
    }
    if !local.is_empty() {
        text += "\nStart the nodes of this machine, which only it can reach:\n";
        text.extend(local.iter().map(|folder| {
            let id = folder.host.id();
            format!(
                "    ferrolite serve -config {} data-{id} 2> {id}.log &\n",
                quoted(&folder.path)
            )
        }));
    }
    text.extend(updates.map(|updates| format!("\n{updates}")));
    text += &format!(
        "
Check the cluster from here. Applications use app.env, or app.dotenv with Compose and dotenv:
    {admin}
    ferrolite status

Monitor it, or copy the job to your Prometheus:
    prometheus --config.file={path}/{PROMETHEUS} --storage.tsdb.path=metrics

The certificates last two years. Renew them with:
    ferrolite init -renew {path}
"
    );
    if !backup.is_empty() {
        let source = quoted(backup);
        text += &format!("\nRehearse a restore:\n    ferrolite restore {source} restored\n");
    }
    text
}

fn copy(path: &Path, to: &Folder) -> String {
    format!("    scp -rp {} {}:\n", quoted(path), quoted(to.host.bracketed()))
}

fn start(folder: &Folder, backup: &str) -> String {
    let id = folder.host.id();
    let http = folder.host.http_port;
    let raft = folder.host.raft_port();
    let BackupSteps { advice, unit, container } = BackupSteps::of(backup);
    format!(
        "
Start each node in one of three ways, shown for {id}. Open port {http} to clients, and {raft} to nodes.
{advice}
By hand:
    ferrolite serve -config {id} data

With systemd, where paths outside /var/lib/ferrolite need ReadWritePaths=:
    sudo install -D -o ferrolite -m 600 -t {INSTALLED} {id}/*
    echo FERROLITE_CONFIG={INSTALLED} | sudo tee -a {CONF}
{unit}    sudo systemctl enable --now --no-block ferrolite

In a container, whose user is 1000, and which listens on its own addresses:
    sudo install -D -o 1000 -m 600 -t {INSTALLED} {id}/*
    docker run -d --restart unless-stopped -p {http}:{http} -p {raft}:{raft} -e HTTP_ADDR=:{http} -e RAFT_ADDR=:{raft} \\
{container}        -v {INSTALLED}:{INSTALLED}:ro -v ferrolite-{id}:/rqlite/file ferrolite -config {INSTALLED}
"
    )
}

/// What a node needs to reach the destination of its backups. Each field holds whole lines.
#[derive(Default)]
struct BackupSteps {
    advice: String,
    unit: String,
    container: String,
}

impl BackupSteps {
    fn of(backup: &str) -> BackupSteps {
        let Ok(location) = Location::from_text(backup) else { return BackupSteps::default() };
        match location.kind() {
            Kind::S3 => BackupSteps {
                advice:
                    "First export the bucket's credentials there, unless the machine has a role:\n\
                         AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION.\n"
                        .to_owned(),
                unit: format!(
                    "    sudo chmod 600 {CONF}\n    env | grep ^AWS_ | sudo tee -a {CONF} >/dev/null\n"
                ),
                container:
                    "        -e AWS_ACCESS_KEY_ID -e AWS_SECRET_ACCESS_KEY -e AWS_REGION \\\n"
                        .to_owned(),
            },
            Kind::Gcs => BackupSteps {
                advice: format!(
                    "Unless the machine has an account, put the bucket's credentials into the folder, and give\n\
                     their path as GOOGLE_APPLICATION_CREDENTIALS: in {CONF}, or with docker's -e.\n"
                ),
                container: "        -e GOOGLE_APPLICATION_CREDENTIALS \\\n".to_owned(),
                ..BackupSteps::default()
            },
            Kind::File => {
                let dir = quoted(location.to_string());
                // In a unit, a percent sign begins a specifier.
                let escaped = location.to_string().replace('%', "%%");
                // Without the storage, a node with data starts and raises an alarm. One without
                // data would find no backups, and could form a second cluster.
                let setting = quoted(format!("ReadWritePaths={:?}", format!("-{escaped}")));
                let guard = quoted(format!(
                    "ExecStartPre=test -e ${{FERROLITE_DATA_DIR}}/db.sqlite -o -d {:?}",
                    escaped.replace('$', "$$")
                ));
                BackupSteps {
                    advice: format!(
                        "First mount the same storage at {dir} on all machines, writable for the node's user.\n"
                    ),
                    unit: format!(
                        "    sudo install -d -o ferrolite {dir}
    sudo mkdir -p /etc/systemd/system/ferrolite.service.d
    printf '%s\\n' '[Service]' {setting} \\
        {guard} | \\
        sudo tee /etc/systemd/system/ferrolite.service.d/backup.conf
"
                    ),
                    container: format!("        -v {dir}:{dir} \\\n"),
                }
            }
        }
    }
}

/// The steps for running nodes that get their first destination of backups.
fn first_backups(site: &Site, backup: &str) -> String {
    if site.folders.iter().filter_map(|it| it.stored.as_ref()).all(|text| text.contains(backup)) {
        return String::new();
    }
    if site.folders.iter().all(|folder| folder.host.is_local()) {
        return "\nThen restart one node at a time.\n".to_owned();
    }
    let BackupSteps { advice, unit, container } = BackupSteps::of(backup);
    let options = container.trim_matches([' ', '\\', '\n']);
    format!(
        "
{advice}Then restart one node at a time. Replace a container, and add to docker run: {options}
With systemd:
{unit}    sudo systemctl daemon-reload
    sudo systemctl restart ferrolite
"
    )
}

/// The steps that bring changed files to the machines that have their folder already.
pub(super) fn updates(site: &Site) -> Option<String> {
    let mut copies = String::new();
    let mut installs = Vec::new();
    let mut names: Vec<&Path> = Vec::new();
    for folder in &site.folders {
        let changed = site.changes.replaced().filter_map(|it| it.strip_prefix(&folder.path).ok());
        let changed = Vec::from_iter(changed);
        let id = Path::new(folder.path.file_name()?);
        if !changed.is_empty() && !folder.host.is_local() {
            copies += &copy(&folder.path, folder);
            installs.push(Vec::from_iter(changed.iter().map(|it| quoted(id.join(it)))).join(" "));
        }
        names.extend(changed);
    }
    let effect = match names.first()? {
        _ if names.contains(&Path::new(FILE_IN_FOLDER)) => {
            "A node reads its settings when it starts, and needs them to rejoin after a lost disk"
        }
        name if name.ends_with(CERTIFICATE) => "A running node reloads its certificate",
        _ => "A running node reloads its users",
    };
    let Some(files) = installs.first() else {
        return Some(format!("Nodes that run from the site need no copy. {effect}.\n"));
    };
    Some(format!(
        "Update the existing machines. {effect}:
{copies}
Install the update on each that uses systemd or a container, for example:
    sudo cp {files} {INSTALLED}/
"
    ))
}

/// The step for the clients whose files have changed.
pub(super) fn for_clients(files: &[PathBuf]) -> String {
    if files.is_empty() {
        return String::new();
    }
    format!(
        "\nGive the clients their changed files, and restart or reload them: {}\n",
        listed(files)
    )
}

pub(super) fn listed(files: &[PathBuf]) -> String {
    Vec::from_iter(files.iter().map(quoted)).join(", ")
}
