//! Whatever happens to the file: its records are as they were, or it is refused.

use super::*;

/// A folder that goes with its test.
struct TestFolder(PathBuf);

impl TestFolder {
    fn new(name: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("interbot-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&folder).expect("the folder is writable");
        Self(folder)
    }

    fn file(&self) -> PathBuf {
        self.0.join("records")
    }

    /// What is in the file when it has these bytes.
    fn read(&self, bytes: &[u8]) -> Result<Vec<StorageItem>, RecordFileError> {
        std::fs::write(self.file(), bytes).expect("there is room");
        RecordFile::open(&self.file()).map(|file| sorted(&file))
    }

    /// The file's bytes after each of these batches.
    fn write(&self, batches: &[&[StorageItem]]) -> Vec<Vec<u8>> {
        let mut file = RecordFile::open(&self.file()).expect("it is new");
        let bytes = |records: &&[StorageItem]| {
            file.put(records).expect("there is room");
            std::fs::read(self.file()).expect("it is there")
        };
        batches.iter().map(bytes).collect()
    }
}

impl Drop for TestFolder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn record(key: &str, value: &str) -> StorageItem {
    StorageItem {
        key: key.as_bytes().to_vec().into(),
        value: value.as_bytes().to_vec().into(),
    }
}

fn sorted(file: &RecordFile) -> Vec<StorageItem> {
    let mut records = file.records().expect("it is open");
    records.sort_by(|one, other| one.key.cmp(&other.key));
    records
}

#[test]
fn read_all_omits_blob_values_but_get_returns_them() {
    let (folder, key) = (TestFolder::new("blobs"), format!("{BLOB_PREFIX}00"));
    let blob = record(&key, "a long value");
    folder.write(&[&[record("a", "1"), blob.clone()]]);
    let mut file = RecordFile::open(&folder.file()).expect("file is intact");
    assert_eq!(
        file.read_all().expect("file is readable"),
        [record("a", "1"), record(&key, "\0")]
    );
    assert_eq!(
        file.get(&blob.key).expect("file is readable"),
        Some(blob.value)
    );
}

#[test]
fn a_flipped_bit_anywhere_is_found_when_the_file_is_opened() {
    let folder = TestFolder::new("flipped");
    let whole = folder
        .write(&[
            &[record("a", "1"), record("b", "2")],
            &[record("a", ""), record("c", "3")],
        ])
        .remove(1);
    assert_eq!(
        folder.read(&whole).expect("it is whole"),
        [record("b", "2"), record("c", "3")]
    );
    for bit in 0..whole.len() * 8 {
        let mut odd = whole.clone();
        odd[bit / 8] ^= 1 << (bit % 8);
        let found = folder.read(&odd);
        let is_refused = matches!(
            found,
            Err(RecordFileError::Damaged(..) | RecordFileError::Newer(_))
        );
        assert!(is_refused, "bit {bit}: {found:?}");
        assert_eq!(
            std::fs::read(folder.file()).expect("it is there"),
            odd,
            "nothing is changed"
        );
    }
}

#[test]
fn a_file_that_became_shorter_is_refused() {
    let folder = TestFolder::new("shorter");
    let whole = folder
        .write(&[&[record("a", "1")], &[record("a", "2")]])
        .remove(1);
    for length in 0..whole.len() {
        let found = folder.read(&whole[..length]);
        assert!(
            matches!(found, Err(RecordFileError::Damaged(..))),
            "{length}: {found:?}"
        );
    }
}

#[test]
fn a_batch_that_a_crash_cut_off_is_left_out_wherever_it_ends() {
    let folder = TestFolder::new("torn");
    let [before, after] =
        <[_; 2]>::try_from(folder.write(&[&[record("a", "1")], &[record("a", "2")]])).expect("two");
    for length in before.len()..=after.len() {
        // The word that the second batch is durable is written when it is.
        let mut torn = [&before[..], &after[before.len()..length]].concat();
        let value = if length == after.len() { "2" } else { "1" };
        assert_eq!(
            folder.read(&torn).expect("nothing durable is lost"),
            [record("a", value)],
            "{length}"
        );
        // The disk may know its new length, and not what is there.
        torn.resize(after.len() + 100, 0);
        assert_eq!(
            folder.read(&torn).expect("nothing durable is lost"),
            [record("a", value)],
            "{length}"
        );
        // It goes on from there, and what was cut off does not come back.
        let mut file = RecordFile::open(&folder.file()).expect("it is whole");
        file.put(&[record("b", "3")]).expect("there is room");
        drop(file);
        let file = RecordFile::open(&folder.file()).expect("it is whole");
        assert_eq!(
            sorted(&file),
            [record("a", value), record("b", "3")],
            "{length}"
        );
    }
}

#[test]
fn a_file_that_is_written_again_and_again_stays_short_and_has_one_owner() {
    let folder = TestFolder::new("rewritten");
    // As a crash leaves it that comes while the file is written anew.
    std::fs::write(folder.0.join("records.new"), "interbot").expect("there is room");
    let mut file = RecordFile::open(&folder.file()).expect("it is new");
    file.set_note(b"community", b"ours").expect("there is room");
    let long = "long".repeat(10_000);
    let mut was_shorter = false;
    for n in 0..100 {
        let before = folder.file().metadata().expect("it is there").len();
        file.put(&[
            record(&format!("{}", n % 3), &format!("{n}{long}")),
            record("last", &n.to_string()),
        ])
        .expect("room");
        let length = folder.file().metadata().expect("it is there").len();
        assert!(length < 3 << 20, "{length}");
        was_shorter |= length < before;
        assert!(matches!(
            RecordFile::open(&folder.file()),
            Err(RecordFileError::InUse(_))
        ));
        assert_eq!(
            file.get(&"last".into()).expect("it is open"),
            Some(n.to_string().into())
        );
    }
    assert!(was_shorter);
    drop(file);
    let file = RecordFile::open(&folder.file()).expect("nobody has it open");
    let expected = [(0, 99), (1, 97), (2, 98)]
        .map(|(key, n)| record(&format!("{key}"), &format!("{n}{long}")));
    assert_eq!(
        sorted(&file),
        [&expected[..], &[record("last", "99")]].concat()
    );
    assert_eq!(
        file.notes().expect("it is open"),
        [record("community", "ours")]
    );
}

#[test]
fn after_a_write_that_failed_nothing_more_is_written() {
    let folder = TestFolder::new("failed");
    let mut file = RecordFile::open(&folder.file()).expect("it is new");
    file.put(&[record("a", "1")]).expect("there is room");
    // This one cannot be written.
    file.lock().file = File::open(folder.file()).expect("it is there");
    file.put(&[record("a", "2")])
        .expect_err("it is open for reading");
    assert_eq!(
        file.put(&[record("a", "3")])
            .expect_err("nobody knows what the disk has")
            .to_string(),
        "an earlier write failed"
    );
    drop(file);
    assert_eq!(
        sorted(&RecordFile::open(&folder.file()).expect("it is whole")),
        [record("a", "1")]
    );
}

/// Writes until the file would be written anew, and returns what is in it last.
fn write_much(file: &mut RecordFile) -> StorageItem {
    let long = "long".repeat(100_000);
    let all = [0, 1, 2, 3, 4, 5, 6].map(|n| record("a", &format!("{n}{long}")));
    all.iter().for_each(|record| {
        file.put(std::slice::from_ref(record))
            .expect("there is room")
    });
    all[6].clone()
}

#[test]
fn a_file_that_cannot_be_written_anew_becomes_longer() {
    let folder = TestFolder::new("longer");
    let mut file = RecordFile::open(&folder.file()).expect("it is new");
    std::fs::create_dir_all(folder.0.join("records.new/full")).expect("the folder is writable");
    let last = write_much(&mut file);
    assert!(folder.file().metadata().expect("it is there").len() > 2 << 20);
    drop(file);
    assert_eq!(
        sorted(&RecordFile::open(&folder.file()).expect("it is whole")),
        [last]
    );
}

#[cfg(unix)]
#[test]
fn a_link_to_the_file_stays_a_link() {
    let folder = TestFolder::new("link");
    let (there, link) = (folder.0.join("elsewhere"), folder.file());
    drop(RecordFile::open(&there).expect("it is new"));
    std::os::unix::fs::symlink(&there, &link).expect("it is a place of its own");
    let mut file = RecordFile::open(&link).expect("it is there");
    assert!(matches!(
        RecordFile::open(&there),
        Err(RecordFileError::InUse(_))
    ));
    let last = write_much(&mut file);
    drop(file);
    assert!(link.is_symlink() && there.metadata().expect("it is there").len() < 2 << 20);
    assert_eq!(
        sorted(&RecordFile::open(&there).expect("it is whole")),
        [last]
    );
}

#[cfg(unix)]
#[test]
fn whoever_was_moved_away_leaves_the_next_one_alone() {
    let folder = TestFolder::new("moved");
    let mut old = RecordFile::open(&folder.file()).expect("it is new");
    for end in ["", ".lock"] {
        std::fs::rename(
            folder.0.join(format!("records{end}")),
            folder.0.join(format!("old{end}")),
        )
        .expect("it is there");
    }
    let mut new = RecordFile::open(&folder.file()).expect("its name is free");
    new.put(&[record("b", "2")]).expect("there is room");
    let last = write_much(&mut old);
    drop((old, new));
    assert_eq!(
        sorted(&RecordFile::open(&folder.file()).expect("it is whole")),
        [record("b", "2")]
    );
    assert_eq!(
        sorted(&RecordFile::open(&folder.0.join("old")).expect("it is whole")),
        [last]
    );
}
