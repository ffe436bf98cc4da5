//! Somebody's key by the word of a majority: who knows a bot only by what people call it asks its cluster, and each member looks for itself.
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use super::directory::{ClusterId, ClusterMember};
use super::events::{ClusterError, ClusterEvent};
use super::links::LinkPurpose;
use super::message::{ClusterMessage, KeyLookup};
use super::{Cluster, Timer};
use interbot::BotId;
use interbot::LinkId;
use interbot::Now;
use interbot::protocol::link::CloseCode;
use interbot::util::address::source_prefix;

/// How long ballots are taken. All that time: who decides as soon as there seems to be a majority believes the first liar who says how
/// small the cluster is.
const LOOKUP_DURATION: Duration = Duration::from_secs(10);
/// Ballots taken, and inquiries that a member answers, at a time.
pub(super) const MAX_BALLOTS: usize = 256;
const MAX_POLLS: usize = 16;

/// One member's word.
struct Ballot {
    voter: BotId,
    cluster: ClusterId,
    members: u8,
    key: BotId,
}

/// What this bot asked.
pub(super) struct PendingLookup {
    pub(super) password: [u8; 16],
    handle: String,
    /// One for each address: whoever has many keys has one vote, and so have honest members behind one NAT.
    ballots: BTreeMap<IpAddr, Ballot>,
}

/// What another bot asked, until it is answered.
pub(super) struct OpenPoll {
    address: SocketAddr,
    password: [u8; 16],
    /// Whose key is asked for.
    subject: BotId,
}

impl PendingLookup {
    /// The key that more than half of a cluster gives. Of each cluster counts the size that most of its voters say.
    fn tally(&self) -> (Option<BotId>, (usize, usize)) {
        let mut clusters: BTreeMap<ClusterId, Vec<&Ballot>> = BTreeMap::new();
        self.ballots
            .values()
            .for_each(|ballot| clusters.entry(ballot.cluster).or_default().push(ballot));
        let outcome = |ballots: &Vec<&Ballot>| {
            let count_where = |predicate: &dyn Fn(&Ballot) -> bool| {
                ballots.iter().filter(|ballot| predicate(ballot)).count()
            };
            let size = ballots
                .iter()
                .map(|ballot| ballot.members)
                .max_by_key(|size| (count_where(&|ballot| ballot.members == *size), *size));
            let key = ballots
                .iter()
                .map(|ballot| ballot.key)
                .max_by_key(|key| count_where(&|ballot| ballot.key == *key));
            (
                key,
                count_where(&|ballot| Some(ballot.key) == key),
                usize::from(size.unwrap_or(0)),
            )
        };
        let outcomes: Vec<_> = clusters.values().map(outcome).collect();
        let has_majority =
            |(_, votes, members): &&(Option<BotId>, usize, usize)| 2 * votes > *members;
        let best = outcomes.iter().filter(has_majority).chain(&outcomes).next();
        let key = outcomes
            .iter()
            .find(has_majority)
            .and_then(|outcome| outcome.0);
        let is_disputed = outcomes
            .iter()
            .filter(has_majority)
            .any(|outcome| outcome.0 != key);
        (
            key.filter(|_| !is_disputed),
            best.map_or((0, 0), |(_, votes, members)| (*votes, *members)),
        )
    }
}

impl Cluster {
    /// Asks for the key of the bot that people call like this: `ann#70tm60gc`. [`ClusterEvent::Key`] says what came of it.
    ///
    /// # Errors
    /// [`ClusterError::InvalidHandle`], [`ClusterError::Busy`], [`ClusterError::NoController`], [`ClusterError::RateLimited`].
    pub fn look_up_key(&mut self, now: Now, handle: &str) -> Result<(), ClusterError> {
        self.advance_clock(now);
        if self.lookup.is_some() {
            return Err(ClusterError::LookupInProgress);
        }
        let (address, password) = (
            self.address.ok_or(ClusterError::NoController)?,
            self.new_password(),
        );
        let mut lookup = KeyLookup::new(self.own_id, address, password, handle)
            .ok_or(ClusterError::InvalidHandle)?;
        lookup.signature = self.sign("inquiry", &lookup.to_bytes());
        self.send_via_controller(&ClusterMessage::Lookup(lookup))?;
        self.lookup = Some(PendingLookup {
            password,
            handle: handle.into(),
            ballots: BTreeMap::new(),
        });
        self.timers
            .set(Timer::Lookup, Some(self.now.instant + LOOKUP_DURATION));
        self.drive();
        Ok(())
    }

    /// The ballots are in.
    pub(super) fn finish_lookup(&mut self) {
        if let Some(pending) = self.lookup.take() {
            let (key, votes) = pending.tally();
            self.notify(ClusterEvent::KeyLookupFinished {
                handle: pending.handle,
                key,
                votes,
            });
        }
    }

