//! Trees: those of the vectors, those that other programs build, and those that are traps.

use alloc::collections::BTreeSet;

use super::super::reader::{MAX_NODES, TooLarge, TreeReader, Visited};
use super::super::tree::children;
use super::*;

/// Nodes by their hashes, as somebody has them.
type Nodes = BTreeMap<BlogHash, Vec<u8>>;

fn inner(nodes: &mut Nodes, children: &[BlogHash]) -> BlogHash {
    put(
        nodes,
        [1].into_iter()
            .chain(children.iter().flat_map(|hash| hash.0))
            .collect(),
    )
}

fn put(nodes: &mut Nodes, value: Vec<u8>) -> BlogHash {
    let hash = BlogHash::of(&value);
    nodes.insert(hash, value);
    hash
}

/// What a reader came past, how many nodes it asked for, and whether that was all.
#[derive(Debug, Default, PartialEq)]
struct Walk {
    texts: Vec<String>,
    fetched: usize,
    records: Vec<Bytes>,
    end: Option<Result<(), TooLarge>>,
}

/// Reads a tree with so many requests at once, answered in order or the other way round.
fn read(
    reader: &mut TreeReader,
    root: BlogHash,
    nodes: &Nodes,
    window: usize,
    is_reversed: bool,
) -> Walk {
    let mut walk = Walk::default();
    reader.start(root);
    loop {
        loop {
            match reader.next() {
                Ok(Some((passed, record))) => {
                    walk.records.push(record);
                    if let Visited::Post(hash, post) = passed {
                        assert!(nodes.contains_key(&hash));
                        walk.texts.push(post.text);
                    }
                }
                Ok(None) => break,
                Err(error) => {
                    walk.end = Some(Err(error));
                    return walk;
                }
            }
        }
        if reader.is_done() {
            walk.end = Some(Ok(()));
            return walk;
        }
        let mut wanted = reader.wanted(window);
        if is_reversed {
            wanted.reverse();
        }
        assert!(!wanted.is_empty(), "it waits for nothing");
        let mut is_torn = false;
        for hash in wanted {
            walk.fetched += 1;
            match nodes.get(&hash) {
                Some(value) => reader.take(hash, value),
                None => {
                    reader.give_up(&hash);
                    is_torn = true;
                }
            }
        }
        if is_torn {
            return walk;
        }
    }
}

fn texts(numbers: impl Iterator<Item = u32>) -> Vec<String> {
    numbers.map(|number| alloc::format!("m{number}")).collect()
}

/// This peer's own tree of the first messages.
fn own(count: u32) -> (OwnTree, Nodes) {
    let mut tree = OwnTree::default();
    (1..=count).for_each(|number| tree.push(numbered(number)));
    let mut nodes = Nodes::new();
    let mut open = vec![tree.root()];
    while let Some(hash) = open.pop() {
        if let Some(value) = tree.get(&hash) {
            open.extend(
                children(value)
                    .into_iter()
                    .flatten()
                    .map(|child| BlogHash(*child)),
            );
            nodes.insert(hash, value.to_vec());
        }
    }
    (tree, nodes)
}

#[test]
fn messages_are_those_of_the_vectors() {
    let nodes = committed("nodes.json");
    for vector in nodes["posts"].as_array().unwrap() {
        let text = vector["text"].as_str().unwrap();
        let post = BlogPost {
            date: vector["date"].as_u64().unwrap() as u32,
            reply_to: vector["reply_to"].as_str().and_then(BlogHash::from_hex),
            text: text.into(),
        };
        let node = post.encode().unwrap();
        assert_eq!(BlogHash::of(&node), hash(&vector["hash"]), "{vector}");
        vector["node"]
            .as_str()
            .into_iter()
            .for_each(|expected| assert_eq!(node, unhex(expected), "{vector}"));
        assert_eq!(BlogPost::decode(&node), Some(post));
    }
    let date = |at: usize| BlogPost {
        date: nodes["posts"][at]["date"].as_u64().unwrap() as u32,
        reply_to: None,
        text: String::new(),
    };
    assert_eq!(
        (date(1).unix_seconds(), date(2).unix_seconds()),
        (WALL / 1_000, WALL / 1_000),
        "either epoch"
    );
    let (posts, inner) = (&nodes["posts"], &nodes["inner"]);
    let node = unhex(inner["node"].as_str().unwrap());
    assert_eq!(BlogHash::of(&node), hash(&inner["hash"]));
    assert_eq!(
        children(&node).unwrap(),
        [hash(&posts[1]["hash"]).0, hash(&posts[3]["hash"]).0]
    );
}

#[test]
fn own_trees_have_the_roots_of_the_vectors() {
    for vector in committed("nodes.json")["trees"].as_array().unwrap() {
        let number = |field: &str| vector[field].as_u64().unwrap() as usize;
        let (tree, nodes) = own(number("messages") as u32);
        assert_eq!(tree.root(), hash(&vector["root"]), "{vector}");
        assert_eq!(nodes.len(), number("nodes"), "{vector}");
        let root = nodes
            .get(&tree.root())
            .and_then(|root| children(root))
            .map_or(0, <[_]>::len);
        assert_eq!(root, number("children"), "{vector}");
    }
}

