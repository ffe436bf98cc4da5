//! How bot info is requested, kept and passed on (H-12).

use super::*;

#[test]
fn member_metadata_is_fetched_once_and_forwarded_to_waiting_peers() {
    let (mut heads, _) = bot();
    let info = BotInfo {
        software: "heron".into(),
        ..BotInfo::default()
    };
    let bytes = info.to_bytes().expect("info fits");
    let state = HeadState {
        info_hash: BotInfoHash::of(&bytes),
        ..default_state()
    };
    receive(
        &mut heads,
        0,
        1,
        &[head(3, (INCARNATION, 1), &state, START)],
    )
    .expect("valid signature");
    let request = HeadMessage::GetInfo(vec![state.info_hash]);
    assert_eq!(drain(&mut heads).0, [(1, request.clone())]);
    heads
        .handle_message(now(100), LinkId(2), request.clone())
        .expect("valid request");
    heads.handle_timeout(now(100));
    drain(&mut heads);
    heads
        .handle_message(now(300), LinkId(1), HeadMessage::Info(bytes.clone()))
        .expect("valid info");
    assert_eq!(
        drain(&mut heads),
        (
            vec![(2, HeadMessage::Info(bytes.clone()))],
            vec![HeadEvent::InfoAvailable { member: id(3) }]
        )
    );
    assert_eq!(heads.info(&id(3)), Some(info));
    // H-12.4: unrequested bot info is dropped.
    heads
        .handle_message(
            now(300),
            LinkId(1),
            HeadMessage::Info(Bytes::from_static(b"spam")),
        )
        .expect("unrequested info is not an error");
    assert_eq!(drain(&mut heads), (vec![], vec![]));
    // To limit amplification, repeating a hash in one request yields one response.
    let request = HeadMessage::GetInfo(vec![state.info_hash; MAX_REQUESTED]);
    heads
        .handle_message(now(300), LinkId(2), request)
        .expect("valid request");
    assert_eq!(drain(&mut heads).0, [(2, HeadMessage::Info(bytes))]);
}

#[test]
fn member_metadata_request_is_retried_on_other_links_with_backoff() {
    let (mut heads, _) = bot();
    let state = HeadState {
        info_hash: BotInfoHash([7; 16]),
        ..default_state()
    };
    receive(
        &mut heads,
        0,
        1,
        &[head(3, (INCARNATION, 1), &state, START)],
    )
    .expect("valid signature");
    let mut asked = Vec::new();
    for second in 0..2_000 {
        heads.handle_timeout(now(second * 1000));
        let sent = drain(&mut heads).0.into_iter();
        asked.extend(
            sent.filter(|(_, sent)| matches!(sent, HeadMessage::GetInfo(_)))
                .map(|(to, _)| (second, to)),
        );
    }
    assert_eq!(
        asked,
        [
            (0, 1),
            (2, 2),
            (6, 1),
            (14, 2),
            (30, 1),
            (62, 2),
            (126, 1),
            (254, 2)
        ]
    );
}

#[test]
fn bot_info_that_a_relay_withholds_is_requested_from_its_author() {
    let (mut heads, _) = bot();
    let requests = |heads: &mut Heads| {
        let sent = drain(heads).0.into_iter();
        sent.filter(|(_, message)| matches!(message, HeadMessage::GetInfo(_)))
            .map(|(link, _)| link)
            .collect::<Vec<_>>()
    };
    receive(&mut heads, 0, 1, &[head_with_info(2, 1, b"info")]).unwrap();
    assert_eq!(requests(&mut heads), [2]);

    let (mut heads, _) = bot();
    receive(&mut heads, 0, 1, &[head_with_info(3, 1, b"info")]).unwrap();
    assert_eq!(requests(&mut heads), [1]);
    heads.handle_link_up(now(0), LinkId(3), id(3));
    assert_eq!(requests(&mut heads), [3]);
}

