//! Tests of the validation and gossip of chain tip announcements (HEADs).

use super::net::Ws2pNetwork;
use super::*;

fn heads(node: &mut Ws2p) -> Vec<(u64, Option<u32>)> {
    let select = |event| {
        if let Ws2pEvent::Head { head, .. } = event {
            Some(head)
        } else {
            None
        }
    };
    events(node)
        .into_iter()
        .filter_map(select)
        .map(|head| (head.line().stamp.number, head.step()))
        .collect()
}

#[test]
fn chain_tip_announcement_is_accepted_if_newer_or_with_fewer_hops() {
    let (mut node, peer) = (new_node("1", config(1)), ScriptedPeer::new("2"));
    let link = peer.handshake(&mut node, secs(0), "CONNECT");
    actions(&mut node);
    let fork = Blockstamp {
        hash: [7; 32],
        ..stamp(5)
    };
    for (stamp, step, is_accepted) in [
        (stamp(5), 3, true),
        (stamp(5), 3, false),
        (stamp(5), 4, false),
        (stamp(5), 2, true),
        (fork, 1, false),
        (stamp(4), 1, false),
        (stamp(6), 9, true),
    ] {
        node.handle_text(
            secs(1),
            link,
            &heads_frame(&[peer.head(&stamp.to_string(), step)]),
        );
        let expected = if is_accepted {
            vec![(stamp.number, Some(step))]
        } else {
            vec![]
        };
        assert_eq!(heads(&mut node), expected, "{stamp} {step}");
    }
    let line = node.heads().next().unwrap().line();
    assert_eq!(
        (line.software, line.free_slots, line.node),
        (["duniter", "1.8.7"], Some([20, 19]), Ws2pId(0xabcd))
    );
}

#[test]
fn relay_delay_is_not_reset_by_further_chain_tip_announcements() {
    let peers = [
        ScriptedPeer::new("2"),
        ScriptedPeer::new("3"),
        ScriptedPeer::new("4"),
    ];
    let mut node = new_node("1", config(1));
    let links = peers
        .each_ref()
        .map(|peer| peer.handshake(&mut node, secs(0), "CONNECT"));
    actions(&mut node);
    for (index, peer) in peers.iter().enumerate() {
        let now = Instant::from_millis(1_000 + 40 * index as u64);
        node.handle_text(
            now,
            links[index],
            &heads_frame(&[peer.head(&stamp(5).to_string(), 1)]),
        );
    }
    actions(&mut node);
    assert_eq!(node.wake_at(), Instant::from_millis(1_100));
    node.handle_timeout(Instant::from_millis(1_100));
    // Each peer receives all three HEADs, with the step increased.
    let output = actions(&mut node);
    assert_eq!(output.len(), 3);
    for action in output {
        let Ws2pAction::Send { text, .. } = action else {
            panic!("{action:?}")
        };
        let frame: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(frame["body"]["name"], "HEAD");
        let heads = frame["body"]["heads"].as_array().unwrap();
        assert_eq!(heads.len(), 3);
        assert!(
            heads
                .iter()
                .all(|head| head["step"] == 2 && !head["sig"].as_str().unwrap().is_empty())
        );
    }
}

#[test]
fn own_chain_tip_is_announced_immediately_and_again_in_next_gossip_batch() {
    let endpoint = "WS2P 00000001 n0.example 80".parse().unwrap();
    let (mut node, peer) = (
        new_node(
            "1",
            Ws2pConfig {
                endpoints: vec![endpoint],
                ..config(1)
            },
        ),
        ScriptedPeer::new("2"),
    );
    peer.handshake(&mut node, secs(0), "CONNECT");
    actions(&mut node);
    node.set_current(secs(1), stamp(5));
    node.set_current(secs(1), stamp(5));
    let mut now = sent(&mut node);
    assert_eq!(
        now.iter()
            .map(|frame| frame["body"]["name"].as_str().unwrap())
            .collect::<Vec<_>>(),
        ["HEAD", "PEER"]
    );
    node.handle_timeout(Instant::from_millis(1_100));
    assert_eq!(sent(&mut node), [now.remove(0)]);
    let head = node.heads().next().unwrap();
    let line = head.line();
    // The one linked non-member would be evicted for a member, so its slot is free for members.
    assert_eq!(
        (line.api, line.free_slots, line.stamp),
        ("WS2POCAIC", Some([20, 19]), stamp(5))
    );
    // Another node accepts the HEAD.
    let mut other = new_node("3", config(3));
    let mut text = String::new();
    head.write_json(1, &mut text);
    let link = ScriptedPeer::new("2").handshake(&mut other, secs(0), "CONNECT");
    other.handle_text(
        secs(2),
        link,
        &heads_frame(&[serde_json::from_str(&text).unwrap()]),
    );
    assert_eq!(heads(&mut other), [(5, Some(1))]);
}

