//! Lookup of a bot's public key by a majority vote of its cluster (G-24 to G-26).
//!
//! A bot that knows only the handle of another bot broadcasts a lookup. Each member of the
//! subject's cluster verifies the subject's key independently, and sends a ballot directly to the
//! requester.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use interbot::link::CloseCode;
use interbot::macros::debug;
use interbot::{BotId, LinkId, Now};

use super::directory::{ClusterId, ClusterMember};
use super::events::{ClusterError, ClusterEvent};
use super::links::LinkPurpose;
use super::message::{ClusterMessage, KeyLookup};
use super::{Cluster, Timer};

/// How long the requester of a public key lookup collects votes. It never decides early: voters
/// report their own cluster's size, so a Byzantine voter could fake a quick majority by claiming a
/// tiny cluster.
const LOOKUP_DURATION: Duration = Duration::from_secs(10);
/// Maximum number of ballots that the requester collects in one public key lookup.
pub(super) const MAX_BALLOTS: usize = 256;
/// Minimum number of ballots that confirm a key, whatever size the voters claim for their cluster
/// (G-26).
pub const MIN_BALLOTS: usize = 3;
/// Maximum number of public key lookups in which a member votes at the same time.
const MAX_POLLS: usize = 16;

/// One member's vote in a key lookup, confirming the public key of the bot that is being looked up.
struct Ballot {
    voter: BotId,
    source: IpAddr,
    cluster: ClusterId,
    members: u8,
    key: BotId,
}

/// The state of a public key lookup that this bot has started, with the ballots received so far.
pub(super) struct PendingLookup {
    pub(super) password: [u8; 16],
    handle: String,
    /// Each source prefix gets one ballot to limit Sybil attacks, even if several honest members
    /// share a NAT.
    ballots: Vec<Ballot>,
}

/// A public key lookup that another bot requested, and in which this bot has not sent its vote yet.
pub(super) struct OpenPoll {
    address: SocketAddr,
    password: [u8; 16],
    /// The member whose key is being looked up.
    subject: BotId,
}

/// The tally of the ballots that one cluster's members sent in a public key lookup.
struct ClusterTally {
    /// The candidate public key that got the most votes in the key lookup.
    key: BotId,
    /// The number of ballots that confirmed the winning public key.
    votes: usize,
    /// The size of the voting cluster. Each voter reports it, and the most frequently reported
    /// value is used, or the larger one in a tie.
    size: usize,
}

impl ClusterTally {
    /// Tallies the votes that one cluster's members sent in a public key lookup. Returns `None` if
    /// there are no votes.
    fn new(ballots: &[&Ballot]) -> Option<Self> {
        let reports_of = |size: u8| {
            ballots
                .iter()
                .filter(|ballot| ballot.members == size)
                .count()
        };
        let sizes = ballots.iter().map(|ballot| ballot.members);
        let size = sizes.max_by_key(|size| (reports_of(*size), *size))?;

        let votes_for = |key: BotId| ballots.iter().filter(|ballot| ballot.key == key).count();
        let key = ballots
            .iter()
            .map(|ballot| ballot.key)
            .max_by_key(|key| votes_for(*key))?;

        Some(Self {
            key,
            votes: votes_for(key),
            size: size.into(),
        })
    }

    fn has_majority(&self) -> bool {
        self.votes >= MIN_BALLOTS && 2 * self.votes > self.size
    }
}

impl PendingLookup {
    /// Tallies the votes of a public key lookup. Returns the winning key, its number of votes, and
    /// the size of the cluster that voted. The key is `None` if no cluster reached a majority, or
    /// if two clusters confirmed different keys.
    fn tally(&self) -> (Option<BotId>, (usize, usize)) {
        let mut clusters: BTreeMap<ClusterId, Vec<&Ballot>> = BTreeMap::new();
        for ballot in &self.ballots {
            clusters.entry(ballot.cluster).or_default().push(ballot);
        }
        let tallies: Vec<_> = clusters
            .values()
            .filter_map(|ballots| ClusterTally::new(ballots))
            .collect();

        let mut majorities = tallies.iter().filter(|tally| tally.has_majority());
        let Some(winner) = majorities.next() else {
            let counts = tallies.iter().map(|tally| (tally.votes, tally.size)).max();
            return (None, counts.unwrap_or_default());
        };
        // G-26: the lookup fails if two clusters confirm different keys.
        let is_undisputed = majorities.all(|other| other.key == winner.key);
        (
            is_undisputed.then_some(winner.key),
            (winner.votes, winner.size),
        )
    }
}

impl Cluster {
    /// Looks up the key of the bot with this handle, such as `ann#70tm60gc`.
    ///
    /// The result is reported after ten seconds as [`ClusterEvent::KeyLookupFinished`].
    ///
    /// # Errors
    ///
    /// - [`ClusterError::InvalidHandle`] if `handle` is malformed.
    /// - [`ClusterError::LookupInProgress`] if an earlier lookup has not finished.
    /// - [`ClusterError::NoController`] if this bot has no link to a controller.
    /// - [`ClusterError::RateLimited`] if this bot sends too much via its controller.
    pub fn look_up_key(&mut self, now: Now, handle: &str) -> Result<(), ClusterError> {
        self.advance_clock(now);
        if self.lookup.is_some() {
            return Err(ClusterError::LookupInProgress);
        }

        let address = self.address.ok_or(ClusterError::NoController)?;
        let password = self.new_password();
        let mut lookup = KeyLookup::new(self.own_id, address, password, handle)
            .ok_or(ClusterError::InvalidHandle)?;
        lookup.signature = self.sign("lookup", &lookup.to_bytes());
        self.send_via_controller(&ClusterMessage::Lookup(lookup))?;

        self.lookup = Some(PendingLookup {
            password,
            handle: handle.into(),
            ballots: Vec::new(),
        });
        self.timers
            .set(Timer::Lookup, Some(self.now.instant + LOOKUP_DURATION));
        self.drive();
        Ok(())
    }

