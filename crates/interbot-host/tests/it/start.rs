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
async fn new_files_are_private_and_belong_to_the_owner_of_the_directory() {
    use std::os::unix::fs::{MetadataExt, chown};

    let dirs = Dirs::new();
    // This succeeds only for root, which is the interesting case.
    let _ = chown(dirs.root(), Some(65_534), Some(65_534));
    dirs.create("ann").await.stop().await.unwrap();
    let owner = dirs.root().metadata().unwrap().uid();
    for name in [
        "",
        "key",
        "lock",
        "state",
        "state/items.v3.redb",
        "state/backup.v3.redb",
    ] {
        let metadata = dirs.path("ann").join(name).metadata().unwrap();
        assert_eq!(
            (metadata.uid(), metadata.mode() & 0o077),
            (owner, 0),
            "{name}"
        );
    }
}
