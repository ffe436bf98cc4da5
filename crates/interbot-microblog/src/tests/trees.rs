//! Tests of Merkle trees: the test vectors, the tree shapes that other implementations build, and
//! malicious shapes.

use alloc::collections::BTreeSet;

use super::super::reader::{MAX_NODES, TooLarge, TreeReader, Visited};
use super::super::tree::children;
use super::*;

/// The encoded nodes of a publisher's Merkle tree, by hash.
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

/// The result of a Merkle tree traversal. `end` is `None` if it stopped at a missing node.
#[derive(Debug, Default, PartialEq)]
struct Walk {
    texts: Vec<String>,
    fetched: usize,
    items: Vec<Bytes>,
    end: Option<Result<(), TooLarge>>,
}

/// Runs a test traversal of a Merkle tree with `window` node requests in flight, answering them
/// either in order or in reverse order.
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
                Ok(Some((visited, item))) => {
                    walk.items.push(item);
                    if let Visited::Post(hash, post) = visited {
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
        let mut wanted = reader.next_requests(window);
        if is_reversed {
            wanted.reverse();
        }
        assert!(!wanted.is_empty(), "the reader is stalled");
        let mut has_missing_node = false;
        for hash in wanted {
            walk.fetched += 1;
            match nodes.get(&hash) {
                Some(value) => reader.insert(hash, value),
                None => {
                    reader.cancel(&hash);
                    has_missing_node = true;
                }
            }
        }
        if has_missing_node {
            return walk;
        }
    }
}

fn texts(numbers: impl Iterator<Item = u32>) -> Vec<String> {
    numbers.map(|number| alloc::format!("m{number}")).collect()
}

