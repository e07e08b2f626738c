//! Files that spill behave like bytes in memory, and give back what they took.

use super::*;
use crate::rng::Rng;
use ferrolite_base::sys::testing::Scratch;

const KIB: usize = 1024;

#[test]
fn files_that_share_a_disk_equal_their_models() {
    let scratch = Scratch::new();
    for seed in 0..12 {
        let mut random = Rng::new(seed);
        let mut below = |end: usize| random.next_u64() as usize % end;
        let budget = [0, 256 * KIB, 2048 * KIB][seed as usize % 3];
        let spill = Spill::on_disk(budget, scratch.dir());
        let sizes = [512, 4096, 4096, 65536];
        let mut files = sizes.map(|bytes| (SpillFile::new(&spill, bytes), Vec::<u8>::new()));
        let mut has_spilled = false;
        for step in 0..600 {
            let number = below(files.len());
            let ((file, model), block) = (&mut files[number], sizes[number]);
            let (offset, len) = match below(2) {
                0 => (below(700 * KIB), 1 + below(40 * KIB)),
                _ => (below(700 * KIB) / block * block, block),
            };
            match below(40) {
                0 => (*file, *model) = (SpillFile::new(&spill, block), Vec::new()),
                1 => file.spill().unwrap(),
                2..5 => {
                    file.truncate(offset as u64).unwrap();
                    model.truncate(offset);
                }
                5..15 => {
                    let (mut found, mut expected) = (vec![1; len], model.clone());
                    file.read(offset as u64, &mut found).unwrap();
                    expected.resize(offset + len, 0);
                    assert!(found == expected[offset..], "seed {seed}, step {step}");
                }
                kind => {
                    let mut bytes = vec![0; len];
                    if kind >= 20 {
                        let mut content = Rng::new(seed << 32 | step);
                        bytes.fill_with(|| content.next_u64() as u8);
                    }
                    file.write(offset as u64, &bytes).unwrap();
                    model.resize(model.len().max(offset + len), 0);
                    model[offset..offset + len].copy_from_slice(&bytes);
                }
            }
            assert_eq!(file.len(), model.len() as u64, "seed {seed}, step {step}");
            // Each file may keep its last block, and its index.
            assert!(
                spill.held.used() as usize <= budget / 2 + 80 * KIB,
                "seed {seed}, step {step}"
            );
            has_spilled |= spill.disk_bytes().is_some();
        }
        for (file, model) in files {
            let mut found = vec![1; model.len()];
            file.read(0, &mut found).unwrap();
            assert!(found == model, "seed {seed}");
        }
        assert!(has_spilled);
        assert_eq!((spill.held.used(), spill.disk_bytes()), (0, None));
        assert_eq!(std::fs::read_dir(scratch.dir()).unwrap().count(), 0);
    }
}

#[test]
fn a_large_file_leaves_memory_for_small_ones_and_its_disk_space_to_the_file_system() {
    let scratch = Scratch::new();
    let spill = Spill::on_disk(2048 * KIB, scratch.dir());
    let [mut large, mut small] = [(); 2].map(|()| SpillFile::new(&spill, 4096));
    large.write(0, &vec![1; 8192 * KIB]).unwrap();
    small.write(0, &[2; 100 * KIB]).unwrap();
    assert_eq!(small.memory_bytes(), 100 * KIB);
    small.spill().unwrap();
    drop(large);
    assert!(spill.disk_bytes().unwrap() < 4096 * KIB as u64);
}

#[test]
fn a_write_that_cannot_spill_names_the_cause() {
    let scratch = Scratch::new();
    let error = |spill| {
        let error = SpillFile::new(&spill, 4096).write(0, &vec![1; 512 * KIB]).unwrap_err();
        assert_eq!((spill.held.used(), spill.disk_bytes()), (0, None));
        SqlError::from(error)
    };
    let full = error(Spill::with_minimum(0, scratch.dir(), u64::MAX).0);
    assert!(full.code == Code::FULL && full.message.contains("-disk-min-free"), "{full}");
    assert_eq!(error(Spill::on_disk(0, &scratch.dir().join("missing"))).code, Code::UNAVAILABLE);
    assert_eq!(error(Spill::in_memory(256 * KIB)).code, Code::FULL);
}

#[test]
fn a_recall_frees_the_largest_file_which_never_reads_as_zeros() {
    let scratch = Scratch::new();
    let (spill, lender) = Spill::with_minimum(0, scratch.dir(), 1);
    let [mut large, mut small] = [(); 2].map(|()| SpillFile::new(&spill, 4096));
    for offset in (0..8).map(|part| part * 512 * KIB as u64) {
        large.write(offset, &vec![1; 512 * KIB]).unwrap();
        small.write(offset, &[2; 8 * KIB]).unwrap();
    }
    large.spill().and(small.spill()).unwrap();
    assert_eq!(lender.lent_bytes(), (4096 + 64) * KIB as u64);
    lender.recall(1, std::time::Duration::ZERO);
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(30);
    while lender.lent_bytes() > 64 * KIB as u64 {
        assert!(std::time::Instant::now() < deadline);
        std::thread::yield_now();
    }
    assert!(spill.disk_bytes().unwrap() < 2048 * KIB as u64);
    let mut out = [0; 8 * KIB];
    let error = SqlError::from(large.read(0, &mut out).unwrap_err());
    assert!(error.code == Code::FULL && error.message.contains("-disk-min-free"), "{error}");
    assert!(large.write(0, &out).is_err());
    drop(large);
    small.read(512 * KIB as u64, &mut out).unwrap();
    assert_eq!(out, [2; 8 * KIB]);
}