    /// A member of the cluster brings its word.
    pub(super) fn handle_ballot(
        &mut self,
        link: LinkId,
        cluster: ClusterId,
        members: u8,
        key: BotId,
    ) {
        let Some(link_state) = self.links.get(&link) else {
            return;
        };
        let (voter, prefix) = (link_state.peer, source_prefix(link_state.address.ip()));
        if let Some(PendingLookup {
            handle, ballots, ..
        }) = &mut self.lookup
        {
            let matches_handle = key
                .short()
                .strip_prefix("bot1")
                .is_some_and(|digits| handle.ends_with(digits));
            let is_new =
                ballots.len() < MAX_BALLOTS && ballots.values().all(|ballot| ballot.voter != voter);
            if matches_handle && is_new {
                ballots.entry(prefix).or_insert(Ballot {
                    voter,
                    cluster,
                    members,
                    key,
                });
            }
        }
        self.close(link, CloseCode::GoingAway);
    }

    /// A controller gives an inquiry to its members, if it is about one of them.
    pub(super) fn start_poll(&mut self, lookup: &KeyLookup) {
        if self.find_by_handle(&lookup.handle).is_none() {
            return;
        }
        let signature = self.sign("poll", &lookup.poll_bytes());
        self.send_to_members(&ClusterMessage::Poll(lookup.clone(), signature));
        self.join_poll(lookup);
    }

    fn find_by_handle(&self, handle: &str) -> Option<&ClusterMember> {
        self.membership
            .as_ref()?
            .signed
            .directory
            .members
            .iter()
            .find(|member| member.handle() == handle)
    }

    /// Whether its asker signed it.
    pub(super) fn verify_lookup(&self, lookup: &KeyLookup) -> bool {
        self.verify(
            &lookup.requester,
            "inquiry",
            &lookup.to_bytes(),
            &lookup.signature,
        )
    }

    /// The controller hands an inquiry out, or another member shows one that it did. The asker signed where the answers go, so that a
    /// controller that names another place is convicted by its own signature.
    pub(super) fn handle_poll(&mut self, from: &BotId, lookup: KeyLookup, signature: [u8; 64]) {
        let Some(controller) = self.directory().map(|directory| directory.controller) else {
            return;
        };
        if !self.verify(&controller, "poll", &lookup.poll_bytes(), &signature) {
            return;
        }
        if !self.verify_lookup(&lookup) {
            self.convict_controller(&ClusterMessage::Poll(lookup, signature));
        } else if *from == controller {
            self.join_poll(&lookup);
        }
    }

    /// Looks whether the bot that is asked for has the key that the directory says: a link with it proves that.
    fn join_poll(&mut self, lookup: &KeyLookup) {
        let Some(member) = self.find_by_handle(&lookup.handle) else {
            return;
        };
        let (subject, address) = (member.key, member.address);
        if lookup.requester == self.own_id
            || self.polls.len() >= MAX_POLLS
            || self.polls.contains_key(&lookup.requester)
        {
            return;
        }
        self.polls.insert(
            lookup.requester,
            OpenPoll {
                address: lookup.address,
                password: lookup.password,
                subject,
            },
        );
        self.timers.set(
            Timer::Poll(lookup.requester),
            Some(self.now.instant + LOOKUP_DURATION),
        );
        if subject == self.own_id || self.link_with(&subject, LinkPurpose::Member).is_some() {
            self.dial_requesters(subject);
        } else {
            self.dial(subject, address, LinkPurpose::Probe, &[]);
        }
    }

    /// This bot has seen the key: it tells those who asked.
    pub(super) fn dial_requesters(&mut self, key: BotId) {
        let requesters = self.polls.iter().filter(|(_, poll)| poll.subject == key);
        let requesters: Vec<_> = requesters
            .map(|(requester, poll)| (*requester, poll.address, poll.password))
            .collect();
        for (requester, address, password) in requesters {
            self.dial(requester, address, LinkPurpose::Ballot, &password);
        }
    }

    /// A link with somebody who asked is open.
    pub(super) fn send_ballot(&mut self, link: LinkId, requester: BotId) {
        let (Some(OpenPoll { subject, .. }), Some(membership)) =
            (self.polls.remove(&requester), &self.membership)
        else {
            return;
        };
        let directory = &membership.signed.directory;
        let members = u8::try_from(directory.members.len()).unwrap_or(u8::MAX);
        let ballot = ClusterMessage::Ballot {
            cluster: directory.cluster,
            members,
            key: subject,
        };
        self.send(link, &ballot);
    }
}
