use std::fs;
use std::path::{Path, PathBuf};

use interbot::api::ErrorKind;
use interbot::bytes::Bytes;
use interbot::{Identity, StorageItem};
use tempfile::TempDir;

use super::{FileStorage, for_each_stored};
use crate::Storage;
use crate::files::DirLock;

const ITEMS: &str = "items.v4.redb";
const BACKUP: &str = "backup.v4.redb";
const ENTRIES: usize = 100;

fn try_open(dir: &Path, seed: u8) -> Result<FileStorage, interbot::api::Error> {
    FileStorage::open(
        dir.into(),
        &Identity::from_seed([seed; 32]),
        DirLock::acquire(dir)?,
    )
}

fn open(dir: &Path) -> FileStorage {
    try_open(dir, 1).unwrap()
}

fn item(key: &str, value: impl Into<Bytes>) -> StorageItem {
    StorageItem {
        key: key.to_owned().into(),
        value: value.into(),
    }
}

fn essential_items() -> Vec<StorageItem> {
    vec![
        item("membership/block/01", "the first block"),
        item("membership/genesis", "the genesis"),
        item("node/settings", "the settings"),
        item("unknown/kind", "an item of a new kind"),
    ]
}

/// Returns shared data and the essential items, in key order.
fn sample_items() -> Vec<StorageItem> {
    let entry = |n| {
        item(
            &format!("data/entry/{n:03}"),
            format!("value {n:03} ").repeat(10),
        )
    };
    (0..ENTRIES).map(entry).chain(essential_items()).collect()
}

/// Returns a directory whose closed databases hold [`sample_items`].
fn populated() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path()).write(&sample_items()).unwrap();
    dir
}

/// Copies the files in `dir`. If they are open, the copy is what a crash would leave.
fn snapshot(dir: &Path) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for name in [ITEMS, BACKUP] {
        fs::copy(dir.join(name), copy.path().join(name)).unwrap();
    }
    copy
}

fn modify(path: PathBuf, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(&path).unwrap();
    change(&mut bytes);
    // Writing in place also affects a database that is open.
    fs::write(path, bytes).unwrap();
}

/// Flips one bit in every occurrence of `text`.
fn damage(path: PathBuf, text: &str) {
    modify(path, |bytes| {
        let offsets: Vec<_> = memchr::memmem::find_iter(bytes, text).collect();
        assert!(!offsets.is_empty(), "{text} is not in the file");
        for offset in offsets {
            bytes[offset] ^= 1;
        }
    });
}

#[test]
fn reopened_storage_has_the_latest_values_and_loads_no_blobs() {
    let (dir, blob) = (tempfile::tempdir().unwrap(), vec![7; 60_000]);
    let mut storage = open(dir.path());
    let first = [
        item("a", "old"),
        item("b", "gone"),
        item("data/blob/1", blob.clone()),
        item("data/blob/2", "gone"),
    ];
    storage.write(&first).unwrap();
    storage
        .write(&[
            item("a", "newer"),
            item("a", "new"),
            item("b", ""),
            item("data/blob/2", ""),
        ])
        .unwrap();
    drop(storage);

    let mut storage = open(dir.path());
    assert_eq!(
        storage.load().unwrap(),
        [item("data/blob/1", vec![0]), item("a", "new")]
    );
    assert_eq!(storage.read(b"data/blob/1").unwrap(), Some(blob.into()));
    assert_eq!(storage.read(b"data/blob/2").unwrap(), None);
    assert_eq!(storage.take_damage_reports(), [""; 0]);
}

