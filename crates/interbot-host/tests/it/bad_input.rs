//! Whatever goes wrong says what to do next, loses nothing, and disturbs nobody else.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use interbot::StorageItem;
use interbot_host::{RecordFile, RecordStore, StoreError};
use tokio::runtime::Runtime;

use super::*;

#[tokio::test]
async fn a_handler_that_panics_or_never_ends_harms_nobody_else() {
    let place = Place::new();
    let [ann, bob] = two(&place).await;
    ann.offer("add", |_, (a, _): (u32, u32)| async move {
        match a {
            0 => panic!("on purpose"),
            1 => std::future::pending().await,
            _ => Ok(a),
        }
    })
    .await
    .expect("a good name");
    let error = call(&bob, &(0, 0)).await.expect_err("it panics");
    assert_eq!(
        error.to_string(),
        "the call brought no result: the program panicked"
    );
    let endless = tokio::spawn({
        let bob = bob.clone();
        async move { call(&bob, &(1, 0)).await }
    });
    assert_eq!(call(&bob, &(2, 0)).await.expect("the program lives"), 2);
    endless.abort();
}

#[tokio::test]
async fn whatever_is_in_the_way_is_said_with_the_next_step() {
    let place = Place::new();
    let refused = |builder: CommunityBuilder| async {
        builder
            .start()
            .await
            .expect_err("it cannot start")
            .to_string()
    };
    let anew = |name: &str| Community::open(place.0.join(name));
    assert_eq!(
        refused(anew("a")).await,
        "this bot knows no community yet: found one, or join one with an invitation"
    );
    assert_eq!(
        refused(anew("a").listen("7700").found()).await,
        "`7700` is no address to listen at: write IP:PORT, such as 0.0.0.0:7700"
    );
    for addresses in ["example.org", "example.net:7700,example.org"] {
        assert_eq!(
            refused(anew("a").listen("127.0.0.1:0").address(addresses).found()).await,
            "`example.org` is no address that others can dial: write HOST:PORT, such as example.org:7700"
        );
    }
    let ann = place.bot("ann").found().start().await.expect("it founds");
    let taken = refused(anew("b").listen(ann.address().expect("it listens")).found()).await;
    assert!(
        taken.starts_with("cannot listen at 127.0.0.1:") && taken.ends_with("; name another port"),
        "{taken}"
    );
    let twice = refused(place.bot("ann")).await;
    assert!(twice.contains("is in use by another process"), "{twice}");
    let line = ann.invite().await.expect("a member invites").to_string();
    let cut = refused(anew("b").join(&line[..line.len() / 2])).await;
    assert!(cut.contains("cut"), "{cut}");
    std::fs::write(place.0.join("file"), "").expect("the folder is writable");
    let no_folder = refused(anew("file").found()).await;
    assert!(
        no_folder
            .ends_with("name a folder that this program may write to, on a disk with some room"),
        "{no_folder}"
    );
    // There nobody makes folders, whoever it is.
    #[cfg(target_os = "linux")]
    assert!(
        refused(Community::open("/sys/interbot").found())
            .await
            .starts_with("/sys/interbot cannot be used: ")
    );
    let error = ann
        .put("facts", "big", vec![0; 70_000])
        .await
        .expect_err("it is too long")
        .to_string();
    assert_eq!(
        error,
        "value to be written exceeds the limit of 65,024 bytes; split it across several keys"
    );
    let error = ann
        .put("Facts", "tea", "hot")
        .await
        .expect_err("the name is invalid")
        .to_string();
    assert_eq!(
        error,
        "invalid namespace name: expected 1 to 32 lower-case letters, digits or `-`"
    );
    let silent = anew("silent").found().start().await.expect("it founds");
    assert!(matches!(
        silent.invite().await,
        Err(CommunityError::NoAddress)
    ));
    assert!(is_private(&place.0.join("ann")), "secrets are in it");
}