/// H-12.4
#[test]
fn bot_info_is_kept_only_while_a_head_refers_to_it() {
    type Step = fn(&mut Heads);
    let refer: Step = |heads| _ = accept(heads, 0, &[head_with_info(3, 1, b"info")]);
    let replace: Step = |heads| _ = accept(heads, 0, &[head_with_info(3, 2, b"other")]);
    let supply: Step = |heads| _ = deliver(heads, 0, HeadMessage::Info("info".into()));
    let remove: Step = |heads| heads.set_members(now(0), Epoch::default(), members(0..3));
    let publish: Step = |heads| heads.set_info_bytes(now(1_000), "info".into());
    let republish: Step = |heads| heads.set_info_bytes(now(2_000), "other".into());

    for (case, steps, is_kept) in [
        ("requested", vec![refer, supply], true),
        ("unrequested", vec![supply], false),
        ("another is requested", vec![replace, supply], false),
        ("replaced", vec![refer, supply, replace], false),
        (
            "replaced while pending",
            vec![refer, replace, supply],
            false,
        ),
        ("author removed", vec![refer, supply, remove], false),
        ("own", vec![publish], true),
        ("own and replaced", vec![publish, republish], false),
    ] {
        let (mut heads, _) = bot();
        for step in steps {
            step(&mut heads);
        }
        let cached = heads.info_cache.get(&BotInfoHash::of(b"info"));
        assert_eq!(cached.is_some(), is_kept, "{case}");
    }
}

#[test]
fn at_most_1_024_bot_infos_wait_for_a_peer_that_does_not_read() {
    let (mut heads, _) = bot();
    for number in 0..1_100_u16 {
        let info = Bytes::from(number.encoded());
        let request = HeadMessage::GetInfo(vec![BotInfoHash::of(&info)]);
        heads.info_cache.insert(info);
        heads.handle_message(now(0), LinkId(1), request).unwrap();
    }
    assert_eq!(drain(&mut heads).0.len(), 1_024);
}

/// H-12.2
#[test]
fn pending_bot_info_lists_each_author_and_each_open_link_once() {
    let (mut heads, _) = bot();
    let hash = BotInfoHash::of(b"info");
    for seq in 1..=3 {
        accept(&mut heads, 0, &[head_with_info(3, seq, b"info")]);
    }
    for link in [LinkId(1), LinkId(2)] {
        let request = HeadMessage::GetInfo(vec![hash; 3]);
        heads.handle_message(now(0), link, request).unwrap();
    }
    heads.handle_link_down(now(0), LinkId(2));

    let waiting = heads.info_cache.handle_response("info".into());
    assert_eq!(waiting, Some((hash, vec![LinkId(1)], vec![id(3)])));
}

/// H-12.5
#[test]
fn second_author_of_withheld_bot_info_is_asked_once_despite_the_backoff() {
    // The eighth attempt is the last.
    for attempts in 2..=8 {
        let (mut heads, _) = bot();
        accept(&mut heads, 0, &[head_with_info(3, 1, b"info")]);

        let mut ms = 0;
        for attempt in 1..attempts {
            ms += 1_000 << attempt;
            heads.handle_timeout(now(ms));
        }
        drain(&mut heads);

        let request = HeadMessage::GetInfo(vec![BotInfoHash::of(b"info")]);
        for (seq, expected) in [(1, vec![(2, request)]), (2, vec![])] {
            receive(&mut heads, ms, 1, &[head_with_info(2, seq, b"info")]).unwrap();
            let (mut sent, _) = drain(&mut heads);
            sent.retain(|(_, message)| matches!(message, HeadMessage::GetInfo(_)));
            assert_eq!(sent, expected, "after {attempts} attempts");
        }
    }
}

/// H-12.3
#[test]
fn each_head_allows_eight_more_requests_for_withheld_bot_info() {
    let (mut heads, _) = bot();
    for seq in [1, 2] {
        let start = u64::from(seq) * 10_000_000;
        receive(&mut heads, start, 1, &[head_with_info(3, seq, b"info")]).unwrap();
        for step in 1..20 {
            heads.handle_timeout(now(start + step * 300_000));
        }

        let (mut sent, _) = drain(&mut heads);
        sent.retain(|(_, message)| matches!(message, HeadMessage::GetInfo(_)));
        assert_eq!(sent.len(), 8);
    }
}
