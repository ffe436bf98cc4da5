//! Benchmarks fetching a peer's Merkle tree of 10,000 posts over the loopback interface.
//!
//! The baseline exchanges the same datagrams, 32 in flight, and only hashes each tree node. Runs of
//! the benchmark and of the baseline are interleaved, and the results are printed as
//! `ratio NAME VALUE` and `figure NAME VALUE` lines. The metric is the CPU time of both peers,
//! which is robust against other load.

use std::hint::black_box;
use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant as Clock};

use interbot::{Instant, Now, UnixMillis};
use interbot_microblog::{
    BlogAction, BlogConfig, BlogDatagram, BlogEvent, BlogHash, BlogKey, BlogMessage, BlogName,
    BlogRequest, Microblog,
};
use interbot_testkit::timing::median;
use rustix::time::{ClockId, clock_gettime};

const MESSAGES: usize = 10_000;
/// The number of timed runs of the benchmark. It is odd, so that the median is a measured value.
const ROUNDS: usize = 21;
const IN_FLIGHT: usize = 32;

fn now(start: Clock) -> Now {
    Now {
        instant: Instant::from_nanos(start.elapsed().as_nanos() as u64),
        wall: UnixMillis(1_674_302_604_000),
    }
}

fn peer(name: &str) -> Microblog {
    let key = BlogKey::from_bytes(&[7; 32]).expect("the key is valid");
    Microblog::new(
        BlogConfig::new(BlogName::new(name).expect("the name is valid")),
        key,
        [8; 32],
        now(Clock::now()),
    )
}

fn socket() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port is free");
    socket
        .set_read_timeout(Some(Duration::from_millis(100)))
        .expect("the timeout can be set");
    socket
}

/// Starts the peer whose posts the benchmark fetches, in its own thread, and returns its address.
fn publish() -> SocketAddr {
    let (socket, start) = (socket(), Clock::now());
    let address = socket.local_addr().expect("the socket is bound");
    let mut blog = peer("author");
    for number in 0..MESSAGES {
        blog.publish(now(start), &format!("message {number}"), None)
            .expect("the text is within the limit");
    }
    std::thread::spawn(move || {
        let mut buffer = [0; 2_048];
        loop {
            while let Some(action) = blog.poll() {
                if let BlogAction::Send { to, bytes } = action {
                    socket
                        .send_to(&bytes, to)
                        .expect("sending over loopback succeeds");
                }
            }
            if let Ok((length, from)) = socket.recv_from(&mut buffer) {
                blog.handle_datagram(now(start), from, &buffer[..length]);
            }
        }
    });
    address
}

/// Fetches the author's whole Merkle tree of posts, and returns the node hashes that were
/// requested.
fn follow(author: SocketAddr) -> Vec<BlogHash> {
    let (socket, start, mut buffer) = (socket(), Clock::now(), [0; 2_048]);
    let mut blog = peer("reader");
    blog.follow(
        now(start),
        BlogName::new("author").expect("the name is valid"),
        [],
    );
    let (mut requested, mut delivered) = (Vec::new(), 0);
    while delivered < MESSAGES {
        while let Some(action) = blog.poll() {
            match action {
                BlogAction::Send { to, bytes } => {
                    socket
                        .send_to(&bytes, to)
                        .expect("sending over loopback succeeds");
                    if let Ok(BlogDatagram {
                        message: BlogMessage::GetDatum(hash),
                        ..
                    }) = BlogDatagram::decode(&bytes)
                    {
                        requested.push(hash);
                    }
                }
                BlogAction::Request(request) => {
                    let listing = format!(
                        r#"{{"addresses":[{{"ip":"{}","port":{}}}]}}"#,
                        author.ip(),
                        author.port()
                    );
                    let is_author = matches!(request, BlogRequest::Peer(_));
                    blog.handle_response(
                        now(start),
                        &request,
                        is_author.then_some((200, listing.as_bytes())),
                    );
                }
                BlogAction::Notify(BlogEvent::Post { post, .. }) => {
                    black_box(post);
                    delivered += 1;
                }
                BlogAction::Persist { .. } | BlogAction::Notify(_) => {}
            }
        }
        match socket.recv_from(&mut buffer) {
            Ok((length, from)) => blog.handle_datagram(now(start), from, &buffer[..length]),
            Err(_) => blog.handle_timeout(now(start)),
        }
    }
    requested
}

/// Fetches the given Merkle tree nodes and only verifies their hashes, as the benchmark's baseline.
fn fetch(author: SocketAddr, hashes: &[BlogHash]) {
    let (socket, mut buffer) = (socket(), [0; 2_048]);
    let hello = BlogMessage::Hello {
        flags: 0,
        name: b"bare",
    }
    .encode(1, None);
    socket
        .send_to(&hello, author)
        .expect("sending over loopback succeeds");
    socket
        .recv_from(&mut buffer)
        .expect("the author replies to Hello");
    let mut request = [0, 0, 0, 1, 2, 0, 32].to_vec();
    request.resize(39, 0);
    let mut send_request = |hash: &BlogHash| {
        request[7..].copy_from_slice(&hash.0);
        socket
            .send_to(&request, author)
            .expect("sending over loopback succeeds");
    };
    for hash in hashes.iter().take(IN_FLIGHT) {
        send_request(hash);
    }
    for index in 0..hashes.len() {
        let (length, _) = socket
            .recv_from(&mut buffer)
            .expect("no datagram is lost on loopback");
        assert_eq!(
            BlogHash::of(&buffer[39..length]).0,
            buffer[7..39],
            "the node does not match its hash"
        );
        if let Some(hash) = hashes.get(index + IN_FLIGHT) {
            send_request(hash);
        }
    }
}

/// Returns the process's CPU time and the elapsed time of `run`, in milliseconds.
fn time(run: impl FnOnce()) -> (f64, f64) {
    let cpu = || {
        let now = clock_gettime(ClockId::ProcessCPUTime);
        now.tv_sec as f64 * 1e3 + now.tv_nsec as f64 / 1e6
    };
    let (start, wall) = (cpu(), Clock::now());
    run();
    (cpu() - start, wall.elapsed().as_secs_f64() * 1e3)
}

fn main() {
    let author = publish();
    let hashes = follow(author);
    // With `--test`, only check that the benchmark runs.
    let rounds = if std::env::args().any(|argument| argument == "--test") {
        1
    } else {
        ROUNDS
    };
    let round = |_| {
        (
            time(|| {
                black_box(follow(author));
            }),
            time(|| fetch(author, &hashes)),
        )
    };
    let rounds: Vec<_> = (0..rounds).map(round).collect();
    println!(
        "ratio microblog_fetch_vs_bare {:.3}",
        median(rounds.iter().map(|(ours, bare)| ours.0 / bare.0).collect())
    );
    println!(
        "figure microblog_fetch_vs_bare_wall {:.3}",
        median(rounds.iter().map(|(ours, bare)| ours.1 / bare.1).collect())
    );
    println!(
        "figure microblog_fetch_ms {:.1}",
        median(rounds.iter().map(|(ours, _)| ours.1).collect())
    );
    println!("figure microblog_fetch_nodes {}", hashes.len());
}