#[tokio::test]
async fn a_first_start_that_was_cut_short_founds_again_and_a_lost_key_is_not_replaced() {
    let place = Place::new();
    let folder = place.0.join("ann");
    std::fs::create_dir_all(&folder).expect("the folder is writable");
    let records = RecordFile::open(&folder.join("records")).expect("it is new");
    records
        .set_note(b"community", &[7; 32])
        .expect("there is room");
    drop(records);
    let ann = place
        .bot("ann")
        .found()
        .start()
        .await
        .expect("nothing was begun");
    ann.stop().await.expect("it runs");
    std::fs::remove_file(folder.join("key")).expect("it was made");
    let error = place
        .bot("ann")
        .found()
        .start()
        .await
        .expect_err("it would be another bot")
        .to_string();
    assert!(error.contains("put the key back"), "{error}");
    assert!(!folder.join("key").exists());
}

#[cfg(unix)]
fn is_private(folder: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    std::fs::metadata(folder)
        .expect("it is there")
        .permissions()
        .mode()
        & 0o077
        == 0
}

#[cfg(not(unix))]
fn is_private(folder: &Path) -> bool {
    folder.is_dir()
}

#[tokio::test]
async fn records_of_a_newer_version_are_left_alone() {
    let place = Place::new();
    let (folder, start) = (place.0.join("ann"), || place.bot("ann").found().start());
    start()
        .await
        .expect("it founds")
        .stop()
        .await
        .expect("it runs");
    let records = folder.join("records");
    let mut newer_file = std::fs::read(&records).expect("it is closed");
    newer_file[16] = 99;
    RecordFile::open(&records)
        .expect("it is closed")
        .set_note(b"edition", &[200])
        .expect("there is room");
    let newer_records = std::fs::read(&records).expect("it is closed");
    for bytes in [newer_records, newer_file] {
        std::fs::write(&records, &bytes).expect("there is room");
        let error = start().await.expect_err("it is newer");
        assert!(
            matches!(error, StartError::Records(RecordFileError::Newer(_))),
            "{error}"
        );
        assert!(std::fs::read(&records).is_ok_and(|now| now == bytes));
    }
    let mut store = MemoryStore::default();
    store
        .put(&[StorageItem {
            key: "host/edition".into(),
            value: vec![200].into(),
        }])
        .expect("there is room");
    let error = Community::with_store(Identity::from_seed([1; 32]), store)
        .found()
        .start()
        .await;
    assert!(matches!(error, Err(StartError::Newer)), "{error:?}");
}

#[test]
fn a_runtime_that_stops_in_the_middle_leaves_nobody_waiting_and_loses_nothing() {
    let (place, first, second) = (
        Place::new(),
        Runtime::new().expect("threads"),
        Runtime::new().expect("threads"),
    );
    let ann = first.block_on(async {
        let ann = place.bot("ann").found().start().await.expect("it founds");
        ann.put("facts", "tea", "hot").await.expect("there is room");
        ann
    });
    first.shutdown_background();
    second.block_on(async {
        // `shutdown_background` returns before the worker threads have dropped their tasks, so the
        // bot can still serve requests for a moment.
        assert!(matches!(
            timeout(SOON, ann.stopped()).await,
            Ok(Ok(()) | Err(CommunityError::Stopped))
        ));
        let error = ann
            .put("facts", "milk", "cold")
            .await
            .expect_err("nobody runs it");
        assert_eq!(error.to_string(), "the bot has stopped: start it again");
        while ann.next().await.is_some() {}
        // Whether it still came to its orderly end is chance; nobody waits for it.
        assert!(matches!(
            timeout(SOON, ann.stop()).await,
            Ok(Ok(()) | Err(CommunityError::Stopped))
        ));
        assert_eq!(text_at(&restarted(&place).await, "tea").await, "hot");
    });
}

/// The folder is free as soon as the bot before has gone.
async fn restarted(place: &Place) -> Community {
    let wait = async {
        loop {
            match place.bot("ann").start().await {
                Ok(bot) => return bot,
                Err(StartError::Records(RecordFileError::InUse(_))) => {
                    sleep(Duration::from_millis(20)).await
                }
                Err(error) => panic!("{error}"),
            }
        }
    };
    timeout(SOON, wait).await.expect("it stops soon")
}

