//! Somebody's key by the word of a majority: who knows a bot only by what people call it asks its cluster, and each member looks for itself.
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use super::directory::{ClusterId, ClusterMember};
use super::events::{ClusterError, ClusterEvent};
use super::links::LinkErrand;
use super::message::{ClusterMessage, Inquiry};
use super::{Cluster, Timer};
use interbot::BotId;
use interbot::LinkId;
use interbot::Now;
use interbot::protocol::link::Code;
use interbot::util::address::owner;

/// How long ballots are taken. All that time: who decides as soon as there seems to be a majority believes the first liar who says how
/// small the cluster is.
const POLL: Duration = Duration::from_secs(10);
/// Ballots taken, and inquiries that a member answers, at a time.
pub(super) const MAX_BALLOTS: usize = 256;
const MAX_POLLS: usize = 16;

/// One member's word.
struct KeyVote {
    voter: BotId,
    cluster: ClusterId,
    members: u8,
    key: BotId,
}

/// What this bot asked.
pub(super) struct KeySearch {
    pub(super) password: [u8; 16],
    handle: String,
    /// One for each address: whoever has many keys has one vote, and so have honest members behind one NAT.
    words: BTreeMap<IpAddr, KeyVote>,
}

/// What another bot asked, until it is answered.
pub(super) struct OpenPoll {
    address: SocketAddr,
    password: [u8; 16],
    /// Whose key is asked for.
    of: BotId,
}

