use super::net::Ws2pNet;
use super::*;

fn heads(node: &mut Ws2p) -> Vec<(u64, Option<u32>)> {
    let only = |event| {
        if let Ws2pEvent::Head { head, .. } = event {
            Some(head)
        } else {
            None
        }
    };
    events(node)
        .into_iter()
        .filter_map(only)
        .map(|head| (head.line().stamp.number, head.step()))
        .collect()
}

#[test]
fn a_head_counts_if_it_is_newer_or_came_a_shorter_way() {
    let (mut node, peer) = (machine("1", config(1)), Ws2pPuppet::new("2"));
    let link = peer.come(&mut node, secs(0), "CONNECT");
    actions(&mut node);
    let fork = Blockstamp {
        hash: [7; 32],
        ..stamp(5)
    };
    for (stamp, step, counts) in [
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
            &bundle(&[peer.head(&stamp.to_string(), step)]),
        );
        let expected = if counts {
            vec![(stamp.number, Some(step))]
        } else {
            vec![]
        };
        assert_eq!(heads(&mut node), expected, "{stamp} {step}");
    }
    let line = node.heads().next().unwrap().line();
    assert_eq!(
        (line.software, line.free, line.node),
        (["duniter", "1.8.7"], Some([20, 19]), Ws2pId(0xabcd))
    );
}

