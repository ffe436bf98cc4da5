//! The relay introduces newcomers to clusters. It certifies nothing and decides nothing: one that lies can refuse, and no more.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use super::directory::ClusterMember;
use super::links::LinkErrand;
use super::message::{ClusterMessage, MAX_NAMED, Newcomer};
use super::{Cluster, Timer};
use interbot::BotId;
use interbot::LinkId;
use interbot::protocol::link::Code;

/// How long a relay waits for clusters that do not answer.
const PATIENCE: Duration = Duration::from_secs(2);

/// A newcomer for whom clusters were asked.
pub(super) struct JoinCase {
    link: LinkId,
    newcomer: ClusterMember,
    /// Controllers that did not answer yet.
    asked: BTreeSet<LinkId>,
    /// One of the offers, each as likely as the others, and how many there were.
    offer: Option<(BotId, Vec<ClusterMember>)>,
    offers: u64,
}

impl Cluster {
    /// A newcomer wants to join: every controller is asked.
    pub(super) fn take_join(&mut self, link: LinkId, port: u16, name: String, nonce: [u8; 16]) {
        let Some(bond) = self
            .links
            .get(&link)
            .filter(|bond| !self.cases.contains_key(&bond.peer))
        else {
            return;
        };
        let (key, address) = (
            bond.peer,
            SocketAddr::new(bond.address.ip().to_canonical(), port),
        );
        let newcomer = ClusterMember { key, address, name };
        let asked: BTreeSet<LinkId> = self
            .links_of(LinkErrand::Controller)
            .into_iter()
            .map(|(link, _)| link)
            .collect();
        let room = ClusterMessage::Room(Newcomer {
            entry: newcomer.clone(),
            nonce,
        })
        .encode();
        asked
            .iter()
            .for_each(|controller| self.send_bytes(*controller, room.clone()));
        self.cases.insert(
            key,
            JoinCase {
                link,
                newcomer,
                asked,
                offer: None,
                offers: 0,
            },
        );
        self.timers
            .set(Timer::Case(key), Some(self.now.instant + PATIENCE));
        self.decide(key, false);
    }

    /// A controller answers.
    pub(super) fn take_offer(
        &mut self,
        from: LinkId,
        controller: BotId,
        key: BotId,
        entrances: Vec<ClusterMember>,
    ) {
        let Some(case) = self
            .cases
            .get_mut(&key)
            .filter(|case| case.asked.contains(&from))
        else {
            return;
        };
        case.asked.remove(&from);
        if !entrances.is_empty() {
            case.offers += 1;
            if self.random.below(case.offers) == 0 {
                case.offer = Some((controller, entrances));
            }
        }
        self.decide(key, false);
    }

    /// Tells a newcomer where to go, once all have answered or the time is over.
    pub(super) fn decide(&mut self, key: BotId, is_late: bool) {
        if !self
            .cases
            .get(&key)
            .is_some_and(|case| is_late || case.asked.is_empty())
        {
            return;
        }
        let Some(JoinCase {
            link,
            newcomer,
            offer,
            ..
        }) = self.cases.remove(&key)
        else {
            return;
        };
        self.timers.set(Timer::Case(key), None);
        let (controller, entrances) = offer.unwrap_or((self.own, Vec::new()));
        self.send(
            link,
            &ClusterMessage::Entry {
                newcomer,
                controller,
                entrances,
            },
        );
        self.close(link, Code::GoingAway);
    }

    /// Some of the controllers that a relay or a controller knows, but not this one.
    pub(super) fn name_controllers(&mut self, to: LinkId) {
        let known = self
            .links
            .iter()
            .filter(|(link, bond)| **link != to && bond.is_open);
        let known = known.filter(|(_, bond)| bond.errand == LinkErrand::Controller);
        let named = |(key, address): (BotId, SocketAddr)| ClusterMember {
            key,
            address,
            name: String::new(),
        };
        let mut known: Vec<_> = known
            .map(|(_, bond)| named((bond.peer, bond.address)))
            .collect();
        self.random.thin(&mut known, MAX_NAMED);
        self.send(to, &ClusterMessage::Controllers(known));
    }
}