impl KeySearch {
    /// The key that more than half of a cluster gives. Of each cluster counts the size that most of its voters say.
    fn count(&self) -> (Option<BotId>, (usize, usize)) {
        let mut clusters: BTreeMap<ClusterId, Vec<&KeyVote>> = BTreeMap::new();
        self.words
            .values()
            .for_each(|word| clusters.entry(word.cluster).or_default().push(word));
        let outcome = |words: &Vec<&KeyVote>| {
            let with = |is: &dyn Fn(&KeyVote) -> bool| words.iter().filter(|word| is(word)).count();
            let size = words
                .iter()
                .map(|word| word.members)
                .max_by_key(|size| (with(&|word| word.members == *size), *size));
            let key = words
                .iter()
                .map(|word| word.key)
                .max_by_key(|key| with(&|word| word.key == *key));
            (
                key,
                with(&|word| Some(word.key) == key),
                usize::from(size.unwrap_or(0)),
            )
        };
        let outcomes: Vec<_> = clusters.values().map(outcome).collect();
        let is_won = |(_, votes, members): &&(Option<BotId>, usize, usize)| 2 * votes > *members;
        let best = outcomes.iter().filter(is_won).chain(&outcomes).next();
        let key = outcomes.iter().find(is_won).and_then(|outcome| outcome.0);
        let is_disputed = outcomes
            .iter()
            .filter(is_won)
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
    /// [`ClusterError::BadHandle`], [`ClusterError::Busy`], [`ClusterError::NoController`], [`ClusterError::TooFast`].
    pub fn ask_key(&mut self, now: Now, handle: &str) -> Result<(), ClusterError> {
        self.tell_time(now);
        if self.question.is_some() {
            return Err(ClusterError::Busy);
        }
        let (address, password) = (
            self.address.ok_or(ClusterError::NoController)?,
            self.password(),
        );
        let mut inquiry =
            Inquiry::new(self.own, address, password, handle).ok_or(ClusterError::BadHandle)?;
        inquiry.signature = self.sign("inquiry", &inquiry.to_bytes());
        self.send_note(&ClusterMessage::Inquiry(inquiry))?;
        self.question = Some(KeySearch {
            password,
            handle: handle.into(),
            words: BTreeMap::new(),
        });
        self.timers
            .set(Timer::Question, Some(self.now.instant + POLL));
        self.settle();
        Ok(())
    }

    /// The ballots are in.
    pub(super) fn count(&mut self) {
        if let Some(question) = self.question.take() {
            let (key, votes) = question.count();
            self.notify(ClusterEvent::Key {
                handle: question.handle,
                key,
                votes,
            });
        }
    }

    /// A member of the cluster brings its word.
    pub(super) fn take_ballot(
        &mut self,
        link: LinkId,
        cluster: ClusterId,
        members: u8,
        key: BotId,
    ) {
        let Some(bond) = self.links.get(&link) else {
            return;
        };
        let (voter, address) = (bond.peer, owner(bond.address.ip()));
        if let Some(KeySearch { handle, words, .. }) = &mut self.question {
            let is_meant = key
                .short()
                .strip_prefix("bot1")
                .is_some_and(|digits| handle.ends_with(digits));
            let is_new =
                words.len() < MAX_BALLOTS && words.values().all(|word| word.voter != voter);
            if is_meant && is_new {
                words.entry(address).or_insert(KeyVote {
                    voter,
                    cluster,
                    members,
                    key,
                });
            }
        }
        self.close(link, Code::GoingAway);
    }

    /// A controller gives an inquiry to its members, if it is about one of them.
    pub(super) fn hand_out(&mut self, inquiry: &Inquiry) {
        if self.find(&inquiry.handle).is_none() {
            return;
        }
        let signature = self.sign("poll", &inquiry.handed_out());
        self.tell_members(&ClusterMessage::Poll(inquiry.clone(), signature));
        self.answer(inquiry);
    }

    fn find(&self, handle: &str) -> Option<&ClusterMember> {
        self.seat
            .as_ref()?
            .list
            .directory
            .members
            .iter()
            .find(|member| member.handle() == handle)
    }

    /// Whether its asker signed it.
    pub(super) fn is_genuine(&self, inquiry: &Inquiry) -> bool {
        self.is_signed(
            &inquiry.asker,
            "inquiry",
            &inquiry.to_bytes(),
            &inquiry.signature,
        )
    }

    /// The controller hands an inquiry out, or another member shows one that it did. The asker signed where the answers go, so that a
    /// controller that names another place is convicted by its own signature.
    pub(super) fn take_poll(&mut self, from: &BotId, inquiry: Inquiry, signature: [u8; 64]) {
        let Some(controller) = self.directory().map(|directory| directory.controller) else {
            return;
        };
        if !self.is_signed(&controller, "poll", &inquiry.handed_out(), &signature) {
            return;
        }
        if !self.is_genuine(&inquiry) {
            self.convict(&ClusterMessage::Poll(inquiry, signature));
        } else if *from == controller {
            self.answer(&inquiry);
        }
    }

    /// Looks whether the bot that is asked for has the key that the directory says: a link with it proves that.
    fn answer(&mut self, inquiry: &Inquiry) {
        let Some(member) = self.find(&inquiry.handle) else {
            return;
        };
        let (of, address) = (member.key, member.address);
        if inquiry.asker == self.own
            || self.polls.len() >= MAX_POLLS
            || self.polls.contains_key(&inquiry.asker)
        {
            return;
        }
        self.polls.insert(
            inquiry.asker,
            OpenPoll {
                address: inquiry.address,
                password: inquiry.password,
                of,
            },
        );
        self.timers
            .set(Timer::Poll(inquiry.asker), Some(self.now.instant + POLL));
        if of == self.own || self.link_with(&of, LinkErrand::Member).is_some() {
            self.vote_for(of);
        } else {
            self.dial(of, address, LinkErrand::Probe, &[]);
        }
    }

    /// This bot has seen the key: it tells those who asked.
    pub(super) fn vote_for(&mut self, key: BotId) {
        let asked = self.polls.iter().filter(|(_, poll)| poll.of == key);
        let asked: Vec<_> = asked
            .map(|(asker, poll)| (*asker, poll.address, poll.password))
            .collect();
        for (asker, address, password) in asked {
            self.dial(asker, address, LinkErrand::Ballot, &password);
        }
    }

    /// A link with somebody who asked is open.
    pub(super) fn cast(&mut self, link: LinkId, asker: BotId) {
        let (Some(OpenPoll { of, .. }), Some(seat)) = (self.polls.remove(&asker), &self.seat)
        else {
            return;
        };
        let directory = &seat.list.directory;
        let members = u8::try_from(directory.members.len()).unwrap_or(u8::MAX);
        let ballot = ClusterMessage::Ballot {
            cluster: directory.cluster,
            members,
            key: of,
        };
        self.send(link, &ballot);
    }
}
