//! A message sealed and opened on an open link, against the bare AEAD, and the memory that a frame
//! costs.
//!
//! Prints `ratio NAME VALUE` and `figure NAME VALUE` (microseconds, bytes) from interleaved rounds.

#[path = "support/pair.rs"]
mod pair;
#[path = "support/record.rs"]
mod record;
use interbot_testkit::timing;

use aes_gcm::Aes256Gcm;
use chacha20poly1305::ChaCha20Poly1305;
use interbot::crypto::RustCrypto;
use interbot::protocol::link::LinkStep;
use std::sync::Arc;

use pair::NOW;
use record::{BareAead, OpenLink};
use timing::{Case, take_turns};

/// Lengths of a record's plaintext (the message and the byte that says what it is), and what they
/// are called in names.
const LENGTHS: [(usize, &str); 3] = [(64, "_64"), (1024, ""), (16 * 1024, "_16k")];

/// Frames before memory is counted, and frames over which it is counted.
const WARM_UP_FRAMES: usize = 1_000;
const MEASURED_FRAMES: usize = 10_000;

fn report_ratios() {
    for (len, name) in LENGTHS {
        let provider = || Arc::new(RustCrypto);
        let (mut aes, mut chacha) = (
            OpenLink::new(provider(), true, len - 1),
            OpenLink::new(provider(), false, len - 1),
        );
        let (mut bare_aes, mut bare_chacha) = (
            BareAead::<Aes256Gcm>::new(len),
            BareAead::<ChaCha20Poly1305>::new(len),
        );
        // A message of that length makes a plaintext of one byte more, and so one more cipher
        // block.
        let (mut longer_aes, mut longer_chacha) = (
            OpenLink::new(provider(), true, len),
            OpenLink::new(provider(), false, len),
        );
        let rounds = take_turns(vec![
            Case::new("record", || aes.seal_and_open()),
            Case::new("aead", || bare_aes.seal_and_open()),
            Case::new("message", || longer_aes.seal_and_open()),
            Case::new("record_chacha", || chacha.seal_and_open()),
            Case::new("aead_chacha", || bare_chacha.seal_and_open()),
            Case::new("message_chacha", || longer_chacha.seal_and_open()),
        ]);
        for suite in ["", "_chacha"] {
            let (record_case, aead_case) = (format!("record{suite}"), format!("aead{suite}"));
            println!(
                "ratio record{name}_vs_{aead_case} {:.3}",
                rounds.ratio(&record_case, &aead_case)
            );
            println!(
                "ratio message{name}_vs_{aead_case} {:.3}",
                rounds.ratio(&format!("message{suite}"), &aead_case)
            );
            println!(
                "figure record{name}{suite}_us {:.3}",
                rounds.micros(&record_case)
            );
            println!(
                "figure record{name}_aead{suite}_us {:.3}",
                rounds.micros(&format!("aead{suite}"))
            );
        }
    }
}

/// Bytes allocated for each frame, on both paths, once buffers have grown.
fn report_allocations() {
    let mut link = OpenLink::new(Arc::new(RustCrypto), true, 1024);
    let message = [5; 1024];
    let mut send = || {
        assert!(link.sender.send(NOW, &message));
        link.sender.take_output()
    };
    let mut frames: Vec<_> = (0..WARM_UP_FRAMES).map(|_| send().to_vec()).collect();
    let allocations =
        allocation_counter::measure(|| (0..MEASURED_FRAMES).for_each(|_| drop(send())));
    println!(
        "figure alloc_bytes_per_frame {}",
        per_frame(allocations.bytes_total)
    );

    // The receiver has to see every counter once, so the link is a new one and all its frames are
    // kept.
    let mut link = OpenLink::new(Arc::new(RustCrypto), true, 1024);
    frames.clear();
    for _ in 0..WARM_UP_FRAMES + MEASURED_FRAMES {
        assert!(link.sender.send(NOW, &message));
        frames.push(link.sender.take_output().to_vec());
    }
    let mut open = |frame: &Vec<u8>| {
        assert!(matches!(
            link.receiver.step(NOW, &mut &frame[..]),
            LinkStep::Message(_)
        ))
    };
    let (before, after) = frames.split_at(WARM_UP_FRAMES);
    before.iter().for_each(&mut open);
    let allocations = allocation_counter::measure(|| after.iter().for_each(&mut open));
    println!(
        "figure alloc_bytes_per_frame_open {}",
        per_frame(allocations.bytes_total)
    );
}

fn per_frame(bytes: u64) -> f64 {
    bytes as f64 / MEASURED_FRAMES as f64
}

fn main() {
    report_ratios();
    report_allocations();
}
