//! `POST /db/load` with a database file or large SQL, and `POST /boot`. The node that receives the
//! file checks it and sends it through the log in parts. Each part is submitted like any other
//! write, so it is applied once, even when the leader changes meanwhile.

use crate::coordinator::machine::read::check_ready;
use crate::coordinator::routing::leader::Route;
use crate::coordinator::space::free_space;
use crate::coordinator::{Coordinator, Done, Error, RequestOptions, Written};
use crate::node::NodeHandle;
use ferrolite_base::auth::{Callers, Operation};
use ferrolite_base::command::request_id::Lifetime;
use ferrolite_base::command::{Action, Extensions};
use ferrolite_base::sys::admission::{LOADS, Permit};
use ferrolite_base::sys::{oneshot, random};
use ferrolite_base::telemetry::vars;
use ferrolite_sql::extensions;
use ferrolite_sql::load::{ADVICE_JOINED, LoadSource, Sections, Staging, Upload, is_joined_text};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// How long the retry of a load waits at least for its first attempt.
const RETRY_WAIT_MIN: Duration = Duration::from_secs(10);
/// The last entry of a load makes a file of all parts. A node makes at least this much of it in a
/// second.
const FILE_BYTES_PER_S_MIN: u64 = 4 * 1024 * 1024;
/// The same for the SQL that the last entry runs.
const SQL_BYTES_PER_S_MIN: u64 = 32 * 1024;
/// The parts of a load are in the log, in the `-wal` file, in the database, and then in the result.
const SPACE_FACTOR: u64 = 4;
/// The time for each part of a booted file: clients of `/boot` set none.
const BOOT_STEP_TIME_MAX: Duration = Duration::from_secs(30);

/// A database file that a client sends.
pub struct LoadRequest {
    pub source: LoadSource,
    /// Respond with the leader's URL instead of asking the leader.
    pub redirect: bool,
    /// The leader must permit the load to them.
    pub callers: Callers,
    /// The limit for each step that waits for other nodes.
    pub timeout: Duration,
    /// With a key (`Idempotency-Key`), a repeated load runs only once.
    pub idempotency_key: Option<Box<[u8]>>,
    pub key_lifetime: Lifetime,
    /// The cluster begins with this database, perhaps before its nodes have agreed on the
    /// extensions of SQLite that it needs. It inherits the settings that the file records.
    pub is_first: bool,
}

/// Runs the load. Call it on a thread that may block for long.
pub type LoadStart = Box<dyn FnOnce() -> Result<Written, Error> + Send>;
/// Called exactly once, on any thread.
pub type LoadDone = Done<LoadStart>;
/// Runs the boot. Call it on a thread that may block for long.
pub type BootStart = Box<dyn FnOnce() -> Result<(), Error> + Send>;

impl Coordinator {
    /// `/db/load` with a database file. If the load cannot begin, `done` gets the reason at once.
    pub fn load_file(&self, request: LoadRequest, done: LoadDone) {
        let redirect = request.redirect.then_some(request.timeout);
        let Some(done) = self.admit_load(redirect, done) else { return };
        let coordinator = self.shared_self();
        done(Ok(Box::new(move || {
            let LoadRequest {
                source,
                callers,
                timeout,
                idempotency_key,
                key_lifetime,
                is_first,
                ..
            } = request;
            let extensions = match is_first {
                true => extensions::offered(),
                false => agreed_extensions(&coordinator)?,
            };
            let key = idempotency_key.as_deref().map(|key| (key, key_lifetime));
            Load { coordinator: &coordinator, callers: &callers, timeout, key }
                .file(source, extensions, is_first)
        })));
    }

    /// `/boot`: works only on a node that is alone and leads. The file goes through the log like a
    /// load; afterwards the log before it is dropped.
    pub fn boot(&self, source: LoadSource, callers: Callers) -> BootStart {
        let coordinator = self.shared_self();
        Box::new(move || {
            let node = coordinator.replica.node()?;
            if !node.is_leader() {
                return Err(Error::NotLeader);
            }
            if node.members().len() > 1 {
                return Err(Error::NotSingleNode);
            }
            may_lead_a_load(node)?;
            let bytes = source.bytes();
            let extensions = agreed_extensions(&coordinator)?;
            let callers = &callers;
            let timeout = BOOT_STEP_TIME_MAX;
            Load { coordinator: &coordinator, callers, timeout, key: None }
                .file(source, extensions, false)?;
            log::info!(target: "store", "boot process installed {bytes} bytes");
            vars::store::NUM_BOOTS.add(1);
            Ok(())
        })
    }
}