/// This test runs itself once more, in a process whose files may not grow: to write more is an
/// error there, as on a full disk.
#[cfg(unix)]
#[tokio::test]
async fn a_full_disk_ends_the_bot_with_a_word_and_what_was_kept_is_there() {
    const FOLDER: &str = "INTERBOT_FULL_DISK";
    if let Some(folder) = std::env::var_os(FOLDER) {
        return fill(Place(folder.into())).await;
    }
    let place = Place::new();
    let limited = "trap '' XFSZ; ulimit -f 8192; exec \"$0\" --exact --nocapture \"$1\"";
    let this = std::env::current_exe().expect("it runs");
    let name = "bad_input::a_full_disk_ends_the_bot_with_a_word_and_what_was_kept_is_there";
    let ran = Command::new("sh")
        .args(["-c", limited])
        .arg(this)
        .arg(name)
        .env(FOLDER, &place.0)
        .output();
    let ran = ran.expect("there is a shell");
    assert!(
        ran.status.success(),
        "{}{}",
        String::from_utf8_lossy(&ran.stdout),
        String::from_utf8_lossy(&ran.stderr)
    );
    let kept = std::fs::read_to_string(place.0.join("kept")).expect("it was written");
    let ann = restarted(&place).await;
    for n in 0..kept.parse().expect("a number") {
        assert!(
            ann.get("facts", &format!("{n}"))
                .await
                .expect("it runs")
                .is_some(),
            "{n} of {kept}"
        );
    }
}

#[cfg(unix)]
async fn fill(place: Place) {
    let place = std::mem::ManuallyDrop::new(place);
    let ann = place
        .bot("ann")
        .found()
        .start()
        .await
        .expect("there is room for that");
    let mut kept = 0_u32;
    let error = loop {
        // Compressed or shared they would not fill it.
        let value = random_seed().repeat(2_000);
        match ann.put("facts", &format!("{kept}"), value).await {
            Ok(()) => kept += 1,
            Err(error) => break error,
        }
    };
    assert!(
        kept > 0 && matches!(error, CommunityError::Disk(_)),
        "{kept}: {error}"
    );
    assert!(
        error
            .to_string()
            .ends_with("; free the disk and start again"),
        "{error}"
    );
    assert!(matches!(ann.stop().await, Err(CommunityError::Disk(_))));
    std::fs::write(place.0.join("kept"), kept.to_string()).expect("a small file");
}

/// A disk that takes nothing while it is busy.
struct BusyDisk(MemoryStore, Arc<AtomicBool>);

impl RecordStore for BusyDisk {
    fn read_all(&mut self) -> Result<Vec<StorageItem>, StoreError> {
        self.0.read_all()
    }

    fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, StoreError> {
        self.0.get(key)
    }

    fn put(&mut self, records: &[StorageItem]) -> Result<(), StoreError> {
        while self.1.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(1));
        }
        self.0.put(records)
    }
}

#[tokio::test]
async fn while_the_disk_is_busy_no_post_leaves_or_is_shown_and_the_bot_answers() {
    let (place, is_busy) = (Place::new(), Arc::<AtomicBool>::default());
    let disk = BusyDisk(MemoryStore::default(), is_busy.clone());
    let ann = Community::with_store(Identity::from_seed(random_seed()), disk).listen("127.0.0.1:0");
    let ann = ann.found().start().await.expect("it founds");
    let line = ann.invite().await.expect("a member invites").to_string();
    let bob = place.bot("bob").join(line).start().await.expect("it joins");
    joins(&bob).await;
    let is_post = |event: &CommunityEvent| matches!(event, CommunityEvent::Post { .. });
    is_busy.store(true, Ordering::Relaxed);
    ann.post("from ann").await.expect("it is taken");
    bob.post("from bob").await.expect("it is taken");
    let too_early = async { tokio::join!(until(&ann, is_post), until(&bob, is_post)) };
    timeout(Duration::from_millis(500), too_early)
        .await
        .expect_err("neither is written down");
    assert_eq!(ann.members().await.expect("it runs").len(), 2);
    is_busy.store(false, Ordering::Relaxed);
    assert_eq!(
        until(&bob, is_post).await,
        CommunityEvent::Post {
            from: ann.id(),
            body: "from ann".into()
        }
    );
    assert_eq!(
        until(&ann, is_post).await,
        CommunityEvent::Post {
            from: bob.id(),
            body: "from bob".into()
        }
    );
}

