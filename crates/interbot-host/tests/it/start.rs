//! Starts that fail: each gives a typed error with advice, and loses nothing.

use std::fs;

use interbot::prelude::*;
use interbot_host::Builder;

use crate::support::*;

pub(crate) async fn assert_refused(builder: Builder, kind: ErrorKind, culprit: &str) {
    let error = builder.start().await.unwrap_err();
    assert!(
        error.kind == kind && error.message.contains(culprit) && error.hint.is_some(),
        "{error:?}"
    );
}

#[tokio::test]
async fn resume_or_invalid_argument_in_a_new_directory_creates_nothing() {
    let dirs = Dirs::new();
    let bot = || dirs.bot("ann");
    assert_refused(bot(), ErrorKind::NoCommunity, "ann").await;
    assert_refused(
        bot().join("ibot1qqqq"),
        ErrorKind::InvalidArgument,
        "invitation",
    )
    .await;
    for address in ["example.org", "0.0.0.0:7700"] {
        assert_refused(
            bot().advertise(address).create(),
            ErrorKind::InvalidArgument,
            address,
        )
        .await;
    }
    assert!(!dirs.path("ann").exists());
}

#[tokio::test]
async fn directory_or_port_in_use_is_refused_and_disturbs_no_bot() {
    let dirs = Dirs::new();
    let ann = dirs.create("ann").await;
    let port = address(&ann).await;
    assert_refused(
        dirs.bot("ann").listen(&port),
        ErrorKind::InUse,
        "running bot",
    )
    .await;
    assert_refused(
        dirs.bot("bob").listen(&port).create(),
        ErrorKind::InUse,
        &port,
    )
    .await;
    assert_refused(
        dirs.bot("bob").listen("7700").create(),
        ErrorKind::InvalidArgument,
        "7700",
    )
    .await;
    put(&ann, "tea", "hot").await;

    // The directory is free as soon as `stop` returns, and the failed starts have founded nothing.
    ann.stop().await.unwrap();
    let ann = start(dirs.bot("ann")).await;
    assert_eq!(
        join(dirs.bot("bob"), &ann)
            .await
            .members()
            .await
            .unwrap()
            .len(),
        2
    );
}

#[tokio::test]
async fn invalid_command_fails_the_start_and_releases_the_directory() {
    let dirs = Dirs::new();
    let invalid = Command::<(), ()>::new("not a name");
    let builder = dirs
        .bot("ann")
        .create()
        .command(invalid, async |_, ()| Ok(()));
    assert_eq!(
        builder.start().await.unwrap_err().kind,
        ErrorKind::InvalidArgument
    );
    dirs.create("ann").await;
}

#[tokio::test]
async fn unusable_directory_is_named() {
    let dirs = Dirs::new();
    fs::write(dirs.path("file"), "").unwrap();
    assert_refused(dirs.bot("file").create(), ErrorKind::Io, "file").await;
}

#[tokio::test]
async fn lost_or_foreign_key_or_other_community_is_refused_and_loses_nothing() {
    let dirs = Dirs::new();
    let (ann, bob) = (dirs.create("ann").await, dirs.create("bob").await);
    put(&ann, "tea", "hot").await;
    ann.stop().await.unwrap();
    let (key, saved) = (dirs.path("ann/key"), dirs.path("saved"));

    fs::rename(&key, &saved).unwrap();
    assert_refused(dirs.bot("ann").create(), ErrorKind::StorageCorrupted, "key").await;
    assert!(!key.exists());
    fs::copy(dirs.path("bob/key"), &key).unwrap();
    assert_refused(dirs.bot("ann").create(), ErrorKind::WrongCommunity, "key").await;
    fs::rename(&saved, &key).unwrap();
    assert_refused(
        dirs.bot("ann").join(invite(&bob).await),
        ErrorKind::WrongCommunity,
        "community",
    )
    .await;
    assert_eq!(
        get(&start(dirs.bot("ann")).await, "tea").await.unwrap(),
        "hot"
    );
}

#[cfg(unix)]
#[tokio::test]
async fn new_files_are_private() {
    use std::os::unix::fs::MetadataExt;

    let dirs = Dirs::new();
    dirs.create("ann").await.stop().await.unwrap();
    for name in [
        "",
        "key",
        "lock",
        "state",
        "state/items.v4.redb",
        "state/backup.v4.redb",
    ] {
        let metadata = dirs.path("ann").join(name).metadata().unwrap();
        assert_eq!(metadata.mode() & 0o077, 0, "{name}");
    }
}

#[cfg(unix)]
#[tokio::test]
#[ignore = "only root can give a directory to another user; .ci/run runs it"]
async fn privileged_directory_of_another_user_is_refused_and_stays_empty() {
    use interbot_host::{Backup, DataDir, MemoryStorage};

    let dirs = Dirs::new();
    let [dir, link, file] = ["ann", "link", "backup"].map(|name| dirs.path(name));
    fs::create_dir(&dir).unwrap();
    std::os::unix::fs::chown(&dir, Some(65_534), None).unwrap();
    std::os::unix::fs::symlink(&dir, &link).unwrap();
    let custom = Builder::with_storage(new_identity(), MemoryStorage::default());
    for builder in [
        Builder::new(&dir),
        Builder::new(link),
        custom.control_dir(&dir),
    ] {
        assert_refused(builder.create(), ErrorKind::Io, "another user").await;
    }
    let bob = DataDir::open_or_create(dirs.path("bob")).unwrap();
    bob.back_up(&file).unwrap();
    let error = Backup::open(file).unwrap().restore(&dir).unwrap_err();
    assert!(error.message.contains("another user"), "{error:?}");
    assert_eq!(fs::read_dir(dir).unwrap().count(), 0);
}
