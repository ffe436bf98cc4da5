//! Tests of eclipse attack detection, in which a bot probes other members when broadcasts stop
//! arriving.

use super::*;

/// Simulates a possible eclipse attack: a bot receives one broadcast per second for 100 s, and then
/// none for 240 s. Returns when it dialled other members, in seconds since the broadcasts stopped.
///
/// `has_missing` sets whether each dialled peer announces broadcasts that the bot lacks. If it is
/// `None`, the peers announce nothing.
fn discovery_times(has_missing: Option<bool>) -> Vec<u64> {
    let mut ann = machine(0, Topology::PeerToPeer, &members(250), 0);
    for index in 1..250 {
        ann.add_contact(secs(0), contact(index, 1), Origin::Member);
    }
    for index in 1..5 {
        ann.handle_link_up(secs(0), LinkId(index), id(index as usize), true, true);
        ann.handle_message(secs(0), LinkId(index), OverlayMessage::Role(Role::Mesh));
    }
    for second in 1..=100 {
        ann.handle_broadcast(secs(second), false);
    }
    let (mut times, mut link) = (Vec::new(), 10);
    while ann.wake_at() <= secs(340) {
        let now = ann.wake_at();
        ann.handle_timeout(now);
        while let Some(action) = ann.poll() {
            match action {
                OverlayAction::Dial { peer, .. } => {
                    link += 1;
                    ann.handle_link_up(now, LinkId(link), peer, true, false);
                    if now > secs(100) {
                        times.push(now.since(secs(100)).as_secs());
                        // Confirmations from neighbours do not count, because they may be
                        // withholding.
                        for _ in 0..9 {
                            ann.handle_backlog_announced(now, LinkId(1), false);
                        }
                        if let Some(has_missing) = has_missing {
                            ann.handle_backlog_announced(now, LinkId(link), has_missing);
                        }
                    }
                    ann.handle_message(now, LinkId(link), OverlayMessage::Contacts(Vec::new()));
                }
                OverlayAction::Close { link, .. } => ann.handle_link_down(now, link),
                _ => {}
            }
        }
    }
    times
}

#[test]
fn probing_for_eclipse_attack_stops_after_five_peers_have_no_new_broadcasts() {
    let all = discovery_times(Some(false));
    assert!(
        all[..5].iter().all(|at| (10..30).contains(at))
            && all.iter().filter(|at| **at < 120).count() < 10,
        "{all:?}"
    );
}

#[test]
fn number_of_unanswered_probes_for_eclipse_attack_is_bounded() {
    let all = discovery_times(None);
    let soon = all.iter().filter(|at| **at < 200).count();
    assert!((40..=70).contains(&soon), "{all:?}");
    assert!(all.len() < 75, "{all:?}");
}
