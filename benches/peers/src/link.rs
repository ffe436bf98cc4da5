//! Benchmarks interbot's encrypted link: its handshake against snow (Noise) and rustls (TLS), and
//! its record encryption against the bare AEAD ciphers.

use std::sync::Arc;

use aes_gcm::Aes256Gcm;
use chacha20poly1305::ChaCha20Poly1305;
use interbot::crypto::RustCrypto;
use rustls::crypto::{aws_lc_rs, ring};

use crate::aws_lc::AwsLc;
use crate::noise::Noise;
use crate::pair::Pair;
use crate::public_key::PublicKeyOperations;
use crate::record::{BareAead, OpenLink};
use crate::report::Report;
use crate::timing::{Case, take_turns};
use crate::tls::Tls;

/// Benchmarks the link's handshake and record encryption against other libraries, and returns the
/// results.
pub(crate) fn compare() -> Report {
    let mut report = Report::default();
    handshakes(&mut report);
    records(&mut report);
    report
}

fn handshakes(report: &mut Report) {
    let mut operations = PublicKeyOperations::new();
    let (mut aes, mut chacha) = (
        Pair::new(Arc::new(RustCrypto), true),
        Pair::new(Arc::new(RustCrypto), false),
    );
    let mut aws_lc = Pair::new(Arc::new(AwsLc), true);
    let snow = Noise::new();
    let rustls = Tls::with_certificates(ring::default_provider(), ring::kx_group::X25519);
    let rustls_raw = Tls::with_raw_keys(ring::default_provider(), ring::kx_group::X25519);
    let rustls_aws =
        Tls::with_certificates(aws_lc_rs::default_provider(), aws_lc_rs::kx_group::X25519);
    let rustls_aws_raw =
        Tls::with_raw_keys(aws_lc_rs::default_provider(), aws_lc_rs::kx_group::X25519);
    let rounds = take_turns(vec![
        Case::new("primitives", || operations.both_sides()),
        Case::new("aes", || {
            std::hint::black_box(aes.handshake());
        }),
        Case::new("chacha", || {
            std::hint::black_box(chacha.handshake());
        }),
        Case::new("awslc", || {
            std::hint::black_box(aws_lc.handshake());
        }),
        Case::new("snow", || {
            std::hint::black_box(snow.handshake());
        }),
        Case::new("rustls", || {
            std::hint::black_box(rustls.handshake());
        }),
        Case::new("rustls_raw_keys", || {
            std::hint::black_box(rustls_raw.handshake());
        }),
        Case::new("rustls_awslc", || {
            std::hint::black_box(rustls_aws.handshake());
        }),
        Case::new("rustls_awslc_raw_keys", || {
            std::hint::black_box(rustls_aws_raw.handshake());
        }),
    ]);
    let mut ratio = |name: &str, case, baseline, target| {
        report.ratio(name, rounds.ratio(case, baseline), target)
    };
    ratio("handshake_vs_primitives", "aes", "primitives", Some(1.10));
    ratio(
        "handshake_chacha_vs_primitives",
        "chacha",
        "primitives",
        Some(1.10),
    );
    ratio("handshake_vs_snow", "aes", "snow", Some(0.75));
    ratio("handshake_chacha_vs_snow", "chacha", "snow", Some(0.75));
    ratio("handshake_vs_rustls", "aes", "rustls", Some(0.70));
    ratio(
        "handshake_awslc_vs_rustls",
        "awslc",
        "rustls_awslc",
        Some(0.60),
    );
    ratio("handshake_awslc_vs_rustcrypto", "awslc", "aes", None);
    ratio(
        "handshake_vs_rustls_raw_keys",
        "aes",
        "rustls_raw_keys",
        None,
    );
    ratio(
        "handshake_awslc_vs_rustls_raw_keys",
        "awslc",
        "rustls_awslc_raw_keys",
        None,
    );
    for (name, case) in [
        ("primitives", "primitives"),
        ("handshake", "aes"),
        ("handshake_chacha", "chacha"),
        ("handshake_awslc", "awslc"),
        ("snow", "snow"),
        ("rustls", "rustls"),
        ("rustls_raw_keys", "rustls_raw_keys"),
        ("rustls_awslc", "rustls_awslc"),
        ("rustls_awslc_raw_keys", "rustls_awslc_raw_keys"),
    ] {
        report.figure(format!("{name}_us"), rounds.micros(case));
    }
}

fn records(report: &mut Report) {
    const LEN: usize = 1024;
    let provider = || Arc::new(RustCrypto);
    // A record's plaintext is the message plus one content type byte.
    let (mut aes, mut chacha) = (
        OpenLink::new(provider(), true, LEN - 1),
        OpenLink::new(provider(), false, LEN - 1),
    );
    let mut aws_lc = OpenLink::new(Arc::new(AwsLc), true, LEN - 1);
    let (mut bare_aes, mut bare_chacha) = (
        BareAead::<Aes256Gcm>::new(LEN),
        BareAead::<ChaCha20Poly1305>::new(LEN),
    );
    // A 1 KiB message has a plaintext of 1,025 bytes, which needs one more cipher block.
    let (mut longer_aes, mut longer_chacha) = (
        OpenLink::new(provider(), true, LEN),
        OpenLink::new(provider(), false, LEN),
    );
    let rounds = take_turns(vec![
        Case::new("aead", || bare_aes.seal_and_open()),
        Case::new("record", || aes.seal_and_open()),
        Case::new("aead_chacha", || bare_chacha.seal_and_open()),
        Case::new("record_chacha", || chacha.seal_and_open()),
        Case::new("message", || longer_aes.seal_and_open()),
        Case::new("message_chacha", || longer_chacha.seal_and_open()),
        Case::new("record_awslc", || aws_lc.seal_and_open()),
    ]);
    report.ratio("record_vs_aead", rounds.ratio("record", "aead"), Some(1.15));
    report.ratio(
        "record_vs_aead_chacha",
        rounds.ratio("record_chacha", "aead_chacha"),
        Some(1.15),
    );
    report.ratio("message_vs_aead", rounds.ratio("message", "aead"), None);
    report.ratio(
        "message_vs_aead_chacha",
        rounds.ratio("message_chacha", "aead_chacha"),
        None,
    );
    report.ratio(
        "record_awslc_vs_rustcrypto",
        rounds.ratio("record_awslc", "record"),
        None,
    );
    for name in [
        "aead",
        "record",
        "aead_chacha",
        "record_chacha",
        "record_awslc",
    ] {
        report.figure(format!("{name}_us"), rounds.micros(name));
    }
}
