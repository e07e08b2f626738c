//! The released items of `ferrolite-sql`.

pub mod db {
    pub use ferrolite_sql::{
        AppliedState, DbStatus, Fatal, HashSource, InForce, Incoming, Item, LogicalHash, LongRead,
        Outcome, ReadError, ReaderOptions, Readers, Writer, WriterOptions, check_integrity,
        is_disallowed_pragma, may_grow, pace, statements_may_grow,
    };
    pub use ferrolite_sql::{CopyMeta, CopySource, CopyTarget, FileRoom};
    pub mod backup {
        pub use ferrolite_sql::backup::{Backup, BackupOptions, Format, MayGoOn, discard};
    }
    pub mod build {
        pub use ferrolite_sql::build_check::{
            check, compile_options, fingerprint, fingerprint_of_program,
        };
    }
    pub mod changes {
        pub use ferrolite_sql::changes::{ChangesFound, Kept, kept, read};
        pub use ferrolite_sql::changes::{Place, PlacedChange};
    }
    pub mod dump {
        pub use ferrolite_sql::integrity::dump::{logical_dump, logical_hash};
    }
    pub mod extensions {
        pub use ferrolite_sql::extensions::{
            add_for_reads, add_for_writes, explain, forget_old, lack, missing, offer, offered,
            provide,
        };
    }
    pub mod hash {
        pub use ferrolite_sql::integrity::hash::{HashSource, LogicalHash, Pace, of_connection};
    }
    pub mod limits {
        pub use ferrolite_sql::limits::{
            COLUMNS_MAX, COMPOUND_SELECT_MAX, ENTRY_RESULT_BYTES_MAX, EXPR_DEPTH_MAX,
            FUNCTION_ARGS_MAX, LIKE_PATTERN_BYTES_MAX, SQL_BYTES_MAX, TRIGGER_DEPTH_MAX,
            VALUE_BYTES_MAX, VARIABLES_MAX, VDBE_OPS_MAX, set_all,
        };
    }
    pub mod load {
        pub use ferrolite_sql::load::Source;
        pub use ferrolite_sql::load::{
            ADVICE_JOINED, PACKED_START_BYTES, START_BYTES, UNPACKED_BYTES_MAX, Upload, discard,
            has_magic, is_database, is_joined_database, is_joined_text, unpacked_start,
            unpacked_stream,
        };
    }
    pub mod slow {
        pub use ferrolite_sql::monitor::slow::{
            SlowSql, beginning, stop, take_left_out, watch, without_values,
        };
    }
    pub mod split {
        pub use ferrolite_sql::language::split::{first, statements};
    }
    pub mod sqlite {
        pub use ferrolite_sql::sqlite::{
            Access, Arguments, AuthRequest, AuthResponse as Verdict, Cached, Connection, Function,
            Interrupter, Library, Limit, PreparedStatement, RowAccess, ScalarFunction, Script,
            SqliteError, StatementCache, Step, Volatility, bytes_written, disk_failed,
            forget_disk_failure, is_complete, localtime_is_utc, pace, register_clock_vfs,
            replaced_collations, temporary_files_fill_disk, vfs_name,
        };
        pub mod code {
            pub use ferrolite_sql::sqlite::code::{
                SQLITE_ABORT, SQLITE_ALTER_TABLE, SQLITE_ANALYZE, SQLITE_ATTACH, SQLITE_AUTH,
                SQLITE_BUSY, SQLITE_CANTOPEN, SQLITE_CONSTRAINT, SQLITE_CORRUPT,
                SQLITE_CREATE_INDEX, SQLITE_CREATE_TABLE, SQLITE_CREATE_TEMP_INDEX,
                SQLITE_CREATE_TEMP_TABLE, SQLITE_CREATE_TEMP_TRIGGER, SQLITE_CREATE_TEMP_VIEW,
                SQLITE_CREATE_VTABLE, SQLITE_DELETE, SQLITE_DETACH, SQLITE_DROP_INDEX,
                SQLITE_DROP_TABLE, SQLITE_DROP_TEMP_INDEX, SQLITE_DROP_TEMP_TABLE,
                SQLITE_DROP_TEMP_TRIGGER, SQLITE_DROP_TEMP_VIEW, SQLITE_DROP_TRIGGER,
                SQLITE_DROP_VIEW, SQLITE_DROP_VTABLE, SQLITE_ERROR, SQLITE_FULL, SQLITE_FUNCTION,
                SQLITE_INSERT, SQLITE_INTERNAL, SQLITE_INTERRUPT, SQLITE_IOERR,
                SQLITE_IOERR_SHMSIZE, SQLITE_LOCKED, SQLITE_MISUSE, SQLITE_NOLFS, SQLITE_NOMEM,
                SQLITE_NOTADB, SQLITE_PERM, SQLITE_PRAGMA, SQLITE_PROTOCOL, SQLITE_READ,
                SQLITE_READONLY, SQLITE_SAVEPOINT, SQLITE_SCHEMA, SQLITE_SELECT, SQLITE_TOOBIG,
                SQLITE_TRANSACTION, SQLITE_UPDATE,
            };
        }
        pub mod memory {
            pub use ferrolite_sql::sqlite::memory::{
                Budget, STATEMENT_BYTES_MAX, forget_refusal, install, is_budget_exceeded,
                is_refused,
            };
        }
        pub mod overlay {
            pub use ferrolite_sql::sqlite::overlay::{
                JOURNAL_BYTES, JOURNAL_DELETE, Overlay, ReadPage,
            };
        }
    }
    pub mod syntax {
        pub use ferrolite_sql::language::syntax::{SyntaxChecker, SyntaxError};
    }
    pub mod tables {
        pub use ferrolite_sql::changes::tables::{TableClock, TableSet};
    }
    pub mod tokens {
        pub use ferrolite_sql::language::tokens::{
            Leading, Token, Tokens, ends_what_it_begins, has_effect, last_name, leading, mentions,
        };
    }
    pub mod version {
        pub use ferrolite_sql::sqlite::version::sqlite_version;
    }
}

pub mod json {
    pub use ferrolite_sql::json::{
        DEFAULT_RESULT_BYTES_MAX, EncodeOptions, ObjectWriter, ResponseTail, ResultEncoder, Values,
        empty_response, indent, to_json, write_array, write_change, write_event, write_f64,
        write_i64, write_literal, write_string, write_u64,
    };
}
