//! The handle for programs without async.

use std::sync::mpsc;

use interbot::prelude::*;
use interbot_host::blocking::{Wait, WaitEach};

use crate::support::*;

#[test]
fn threads_share_values_and_commands_and_dropping_releases_the_directory() {
    let dirs = Dirs::new();
    let ann = dirs.bot("ann").create().start_blocking().unwrap();
    ann.ready_within(DEADLINE).wait().unwrap();
    ann.register_blocking(ADD, |_, (a, b)| {
        if a > 0 {
            Ok(a + b)
        } else {
            panic!("on purpose")
        }
    })
    .unwrap();
    let bob = dirs
        .bot("bob")
        .join(ann.invite().wait().unwrap())
        .start_blocking()
        .unwrap();
    bob.ready_within(DEADLINE).wait().unwrap();
    assert_eq!(
        bob.call(ADD, (0, 3)).on("ann").wait().unwrap_err().kind,
        ErrorKind::CommandFailed
    );
    assert_eq!(bob.call(ADD, (2, 3)).on("ann").wait(), Ok(5));

    let mut changes = bob.map::<u8>("facts").watch("").wait_each();
    ann.map("facts").put("tea", &7).wait().unwrap();
    assert_eq!(changes.next().unwrap().unwrap().entry.unwrap().value, 7);
    drop(bob);
    assert!(changes.next().is_none());
    #[deny(unfulfilled_lint_expectations)]
    #[expect(unused_must_use, reason = "discarding the handle must cause a warning")]
    dirs.bot("bob").start_blocking().unwrap();
}

#[test]
fn hanging_handlers_are_bounded_and_block_nothing_else() {
    let dirs = Dirs::new();
    let ann = dirs.bot("ann").create().start_blocking().unwrap();
    let (started, handlers) = mpsc::channel();
    let hang = move |_, _| {
        let (release, released) = mpsc::channel();
        started.send(release)?;
        Ok(released.recv()?)
    };
    ann.register_blocking(ADD, hang).unwrap();
    let mut releases = Vec::new();
    for _ in 0..64 {
        let call = ann.call(ADD, (1, 1)).timeout(DEADLINE).into_future();
        ann.spawn(async { drop(call.await) });
        releases.push(handlers.recv_timeout(DEADLINE).unwrap());
    }
    let error = ann.call(ADD, (1, 1)).wait().unwrap_err();
    assert!(error.message.contains("too many calls"), "{error:?}");
    ann.map("facts").put("tea", &7).wait().unwrap();
}