/// Returns the items that `for_each` visits, in key order.
fn visited(
    for_each: impl FnOnce(crate::storage::Visit<'_>) -> std::io::Result<()>,
) -> Result<Vec<StorageItem>, interbot::api::Error> {
    let mut items = Vec::new();
    let result = for_each(&mut |key, value| {
        items.push(item(str::from_utf8(key).unwrap(), value.to_vec()));
        Ok(())
    });
    result.map_err(|error| crate::files::storage_error("the state", &error))?;
    items.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(items)
}

/// Returns what a backup of the closed `dir` reads, and asserts that it changes no database.
fn backed_up(dir: &Path) -> Result<Vec<StorageItem>, interbot::api::Error> {
    let contents = || [ITEMS, BACKUP].map(|name| fs::read(dir.join(name)).ok());
    let (before, identity) = (contents(), Identity::from_seed([1; 32]));
    let items = visited(|visit| for_each_stored(dir.into(), &identity, visit));
    assert!(contents() == before);
    items
}

/// Flips bits throughout the used parts of both files, after a clean close and after a crash.
fn check_bit_flips(flips_per_file: usize) {
    let closed = populated();
    let crashed = {
        let mut storage = open(closed.path());
        // redb treats damage in the last commit before a crash as a torn write, and discards it.
        storage
            .write(&[item("posts/counter", "1"), item("posts/counter", "")])
            .unwrap();
        snapshot(closed.path())
    };
    let (expected, mut repairs) = (sample_items(), 0);
    for (original, name) in [(&closed, ITEMS), (&crashed, ITEMS), (&closed, BACKUP)] {
        let bytes = fs::read(original.path().join(name)).unwrap();
        let used: Vec<_> = (0..bytes.len())
            .filter(|&offset| bytes[offset] != 0)
            .collect();
        // redb's header is small, so it gets flips of its own.
        let header = used
            .iter()
            .take_while(|&&offset| offset < 320)
            .step_by(400 / flips_per_file + 1);
        for &offset in header.chain(used.iter().step_by(used.len() / flips_per_file + 1)) {
            let dir = snapshot(original.path());
            modify(dir.path().join(name), |bytes| {
                bytes[offset] ^= 1 << (offset % 8)
            });
            let context = format!("{name}, byte {offset}");
            match backed_up(dir.path()) {
                Ok(items) => assert!(items == expected, "{context}"),
                Err(error) => assert_eq!(error.kind, ErrorKind::StorageCorrupted, "{context}"),
            }
            let mut storage = open(dir.path());
            let found = storage.load().unwrap();
            assert!(
                found
                    .iter()
                    .all(|item| expected.contains(item) || item.key == "posts/counter"),
                "{context}"
            );
            assert!(
                essential_items().iter().all(|item| found.contains(item)),
                "{context}"
            );
            let lost = expected.iter().filter(|item| !found.contains(item)).count();
            let reports = storage.take_damage_reports();
            assert!(
                lost == 0 || name == ITEMS && !reports.is_empty(),
                "{context}: {lost} lost, {reports:?}"
            );
            repairs += reports.len();
        }
    }
    assert!(
        repairs >= flips_per_file,
        "only {repairs} flips were noticed"
    );
}

#[test]
#[cfg_attr(windows, ignore = "Windows locks an open database against the test")]
fn flipped_bit_loses_no_essential_item_and_nothing_silently() {
    check_bit_flips(8);
}

#[test]
#[ignore = "takes minutes"]
fn flipped_bit_at_thousands_of_offsets_loses_no_essential_item() {
    check_bit_flips(1_000);
}

#[test]
fn essential_items_survive_the_destruction_of_either_file() {
    let destructions: [fn(PathBuf); 4] = [
        |path| fs::remove_file(path).unwrap(),
        |path| modify(path, Vec::clear),
        |path| modify(path, |bytes| bytes.truncate(5_000)),
        |path| modify(path, |bytes| bytes.fill(0xa5)),
    ];
    for destroy in destructions {
        let dir = populated();
        for name in [ITEMS, BACKUP, ITEMS] {
            destroy(dir.path().join(name));
            let error = backed_up(dir.path()).unwrap_err();
            assert!(error.message.contains(name), "{error:?}");
            let found = open(dir.path()).load().unwrap();
            assert!(found.ends_with(&essential_items()), "{name}");
        }
    }
}

#[test]
fn damage_in_both_files_is_an_error_at_every_start() {
    let dir = populated();
    damage(dir.path().join(ITEMS), "the genesis");
    damage(dir.path().join(BACKUP), "the first block");
    for _ in 0..2 {
        let error = try_open(dir.path(), 1).unwrap_err();
        assert_eq!(error.kind, ErrorKind::StorageCorrupted);
    }
}

/// Writes and reads more blobs than the cache holds, and returns them.
fn overflow_cache(storage: &mut FileStorage) -> Vec<StorageItem> {
    let blob = |n| {
        item(
            &format!("data/blob/{n:03}"),
            format!("a long value{:60000}", ""),
        )
    };
    let blobs: Vec<_> = (0..150).map(blob).collect();
    storage.write(&blobs).unwrap();
    for blob in blobs.iter().chain(&blobs) {
        storage.read(&blob.key).unwrap();
    }
    blobs
}

#[test]
#[cfg_attr(windows, ignore = "Windows locks an open database against the test")]
fn blob_damaged_while_open_reads_as_missing() {
    let dir = tempfile::tempdir().unwrap();
    let mut storage = open(dir.path());
    let blobs = overflow_cache(&mut storage);
    damage(dir.path().join(ITEMS), "a long value");
    let mut lost = 0;
    for blob in blobs {
        // A blob that is still cached is intact.
        let value = storage.read(&blob.key).unwrap();
        assert!(value.as_ref().is_none_or(|value| *value == blob.value));

        lost += usize::from(value.is_none());
    }
    assert!(lost > 50, "{lost}");
}

#[test]
#[cfg_attr(windows, ignore = "Windows locks an open database against the test")]
fn pages_damaged_while_open_fail_the_write_and_are_repaired_at_the_next_start() {
    let dir = populated();
    let mut storage = open(dir.path());
    overflow_cache(&mut storage);
    // The first byte of a page is its type.
    modify(dir.path().join(ITEMS), |bytes| {
        let offsets: Vec<_> = memchr::memmem::find_iter(bytes, "value 050").collect();
        for offset in offsets {
            bytes[offset / 4096 * 4096] = 0xff;
        }
    });
    let error = storage.write(&[item("data/entry/050", "new")]).unwrap_err();
    assert!(error.to_string().contains("start the bot again"), "{error}");
    drop(storage);

    let mut storage = open(dir.path());
    assert_eq!(storage.load().unwrap(), essential_items());
    assert_eq!(storage.take_damage_reports().len(), 1);
}

#[test]
#[cfg_attr(windows, ignore = "Windows locks an open database against the test")]
fn damage_that_a_backup_meets_while_open_fails_it_and_nothing_else() {
    let damages: [fn(&mut [u8], usize); 3] = [
        |bytes, offset| bytes[offset] ^= 1,
        // A page starts with its type, an unused byte, and its number of items.
        |bytes, offset| bytes[offset / 4096 * 4096] = 0xff,
        |bytes, offset| bytes[offset / 4096 * 4096 + 2] -= 1,
    ];
    for (text, damage) in ["value 050", "a long value"]
        .map(|text| damages.map(|it| (text, it)))
        .concat()
    {
        let dir = populated();
        let mut storage = open(dir.path());
        overflow_cache(&mut storage);
        modify(dir.path().join(ITEMS), |bytes| {
            let mut offsets: Vec<_> = memchr::memmem::find_iter(bytes, text).collect();
            offsets.dedup_by_key(|offset| *offset / 4096);
            for offset in offsets {
                damage(bytes, offset);
            }
        });
        let error = visited(|visit| storage.for_each(visit)).unwrap_err();
        assert_eq!(error.kind, ErrorKind::StorageCorrupted, "{error:?}");
        assert!(dir.path().join(ITEMS).exists());
        storage.write(&[item("posts/counter", "1")]).unwrap();
    }
}

#[test]
#[cfg_attr(windows, ignore = "Windows locks an open database against the test")]
fn backup_after_a_stop_or_a_crash_reads_every_item_and_changes_nothing() {
    let dir = populated();
    assert_eq!(backed_up(dir.path()).unwrap(), sample_items());
    let mut storage = open(dir.path());
    let blob = [item("data/blob/1", vec![7; 60_000])];
    storage.write(&blob).unwrap();
    let expected = [&blob[..], &sample_items()].concat();
    assert_eq!(backed_up(snapshot(dir.path()).path()).unwrap(), expected);
    assert_eq!(visited(|visit| storage.for_each(visit)).unwrap(), expected);
}

#[test]
fn damaged_or_unreadable_page_of_the_history_fails_a_backup() {
    let dir = populated();
    let page = dir.path().join("history").join("01");
    fs::create_dir_all(&page).unwrap();
    for _ in 0..2 {
        let error = backed_up(dir.path()).unwrap_err();
        assert!(error.message.contains(page.to_str().unwrap()), "{error:?}");
        let _ = fs::remove_dir(&page);
        fs::write(&page, "not what the node wrote").unwrap();
    }
}

#[test]
fn outdated_file_gets_the_essential_items_of_the_other() {
    for name in [ITEMS, BACKUP] {
        let dir = populated();
        let old = snapshot(dir.path());
        let block = item("membership/block/02", "the second block");
        open(dir.path())
            .write(std::slice::from_ref(&block))
            .unwrap();
        fs::copy(old.path().join(name), dir.path().join(name)).unwrap();
        // A crash can leave the second copy behind.
        assert_eq!(backed_up(dir.path()).is_ok(), name == BACKUP);
        assert!(open(dir.path()).load().unwrap().contains(&block), "{name}");
        fs::remove_file(dir.path().join(ITEMS)).unwrap();
        assert!(open(dir.path()).load().unwrap().contains(&block), "{name}");
    }
}

#[test]
fn interrupted_repair_is_completed_at_the_next_start() {
    let dir = populated();
    fs::rename(dir.path().join(ITEMS), dir.path().join("items.v4.damaged")).unwrap();
    fs::write(dir.path().join("items.v4.new"), "half a database").unwrap();
    assert_eq!(open(dir.path()).load().unwrap(), essential_items());
}

#[test]
fn newer_format_or_other_key_is_refused_and_loses_nothing() {
    let dir = populated();
    assert_eq!(
        try_open(dir.path(), 2).unwrap_err().kind,
        ErrorKind::WrongCommunity
    );
    let (newer, before) = (
        dir.path().join("items.v200.redb"),
        fs::read(dir.path().join(ITEMS)).unwrap(),
    );
    fs::write(&newer, "a future format").unwrap();
    assert_eq!(
        try_open(dir.path(), 1).unwrap_err().kind,
        ErrorKind::UnsupportedVersion
    );
    assert!(fs::read(dir.path().join(ITEMS)).unwrap() == before);
    fs::remove_file(newer).unwrap();
    assert_eq!(open(dir.path()).load().unwrap(), sample_items());
}

#[test]
fn older_format_is_refused_and_not_taken_for_damage() {
    let dir = tempfile::tempdir().unwrap();
    let older = dir.path().join("items.v2.redb");
    fs::write(&older, "an earlier format").unwrap();
    let error = try_open(dir.path(), 1).unwrap_err();
    assert_eq!(error.kind, ErrorKind::UnsupportedVersion);
    assert!(older.exists() && !dir.path().join(ITEMS).exists());
}

#[test]
fn replaced_blobs_do_not_grow_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut storage = open(dir.path());
    let key = |n: u32| format!("data/blob/{n}");
    for n in 1..200 {
        storage
            .write(&[item(&key(n), vec![7; 60_000]), item(&key(n - 1), "")])
            .unwrap();
    }
    let len = fs::metadata(dir.path().join(ITEMS)).unwrap().len();
    assert!(len < 3 << 20, "{len} bytes after writing 12 MB");
}

