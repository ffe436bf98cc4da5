//! What a bot concludes about its own clock, also from the other members' HEADs (E-7.1).

use super::*;

/// E-7.1
#[test]
fn clock_is_compared_with_the_median_of_the_other_members() {
    // The seconds by which the local clock is ahead of each other member's.
    for (offsets, median, is_confirmed) in [
        (&[][..], None, false),
        (&[600], Some(600), true),
        (&[601], Some(601), false),
        (&[-601], Some(-601), false),
        (&[5, 900], Some(5), false),
        (&[-900, 5], Some(5), true),
        (&[900, -900, 5], Some(5), true),
        (&[900, 5, 800], Some(800), false),
    ] {
        let (mut heads, _) = bot();
        for (author, offset) in (1..).zip(offsets) {
            let time = START.saturating_add_signed(-1_000 * offset);
            let head = head(author, (INCARNATION, 1), &default_state(), time);
            accept(&mut heads, 0, &[head]);
        }

        assert_eq!(heads.clock_offset_secs(), median, "{offsets:?}");
        assert_eq!(heads.is_clock_confirmed(), is_confirmed, "{offsets:?}");
    }
}

/// E-7.1
#[test]
fn head_confirms_the_clock_only_while_it_is_fresh() {
    let (mut heads, _) = bot();
    accept(&mut heads, 0, &[plain_head(3, 0, 1)]);

    for (ms, is_confirmed) in [(599_000, true), (600_000, false), (7_200_000, false)] {
        heads.handle_timeout(now(ms));
        assert_eq!(heads.is_clock_confirmed(), is_confirmed, "at {ms} ms");
    }
}

#[test]
fn clock_is_checked_once_a_minute_and_a_lasting_skew_is_reported_once() {
    let (mut heads, _) = bot();
    let mut reported_at = Vec::new();

    // The clock of the only other member falls behind by an hour after ten seconds.
    for second in 0..200 {
        let ms = u64::from(second) * 1_000;
        let lag = if second < 10 { 0 } else { 3_600_000 };
        let sent = head(
            3,
            (INCARNATION, second + 1),
            &default_state(),
            START + ms - lag,
        );
        receive(&mut heads, ms, 1, &[sent]).unwrap();
        if let [HeadEvent::ClockSkew { .. }] = drain(&mut heads).1[..] {
            reported_at.push(second);
        }
    }
    assert_eq!(reported_at, [62]);
}

/// H-3.1
#[test]
fn step_of_the_wall_clock_causes_a_head_only_above_two_seconds() {
    let (mut heads, _) = bot();
    for (step_ms, seq) in [(2_000, 1), (2_001, 2)] {
        heads.handle_clock_set(now(5_000), now(5_000 - step_ms).wall);
        assert_eq!(heads.version().seq, seq);
    }
}