#[test]
fn messages_with_wrong_lengths_are_none() {
    let good = numbered(7);
    for end in 0..good.len() {
        assert_eq!(BlogPost::decode(&good[..end]), None, "{end} bytes");
    }
    let padded = [&good[..], &[0; 900]].concat();
    assert_eq!(
        BlogPost::decode(&padded).unwrap().text,
        "m7",
        "some programs pad"
    );
    let odd = [&good[..good.len() - 1], &[0xff]].concat();
    assert_eq!(
        BlogPost::decode(&odd).unwrap().text,
        "m\u{fffd}",
        "text that is no UTF-8 is shown as far as it can be"
    );
    assert_eq!(BlogPost::decode(&[1; 65]), None);
    let long = BlogPost {
        date: 0,
        reply_to: None,
        text: "x".repeat(986),
    };
    assert_eq!(long.encode(), Err(BlogTextTooLong(986)));
}

#[test]
fn inner_nodes_with_wrong_lengths_are_none() {
    assert_eq!(children(&[1; 33]).map(<[_]>::len), Some(1));
    assert_eq!(children(&[1; 1 + 32 * 32]).map(<[_]>::len), Some(32));
    for length in [0, 2, 32, 34, 1 + 32 * 33] {
        assert_eq!(children(&vec![1; length]), None, "{length} bytes");
    }
    assert_eq!(children(&[0; 33]), None);
}

/// Groups of 32 as long as there are full ones; whatever is left over goes up as it is.
fn full_groups(nodes: &mut Nodes, count: u32) -> BlogHash {
    let mut level: Vec<BlogHash> = (1..=count)
        .map(|number| put(nodes, numbered(number).to_vec()))
        .collect();
    while level.len() > 32 {
        level = level
            .chunks(32)
            .flat_map(|group| {
                if group.len() == 32 {
                    vec![inner(nodes, group)]
                } else {
                    group.to_vec()
                }
            })
            .collect();
    }
    inner(nodes, &level)
}

/// Each root holds the former one and a message.
fn chain(nodes: &mut Nodes, count: u32) -> BlogHash {
    let mut root = put(nodes, numbered(1).to_vec());
    for number in 2..=count {
        let message = put(nodes, numbered(number).to_vec());
        root = inner(nodes, &[root, message]);
    }
    root
}

#[test]
fn trees_of_every_shape_are_read_from_left_to_right() {
    let (tree, nodes) = own(2_000);
    let mut shapes = vec![(tree.root(), nodes)];
    for build in [full_groups, chain] {
        let mut nodes = Nodes::new();
        shapes.push((build(&mut nodes, 2_000), nodes));
    }
    for (root, nodes) in shapes {
        for (window, is_reversed) in [(1, false), (32, false), (32, true)] {
            let mut reader = TreeReader::default();
            let walk = read(&mut reader, root, &nodes, window, is_reversed);
            assert!(
                walk.texts == texts(1..=2_000),
                "{} messages",
                walk.texts.len()
            );
            assert_eq!(walk.end, Some(Ok(())));
            assert_eq!(
                (walk.fetched, walk.records.len()),
                (nodes.len(), nodes.len()),
                "each node once"
            );
            assert!(reader.has_read(&root));
        }
    }
}

#[test]
fn one_message_more_costs_the_nodes_above_it() {
    let (mut tree, nodes) = own(10_000);
    let mut reader = TreeReader::default();
    let first = read(&mut reader, tree.root(), &nodes, 32, false);
    assert_eq!(first.fetched, nodes.len());
    // What was kept is as good as what was read.
    let mut restored = TreeReader::default();
    first
        .records
        .iter()
        .for_each(|record| restored.restore(record));
    tree.push(numbered(10_001));
    let nodes: Nodes = own(10_001).1;
    for mut reader in [reader, restored] {
        let walk = read(&mut reader, tree.root(), &nodes, 32, false);
        assert_eq!(
            (walk.texts, walk.fetched),
            (texts(10_001..=10_001), 4),
            "three groups and the message"
        );
    }
}

#[test]
fn a_node_that_was_replaced_is_served_for_a_while() {
    let mut tree = OwnTree::default();
    let mut roots = Vec::new();
    for number in 1..=2_000 {
        tree.push(numbered(number));
        roots.push(tree.root());
    }
    let served = roots
        .iter()
        .rev()
        .take_while(|root| tree.get(root).is_some())
        .count();
    assert!((40..100).contains(&served), "{served}");
    assert_eq!(tree.get(&BlogHash::EMPTY), None);
}

#[test]
fn a_node_in_use_is_never_dropped() {
    // Right after 1,024 and 32,768 messages the last one stands alone on several levels.
    for (count, groups) in [(1_200, 38 + 2 + 1), (33_000, 1_032 + 33 + 1 + 1)] {
        assert_eq!(own(count).1.len(), count as usize + groups);
    }
}

