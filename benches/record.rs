//! Benchmarks the link's record layer: the time to encrypt and decrypt a message relative to the
//! bare AEAD cipher, and the bytes allocated per frame.
//!
//! Prints `ratio NAME VALUE` and `figure NAME VALUE` lines. Times are in microseconds.

#[path = "support/pair.rs"]
mod pair;
#[path = "support/record.rs"]
mod record;

use std::sync::Arc;

use aes_gcm::Aes256Gcm;
use chacha20poly1305::ChaCha20Poly1305;
use interbot::crypto::RustCrypto;
use interbot::link::LinkAction;
use interbot_testkit::timing::{Case, take_turns};

use pair::NOW;
use record::{BareAead, OpenLink};

/// The plaintext lengths for which record encryption is benchmarked, each with its suffix in result
/// names. A record's plaintext is the message plus one content type byte.
const LENGTHS: [(usize, &str); 3] = [(64, "_64"), (1024, ""), (16 * 1024, "_16k")];

/// The number of warm-up frames that the benchmark sends before it counts allocations, so that the
/// link's buffers reach their final size.
const WARM_UP_FRAMES: usize = 1_000;
/// The number of frames that the benchmark sends over a link while it counts heap allocations.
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
        // A message of `len` bytes has a plaintext of `len + 1` bytes, which needs one more cipher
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

/// Prints the heap bytes that a warmed-up link allocates per frame, for sending and for receiving.
fn report_allocations() {
    let mut link = OpenLink::new(Arc::new(RustCrypto), true, 1024);
    let message = [5; 1024];
    let mut send = || {
        assert!(link.sender.send(NOW, &message).is_ok());
        pair::output(&mut link.sender)
    };
    for _ in 0..WARM_UP_FRAMES {
        send();
    }
    let allocations = allocation_counter::measure(|| {
        for _ in 0..MEASURED_FRAMES {
            send();
        }
    });
    println!(
        "figure alloc_bytes_per_frame {}",
        per_frame(allocations.bytes_total)
    );
    assert_eq!(allocations.bytes_total, 0, "sending a record allocates");

    // The receiver must see every record in sequence, so use a new link and keep all its frames.
    let mut link = OpenLink::new(Arc::new(RustCrypto), true, 1024);
    let mut frames = Vec::new();
    for _ in 0..WARM_UP_FRAMES + MEASURED_FRAMES {
        assert!(link.sender.send(NOW, &message).is_ok());
        frames.push(pair::output(&mut link.sender).to_vec());
    }
    let mut open_all = |frames: &[Vec<u8>]| {
        for frame in frames {
            let action = pair::receive(&mut link.receiver, frame);
            assert!(matches!(action, LinkAction::Message(_)));
        }
    };
    let (warm_up, measured) = frames.split_at(WARM_UP_FRAMES);
    open_all(warm_up);
    let allocations = allocation_counter::measure(|| open_all(measured));
    println!(
        "figure alloc_bytes_per_frame_open {}",
        per_frame(allocations.bytes_total)
    );
    assert_eq!(allocations.bytes_total, 0, "opening a record allocates");
}

fn per_frame(bytes: u64) -> f64 {
    bytes as f64 / MEASURED_FRAMES as f64
}

fn main() {
    report_ratios();
    report_allocations();
}
