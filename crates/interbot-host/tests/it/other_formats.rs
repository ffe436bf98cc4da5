//! State in another format is refused with the right advice, and stays as it is.

use std::fs;

use interbot::api::{Error, ErrorKind};
use interbot::internal::crypto::sha256;
use interbot::{Node, Options, StorageItem};
use interbot_host::{Backup, Clock, DataDir, Storage};

use crate::support::{Dirs, read_tree};

const CURRENT: u8 = StorageItem::FORMAT_VERSION;
/// Formats that are not supported, each with a word of its message.
const OTHER_FORMATS: [(u8, &str); 2] = [(CURRENT + 1, "upgrade"), (2, "pre-release")];

/// Returns the stopped bot `ann`, and its `backup`.
async fn backed_up() -> Dirs {
    let dirs = Dirs::new();
    dirs.create("ann").await.stop().await.unwrap();
    let dir = DataDir::open(dirs.path("ann")).unwrap();
    dir.back_up(dirs.path("backup")).unwrap();
    dirs
}

#[track_caller]
fn assert_unsupported<T>(result: Result<T, Error>, word: &str) {
    let error = result.err().unwrap();
    let text = format!("{error:#}");
    assert_eq!(error.kind, ErrorKind::UnsupportedVersion, "{text}");
    assert!(error.message.contains(word), "{text}");
    assert!(
        !text.contains("corrupt") && !text.contains("damage"),
        "{text}"
    );
}

async fn assert_directory_is_refused(dirs: &Dirs, word: &str) {
    let (dir, before) = (dirs.path("ann"), read_tree(dirs.root()));
    let backup = Backup::open(dirs.path("backup")).unwrap();
    assert_unsupported(DataDir::open(&dir), word);
    assert_unsupported(dirs.client("ann").start().await, word);
    assert_unsupported(backup.restore(&dir), word);
    assert_unsupported(backup.replace(&dir), word);
    assert!(read_tree(dirs.root()) == before);
}

#[tokio::test]
async fn directory_is_refused_before_its_other_files_are_used() {
    for (format, word) in OTHER_FORMATS {
        let dirs = backed_up().await;
        for name in ["items", "backup"] {
            let file = |format| dirs.path(&format!("ann/state/{name}.v{format}.redb"));
            fs::rename(file(CURRENT), file(format)).unwrap();
        }
        assert_directory_is_refused(&dirs, word).await;
        for name in ["ann/key", "ann/temporary-backup-0123456789abcdef"] {
            fs::write(dirs.path(name), "another format").unwrap();
        }
        assert_directory_is_refused(&dirs, word).await;
    }
}

#[tokio::test]
async fn unfinished_conversion_or_move_of_later_version_is_refused() {
    for (state, extension) in [("ann/state", "new"), ("ann/state.next", "redb")] {
        let dirs = backed_up().await;
        fs::create_dir_all(dirs.path(state)).unwrap();
        let file = format!("{state}/items.v{}.{extension}", CURRENT + 1);
        fs::write(dirs.path(&file), "a later format").unwrap();
        assert_directory_is_refused(&dirs, "upgrade").await;
    }
}

#[tokio::test]
async fn backup_is_refused() {
    let dirs = backed_up().await;
    for (format, word) in OTHER_FORMATS {
        let mut bytes = fs::read(dirs.path("backup")).unwrap();
        bytes["interbot backup\n".len()] = format;
        fs::write(dirs.path("backup"), bytes).unwrap();
        assert_unsupported(Backup::open(dirs.path("backup")), word);
    }
}

#[tokio::test]
async fn any_single_item_is_refused_by_the_node() {
    let dirs = backed_up().await;
    let dir = DataDir::open(dirs.path("ann")).unwrap();
    let stored = dir.storage().unwrap().load().unwrap();
    for (format, word) in OTHER_FORMATS {
        for StorageItem { key, value } in stored.clone() {
            let contents = [&[format], &value[1..value.len() - 8]].concat();
            let checksum = sha256(&[b"interbot storage item\0", &key, &[0], &contents]);
            let value = [&contents, &checksum[..8]].concat().into();
            let items = stored.iter().cloned().chain([StorageItem { key, value }]);
            let now = Clock::start().now();
            let node = Node::open(Options::default(), dir.identity(), [0; 32], now, items);
            assert_unsupported(node, word);
        }
    }
}
