//! Storage faults in a running bot: damage, a full disk, a slow disk, and `kill -9`.

use std::fs;
use std::io::{BufRead, BufReader, Seek, SeekFrom, Write};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use interbot::prelude::*;
use interbot_host::{Backup, Builder, DataDir, MemoryStorage, Storage};

use crate::support::*;

/// Flips a bit in every occurrence of `text` in the database of the bot in `dir`.
fn flip_bits(dir: &Path, text: &[u8]) {
    let path = dir.join("state/items.v4.redb");
    let bytes = fs::read(&path).unwrap();
    let offsets: Vec<_> = memchr::memmem::find_iter(&bytes, text).collect();
    assert!(!offsets.is_empty());
    // The bot may be running, so the rest of the file must stay untouched.
    let mut file = fs::OpenOptions::new().write(true).open(path).unwrap();
    for offset in offsets {
        file.seek(SeekFrom::Start(offset as u64)).unwrap();
        file.write_all(&[bytes[offset] ^ 4]).unwrap();
    }
}

/// Returns a distinct value that is stored as a blob.
fn long_value(number: usize) -> String {
    format!("{number:08} ").repeat(5_000)
}

/// Asserts that the damaged bot `name` neither starts nor is backed up, and that no file changes.
async fn assert_kept(dirs: &Dirs, name: &str) {
    let before = read_tree(dirs.root());
    let backup = DataDir::open(dirs.path(name))
        .unwrap()
        .back_up(dirs.path("damaged.backup"));
    assert_eq!(backup.unwrap_err().kind, ErrorKind::StorageCorrupted);
    for builder in [dirs.client(name), dirs.client(name).create()] {
        let error = builder.start().await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::StorageCorrupted);
        assert!(error.message.contains("no other member"), "{error:?}");
        let hint = error.hint.unwrap();
        assert!(hint.contains("interbot restore") && hint.contains("items.v4.damaged"));
    }
    assert!(read_tree(dirs.root()) == before);
}

#[tokio::test]
async fn lone_bot_with_damaged_database_keeps_its_files_until_it_is_restored() {
    const ITEMS: &str = "state/items.v4.redb";
    let dirs = Dirs::new();
    let (dir, file) = (dirs.path("ann"), dirs.path("backup"));
    let ann = dirs.create("ann").await;
    put(&ann, "tea", "a hot drink").await;
    put(&ann, "long", &long_value(7)).await;
    ann.stop().await.unwrap();
    DataDir::open(&dir).unwrap().back_up(&file).unwrap();
    let damages: [fn(&Path); 5] = [
        |dir| flip_bits(dir, b"a hot drink"),
        |dir| flip_bits(dir, b"00000007 00000007"),
        |dir| flip_bits(dir, b"membership/genesis"),
        |dir| {
            fs::write(
                dir.join(ITEMS),
                &fs::read(dir.join(ITEMS)).unwrap()[..5_000],
            )
            .unwrap()
        },
        |dir| fs::remove_file(dir.join(ITEMS)).unwrap(),
    ];
    for damage in damages {
        damage(&dir);
        assert_kept(&dirs, "ann").await;
        Backup::open(&file).unwrap().replace(&dir).unwrap();
    }
    let ann = start(dirs.bot("ann")).await;
    assert_eq!(get(&ann, "tea").await.unwrap(), "a hot drink");
}

#[tokio::test]
async fn lone_bot_whose_owner_gives_up_the_data_keeps_its_membership() {
    let dirs = Dirs::new();
    let ann = dirs.create("ann").await;
    put(&ann, "tea", "a hot drink").await;
    let community = ann.status().await.unwrap().community;
    ann.stop().await.unwrap();
    let file = dirs.path("ann/state/items.v4.redb");
    // The file from the first time does not stand for the second.
    for text in ["a hot drink", "membership/genesis"] {
        flip_bits(&dirs.path("ann"), text.as_bytes());
        assert_kept(&dirs, "ann").await;
        fs::rename(&file, file.with_extension("damaged")).unwrap();
        let ann = start(dirs.bot("ann")).await;
        damage_warning(&ann).await;
        let status = ann.status().await.unwrap();
        assert_eq!((&status.community, status.paused), (&community, None));
        assert_eq!(get(&ann, "tea").await, None);
        ann.stop().await.unwrap();
    }
    join(dirs.bot("bob"), &start(dirs.bot("ann")).await).await;
}

#[tokio::test]
async fn former_member_and_the_one_that_remains_keep_their_damaged_files() {
    let dirs = Dirs::new();
    let ann = dirs.create("ann").await;
    let bob = start(dirs.bot("bob").join(invite_learner(&ann).await)).await;
    put(&ann, "tea", "a hot drink").await;
    assert_replicated(&bob, "tea", "a hot drink").await;
    bob.leave().await.unwrap();
    for bot in [bob, ann] {
        eventually(async || (bot.status().await.unwrap().members == 1).then_some(())).await;
        bot.stop().await.unwrap();
    }
    for name in ["bob", "ann"] {
        flip_bits(&dirs.path(name), b"a hot drink");
        assert_kept(&dirs, name).await;
    }
}