#[test]
fn a_subtree_that_is_repeated_is_read_once() {
    // 32 to the 50th messages, of which two differ.
    let mut nodes = Nodes::new();
    let mut node = put(&mut nodes, numbered(1).to_vec());
    for _ in 0..50 {
        node = inner(&mut nodes, &[node; 32]);
    }
    let last = put(&mut nodes, numbered(2).to_vec());
    let root = inner(&mut nodes, &[node, last, node]);
    for window in [1, 32] {
        let walk = read(&mut TreeReader::default(), root, &nodes, window, false);
        assert_eq!((walk.texts, walk.fetched), (texts(1..=2), 53));
    }
}

#[test]
fn a_message_that_stands_twice_is_told_where_it_stands_first() {
    let mut nodes = Nodes::new();
    let [a, b, c] = [1, 2, 3].map(|number| put(&mut nodes, numbered(number).to_vec()));
    let left = inner(&mut nodes, &[a, b]);
    let root = inner(&mut nodes, &[left, a, c, b]);
    assert_eq!(
        read(&mut TreeReader::default(), root, &nodes, 32, true).texts,
        texts(1..=3)
    );
}

#[test]
fn nodes_of_other_kinds_are_passed_by() {
    let mut nodes = Nodes::new();
    let message = put(&mut nodes, numbered(1).to_vec());
    let odd = [
        vec![],
        vec![7; 40],
        vec![0; 38],
        vec![1; 34],
        vec![1; 1 + 33 * 32],
        vec![1],
    ]
    .map(|it| put(&mut nodes, it));
    let root = inner(&mut nodes, &[&odd[..], &[message]].concat());
    let walk = read(&mut TreeReader::default(), root, &nodes, 32, false);
    assert_eq!((walk.texts, walk.end), (texts(1..=1), Some(Ok(()))));
}

#[test]
fn a_tree_without_end_is_given_up() {
    // Deeper and deeper, each level with 31 branches that are not looked at yet.
    let mut reader = TreeReader::default();
    let mut nodes = Nodes::new();
    let mut root = BlogHash([9; 32]);
    for number in 0..MAX_NODES as u32 / 31 + 10 {
        let mut group = [[0; 32]; 32].map(BlogHash);
        for (at, child) in group.iter_mut().enumerate() {
            child.0[..4].copy_from_slice(&number.to_be_bytes());
            child.0[5] = at as u8 + 1;
        }
        group[0] = root;
        root = inner(&mut nodes, &group);
    }
    reader.start(root);
    let mut fetched = 0;
    loop {
        match reader.next() {
            Err(TooLarge) => break,
            passed => assert_eq!(passed, Ok(None)),
        }
        let wanted = reader.wanted(1);
        for hash in wanted {
            fetched += 1;
            reader.take(hash, &nodes[&hash]);
        }
    }
    assert!(fetched <= MAX_NODES / 31 + 10, "{fetched}");
    assert!(reader.is_done());
}

#[test]
fn nodes_that_come_early_are_held_up_to_a_bound() {
    // Each level brings a huge message whose turn is at the very end.
    let mut nodes = Nodes::new();
    let mut root = put(&mut nodes, numbered(1).to_vec());
    for number in 2..1_000_u32 {
        let mut huge = numbered(number).to_vec();
        huge.resize(60_000, 0);
        let message = put(&mut nodes, huge);
        root = inner(&mut nodes, &[root, message]);
    }
    let mut reader = TreeReader::default();
    reader.start(root);
    let (mut most, mut texts, mut fetched) = (0, 0, BTreeSet::new());
    while !reader.is_done() {
        while let Some((passed, _)) = reader.next().unwrap() {
            texts += usize::from(matches!(passed, Visited::Post(..)));
        }
        for hash in reader.wanted(32) {
            assert!(fetched.insert(hash), "no node is fetched twice");
            reader.take(hash, &nodes[&hash]);
        }
        most = most.max(reader.held_bytes);
    }
    assert_eq!(texts, 999);
    assert!((8 << 20..10 << 20).contains(&most), "{most}");
}

#[test]
fn a_tree_that_changes_while_it_is_read_is_begun_again_and_nothing_is_lost() {
    let (mut count, mut reader, mut heard, mut fetched) =
        (1_000, TreeReader::default(), Vec::new(), 0);
    loop {
        let (tree, mut nodes) = own(count);
        // Before the end of each round the publisher has another tree.
        let missing = 1 + count / 40 % 30;
        if count < 2_000 {
            nodes.remove(&BlogHash::of(&numbered(missing * 32)));
            nodes.remove(&BlogHash::of(&numbered(count)));
        }
        let walk = read(&mut reader, tree.root(), &nodes, 32, false);
        heard.extend(walk.texts);
        fetched += walk.fetched;
        if walk.end.is_some() {
            break;
        }
        count += 40;
    }
    assert!(
        heard == texts(1..=count),
        "{} messages of {count}",
        heard.len()
    );
    assert!(fetched < 2_300, "{fetched}");
}