    /// Ends this bot's public key lookup: tallies the ballots and emits the result.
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

    /// Records a vote in this bot's public key lookup, and closes the voter's link. Ignores the
    /// vote if its key does not match the requested bot handle, or if the voter has already voted.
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
        let voter = link_state.peer;
        let source = link_state.address.ip();

        let counts = self.lookup.as_ref().is_some_and(|lookup| {
            let PendingLookup {
                handle, ballots, ..
            } = lookup;
            let matches_handle = key
                .short()
                .strip_prefix("bot1")
                .is_some_and(|digits| handle.ends_with(digits));
            // G-26: only the first ballot from a source prefix counts.
            let is_repeated = |ballot: &Ballot| {
                ballot.voter == voter || self.shares_prefix(ballot.source, source)
            };
            matches_handle && ballots.len() < MAX_BALLOTS && !ballots.iter().any(is_repeated)
        });

        if counts && let Some(lookup) = &mut self.lookup {
            lookup.ballots.push(Ballot {
                voter,
                source,
                cluster,
                members,
                key,
            });
        } else {
            debug!(%voter, "dropping BALLOT that is repeated, surplus or for another handle");
        }

        self.close(link, CloseCode::GoingAway);
    }

    /// If the bot whose public key is being looked up is in this cluster, asks all members to vote
    /// on what that key is (POLL).
    pub(super) fn start_poll(&mut self, lookup: &KeyLookup) {
        if self.find_by_handle(&lookup.handle).is_none() {
            return;
        }
        let signature = self.sign("poll", &lookup.poll_bytes());
        self.send_to_members(&ClusterMessage::Poll(lookup.clone(), signature));
        self.join_poll(lookup);
    }

    fn find_by_handle(&self, handle: &str) -> Option<&ClusterMember> {
        self.directory()?
            .members
            .iter()
            .find(|member| member.handle() == handle)
    }

    /// Returns `true` if the requester's signature on a key lookup request is valid.
    pub(super) fn verify_lookup(&self, lookup: &KeyLookup) -> bool {
        self.verify(
            &lookup.requester,
            "lookup",
            &lookup.to_bytes(),
            &lookup.signature,
        )
    }

    /// Handles a request to vote in a public key lookup (POLL). It comes from the cluster's
    /// controller, or from a member that forwards it as proof that the controller altered the
    /// lookup.
    ///
    /// The requester signs the address to which votes are sent. If a controller alters that
    /// address, its own signature on the POLL proves that it misbehaved (G-17).
    pub(super) fn handle_poll(&mut self, from: &BotId, lookup: KeyLookup, signature: [u8; 64]) {
        let Some(controller) = self.directory().map(|directory| directory.controller) else {
            return;
        };
        if !self.verify(&controller, "poll", &lookup.poll_bytes(), &signature) {
            debug!(%from, "dropping POLL that the controller did not sign");
            return;
        }

        if !self.verify_lookup(&lookup) {
            self.convict_controller(&ClusterMessage::Poll(lookup, signature));
        } else if *from == controller {
            self.join_poll(&lookup);
        }
    }

    /// Prepares this bot's vote in a public key lookup, by authenticating the looked-up member in a
    /// handshake. An already open link to that member makes the handshake unnecessary (G-25).
    fn join_poll(&mut self, lookup: &KeyLookup) {
        let Some(member) = self.find_by_handle(&lookup.handle) else {
            return;
        };
        let subject = member.key;
        let address = member.address;
        if lookup.requester == self.own_id
            || self.polls.len() >= MAX_POLLS
            || self.polls.contains_key(&lookup.requester)
        {
            debug!(requester = %lookup.requester, "skipping poll that is own, repeated or surplus");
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

    /// After this bot has verified a member's public key `key`, dials every bot that requested a
    /// lookup of that key, to deliver a vote that confirms it.
    pub(super) fn dial_requesters(&mut self, key: BotId) {
        let requesters = self.polls.iter().filter(|(_, poll)| poll.subject == key);
        let requesters: Vec<_> = requesters
            .map(|(requester, poll)| (*requester, poll.address, poll.password))
            .collect();
        for (requester, address, password) in requesters {
            self.dial(requester, address, LinkPurpose::Ballot, &password);
        }
    }

    /// Sends this bot's ballot on a newly opened link to the requester of a key lookup.
    pub(super) fn send_ballot(&mut self, link: LinkId, requester: BotId) {
        let Some(OpenPoll { subject, .. }) = self.polls.remove(&requester) else {
            return;
        };
        let Some(membership) = &self.membership else {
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
        self.close(link, CloseCode::GoingAway);
    }
}