impl Coordinator {
    /// `/db/load` with SQL of any size, which is not compressed.
    pub fn load_script(&self, source: LoadSource, options: RequestOptions, done: LoadDone) {
        let redirect = options.redirect.then_some(options.timeout);
        let Some(done) = self.admit_load(redirect, done) else { return };
        let coordinator = self.shared_self();
        done(Ok(Box::new(move || {
            let callers = &options.callers;
            let key = options.idempotency_key.as_deref().map(|key| (key, options.key_lifetime));
            let load = Load { coordinator: &coordinator, callers, timeout: options.timeout, key };
            load.script(&source, coordinator.settings.vm_steps_max(&options))
        })));
    }

    /// `None`: the load does not begin here, and `done` has got the reason.
    fn admit_load(&self, redirect: Option<Duration>, done: LoadDone) -> Option<LoadDone> {
        // Each part waits for the next leader, like any write.
        let route = self.route();
        if redirect.is_none() && route.is_err() && self.replica.expects_transfer() {
            return Some(done);
        }
        let (route, done) = self.admit_client(route, redirect, done)?;
        if let Route::Here(node) = route
            && let Err(error) = may_lead_a_load(node)
        {
            done(Err(error));
            return None;
        }
        Some(done)
    }
}

/// A load under way. It blocks its thread.
struct Load<'a> {
    coordinator: &'a Coordinator,
    callers: &'a Callers,
    /// For each part.
    timeout: Duration,
    /// The client's idempotency key, for the last entry.
    key: Option<(&'a [u8], Lifetime)>,
}

