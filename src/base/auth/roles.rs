//! The roles of the credentials file, and what they grant to a caller.
//!
//! ```json
//! {"role": "sensor", "perms": ["ready"], "tables": {"readings": ["insert"], "settings": ["read"]}}
//! ```
//!
//! No other program reads roles, so every mistake in one is an error.

use super::{AccessControl, Callers, Credentials, Operation, Permission, Permissions, Users};
use crate::command::{Grants, Right, TableRights};
use crate::text::lint::is_comment;
use byteorder::{ByteOrder, LE};
use serde_json::{Map, Value};
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

/// What a role gives, or a user's entry with all its roles.
#[derive(Clone, Default)]
pub(super) struct Role {
    pub permissions: Permissions,
    /// One for each key `tables`. Thousands of users may share them.
    pub tables: Vec<Arc<TableRights>>,
}

/// The grants of one combination of roles. They are merged when a user first needs them.
pub(super) struct LazyGrants {
    role: Role,
    merged: OnceLock<Arc<Grants>>,
    digest: OnceLock<u64>,
}

impl LazyGrants {
    pub fn get(&self) -> Arc<Grants> {
        Arc::clone(self.merged.get_or_init(|| Arc::new(self.merge())))
    }

    /// It does not keep the grants, which most users of a fleet never need on this node.
    pub fn digest(&self) -> u64 {
        *self.digest.get_or_init(|| self.merge().digest().get())
    }

    fn merge(&self) -> Grants {
        let mut tables = TableRights::default();
        self.role.tables.iter().for_each(|more| tables.add(more));
        let [reads, writes] = self.role.may_query_and_execute();
        Grants::new(tables, reads, writes)
    }
}

/// Gives all users with the same roles the same grants.
#[derive(Default)]
pub(super) struct Combinations(HashMap<(Vec<*const TableRights>, [bool; 2]), Arc<LazyGrants>>);

impl Combinations {
    /// `None`: the permissions alone say what the user may do.
    pub fn grants(&mut self, role: Role) -> Option<Arc<LazyGrants>> {
        if !role.is_restricted() {
            return None;
        }
        let key = (role.tables.iter().map(Arc::as_ptr).collect(), role.may_query_and_execute());
        let new =
            || Arc::new(LazyGrants { role, merged: OnceLock::new(), digest: OnceLock::new() });
        Some(Arc::clone(self.0.entry(key).or_insert_with(new)))
    }
}

impl Role {
    /// The name and the members of an entry that defines a role.
    pub fn in_entry(item: &Value) -> Option<(&Value, &Map<String, Value>)> {
        let members = item.as_object()?;
        let find = |name| members.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        find("role").filter(|_| find("username").is_none()).map(|(_, name)| (name, members))
    }

    pub fn read(members: &Map<String, Value>) -> Result<Role, String> {
        let mut role = Role::default();
        for (key, value) in members {
            match key.to_ascii_lowercase().as_str() {
                "role" => {}
                "perms" => {
                    for name in texts(value).ok_or(r#""perms" is not an array of strings"#)? {
                        let more = Permissions::from_name(name);
                        let more = more.ok_or_else(|| Permissions::unknown(name))?;
                        role.permissions = role.permissions.with(more);
                    }
                }
                "tables" => role.tables.push(Arc::new(read_tables(value)?)),
                _ if is_comment(key) => {}
                _ => {
                    return Err(format!("{key:?} is unknown; the keys are role, perms and tables"));
                }
            }
        }
        Ok(role)
    }

    pub fn add(&mut self, other: &Role) {
        self.permissions = self.permissions.with(other.permissions);
        self.tables.extend_from_slice(&other.tables);
    }

    /// Whether grants on tables limit what the user may do.
    pub fn is_restricted(&self) -> bool {
        !self.tables.is_empty() && self.may_query_and_execute().contains(&false)
    }

    fn may_query_and_execute(&self) -> [bool; 2] {
        [Permission::Query, Permission::Execute]
            .map(|permission| self.permissions.include(Permissions::of(&[permission])))
    }
}

fn texts(value: &Value) -> Option<Vec<&str>> {
    value.as_array()?.iter().map(Value::as_str).collect()
}

fn read_tables(value: &Value) -> Result<TableRights, String> {
    let wrong = r#""tables" is not an object such as {"readings": ["read", "insert"]}"#;
    let mut tables = TableRights::default();
    for (table, names) in value.as_object().ok_or(wrong)? {
        for name in texts(names).ok_or(wrong)? {
            let right =
                Right::ALL.into_iter().find(|right| right.name() == name).ok_or_else(|| {
                    let known = Right::ALL.map(Right::name).join(", ");
                    format!("table {table:?}: there is no right {name:?}; there are {known}")
                })?;
            tables.grant(table, right);
        }
    }
    Ok(tables)
}

/// The callers may not request the operation, or their grants differ.
#[derive(Debug, PartialEq, Eq)]
pub struct Unauthorized;