#[tokio::test]
async fn damaged_database_is_replaced_only_if_the_fixed_list_has_another_member() {
    for others in [vec![], vec![new_identity().id()]] {
        let dirs = Dirs::new();
        let id = DataDir::open_or_create(dirs.path("ann"))
            .unwrap()
            .identity()
            .id();
        let members = [&[id], &others[..]].concat();
        let ann = dirs
            .client("ann")
            .fixed_members("tea", members)
            .start()
            .await
            .unwrap();
        put(&ann, "tea", "a hot drink").await;
        ann.stop().await.unwrap();
        flip_bits(&dirs.path("ann"), b"a hot drink");
        if others.is_empty() {
            assert_kept(&dirs, "ann").await;
        } else {
            damage_warning(&dirs.client("ann").start().await.unwrap()).await;
        }
    }
}

#[tokio::test]
async fn unreadable_history_is_skipped_at_a_change_of_members() {
    let dirs = Dirs::new();
    let ann = dirs.create("ann").await;
    for version in 0..3 {
        let values = (0..300).map(|key| (key.to_string(), format!("{version:500}")));
        let report = ann.map("facts").put_many(values).await.unwrap();
        assert_eq!(report.rejected, []);
    }
    ann.stop().await.unwrap();
    let pages = read_tree(&dirs.path("ann/state/history"));
    assert!(!pages.is_empty());
    for page in pages.keys() {
        fs::remove_file(page).unwrap();
        fs::create_dir(page).unwrap();
    }
    let ann = start(dirs.bot("ann")).await;
    let mut events = ann.events();
    let bob = join(dirs.bot("bob"), &ann).await;
    while !matches!(
        soon(events.next()).await.unwrap(),
        Ok(api::Event::Warning(warning)) if warning.message.contains("cannot be read")
    ) {}
    put(&ann, "tea", "hot").await;
    assert_replicated(&bob, "tea", "hot").await;
    ann.stop().await.unwrap();
    put(&start(dirs.bot("ann")).await, "tea", "cold").await;
}

#[tokio::test]
async fn damaged_values_or_a_destroyed_database_are_fetched_again() {
    let dirs = Dirs::new();
    let ann = dirs.create("ann").await;
    let mut bob = join(dirs.client("bob"), &ann).await;
    let values = [
        ("short", "a short value".to_owned()),
        ("long", long_value(7)),
    ];
    for (key, value) in &values {
        put(&bob, key, value).await;
        assert_replicated(&ann, key, value).await;
    }
    let damages: [fn(&Path); 3] = [
        |dir| flip_bits(dir, b"a short value"),
        |dir| flip_bits(dir, b"00000007 00000007"),
        |dir| fs::write(dir.join("state/items.v4.redb"), "garbage").unwrap(),
    ];
    for damage in damages {
        bob.stop().await.unwrap();
        damage(&dirs.path("bob"));
        bob = start(dirs.client("bob")).await;
        damage_warning(&bob).await;
        for (key, value) in &values {
            assert_replicated(&bob, key, value).await;
        }
    }
}

/// A deletion that does not count is collected when room is needed, and the value then returns.
#[tokio::test]
async fn deletions_that_are_fetched_again_after_a_repair_still_count() {
    let dirs = Dirs::new();
    let ann = dirs.create("ann").await;
    let bob = join(dirs.client("bob"), &ann).await;
    // Entries are fetched in the order of their hashes, so about half precede what they hide.
    for key in (0..30).map(|key| key.to_string()) {
        put(&ann, &key, "old").await;
        assert_replicated(&bob, &key, "old").await;
        bob.map::<String>("facts").delete(&key).await.unwrap();
        eventually(async || get(&ann, &key).await.is_none().then_some(())).await;
    }
    bob.stop().await.unwrap();
    fs::write(dirs.path("bob/state/items.v4.redb"), "garbage").unwrap();

    let bob = start(dirs.client("bob")).await;
    eventually(async || (bob.status().await.unwrap().quota.entries == 30).then_some(())).await;
}

#[tokio::test]
#[cfg_attr(windows, ignore = "Windows locks an open database against the test")]
async fn values_damaged_while_the_bot_runs_are_reported_and_fetched_again() {
    let dirs = Dirs::new();
    let [ann, bob] = dirs.pair().await;
    // Together the values exceed the cache.
    let values: Vec<_> = (0..100)
        .map(|number| (number.to_string(), long_value(number)))
        .collect();
    let _ = ann.map("facts").put_many(values.clone()).await.unwrap();
    for (key, value) in &values {
        assert_replicated(&bob, key, value).await;
    }
    // Every value starts with these bytes.
    flip_bits(&dirs.path("bob"), b"\"000000");
    for (key, value) in &values {
        assert_replicated(&bob, key, value).await;
    }
    damage_warning(&bob).await;
}

