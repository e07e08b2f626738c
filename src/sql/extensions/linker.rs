//! Lets a library use the symbols of other extensions, without making those global.
//!
//! SQLite loads extensions with `RTLD_GLOBAL`. A node cannot: it holds two versions of an extension
//! during an upgrade, and their symbols would mix. But the dependencies of one shared object see
//! each other. So this module writes an ELF object without code that depends on just the libraries
//! that belong together.

use ferrolite_sqlite::Library;
use std::path::Path;
use std::{fs, io};

// From the System V ABI.
const ET_DYN: u16 = 3;
const PT_LOAD: u32 = 1;
const PT_DYNAMIC: u32 = 2;
const PT_GNU_STACK: u32 = 0x6474_e551;
const PF_READ_WRITE: u32 = 6;
const DT_NULL: usize = 0;
const DT_NEEDED: usize = 1;
const DT_HASH: usize = 4;
const DT_STRTAB: usize = 5;
const DT_SYMTAB: usize = 6;
const DT_STRSZ: usize = 10;

const WORD: usize = size_of::<usize>();
const HEADER_BYTES: usize = 40 + 3 * WORD;
const SEGMENT_BYTES: usize = 8 + 6 * WORD;
/// A multiple of every page size.
const ALIGNMENT: usize = 1 << 16;
/// Where the tables begin in the file.
const HASH_AT: usize = 256;
const SYMBOLS_AT: usize = 288;
const STRINGS_AT: usize = 320;

/// Loads `source` so that it can use the symbols of `providers`, which are loaded. The system binds
/// a file only once, so this takes a short-lived `copy` whose name is unique to these libraries.
pub fn load_with(
    source: &Path,
    name: &str,
    copy: &Path,
    providers: &[&Path],
) -> io::Result<Library> {
    let bytes = fs::read(source)?;
    let header =
        bytes.first_chunk().ok_or_else(|| io::Error::other("it is too short for a library"))?;
    let group = copy.with_extension("group");
    let loaded = fs::write(copy, &bytes)
        .and_then(|()| fs::write(&group, depending_on(*header, &[&[copy], providers].concat())))
        .and_then(|()| Library::load_dependencies(&group))
        .and_then(|()| Library::load(copy, name).map_err(io::Error::other));
    let _ = (fs::remove_file(copy), fs::remove_file(&group));
    loaded
}

/// A shared object that only names its dependencies. `model` tells the processor and the ABI.
fn depending_on(model: [u8; HEADER_BYTES], needed: &[&Path]) -> Vec<u8> {
    let words = |words: &[usize]| words.iter().flat_map(|it| it.to_ne_bytes()).collect::<Vec<_>>();
    // A hash table with one empty bucket, the null symbol, and the empty string.
    let mut file = vec![0; STRINGS_AT + 1];
    file[HASH_AT..HASH_AT + 8].copy_from_slice([1u32.to_ne_bytes(); 2].as_flattened());
    let mut dynamic = vec![DT_HASH, HASH_AT, DT_SYMTAB, SYMBOLS_AT, DT_STRTAB, STRINGS_AT];
    for path in needed {
        dynamic.extend([DT_NEEDED, file.len() - STRINGS_AT]);
        file.extend(path.as_os_str().as_encoded_bytes());
        file.push(0);
    }
    dynamic.extend([DT_STRSZ, file.len() - STRINGS_AT, DT_NULL, 0]);
    let dynamic_at = file.len().next_multiple_of(WORD);
    file.resize(dynamic_at, 0);
    file.extend(words(&dynamic));

    let segments = [
        (PT_LOAD, 0, file.len(), ALIGNMENT),
        (PT_DYNAMIC, dynamic_at, file.len() - dynamic_at, WORD),
        // Without it, the loader would make the stacks executable.
        (PT_GNU_STACK, 0, 0, WORD),
    ];
    let identity = &model[..16];
    let machine = &model[18..24];
    let flags = &model[24 + 3 * WORD..][..4];
    let offsets = words(&[0, HEADER_BYTES, 0]);
    let mut head = [identity, &ET_DYN.to_ne_bytes(), machine, &offsets, flags].concat();
    for size in [HEADER_BYTES, SEGMENT_BYTES, segments.len(), 0, 0, 0] {
        head.extend((size as u16).to_ne_bytes());
    }
    for (kind, at, bytes, alignment) in segments {
        let access = PF_READ_WRITE.to_ne_bytes();
        let extent = words(&[at, at, at, bytes, bytes]);
        head.extend(kind.to_ne_bytes());
        let fields: [&[u8]; 2] = if WORD == 8 { [&access, &extent] } else { [&extent, &access] };
        head.extend(fields.concat());
        head.extend(alignment.to_ne_bytes());
    }
    file[..head.len()].copy_from_slice(&head);
    file
}