impl Users {
    fn may_have_grants(&self, caller: &Credentials) -> bool {
        self.was_everybody_restricted || self.ever_restricted.contains(caller.username())
    }
}

impl AccessControl {
    /// False: if these callers were admitted, then by their permissions. It checks no password.
    pub fn may_have_grants(&self, callers: &Callers) -> bool {
        let Some(authenticator) = &self.authenticator else { return false };
        let users = authenticator.users.read();
        users.was_everybody_restricted
            || callers.as_slice().iter().any(|it| users.may_have_grants(it))
    }

    /// The grants under which the statements of `callers` run, who were admitted to `operation`.
    /// `None`: their permissions allow every statement.
    pub fn grants(
        &self,
        callers: &Callers,
        operation: Operation,
    ) -> Result<Option<Arc<Grants>>, Unauthorized> {
        let Some(authenticator) =
            self.authenticator.as_ref().filter(|_| self.may_have_grants(callers))
        else {
            return Ok(None);
        };
        let needed = Permissions::of(operation.needs());
        let of_caller = |caller: &Credentials| {
            let users = Arc::clone(&authenticator.users.read());
            if users.everybody.include(needed) {
                return Ok(None);
            }
            let is_known = authenticator.is_known(caller, None);
            let user = users.named.get(caller.username()).filter(|_| is_known);
            match user {
                Some(user) if users.everybody.with(user.permissions).include(needed) => Ok(None),
                Some(user) => Ok(Some(user.grants.as_ref().ok_or(Unauthorized)?.get())),
                None if caller.is_anonymous() => {
                    Ok(Some(users.everybodys_grants.as_ref().ok_or(Unauthorized)?.get()))
                }
                None => Err(Unauthorized),
            }
        };
        let anonymous = Credentials::anonymous();
        let (first, others) = callers.as_slice().split_first().unwrap_or((&anonymous, &[]));
        let grants = of_caller(first)?;
        let are_equal = others.iter().all(|other| of_caller(other).is_ok_and(|it| it == grants));
        if are_equal { Ok(grants) } else { Err(Unauthorized) }
    }

    /// Whether a caller has grants that allow no write, and not the permission `execute`.
    pub fn may_only_read(&self, caller: &Credentials) -> bool {
        let may_have_grants =
            self.authenticator.as_ref().is_some_and(|it| it.users.read().may_have_grants(caller));
        may_have_grants
            && matches!(self.grants(&caller.clone().into(), Operation::Execute), Ok(Some(it)) if !it.allow_writes())
    }

    /// The grants that say which tables a caller may read. `None`: all.
    pub fn readable(&self, caller: &Credentials) -> Option<Arc<Grants>> {
        let authenticator = self.authenticator.as_ref()?;
        let users = Arc::clone(&authenticator.users.read());
        let may_query = |it: Permissions| it.include(Permissions::of(&[Permission::Query]));
        if may_query(users.everybody) {
            return None;
        }
        let is_known = authenticator.is_known(caller, None);
        let grants = match users.named.get(caller.username()).filter(|_| is_known) {
            Some(user) if may_query(user.permissions) => return None,
            Some(user) => &user.grants,
            None => &users.everybodys_grants,
        };
        let nothing = || Arc::new(Grants::new(TableRights::default(), false, false));
        Some(grants.as_ref().map_or_else(nothing, |it| it.get()))
    }

    /// Whether everybody may write, but only a right password gets the rows of `RETURNING`.
    pub fn lets_everybody_only_write(&self) -> bool {
        self.authenticator.as_ref().is_some_and(|it| {
            let everybody = it.users.read().everybody;
            let has = |permission| everybody.include(Permissions::of(&[permission]));
            has(Permission::Execute) && !has(Permission::Query)
        })
    }

