//! The measured window of a link.

use super::*;
use crate::protocol::data::replica::window::DownloadWindow;

/// Makes a request at `ms`, for which `len` bytes arrive after each of the `delays`. Returns the
/// window in kB.
fn download(window: &mut DownloadWindow, ms: u64, len: u64, delays: &[u64]) -> u64 {
    let ticket = window.ticket(at(ms));
    for delay in delays {
        window.on_response(at(ms + delay), ticket, len);
    }
    window.bytes() / 1_000
}

#[test]
fn gap_between_two_responses_shows_the_rate_of_a_distant_neighbour() {
    // The example in the module's documentation.
    let mut window = DownloadWindow::default();
    assert_eq!(window.time_for(16_000), 2 * SECOND);
    assert_eq!(download(&mut window, 0, 16_000, &[600, 700]), 256);
    assert_eq!(window.time_for(16_000), SECOND / 10);
}

#[test]
fn single_response_shows_the_rate_if_the_round_trip_is_known() {
    // 16 kB take 1 s, and the horizon is 2.6 s.
    let mut window = DownloadWindow::default();
    window.set_round_trip(SECOND * 6 / 10);
    assert_eq!(download(&mut window, 5_000, 16_000, &[1_600]), 41);
}

#[test]
fn response_behind_other_traffic_does_not_widen_the_horizon() {
    let mut window = DownloadWindow::default();
    window.set_round_trip(SECOND / 10);
    // Half of the slowest line takes 0.5 s for these bytes.
    download(&mut window, 0, 2_000, &[3_000]);
    assert_eq!(window.base_delay(), SECOND * 6 / 10);
}

#[test]
fn round_trip_that_was_measured_in_a_queue_at_most_doubles_the_estimate() {
    // 16 kB take 1 s, and the horizon is 2 s.
    let mut window = DownloadWindow::default();
    window.set_round_trip(SECOND);
    assert_eq!(download(&mut window, 5_000, 16_000, &[1_000]), 2 * 32);
}

#[test]
fn window_exceeds_neither_eight_times_the_proven_rate_nor_4_mib() {
    let mut window = DownloadWindow::default();
    assert_eq!(download(&mut window, 0, 16_000, &[1_000, 1_001]), 511);
    assert_eq!(download(&mut window, 2_000, 16_000, &[1, 2]), 4_194);
}

#[test]
fn only_late_responses_shrink_the_window() {
    let mut window = DownloadWindow::default();
    assert_eq!(download(&mut window, 0, 16_000, &[600, 700]), 256);
    assert_eq!(download(&mut window, 1_000, 2_000, &[600]), 256);
    // 8 kB/s, with a base delay of 1 s.
    assert_eq!(
        download(&mut window, 2_000, 8_000, &[1_000, 2_000, 3_000]),
        16
    );
    assert_eq!(download(&mut window, 9_000, 100, &[60_000]), 2);
    assert_eq!(download(&mut window, 70_000, 2_000, &[20]), 32);
}

#[test]
fn first_measurement_replaces_the_initial_window() {
    let mut window = DownloadWindow::default();
    assert_eq!(download(&mut window, 0, 9_000, &[3_000]), 12);
}

#[test]
fn few_bytes_do_not_open_the_window() {
    let mut window = DownloadWindow::default();
    assert_eq!(download(&mut window, 0, 1_000, &[1, 2, 3]), 32);
    assert!(!window.is_measured());
}

#[test]
fn late_burst_neither_shrinks_nor_grows_the_window() {
    let mut window = DownloadWindow::default();
    assert_eq!(download(&mut window, 0, 16_000, &[20, 3_000, 3_001]), 32);
}

#[test]
fn uploads_open_the_window_when_a_comparison_confirms_them() {
    let mut window = DownloadWindow::default();
    let DataMessage::SyncRequest(comparison) = comparison() else {
        unreachable!()
    };
    let upload = [2; 10_000];
    for request in [&upload[..], &upload, &comparison] {
        window.on_sync_request(at(0), request);
    }
    assert!(window.awaits_comparison());

    window.on_sync_response(at(100), 10);
    assert_eq!(window.bytes() / 1_000, 220);
    assert!(!window.awaits_comparison());
}
