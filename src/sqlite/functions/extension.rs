//! Shared libraries that extend SQLite: into the process, and from there into connections.
//!
//! SQLite's own `sqlite3_load_extension` makes the symbols of a library visible to all later ones.
//! Two versions of one extension would then call each other's functions, and a process needs both
//! while a cluster changes from one to the other. So the libraries are opened here, each for
//! itself. They stay open until the process ends: what they have registered may be used until then.

use crate::{Connection, SqliteError};
use rusqlite::ffi;
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::io;
use std::path::Path;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, AtomicPtr, Ordering};
use std::{ptr, slice};

type EntryPoint = unsafe extern "C" fn(
    *mut ffi::sqlite3,
    *mut *mut c_char,
    *const ffi::sqlite3_api_routines,
) -> c_int;

/// SQLite's functions for extensions. [`api`] finds out where they are.
static API: AtomicPtr<ffi::sqlite3_api_routines> = AtomicPtr::new(ptr::null_mut());

/// The bit for functions that always give the same result for the same arguments.
const FLAG_DETERMINISTIC: i64 = ffi::SQLITE_DETERMINISTIC as i64;

/// The collations that SQLite has itself.
const COLLATIONS: [&CStr; 3] = [c"BINARY", c"NOCASE", c"RTRIM"];

/// A library that is loaded into the process.
#[derive(Clone, Copy, Debug)]
pub struct Library {
    enter: EntryPoint,
}

/// A function that SQL can call on a connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Function {
    /// In small letters.
    pub name: String,
    /// -1: any number.
    pub arguments: i64,
    /// It is marked as deterministic.
    pub is_deterministic: bool,
    /// Every connection has it, also without extensions.
    pub is_built_in: bool,
}

impl Library {
    /// Loads a file. `name` is the name that the extension has for SQLite: the name of its entry
    /// point is derived from it.
    ///
    /// This runs code of the library, so only an operator may choose it.
    ///
    /// # Errors
    /// It is no library for this machine, or no extension of SQLite.
    pub fn load(path: &Path, name: &str) -> Result<Library, String> {
        let handle = open(path).map_err(|error| error.to_string())?;
        let names = entry_points(name);
        let found = names.iter().find_map(|name| {
            // SAFETY: the library stays open, and the name ends with NUL.
            let symbol = unsafe { libc::dlsym(handle, name.as_ptr()) };
            (!symbol.is_null()).then_some(symbol)
        });
        let Some(symbol) = found else {
            let names: Vec<_> = names.iter().map(|name| name.to_string_lossy()).collect();
            return Err(format!(
                "it is not a SQLite extension: it has no function {}",
                names.join(" or ")
            ));
        };
        // SAFETY: by SQLite's rules, a function of this name has this type.
        let enter = unsafe { std::mem::transmute::<*mut c_void, EntryPoint>(symbol) };
        Ok(Library { enter })
    }

    /// Loads what the shared object at `path` depends on.
    pub fn load_dependencies(path: &Path) -> io::Result<()> {
        open(path).map(drop)
    }
}

fn open(path: &Path) -> io::Result<*mut c_void> {
    let file = CString::new(path.as_os_str().as_encoded_bytes())
        .map_err(|_| io::Error::other("its name holds a NUL byte"))?;
    offer_mathematics();
    // SAFETY: the name ends with NUL. The result of `dlerror` is copied before another call.
    let handle = unsafe { libc::dlopen(file.as_ptr(), libc::RTLD_NOW | libc::RTLD_LOCAL) };
    if handle.is_null() { Err(io::Error::other(last_error())) } else { Ok(handle) }
}

/// Some extensions call functions such as `sqrtf` and do not say where these are: every other
/// program with SQLite has loaded the C library's mathematics. This one has its own (see `math`).
fn offer_mathematics() {
    static ONCE: Once = Once::new();
    // SAFETY: the name ends with NUL. The library stays open. If there is none of this name, its
    // functions are in the C library itself.
    ONCE.call_once(|| unsafe {
        libc::dlopen(c"libm.so.6".as_ptr(), libc::RTLD_NOW | libc::RTLD_GLOBAL);
    });
}