#[test]
fn announcement_of_unknown_chain_tip_is_accepted_when_block_arrives() {
    for validation in [HeadValidation::Strict, HeadValidation::Lax] {
        let (mut node, peer) = (
            new_node(
                "1",
                Ws2pConfig {
                    head_validation: validation,
                    ..config(1)
                },
            ),
            ScriptedPeer::new("2"),
        );
        node.add_block(secs(0), stamp(4));
        let link = peer.handshake(&mut node, secs(0), "CONNECT");
        actions(&mut node);
        let text = heads_frame(&[peer.head(&stamp(5).to_string(), 1)]);
        node.handle_text(secs(1), link, &text);
        assert_eq!(
            events(&mut node),
            [Ws2pEvent::UnknownBlock {
                link,
                stamp: stamp(5)
            }]
        );
        node.handle_text(secs(1), link, &text);
        assert_eq!(
            heads(&mut node).len(),
            usize::from(validation == HeadValidation::Lax),
            "only lax validation accepts the repeated HEAD"
        );
        node.add_block(secs(2), stamp(5));
        assert_eq!(
            heads(&mut node).len(),
            usize::from(validation == HeadValidation::Strict)
        );
    }
}

#[test]
fn chain_tip_announcement_is_accepted_if_signed_by_member_neighbour_or_own_key() {
    let (mut node, peer) = (new_node("1", config(1)), ScriptedPeer::new("2"));
    let link = peer.handshake(&mut node, secs(0), "CONNECT");
    let signed =
        ["1", "2", "3", "4"].map(|name| ScriptedPeer::new(name).head(&stamp(5).to_string(), 1));
    node.set_members(secs(0), [ScriptedPeer::new("3").key()].into());
    actions(&mut node);
    node.handle_text(secs(1), link, &heads_frame(&signed));
    assert_eq!(heads(&mut node).len(), 3);
    assert_eq!(node.heads().count(), 3);
    // Without a member list, all HEADs are accepted.
    let mut node = new_node("1", config(1));
    let link = peer.handshake(&mut node, secs(0), "CONNECT");
    node.handle_text(secs(1), link, &heads_frame(&signed));
    assert_eq!(node.heads().count(), 4);
}