#[test]
fn file_shrinks_after_deletions_that_span_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = |numbers: std::ops::Range<u32>, len| -> Vec<_> {
        let blob = |n| item(&format!("data/blob/{n:03}"), vec![7; len]);
        numbers.map(blob).collect()
    };
    let file_len = || fs::metadata(dir.path().join(ITEMS)).unwrap().len();
    open(dir.path()).write(&blobs(0..200, 33_000)).unwrap();
    let peak = file_len();
    // Neither deletion reaches a third on its own, and the last blob stays at the end of the file.
    open(dir.path()).write(&blobs(0..50, 0)).unwrap();
    let mut storage = open(dir.path());
    storage.write(&blobs(50..95, 0)).unwrap();
    assert!(file_len() < peak * 2 / 3, "{} of {peak}", file_len());
    storage.write(&blobs(95..199, 0)).unwrap();
    assert!(file_len() < 1 << 20, "{} of {peak}", file_len());
    let last = storage.read(b"data/blob/199").unwrap();
    assert_eq!(last, Some(vec![7; 33_000].into()));
}

#[test]
fn pages_of_the_history_are_files_that_are_read_on_demand() {
    let dir = tempfile::tempdir().unwrap();
    let key = |name| format!("{}{name}", StorageItem::HISTORY_PREFIX);
    let mut storage = open(dir.path());
    storage.write(&[item(&key("00"), "")]).unwrap();
    let first = ["01", "02", "03"].map(|name| item(&key(name), name));
    storage.write(&first).unwrap();
    let second = [("02", ""), ("03", ""), ("03", "again")];
    let second = second.map(|(name, value)| item(&key(name), value));
    storage.write(&second).unwrap();
    drop(storage);

    fs::write(dir.path().join("history/notes.txt"), "not a page").unwrap();
    let mut storage = open(dir.path());
    let listed = ["01", "03"].map(|name| item(&key(name), vec![0]));
    assert_eq!(storage.load().unwrap(), listed);
    let values = ["01", "02", "03"].map(|name| storage.read(key(name).as_bytes()).unwrap());
    assert_eq!(values, [Some("01".into()), None, Some("again".into())]);
    assert_eq!(fs::read_dir(dir.path().join("history")).unwrap().count(), 3);
}