#[cfg(unix)]
#[tokio::test]
async fn full_disk_stops_the_bot_with_a_typed_error_and_keeps_confirmed_writes() {
    if let Some(dir) = child_argument() {
        let ann = start(Builder::new(&dir).create()).await;
        let (facts, mut confirmed) = (ann.map("facts"), 0);
        let error = loop {
            match facts
                .put(&confirmed.to_string(), &long_value(confirmed))
                .await
            {
                Ok(()) => confirmed += 1,
                Err(error) => break error,
            }
        };
        assert_eq!(error.kind, ErrorKind::StorageFull, "{error:?}");
        assert_eq!(ann.stop().await, Err(error));
        return fs::write(Path::new(&dir).join("confirmed"), confirmed.to_string()).unwrap();
    }
    // A limit on the file size fails writes like a full disk, and needs no privileges.
    let dirs = Dirs::new();
    assert_child_passes(rerun_test(
        &[],
        "trap '' XFSZ; ulimit -f 6000",
        &dirs.path("ann"),
    ));
    let confirmed = fs::read_to_string(dirs.path("ann/confirmed"))
        .unwrap()
        .parse()
        .unwrap();
    assert!(confirmed > 0);
    let ann = start(dirs.bot("ann")).await;
    for number in 0..confirmed {
        assert_eq!(
            get(&ann, &number.to_string()).await,
            Some(long_value(number))
        );
    }
    assert!(!dirs.path("ann/state/items.v4.damaged").exists());
}

#[cfg(unix)]
#[tokio::test]
async fn killed_process_keeps_every_confirmed_write() {
    if let Some(dir) = child_argument() {
        let ann = start(Builder::new(dir).create()).await;
        loop {
            let total = ann.counter("karma").add("rust", 1).await.unwrap();
            println!("\nconfirmed {total}");
        }
    }
    let dirs = Dirs::new();
    for writes in [1, 7, 30] {
        let mut child = rerun_test(&[], "", &dirs.path("ann"))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut totals = lines.filter_map(|line| {
            line.unwrap()
                .strip_prefix("confirmed ")?
                .parse::<i64>()
                .ok()
        });
        let seen = totals.nth(writes - 1).unwrap();
        child.kill().unwrap();
        let confirmed = totals.last().unwrap_or(seen);
        child.wait().unwrap();

        let ann = start(dirs.bot("ann")).await;
        let total = ann.counter("karma").get("rust").await.unwrap();
        assert!(
            (confirmed..=confirmed + 1).contains(&total),
            "{total} after {confirmed}"
        );
        ann.stop().await.unwrap();
    }
    assert!(!dirs.path("ann/state/items.v4.damaged").exists());
}

#[tokio::test]
async fn blocked_disk_holds_up_writes_but_not_posts_or_reads() {
    let (dirs, storage) = (Dirs::new(), GatedStorage::default());
    let ann = start(
        Builder::with_storage(new_identity(), storage.clone())
            .listen(LOOPBACK)
            .create(),
    )
    .await;
    let bob = join(dirs.bot("bob"), &ann).await;
    let mut posts = bob.topic::<u8>("news").subscribe();

    storage.set_blocked(true);
    let mut write = ann.counter("karma").add("rust", 1);
    soon(ann.topic("news").publish(&7)).await.unwrap();
    assert_eq!(soon(posts.next()).await.unwrap().unwrap().body, 7);
    tokio::select! {
        result = &mut write => panic!("confirmed before it was durable: {result:?}"),
        () = tokio::time::sleep(Duration::from_millis(300)) => {}
    }
    assert_eq!(soon(ann.members()).await.unwrap().len(), 2);

    storage.set_blocked(false);
    assert_eq!(soon(write).await, Ok(1));
}

#[tokio::test]
async fn bot_that_is_killed_right_after_its_first_start_can_resume() {
    let dirs = Dirs::new();
    let invitation = invite(&dirs.create("ann").await).await;
    for way in ["create", "join", "fixed_members"] {
        let identity = new_identity();
        let mut storage = MemoryStorage::default();
        let builder = Builder::with_storage(identity.duplicate(), storage.clone());
        let builder = match way {
            "create" => builder.create(),
            "join" => builder.join(&invitation),
            _ => builder.fixed_members("test", [identity.id()]),
        };
        let bot = builder.start().await.unwrap();

        // A kill would leave only what is stored at this moment.
        let mut after_kill = MemoryStorage::default();
        after_kill.write(&storage.load().unwrap()).unwrap();
        bot.stop().await.unwrap();

        let resumed = Builder::with_storage(identity, after_kill).start().await;
        assert!(resumed.is_ok(), "{way}: {resumed:?}");
    }
}

#[tokio::test]
async fn overwriting_one_value_does_not_fill_the_disk() {
    let dirs = Dirs::new();
    let ann = dirs.create("ann").await;
    for number in 0..300 {
        put(&ann, "hot", &long_value(number)).await;
    }
    let len = fs::metadata(dirs.path("ann/state/items.v4.redb"))
        .unwrap()
        .len();
    assert!(len < 7_000_000, "{len} bytes after writing 13 MB");
}
