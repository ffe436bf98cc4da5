//! Live messages that stay away.

use super::*;

/// Hears something every second for 100 s and nothing after that; each member that it visits then answers, and says whether there
/// are news. When it visited somebody in the 240 s after that.
fn visits(has_news: Option<bool>) -> Vec<u64> {
    let mut ann = machine(0, Topology::PeerToPeer, &members(250), 0);
    (1..250).for_each(|at| ann.learn(secs(0), contact(at, 1)));
    for at in 1..5 {
        ann.handle_link_up(secs(0), LinkId(at), id(at as usize), true, true);
        ann.handle_message(secs(0), LinkId(at), NeighbourMessage::Role(Role::Near));
    }
    (1..=100).for_each(|at| ann.note_live(secs(at), false));
    let (mut visits, mut link) = (Vec::new(), 10);
    while ann.wake_at() <= secs(340) {
        let now = ann.wake_at();
        ann.handle_tick(now);
        while let Some(action) = ann.poll() {
            match action {
                NeighbourAction::Dial { peer, .. } => {
                    link += 1;
                    ann.handle_link_up(now, LinkId(link), peer, true, false);
                    if now > secs(100) {
                        visits.push(now.since(secs(100)).as_secs());
                        // What neighbours say, who may keep things back, does not count.
                        (0..9).for_each(|_| ann.handle_compared(now, LinkId(1), false));
                        has_news
                            .into_iter()
                            .for_each(|has| ann.handle_compared(now, LinkId(link), has));
                    }
                    ann.handle_message(now, LinkId(link), NeighbourMessage::Contacts(Vec::new()));
                }
                NeighbourAction::Close { link, .. } => ann.handle_link_down(now, link),
                _ => {}
            }
        }
    }
    visits
}

#[test]
fn when_live_messages_stay_away_others_are_asked_until_five_have_nothing_new() {
    let all = visits(Some(false));
    assert!(
        all[..5].iter().all(|at| (10..30).contains(at))
            && all.iter().filter(|at| **at < 120).count() < 10,
        "{all:?}"
    );
}

#[test]
fn who_hears_nothing_from_those_it_asks_goes_on_asking_but_not_for_ever() {
    let all = visits(None);
    let soon = all.iter().filter(|at| **at < 200).count();
    assert!((40..=70).contains(&soon), "{all:?}");
    assert!(all.len() < 75, "{all:?}");
}