#[test]
fn strict_mode_requires_both_signed_copies_of_chain_tip_to_verify_and_agree() {
    let peer = ScriptedPeer::new("2");
    let good = peer.head(&stamp(5).to_string(), 1);
    let other = peer.head(&stamp(6).to_string(), 1);
    let with = |name: &str, value: Value| {
        let mut head = good.clone();
        head[name] = value;
        head
    };
    let mut mixed = good.clone();
    mixed["messageV2"] = other["messageV2"].clone();
    mixed["sigV2"] = other["sigV2"].clone();
    let mut without = good.clone();
    without.as_object_mut().unwrap().remove("step");
    let mut old = good.clone();
    old.as_object_mut()
        .unwrap()
        .retain(|name, _| name == "message" || name == "sig");
    for (name, head, is_strict, is_lax) in [
        ("good", good.clone(), true, true),
        ("no step", without, true, true),
        ("only a version 1 line", old, true, true),
        (
            "wrong second signature",
            with("sigV2", good["sig"].clone()),
            false,
            true,
        ),
        ("lines for different blocks", mixed, false, true),
        (
            "wrong first signature",
            with("sig", good["sigV2"].clone()),
            false,
            false,
        ),
        (
            "no second signature",
            with("sigV2", Value::Null),
            false,
            false,
        ),
        (
            "hex instead of Base64",
            with("sig", "ab".repeat(64).into()),
            false,
            false,
        ),
        (
            "Base64 without padding",
            with(
                "sig",
                good["sig"].as_str().unwrap().trim_end_matches('=').into(),
            ),
            false,
            false,
        ),
        ("negative step", with("step", (-1).into()), false, false),
        ("textual step", with("step", "1".into()), false, false),
        ("fractional step", with("step", 1.5.into()), false, false),
        (
            "version 2 twice",
            with("message", good["messageV2"].clone()),
            false,
            false,
        ),
        (
            "line is not a string",
            with("message", 7.into()),
            false,
            false,
        ),
    ] {
        for (validation, is_accepted) in [
            (HeadValidation::Strict, is_strict),
            (HeadValidation::Lax, is_lax),
        ] {
            let mut node = new_node(
                "1",
                Ws2pConfig {
                    head_validation: validation,
                    ..config(1)
                },
            );
            let link = peer.handshake(&mut node, secs(0), "CONNECT");
            // The other HEAD in the frame is accepted in any case.
            let third = ScriptedPeer::new("3").head(&stamp(5).to_string(), 1);
            node.handle_text(secs(1), link, &heads_frame(&[head.clone(), third]));
            assert_eq!(
                node.heads().count(),
                1 + usize::from(is_accepted),
                "{name}, {validation:?}"
            );
        }
    }
}

#[test]
fn chain_tip_gossip_crosses_line_topology_and_terminates() {
    let mut net = Ws2pNetwork::new(
        (0..5)
            .map(|index| new_node(&(index + 1).to_string(), config(index)))
            .collect(),
    );
    for (index, node) in net.nodes[..4].iter_mut().enumerate() {
        node.dial(Instant::ZERO, &Ws2pNetwork::url(index + 1));
    }
    net.settle();
    net.nodes[0].set_current(secs(1), stamp(9));
    net.advance_to(secs(2));
    for (index, node) in net.nodes.iter().enumerate() {
        let head = node.heads().next().unwrap();
        assert_eq!(
            (head.line().stamp, head.step()),
            (stamp(9), Some(index as u32))
        );
    }
    let notified = net
        .events
        .iter()
        .filter(|(_, event)| matches!(event, Ws2pEvent::Head { .. }))
        .count();
    assert_eq!(notified, 4);
    assert!(
        net.nodes.iter().all(|node| node.wake_at() >= secs(600)),
        "gossip must have stopped"
    );
}

#[test]
fn strangers_that_fill_the_tables_do_not_displace_a_member_or_the_node() {
    let mut node = new_node("1", config(1));
    let [stranger, member] = ["2", "3"].map(ScriptedPeer::new);
    let link = stranger.handshake(&mut node, secs(0), "CONNECT");
    node.set_members(secs(0), [member.key()].into());
    let distant_heads = |ids: core::ops::Range<u32>, number| {
        let prefix = format!("WS2P:HEAD:1:{}:{}", stranger.key(), stamp(number));
        let lines = ids.map(|id| format!("{prefix}:{id:08x}:duniter:1.8.7:1"));
        let heads = lines.map(|line| json!({ "message": line, "sig": stranger.sign(&line) }));
        heads_frame(&Vec::from_iter(heads))
    };

    // An empty node stores any HEAD. Once it has a block, it holds back those of unknown ones.
    for ids in [0..2_048, 2_048..4_096] {
        node.handle_text(secs(0), link, &distant_heads(ids, 1_000_000));
    }
    node.set_current(secs(0), stamp(4));
    node.handle_text(secs(0), link, &distant_heads(0..256, 2_000_000));
    assert_eq!(
        (node.heads().count(), node.heads.pending.len()),
        (4_096, 256)
    );

    let head = member.head(&stamp(5).to_string(), 1);
    node.handle_text(secs(0), link, &heads_frame(&[head]));
    node.add_block(secs(0), stamp(5));
    let numbers = node.heads().map(|head| head.line().stamp.number);
    let mut near = Vec::from_iter(numbers.filter(|number| *number < 1_000_000));
    near.sort_unstable();
    assert_eq!(near, [4, 5]);
}