/// The names that SQLite tries, in this order: a fixed one, then the letters of the file's name
/// without `lib` and up to the first dot, then its letters and digits.
fn entry_points(file: &str) -> Vec<CString> {
    let stem = file.split('.').next().unwrap_or_default();
    let has_lib = stem.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("lib"));
    let stem = if has_lib { &stem[3..] } else { stem };
    let of = |keep: fn(&char) -> bool| {
        format!("sqlite3_{}_init", stem.chars().filter(keep).collect::<String>().to_lowercase())
    };
    let mut names = vec!["sqlite3_extension_init".to_owned(), of(char::is_ascii_alphabetic)];
    let with_digits = of(char::is_ascii_alphanumeric);
    if !names.contains(&with_digits) {
        names.push(with_digits);
    }
    names.into_iter().map(|name| CString::new(name).expect("it has no NUL byte")).collect()
}

fn last_error() -> String {
    // SAFETY: the text belongs to this thread and is copied at once.
    unsafe {
        let text = libc::dlerror();
        match text.is_null() {
            true => "unknown error".to_owned(),
            false => CStr::from_ptr(text).to_string_lossy().into_owned(),
        }
    }
}

/// SQLite hands these functions only to extensions. So one of our own asks for them once.
fn api() -> Result<*const ffi::sqlite3_api_routines, SqliteError> {
    unsafe extern "C" fn keep(
        _: *mut ffi::sqlite3,
        _: *mut *mut c_char,
        api: *const ffi::sqlite3_api_routines,
    ) -> c_int {
        API.store(api.cast_mut(), Ordering::Release);
        ffi::SQLITE_OK
    }
    if API.load(Ordering::Acquire).is_null() {
        // SAFETY: `keep` may be called for any connection that is opened meanwhile.
        let rc = unsafe { ffi::sqlite3_auto_extension(Some(keep)) };
        let opened = Connection::in_memory();
        // SAFETY: it removes what was added above.
        unsafe { ffi::sqlite3_cancel_auto_extension(Some(keep)) };
        opened?;
        if rc != ffi::SQLITE_OK || API.load(Ordering::Acquire).is_null() {
            return Err(SqliteError::from_code(ffi::SQLITE_ERROR));
        }
    }
    Ok(API.load(Ordering::Acquire))
}

/// The names of SQLite's own collations that the libraries replace, in small letters.
///
/// SQLite does not list that. But it tells the owner of a collation that it is not needed any more.
/// So each gets a new owner first.
pub fn replaced_collations(libraries: &[Library]) -> Result<Vec<String>, SqliteError> {
    unsafe extern "C" fn compare(
        _: *mut c_void,
        a_bytes: c_int,
        a: *const c_void,
        b_bytes: c_int,
        b: *const c_void,
    ) -> c_int {
        let text = |bytes: c_int, start: *const c_void| match usize::try_from(bytes) {
            // SAFETY: SQLite gives the start and the length of a text.
            Ok(bytes) if bytes > 0 => unsafe { slice::from_raw_parts(start.cast::<u8>(), bytes) },
            _ => &[],
        };
        text(a_bytes, a).cmp(text(b_bytes, b)) as c_int
    }
    unsafe extern "C" fn note(is_replaced: *mut c_void) {
        // SAFETY: it is one of the flags below, and these live longer than the connection.
        unsafe { &*is_replaced.cast::<AtomicBool>() }.store(true, Ordering::Release);
    }
    let are_replaced = [const { AtomicBool::new(false) }; COLLATIONS.len()];
    let connection = Connection::in_memory()?;
    for (name, is_replaced) in COLLATIONS.iter().zip(&are_replaced) {
        for encoding in [ffi::SQLITE_UTF8, ffi::SQLITE_UTF16LE, ffi::SQLITE_UTF16BE] {
            let is_replaced = ptr::from_ref(is_replaced).cast_mut().cast();
            // SAFETY: the connection is open, the name ends with NUL, and the flag lives longer.
            let rc = unsafe {
                ffi::sqlite3_create_collation_v2(
                    connection.db,
                    name.as_ptr(),
                    encoding,
                    is_replaced,
                    Some(compare),
                    Some(note),
                )
            };
            if rc != ffi::SQLITE_OK {
                return Err(SqliteError::last(connection.db, rc));
            }
        }
    }
    libraries.iter().try_for_each(|library| connection.extend(*library))?;
    let replaced = COLLATIONS.iter().zip(&are_replaced);
    let replaced = replaced.filter(|(_, is_replaced)| is_replaced.load(Ordering::Acquire));
    Ok(replaced.map(|(name, _)| name.to_string_lossy().to_lowercase()).collect())
}