#[test]
fn the_wait_for_others_does_not_begin_anew() {
    let peers = [
        Ws2pPuppet::new("2"),
        Ws2pPuppet::new("3"),
        Ws2pPuppet::new("4"),
    ];
    let mut node = machine("1", config(1));
    let links = peers
        .each_ref()
        .map(|peer| peer.come(&mut node, secs(0), "CONNECT"));
    actions(&mut node);
    for (at, peer) in peers.iter().enumerate() {
        let now = Instant::from_millis(1_000 + 40 * at as u64);
        node.handle_text(
            now,
            links[at],
            &bundle(&[peer.head(&stamp(5).to_string(), 1)]),
        );
    }
    actions(&mut node);
    assert_eq!(node.wake_at(), Instant::from_millis(1_100));
    node.handle_tick(Instant::from_millis(1_100));
    // Each hears of all three, one step further.
    let all = actions(&mut node);
    assert_eq!(all.len(), 3);
    for action in all {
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
fn a_node_says_its_own_head_at_once_and_again_with_the_next_bundle() {
    let endpoint = "WS2P 00000001 n0.example 80".parse().unwrap();
    let (mut node, peer) = (
        machine(
            "1",
            Ws2pConfig {
                endpoints: vec![endpoint],
                ..config(1)
            },
        ),
        Ws2pPuppet::new("2"),
    );
    peer.come(&mut node, secs(0), "CONNECT");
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
    node.handle_tick(Instant::from_millis(1_100));
    assert_eq!(sent(&mut node), [now.remove(0)]);
    let head = node.heads().next().unwrap();
    let line = head.line();
    // One stranger is linked: it would make room for a member.
    assert_eq!(
        (line.api, line.free, line.stamp),
        ("WS2POCAIC", Some([20, 19]), stamp(5))
    );
    // Others take it for good.
    let mut other = machine("3", config(3));
    let mut text = String::new();
    head.write(&mut text);
    let link = Ws2pPuppet::new("2").come(&mut other, secs(0), "CONNECT");
    other.handle_text(
        secs(2),
        link,
        &bundle(&[serde_json::from_str(&text).unwrap()]),
    );
    assert_eq!(heads(&mut other), [(5, Some(1))]);
}

#[test]
fn a_head_that_overtook_its_block_counts_when_the_block_is_there() {
    for rules in [HeadRules::Strict, HeadRules::Lax] {
        let (mut node, peer) = (
            machine(
                "1",
                Ws2pConfig {
                    heads: rules,
                    ..config(1)
                },
            ),
            Ws2pPuppet::new("2"),
        );
        node.add_block(secs(0), stamp(4));
        let link = peer.come(&mut node, secs(0), "CONNECT");
        actions(&mut node);
        let text = bundle(&[peer.head(&stamp(5).to_string(), 1)]);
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
            usize::from(rules == HeadRules::Lax),
            "the reference takes the second one"
        );
        node.add_block(secs(2), stamp(5));
        assert_eq!(
            heads(&mut node).len(),
            usize::from(rules == HeadRules::Strict)
        );
    }
}

#[test]
fn heads_count_of_members_of_whoever_is_linked_and_of_own_nodes() {
    let (mut node, peer) = (machine("1", config(1)), Ws2pPuppet::new("2"));
    let link = peer.come(&mut node, secs(0), "CONNECT");
    let all = ["1", "2", "3", "4"].map(|name| Ws2pPuppet::new(name).head(&stamp(5).to_string(), 1));
    node.set_members(secs(0), [Ws2pPuppet::new("3").key()].into());
    actions(&mut node);
    node.handle_text(secs(1), link, &bundle(&all));
    assert_eq!(heads(&mut node).len(), 3);
    assert_eq!(node.heads().count(), 3);
    // Until it is known who is a member, everybody's count.
    let mut node = machine("1", config(1));
    let link = peer.come(&mut node, secs(0), "CONNECT");
    node.handle_text(secs(1), link, &bundle(&all));
    assert_eq!(node.heads().count(), 4);
}

#[test]
fn strict_rules_want_both_signatures_and_one_meaning() {
    let peer = Ws2pPuppet::new("2");
    let good = peer.head(&stamp(5).to_string(), 1);
    let other = peer.head(&stamp(6).to_string(), 1);
    let with = |name: &str, value: Value| {
        let mut head = good.clone();
        head[name] = value;
        head
    };
    let mut mixed = good.clone();
    (mixed["messageV2"], mixed["sigV2"]) = (other["messageV2"].clone(), other["sigV2"].clone());
    let mut without = good.clone();
    without.as_object_mut().unwrap().remove("step");
    let mut old = good.clone();
    old.as_object_mut()
        .unwrap()
        .retain(|name, _| name == "message" || name == "sig");
    for (name, head, is_strict, is_lax) in [
        ("good", good.clone(), true, true),
        ("no step", without, true, true),
        ("version 1 alone", old, true, true),
        (
            "wrong second signature",
            with("sigV2", good["sig"].clone()),
            false,
            true,
        ),
        ("lines of two blocks", mixed, false, true),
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
            "hex in place of Base64",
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
        ("broken step", with("step", 1.5.into()), false, false),
        (
            "version 2 twice",
            with("message", good["messageV2"].clone()),
            false,
            false,
        ),
        ("no text", with("message", 7.into()), false, false),
    ] {
        for (rules, counts) in [(HeadRules::Strict, is_strict), (HeadRules::Lax, is_lax)] {
            let mut node = machine(
                "1",
                Ws2pConfig {
                    heads: rules,
                    ..config(1)
                },
            );
            let link = peer.come(&mut node, secs(0), "CONNECT");
            // The others of the bundle count all the same.
            let third = Ws2pPuppet::new("3").head(&stamp(5).to_string(), 1);
            node.handle_text(secs(1), link, &bundle(&[head.clone(), third]));
            assert_eq!(
                node.heads().count(),
                1 + usize::from(counts),
                "{name}, {rules:?}"
            );
        }
    }
}

#[test]
fn heads_spread_over_nodes_in_a_row_and_end() {
    let mut net = Ws2pNet::new(
        (0..5)
            .map(|at| machine(&(at + 1).to_string(), config(at)))
            .collect(),
    );
    for at in 0..4 {
        net.nodes[at].dial(Instant::ZERO, &Ws2pNet::url(at + 1));
    }
    net.settle();
    net.nodes[0].set_current(secs(1), stamp(9));
    net.run_until(secs(2));
    for (at, node) in net.nodes.iter().enumerate() {
        let head = node.heads().next().unwrap();
        assert_eq!(
            (head.line().stamp, head.step()),
            (stamp(9), Some(at as u32))
        );
    }
    let told = net
        .events
        .iter()
        .filter(|(_, event)| matches!(event, Ws2pEvent::Head { .. }))
        .count();
    assert_eq!(told, 4);
    assert!(
        net.nodes.iter().all(|node| node.wake_at() >= secs(600)),
        "nobody has anything more to say"
    );
}