#[tokio::test]
async fn posts_that_nobody_waits_for_do_not_pile_up() {
    let is_busy = Arc::<AtomicBool>::default();
    let disk = BusyDisk(MemoryStore::default(), is_busy.clone());
    let ann = Community::with_store(Identity::from_seed(random_seed()), disk)
        .found()
        .start()
        .await
        .expect("it founds");
    is_busy.store(true, Ordering::Relaxed);
    for _ in 0..5_000 {
        let _ = timeout(Duration::ZERO, ann.post("is anybody there?")).await;
    }
    assert_eq!(ann.members().await.expect("it runs").len(), 1);
    is_busy.store(false, Ordering::Relaxed);
    // Its node takes 1,024 while the disk is behind.
    let last = ann.post("at last").await.expect("it runs").seq;
    assert!((1_024..1_100).contains(&last), "{last}");
}

#[tokio::test]
async fn a_newcomer_that_does_not_reach_its_inviter_says_where_it_tried() {
    let place = Place::new();
    // Bound and not listening: nobody else gets this port.
    let closed = tokio::net::TcpSocket::new_v4().expect("a socket");
    closed
        .bind(([127, 0, 0, 1], 0).into())
        .expect("a free port");
    let address = closed.local_addr().expect("it is bound").to_string();
    let ann = place
        .bot("ann")
        .address(&address)
        .found()
        .start()
        .await
        .expect("it founds");
    let line = ann.invite().await.expect("a member invites").to_string();
    let bob = place.bot("bob").join(line).start().await.expect("it tries");
    let warning = until(&bob, |event| matches!(event, CommunityEvent::Warning(_))).await;
    let error = timeout(SOON, bob.invite())
        .await
        .expect("it waits no longer")
        .expect_err("it is no member")
        .to_string();
    assert!(
        error.starts_with("the inviter is not reached: ") && error.contains(&address),
        "{error}"
    );
    assert_eq!(warning, CommunityEvent::Warning(error));
}

#[tokio::test]
async fn an_address_that_says_nothing_does_not_keep_the_next_one_from_being_tried() {
    let place = Place::new();
    let ann = place.bot("ann").found().start().await.expect("it founds");
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let addresses = format!(
        "{},{}",
        silent.local_addr().expect("it listens"),
        ann.address().expect("it listens")
    );
    let dialled = timeout(
        SOON,
        interbot_host::dial(&addresses, Some(interbot_host::Tls::new())),
    )
    .await;
    assert!(dialled.expect("the second one answers").is_ok());
}

#[tokio::test]
async fn whoever_comes_second_with_one_invitation_is_told_why_nothing_happens() {
    let place = Place::new();
    let ann = place.bot("ann").found().start().await.expect("it founds");
    ann.put("facts", "tea", "hot").await.expect("there is room");
    let line = ann.invite().await.expect("a member invites").to_string();
    let bob = place
        .bot("bob")
        .join(&line)
        .start()
        .await
        .expect("it joins");
    timeout(SOON, bob.synchronised())
        .await
        .expect("it comes in")
        .expect("it runs");
    assert_eq!(
        bob.text("facts", "tea").await.expect("it runs").as_deref(),
        Some("hot")
    );
    let cleo = place
        .bot("cleo")
        .join(line)
        .start()
        .await
        .expect("it tries");
    // A post does not wait for ever for a link.
    let (invited, posted) = timeout(SOON, async {
        tokio::join!(cleo.invite(), cleo.post("hello"))
    })
    .await
    .expect("they end");
    assert!(
        matches!(
            invited,
            Err(CommunityError::NotAdmitted(JoinState::InvalidInvitation))
        ) && posted.is_ok(),
        "{invited:?} {posted:?}"
    );
}