impl Load<'_> {
    fn script(&self, source: &LoadSource, vm_steps_max: u64) -> Result<Written, Error> {
        check_script(source)?;
        let Load { coordinator, timeout, key, .. } = *self;
        let (_permit, mut staging) = self.begin()?;
        source
            .check_space_for_sql(&coordinator.settings.data_dir)
            .map_err(|error| Error::NoSpace(error.to_string()))?;
        free_space::check_load(coordinator, SPACE_FACTOR * source.bytes())?;
        let mut sections = Sections::new(source);
        while let Some(section) = sections.next_section().map_err(Error::no_sql)? {
            for part in section.parts() {
                self.submit_and_wait(staging.chunk(part), None, timeout)?;
            }
        }
        let script = staging.script(vm_steps_max);
        let timeout = timeout + Duration::from_secs(source.bytes() / SQL_BYTES_PER_S_MIN);
        self.submit_and_wait(script, key, timeout)
    }

    fn file(
        &self,
        source: LoadSource,
        extensions: Arc<Extensions>,
        is_first: bool,
    ) -> Result<Written, Error> {
        let Load { coordinator, timeout, key, .. } = *self;
        let node = coordinator.replica.node()?;
        let is_remote = !node.is_leader();
        let (_permit, mut staging) = self.begin()?;
        let unfit = |text: String| Error::UnfitDatabase(text);
        let source = source.unpacked(&coordinator.settings.data_dir).map_err(unfit)?;
        let source = source
            .into_database(&coordinator.settings.data_dir, &extensions, &node.settings().zone)
            .map_err(|error| unfit(error.to_string()))?;
        let level = node.await_served_level();
        let mut upload = Upload::check_with(source, extensions, Some(level)).map_err(unfit)?;
        if is_first {
            node.inherit_settings(&coordinator.settings.data_dir, upload.settings.as_ref())
                .map_err(|error| {
                    Error::Request(format!("the settings of the backup cannot be set: {error}"))
                })?;
        }
        let keys_bytes = node.shared().key_retention.lock().bytes;
        upload
            .check_free_space(&coordinator.settings.data_dir, keys_bytes)
            .map_err(|error| Error::NoSpace(error.to_string()))?;
        free_space::check_load(coordinator, SPACE_FACTOR * upload.bytes() + keys_bytes)?;
        let with_permit = |error| match error {
            Error::Request(text) if is_remote => {
                Error::Request(format!("remote node failed to load: {text}"))
            }
            error => error,
        };
        while let Some(bytes) = upload.next_chunk().map_err(unfit)? {
            self.submit_and_wait(staging.chunk(bytes), None, timeout).map_err(with_permit)?;
        }
        if node.level().has_newest_sqlite() != level.has_newest_sqlite()
            && upload.has_computed_indexes
        {
            let text =
                "the feature level has risen during the load, which has changed nothing: try again";
            return Err(Error::Request(text.to_owned()));
        }
        let timeout = timeout + Duration::from_secs(upload.bytes() / FILE_BYTES_PER_S_MIN);
        let written = self.submit_and_wait(staging.file(), key, timeout).map_err(with_permit)?;
        if written.served_by.is_some() {
            vars::proxy::REMOTE_LOADS.add(1);
        }
        vars::store::NUM_LOADS.add(1);
        Ok(written)
    }

    /// Waits until no other load runs on this node. The retry of the running load waits longer,
    /// because a refusal would tell its client that nothing is loaded.
    fn begin(&self) -> Result<(Permit, Staging), Error> {
        static LAST_KEY: Mutex<Option<Vec<u8>>> = Mutex::new(None);
        let key = self.key.map(|it| it.0.to_vec());
        let is_retry = key.is_some() && *LAST_KEY.lock() == key;
        let permit = match is_retry {
            true => LOADS.enter_within(RETRY_WAIT_MIN.max(self.timeout)),
            false => LOADS.enter(),
        };
        let permit = permit.ok_or_else(|| Error::Request("load in progress".to_owned()))?;
        *LAST_KEY.lock() = key;
        let load = random::u128().map_err(Error::no_random_numbers)?;
        Ok((permit, Staging::new(load)))
    }

    /// Blocks until the outcome is known.
    fn submit_and_wait(
        &self,
        action: Action,
        key: Option<(&[u8], Lifetime)>,
        timeout: Duration,
    ) -> Result<Written, Error> {
        let Load { coordinator, callers, .. } = *self;
        // Without callers it may be the node's own restore.
        if !callers.as_slice().is_empty()
            && coordinator.permissions.has_revoked(callers, Operation::Load)
        {
            return Err(Error::Unauthorized(Operation::Load));
        }
        let (done, done_rx) = oneshot::channel();
        coordinator.submit(action, callers.clone(), key, timeout, done);
        done_rx.recv().unwrap_or_else(|_| Err(Error::stopping()))
    }
}

/// What a database may need so that all nodes can use it. This node may have more.
fn agreed_extensions(coordinator: &Coordinator) -> Result<Arc<Extensions>, Error> {
    Ok(Arc::new(coordinator.replica.node()?.shared().applier.extensions.lock().extensions.clone()))
}

/// Reads all of the SQL, so that nothing of it reaches the log if it is refused as a whole.
fn check_script(source: &LoadSource) -> Result<(), Error> {
    let mut sections = Sections::new(source);
    let mut is_empty = true;
    while let Some(section) = sections.next_section().map_err(Error::no_sql)? {
        is_empty &= !ferrolite_sql::language::tokens::has_statement(&section.sql);
        if ferrolite_sql::is_disallowed_pragma(&section.sql) {
            return Err(Error::DisallowedPragma);
        }
        if section.lines_before == 0 && is_joined_text(&section.sql) {
            return Err(Error::Request(format!(
                "the SQL has lost the ends of its lines, and was not run: {ADVICE_JOINED}"
            )));
        }
    }
    if is_empty { Err(Error::empty_load()) } else { Ok(()) }
}

fn may_lead_a_load(node: &NodeHandle) -> Result<(), Error> {
    match node.is_quarantined() {
        true => Err(Error::Quarantined),
        false => check_ready(node.shared()),
    }
}