#[test]
fn page_of_the_history_that_cannot_be_read_or_deleted_is_reported_and_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let mut storage = open(dir.path());
    let [first, second] = ["01", "02"].map(|name| dir.path().join("history").join(name));
    let key = |name| format!("{}{name}", StorageItem::HISTORY_PREFIX);
    // Unlike missing permissions, a directory also stops root.
    for path in [&first, &second] {
        fs::create_dir_all(path).unwrap();
    }
    assert_eq!(storage.read(key("01").as_bytes()).unwrap(), None);
    storage
        .write(&[item(&key("01"), ""), item(&key("02"), "")])
        .unwrap();
    assert!(first.with_extension("damaged").exists());
    let reports = storage.take_damage_reports();
    assert_eq!(reports.len(), 2);
    for (report, path) in reports.iter().zip([first, second]) {
        assert!(report.contains(path.to_str().unwrap()), "{report}");
    }
}

/// Other systems may keep a time of creation when a file is replaced.
#[cfg(target_os = "linux")]
mod copies {
    use std::time::Duration;

    use super::*;

    const ORIGIN: &str = "origin";

    type Files = [(&'static str, Vec<u8>); 3];

    fn save(dir: &Path) -> Files {
        let files = [ITEMS, BACKUP, ORIGIN].map(|name| (name, fs::read(dir.join(name)).unwrap()));
        // The kernel's clock for files ticks only every few milliseconds.
        std::thread::sleep(Duration::from_millis(20));
        files
    }

    /// Writes into existing files, as `cp` does.
    fn overwrite(dir: &Path, files: &Files) {
        for (name, bytes) in files {
            fs::write(dir.join(name), bytes).unwrap();
        }
    }

    /// Replaces the files that differ, as `rsync` does.
    fn replace_changed(dir: &Path, files: &Files) {
        for (name, bytes) in files {
            if fs::read(dir.join(name)).unwrap() != *bytes {
                fs::write(dir.join("temporary"), bytes).unwrap();
                fs::rename(dir.join("temporary"), dir.join(name)).unwrap();
            }
        }
    }

    /// Opens the storage, and deletes the marks of a restore as a node would. Returns `true` if it
    /// had them.
    fn take_marks(dir: &Path) -> bool {
        let mut storage = open(dir);
        let items = storage.load().unwrap();
        let marks = StorageItem::restore_marks(&Identity::from_seed([1; 32]).id());
        let is_marked = marks.iter().all(|mark| items.contains(mark));

        let deletions = marks.map(|mark| StorageItem {
            key: mark.key,
            value: Bytes::new(),
        });
        storage.write(&deletions).unwrap();
        is_marked
    }

    #[test]
    fn copy_in_a_new_directory_is_marked_once() {
        let original = populated();
        let copy = tempfile::tempdir().unwrap();
        overwrite(copy.path(), &save(original.path()));
        assert!(take_marks(copy.path()));
        assert!(!take_marks(copy.path()));
        assert!(!take_marks(original.path()));
    }

    #[test]
    fn copy_of_a_running_bot_over_its_own_directory_is_marked() {
        for put_back in [overwrite, replace_changed] {
            let dir = populated();
            let mut storage = open(dir.path());
            let files = save(dir.path());
            storage.write(&[item("later", "value")]).unwrap();
            drop(storage);

            put_back(dir.path(), &files);
            assert!(take_marks(dir.path()));
        }
    }

    #[test]
    fn database_that_is_replaced_before_the_bot_stops_is_marked() {
        let dir = populated();
        let mut storage = open(dir.path());
        let files = save(dir.path());
        storage.write(&[item("later", "value")]).unwrap();
        replace_changed(dir.path(), &files);
        drop(storage);
        assert!(take_marks(dir.path()));
    }

    #[test]
    fn renamed_or_repaired_directory_is_not_marked() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("renamed");
        let original = populated();
        fs::rename(original.path(), &dir).unwrap();
        assert!(!take_marks(&dir));

        damage(dir.join(ITEMS), "the genesis");
        assert!(!take_marks(&dir));
        assert!(!take_marks(&dir));
    }

    #[test]
    fn copy_of_a_bot_that_has_never_run_stays_empty() {
        let [original, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        drop(open(original.path()));
        overwrite(copy.path(), &save(original.path()));
        assert_eq!(open(copy.path()).load().unwrap(), []);
    }

    #[test]
    fn record_that_is_malformed_or_cannot_be_written_stops_nothing() {
        let dir = populated();
        fs::write(dir.path().join(ORIGIN), [0; 40]).unwrap();
        assert!(!take_marks(dir.path()));

        fs::remove_file(dir.path().join(ORIGIN)).unwrap();
        fs::create_dir(dir.path().join(ORIGIN)).unwrap();
        assert!(!take_marks(dir.path()));
    }
}