/// Builds a publisher's Merkle tree ([`OwnTree`]) from `count` test posts, and returns it with all
/// nodes that are reachable from its root.
fn own(count: u32) -> (OwnTree, Nodes) {
    let mut tree = OwnTree::default();
    for number in 1..=count {
        tree.push(numbered(number));
    }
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
fn post_encoding_matches_test_vectors() {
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
        if let Some(expected) = vector["node"].as_str() {
            assert_eq!(node, unhex(expected), "{vector}");
        }
        assert_eq!(BlogPost::decode(&node), Some(post));
    }
    let date = |index: usize| BlogPost {
        date: nodes["posts"][index]["date"].as_u64().unwrap() as u32,
        reply_to: None,
        text: String::new(),
    };
    assert_eq!(
        (date(1).unix_seconds(), date(2).unix_seconds()),
        (WALL / 1_000, WALL / 1_000),
        "both epochs give the same time"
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
fn merkle_roots_of_published_posts_match_test_vectors() {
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
fn post_with_invalid_length_is_rejected() {
    let good = numbered(7);
    for end in 0..good.len() {
        assert_eq!(BlogPost::decode(&good[..end]), None, "{end} bytes");
    }
    let padded = [&good[..], &[0; 900]].concat();
    assert_eq!(
        BlogPost::decode(&padded).unwrap().text,
        "m7",
        "padding is ignored"
    );
    let unusual = [&good[..good.len() - 1], &[0xff]].concat();
    assert_eq!(
        BlogPost::decode(&unusual).unwrap().text,
        "m\u{fffd}",
        "invalid UTF-8 is replaced"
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
fn inner_merkle_node_with_invalid_length_is_rejected() {
    assert_eq!(children(&[1; 33]).map(<[_]>::len), Some(1));
    assert_eq!(children(&[1; 1 + 32 * 32]).map(<[_]>::len), Some(32));
    for length in [0, 2, 32, 34, 1 + 32 * 33] {
        assert_eq!(children(&vec![1; length]), None, "{length} bytes");
    }
    assert_eq!(children(&[0; 33]), None);
}

/// Builds a test Merkle tree in which only full groups of 32 nodes get a parent, and leftover nodes
/// move up a level unchanged.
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

/// Builds a degenerate Merkle tree, in which each inner node has the previous root and one post as
/// its children.
fn chain(nodes: &mut Nodes, count: u32) -> BlogHash {
    let mut root = put(nodes, numbered(1).to_vec());
    for number in 2..=count {
        let message = put(nodes, numbered(number).to_vec());
        root = inner(nodes, &[root, message]);
    }
    root
}

#[test]
fn merkle_trees_of_any_shape_yield_posts_in_left_to_right_order() {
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
            assert!(walk.texts == texts(1..=2_000), "{} posts", walk.texts.len());
            assert_eq!(walk.end, Some(Ok(())));
            assert_eq!(
                (walk.fetched, walk.items.len()),
                (nodes.len(), nodes.len()),
                "each node is fetched once"
            );
            assert!(reader.has_read(&root));
        }
    }
}

#[test]
fn incremental_sync_fetches_only_changed_merkle_path() {
    let (mut tree, nodes) = own(10_000);
    let mut reader = TreeReader::default();
    let first = read(&mut reader, tree.root(), &nodes, 32, false);
    assert_eq!(first.fetched, nodes.len());
    // A reader restored from the storage items behaves like the original.
    let mut restored = TreeReader::default();
    for item in &first.items {
        restored.restore(item);
    }
    tree.push(numbered(10_001));
    let nodes: Nodes = own(10_001).1;
    for mut reader in [reader, restored] {
        let walk = read(&mut reader, tree.root(), &nodes, 32, false);
        assert_eq!(
            (walk.texts, walk.fetched),
            (texts(10_001..=10_001), 4),
            "three inner nodes and the post"
        );
    }
}

/// Returns a reader that remembers this many posts and inner nodes of no particular tree.
fn reader_with(posts: usize, inner_nodes: usize) -> TreeReader {
    let mut reader = TreeReader::default();
    for number in 0..posts + inner_nodes {
        let mut item = [0; 33];
        item[0] = if number < posts { 0 } else { 255 };
        item[1..9].copy_from_slice(&(number as u64).to_be_bytes());
        reader.restore(&item);
    }
    reader
}

#[test]
fn new_post_in_a_long_blog_costs_only_its_path() {
    let mut reader = reader_with(MAX_NODES * 3 / 4, 0);
    let (tree, nodes) = own(1_000);
    read(&mut reader, tree.root(), &nodes, 32, false);

    let (tree, nodes) = own(1_001);
    let walk = read(&mut reader, tree.root(), &nodes, 32, false);
    assert_eq!((walk.texts, walk.fetched), (texts(1_001..=1_001), 3));
}

#[test]
fn inner_nodes_make_room_for_posts_once_per_root() {
    let mut reader = reader_with(MAX_NODES - 1_000, 900);
    let (tree, nodes) = own(500);
    let walk = read(&mut reader, tree.root(), &nodes, 32, false);
    assert_eq!((walk.texts, walk.end), (texts(1..=500), Some(Ok(()))));

    // Nodes of an unknown type fill the remaining room four times.
    let mut nodes = Nodes::new();
    let mut groups = Vec::new();
    for group in 0..64 {
        let leaves = Vec::from_iter((0..32).map(|leaf| put(&mut nodes, vec![7, group, leaf])));
        groups.push(inner(&mut nodes, &leaves));
    }
    let halves = [&groups[..32], &groups[32..]].map(|half| inner(&mut nodes, half));
    let root = inner(&mut nodes, &halves);
    let walk = read(&mut reader, root, &nodes, 32, false);
    assert_eq!(walk.end, Some(Err(TooLarge)));
}

#[test]
fn superseded_merkle_root_is_still_served_for_a_while() {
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
fn node_reachable_from_merkle_root_is_never_evicted() {
    // Just after 1,024 and 32,768 posts, the last post is promoted through several levels.
    for (count, groups) in [(1_200, 38 + 2 + 1), (33_000, 1_032 + 33 + 1 + 1)] {
        assert_eq!(own(count).1.len(), count as usize + groups);
    }
}

#[test]
fn repeated_merkle_subtree_is_fetched_once() {
    // The tree has more than 32^50 leaves, but only two distinct posts.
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
fn post_repeated_in_tree_is_delivered_only_at_first_occurrence() {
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
fn malformed_or_unknown_merkle_nodes_are_skipped() {
    let mut nodes = Nodes::new();
    let message = put(&mut nodes, numbered(1).to_vec());
    let unusual = [
        vec![],
        vec![7; 40],
        vec![0; 38],
        vec![1; 34],
        vec![1; 1 + 33 * 32],
        vec![1],
    ]
    .map(|entry| put(&mut nodes, entry));
    let root = inner(&mut nodes, &[&unusual[..], &[message]].concat());
    let walk = read(&mut TreeReader::default(), root, &nodes, 32, false);
    assert_eq!((walk.texts, walk.end), (texts(1..=1), Some(Ok(()))));
}

#[test]
fn sync_of_oversized_merkle_tree_is_abandoned() {
    // Each level of the tree adds 31 unvisited branches to the stack.
    let mut reader = TreeReader::default();
    let mut nodes = Nodes::new();
    let mut root = BlogHash([9; 32]);
    for number in 0..MAX_NODES as u32 / 31 + 10 {
        let mut group = [[0; 32]; 32].map(BlogHash);
        for (index, child) in group.iter_mut().enumerate() {
            child.0[..4].copy_from_slice(&number.to_be_bytes());
            child.0[5] = index as u8 + 1;
        }
        group[0] = root;
        root = inner(&mut nodes, &group);
    }
    reader.start(root);
    let mut fetched = 0;
    loop {
        match reader.next() {
            Err(TooLarge) => break,
            visited => assert_eq!(visited, Ok(None)),
        }
        let wanted = reader.next_requests(1);
        for hash in wanted {
            fetched += 1;
            reader.insert(hash, &nodes[&hash]);
        }
    }
    assert!(fetched <= MAX_NODES / 31 + 10, "{fetched}");
    assert!(reader.is_done());
}

#[test]
fn buffer_of_out_of_order_merkle_nodes_is_bounded() {
    // Each level has a large post that is not reached until the traversal unwinds.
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
    let (mut max, mut texts, mut fetched) = (0, 0, BTreeSet::new());
    while !reader.is_done() {
        while let Some((visited, _)) = reader.next().unwrap() {
            texts += usize::from(matches!(visited, Visited::Post(..)));
        }
        for hash in reader.next_requests(32) {
            assert!(fetched.insert(hash), "no node is fetched twice");
            reader.insert(hash, &nodes[&hash]);
        }
        max = max.max(reader.buffered_bytes);
    }
    assert_eq!(texts, 999);
    assert!((8 << 20..10 << 20).contains(&max), "{max}");
}

#[test]
fn tree_changing_during_sync_loses_no_posts() {
    let (mut count, mut reader, mut delivered, mut fetched) =
        (1_000, TreeReader::default(), Vec::new(), 0);
    loop {
        let (tree, mut nodes) = own(count);
        // The publisher's tree changes before each traversal can finish.
        let missing = 1 + count / 40 % 30;
        if count < 2_000 {
            nodes.remove(&BlogHash::of(&numbered(missing * 32)));
            nodes.remove(&BlogHash::of(&numbered(count)));
        }
        let walk = read(&mut reader, tree.root(), &nodes, 32, false);
        delivered.extend(walk.texts);
        fetched += walk.fetched;
        if walk.end.is_some() {
            break;
        }
        count += 40;
    }
    assert!(
        delivered == texts(1..=count),
        "{} of {count} posts",
        delivered.len()
    );
    assert!(fetched < 2_300, "{fetched}");
}