    /// Stands for the user to whom an idempotency key belongs. All callers who are no user count as
    /// one. `None` without access control.
    pub fn key_owner(&self, callers: &Callers) -> Option<u64> {
        let authenticator = self.authenticator.as_ref()?;
        let caller =
            callers.as_slice().first().filter(|caller| authenticator.is_known(caller, None));
        let hash = blake3::hash(caller.map_or("", Credentials::username).as_bytes());
        Some(LE::read_u64(hash.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{AccessDecision, CredentialFile};
    use super::*;
    use crate::sys::clock::simulated::{self, Time};
    use std::time::{Duration, Instant};

    const SENSOR: &str =
        r#"{"role": "sensor", "perms": ["ready"], "tables": {"Readings": ["insert"]}}"#;

    fn file(entries: &str) -> Result<CredentialFile, String> {
        CredentialFile::parse(format!("[{entries}]").as_bytes()).map_err(|error| error.to_string())
    }

    fn user(name: &str, more: &str) -> String {
        format!(r#"{{"username": "{name}", "password": "p", {more}}}"#)
    }

    fn caller(name: &str, password: &str) -> Credentials {
        Credentials::new(name.to_owned(), password.to_owned()).unwrap()
    }

    #[test]
    fn every_mistake_in_a_role_is_an_error() {
        for (entries, expected) in [
            (user("a", r#""roles": ["sensr"]"#), r#"(user "a"): there is no role "sensr""#),
            (user("a", r#""roles": "sensor""#), r#""roles" is not an array of strings"#),
            (user("a", r#""expires": "2027-02-30""#), r#""expires" must be a date"#),
            (user("*", r#""expires": "2027-02-01""#), "cannot expire"),
            (SENSOR.to_owned(), r#"entry 2: role "sensor": an earlier entry has the same name"#),
            (r#"{"role": ""}"#.to_owned(), r#""role" is not a name"#),
            (r#"{"role": "r", "tables": {"t": ["select"]}}"#.to_owned(), r#"no right "select""#),
            (r#"{"role": "r", "tables": ["t"]}"#.to_owned(), r#""tables" is not an object"#),
            (r#"{"role": "r", "table": {}}"#.to_owned(), r#""table" is unknown"#),
            (r#"{"role": "r", "perms": ["read"]}"#.to_owned(), r#"no permission "read""#),
        ] {
            let error = file(&format!("{SENSOR}, {entries}")).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn grants_admit_to_sql_and_limit_what_the_permissions_do_not_cover() {
        let users = [
            user("pump", r#""roles": ["sensor"]"#),
            user("reader", r#""roles": ["sensor"], "perms": ["query"]"#),
            user("admin", r#""perms": ["all"]"#),
        ];
        let access = AccessControl::of(&file(&format!("{}, {SENSOR}", users.join(","))).unwrap());
        let access = access.unwrap();
        let check = |needed| access.authorize(&caller("pump", "p"), None, &[needed]);
        assert_eq!(
            [Permission::Query, Permission::Ready].map(check),
            [AccessDecision::Permitted; 2]
        );
        assert_eq!(
            [Permission::Backup, Permission::Changes].map(check),
            [AccessDecision::Refused; 2]
        );
        let grants = |name, operation| access.grants(&caller(name, "p").into(), operation);
        assert_eq!(grants("pump", Operation::Query), Ok(Some(Grants::of("insert:readings"))));
        assert_eq!(grants("reader", Operation::Query), Ok(None));
        let with_query = Grants::of("insert:readings query");
        assert_eq!(grants("reader", Operation::Request), Ok(Some(with_query)));
        assert_eq!(grants("admin", Operation::Request), Ok(None));

        // A request that was admitted before a reload must not run unrestricted after it.
        access.replace(&file(&users[2]).unwrap()).unwrap();
        assert_eq!(grants("pump", Operation::Query), Err(Unauthorized));
    }

    #[test]
    fn the_grants_of_everybody_admit_no_wrong_password_and_take_nothing_away() {
        let admin =
            user("admin", r#""perms": ["all"]"#) + "," + &user("cdc", r#""perms": ["changes"]"#);
        let entries = format!(r#"{SENSOR}, {admin}, {{"username": "*", "roles": ["sensor"]}}"#);
        let access = AccessControl::of(&file(&entries).unwrap()).unwrap();
        let callers = |password| Callers::from(caller("admin", password));
        assert_eq!(access.grants(&callers("p"), Operation::Execute), Ok(None));
        let of_everybody = Some(Grants::of("insert:readings"));
        assert_eq!(
            access.grants(&Callers::default(), Operation::Execute),
            Ok(of_everybody.clone())
        );
        assert_eq!(access.grants(&callers("x"), Operation::Execute), Err(Unauthorized));
        assert!(!access.permits_all(&callers("x"), Operation::Execute));
        assert_eq!(access.readable(&caller("cdc", "p")), of_everybody);
        assert_eq!(access.readable(&caller("admin", "x")), of_everybody);
        assert_eq!(access.readable(&caller("admin", "p")), None);
        assert_eq!(access.key_owner(&callers("x")), access.key_owner(&Callers::default()));
        assert_ne!(access.key_owner(&callers("p")), access.key_owner(&Callers::default()));
    }

    #[test]
    fn a_user_expires_at_the_end_of_the_day_without_a_reload() {
        let entry = user("a", r#""perms": ["query"], "expires": "2027-06-30""#);
        let access = AccessControl::of(&file(&entry).unwrap()).unwrap();
        let midnight = crate::text::time::parse_us("2027-07-01T00:00:00Z").unwrap();
        let at = |wall_us| {
            simulated::set(Some(Time { now: Instant::now(), wall_us, step: Duration::ZERO }));
            let seen =
                (access.authorize(&caller("a", "p"), None, &[Permission::Query]), access.version());
            simulated::set(None);
            seen
        };
        let (before, after) = (at(midnight - 1), at(midnight));
        assert_eq!((before.0, after.0), (AccessDecision::Permitted, AccessDecision::Refused));
        assert!(after.1 > before.1);
    }
}