impl Connection {
    /// Adds what the library brings to this connection.
    pub fn extend(&self, library: Library) -> Result<(), SqliteError> {
        let api = api()?;
        let mut text = ptr::null_mut();
        // SAFETY: the connection is open, and the library is an extension of SQLite.
        let rc = unsafe { (library.enter)(self.db, &mut text, api) };
        // SAFETY: it forgets what the library may have registered for all later connections. Those
        // for writes must not get everything.
        unsafe { ffi::sqlite3_reset_auto_extension() };
        let reported = match text.is_null() {
            true => None,
            // SAFETY: it is a text that the library has allocated with SQLite's allocator.
            false => unsafe {
                let reported = CStr::from_ptr(text).to_string_lossy().into_owned();
                ffi::sqlite3_free(text.cast());
                Some(reported)
            },
        };
        match rc {
            ffi::SQLITE_OK | ffi::SQLITE_OK_LOAD_PERMANENTLY => Ok(()),
            _ => Err(SqliteError {
                code: rc,
                text: reported.unwrap_or_else(|| SqliteError::from_code(rc).text),
            }),
        }
    }

    /// All functions that SQL can call.
    pub fn functions(&self) -> Result<Vec<Function>, SqliteError> {
        self.query_rows("PRAGMA function_list", |row| {
            let number = |column| row.column_integer(column).unwrap_or_default();
            Function {
                name: String::from_utf8_lossy(row.column_bytes(0)).to_lowercase(),
                arguments: number(4),
                is_deterministic: number(5) & FLAG_DETERMINISTIC != 0,
                is_built_in: number(1) != 0,
            }
        })
    }

    /// The names of all kinds of virtual tables.
    pub fn modules(&self) -> Result<Vec<String>, SqliteError> {
        self.query_texts("PRAGMA module_list")
    }

    /// Makes the connection forget a function that an extension has added.
    ///
    /// # Errors
    /// A statement is running.
    pub fn forget_function(&self, function: &Function) -> Result<(), SqliteError> {
        let name =
            CString::new(function.name.as_str()).map_err(|_| crate::connection::nul_in_sql())?;
        let arguments = c_int::try_from(function.arguments).unwrap_or(-1);
        self.remove_function(&name, arguments, ffi::SQLITE_ANY)
    }

    /// Makes the connection forget a kind of virtual table.
    pub fn forget_module(&self, name: &str) -> Result<(), SqliteError> {
        let name = CString::new(name).map_err(|_| crate::connection::nul_in_sql())?;
        // SAFETY: the connection is open. Without a module, the existing one is removed.
        let rc = unsafe {
            ffi::sqlite3_create_module_v2(
                self.db,
                name.as_ptr(),
                ptr::null(),
                ptr::null_mut(),
                None,
            )
        };
        if rc == ffi::SQLITE_OK { Ok(()) } else { Err(SqliteError::last(self.db, rc)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_points_have_the_names_that_sqlite_looks_for() {
        let names = |file| -> Vec<_> {
            entry_points(file).iter().map(|name| name.to_str().unwrap().to_owned()).collect()
        };
        let fixed = "sqlite3_extension_init";
        assert_eq!(names("vec0.so"), [fixed, "sqlite3_vec_init", "sqlite3_vec0_init"]);
        assert_eq!(
            names("libExample5.4.3.so"),
            [fixed, "sqlite3_example_init", "sqlite3_example5_init"]
        );
        assert_eq!(names("my-rot13"), [fixed, "sqlite3_myrot_init", "sqlite3_myrot13_init"]);
        assert_eq!(names("uuid.so"), [fixed, "sqlite3_uuid_init"]);
    }

    #[test]
    fn a_file_that_is_no_extension_is_refused_with_a_reason() {
        let path =
            std::env::temp_dir().join(format!("ferrolite-no-library-{}", std::process::id()));
        std::fs::write(&path, "text").unwrap();
        let error = Library::load(&path, "readme").unwrap_err();
        assert!(error.contains("file too short") || error.contains("invalid ELF"), "{error}");
        std::fs::remove_file(&path).unwrap();
        let error = Library::load(Path::new("libc.so.6"), "c.so").unwrap_err();
        assert!(error.contains("not a SQLite extension"), "{error}");
    }
}
