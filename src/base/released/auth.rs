//! The released enum `Permission`, which cannot grow, and the functions that take or return it.

use crate::auth::{self, AccessControl, AccessDecision, Credentials, Operation, Origin};

macro_rules! released_permissions {
    ($($name:ident)*) => {
        /// What a user may be permitted to do.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Permission {
            $($name,)*
        }

        fn current(permission: Permission) -> auth::Permission {
            match permission {
                $(Permission::$name => auth::Permission::$name,)*
            }
        }

        impl auth::Permission {
            /// Returns `None` for a permission that the released enum lacks.
            pub fn to_released(self) -> Option<Permission> {
                match self {
                    $(auth::Permission::$name => Some(Permission::$name),)*
                    _ => None,
                }
            }
        }
    };
}

released_permissions! {
    All Join JoinReadOnly Remove Execute Query Status Ready Backup Load Snapshot LeaderOps Ui Changes
}

impl AccessControl {
    /// Whether `caller` has all `needed` permissions. `origin` is where the password comes from, or
    /// `None` if it has passed the rate limit before. The call may block to hash the password.
    pub fn check(
        &self,
        caller: &Credentials,
        origin: Option<Origin>,
        needed: &[Permission],
    ) -> AccessDecision {
        let needed: Vec<_> = needed.iter().copied().map(current).collect();
        self.authorize(caller, origin, &needed)
    }
}

impl Operation {
    /// The permissions that the user needs; all of them.
    pub const fn permissions(self) -> &'static [Permission] {
        match self {
            Operation::Execute => &[Permission::Execute],
            Operation::Query => &[Permission::Query],
            Operation::Request => &[Permission::Query, Permission::Execute],
            Operation::Backup => &[Permission::Backup],
            Operation::Load => &[Permission::Load],
            Operation::RemoveNode => &[Permission::Remove],
            Operation::StepDown => &[Permission::LeaderOps],
            Operation::Verify => &[Permission::Snapshot],
            Operation::Join => &[Permission::Join],
            Operation::JoinReadOnly => &[Permission::JoinReadOnly],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::CredentialFile;

    #[test]
    fn the_released_functions_agree_with_the_current_ones() {
        use Operation::*;
        let file = CredentialFile::parse(br#"[{"username": "*", "perms": ["query"]}]"#).unwrap();
        let access = AccessControl::of(&file).unwrap();
        for operation in [
            Execute,
            Query,
            Request,
            Backup,
            Load,
            RemoveNode,
            StepDown,
            Verify,
            Join,
            JoinReadOnly,
        ] {
            let needed = operation.permissions();
            assert_eq!(Vec::from_iter(needed.iter().copied().map(current)), operation.needs());
            let decision = access.check(&Credentials::anonymous(), None, needed);
            assert_eq!(decision == AccessDecision::Permitted, operation == Query);
        }
    }
}
