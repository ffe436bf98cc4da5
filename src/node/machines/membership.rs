//! The `Node` methods for membership: voting, invitations and recovery if a ledger decides it, and
//! otherwise replacing the fixed member list.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;
use core::fmt;
use core::time::Duration;

use crate::identity::BotId;
use crate::node::start::StartContext;
use crate::node::{Config, Input, Node, RestoreError};
use crate::protocol::membership::{
    Change, Checkpoint, CheckpointPreview, Choice, Departure, Evidence, Health, Invitation,
    InvitationOptions, InviteError, JoinRequest, JoinState, Ledger, Membership, MembershipError,
    ProposalId, SubmissionId, Token,
};
use crate::time::{Instant, Now, UnixMillis};

/// How far the cutoff of a member that leaves lies in the future, in milliseconds. Its latest
/// entries can be dated slightly ahead of its wall clock.
const EXIT_CUTOFF_MARGIN_MS: u64 = 60_000;

/// Starts the membership state machine. Returns `None` if the member list is fixed.
pub(super) fn init(
    config: &mut Config,
    start: &mut StartContext<'_>,
) -> Result<Option<Box<Membership>>, RestoreError> {
    let Some(bootstrap) = config.membership.take() else {
        return Ok(None);
    };
    let items = start.stored.take(Membership::STORAGE_PREFIX);
    let (membership, corrupted) =
        Membership::start(start.now, bootstrap, start.identity, &start.crypto, items)?;
    start.corrupted_keys.extend(corrupted);
    Ok(Some(Box::new(membership)))
}

impl Node {
    /// Returns read access to the membership ledger: members, rules, open proposals and past
    /// decisions.
    ///
    /// Returns `None` if the member list is fixed, or if this bot is an applicant that has not
    /// downloaded the ledger yet.
    #[must_use]
    #[doc(hidden)]
    pub fn ledger(&self) -> Option<&Ledger> {
        self.machines.membership.as_ref()?.ledger()
    }

    /// Reports whether the community can decide anything as of the node's latest input, and what to
    /// do if it cannot. Returns `None` if there is no membership ledger.
    #[must_use]
    #[doc(hidden)]
    pub fn health(&self) -> Option<Health> {
        self.machines
            .membership
            .as_ref()?
            .health(self.now, &self.present_members())
    }

    /// Proposes a change to the members or the rules, and votes yes on it.
    ///
    /// `reason` is one line of at most 256 bytes for the voters. The node keeps sending the
    /// proposal, also after a restart, until
    /// [`SubmissionCommitted`](crate::MembershipEvent::SubmissionCommitted) reports its number or
    /// [`SubmissionFailed`](crate::MembershipEvent::SubmissionFailed) reports an error.
    ///
    /// # Errors
    ///
    /// Returns an error if this bot is not a voter or already has four proposals, if `change` or
    /// `reason` is invalid, or if the change could have no effect.
    ///
    /// # Examples
    ///
    /// ```
    /// # use interbot::crypto::RustCrypto;
    /// # use interbot::{Action, Config, Identity, Instant, Node, Output, UnixMillis};
    /// use interbot::membership::{Change, Genesis, MemberRole, ProposalOutcome, Rules};
    /// # let (ann, bob) = (Identity::from_seed([1; 32]), Identity::from_seed([2; 32]).id());
    /// # let genesis = Genesis::create(Rules::default(), [3; 16], "", &[(&ann, "ann")], &RustCrypto)?;
    /// # let (now, config) = (Instant::ZERO, Config::from_genesis(genesis, UnixMillis(1 << 40)));
    /// # let mut node = Node::new(config, &ann, [4; 32], now);
    ///
    /// let change = Change::SetRole { key: bob, role: MemberRole::Learner, name: "bob".into() };
    /// node.propose(now, change, "Bob runs the karma bot")?;
    /// while let Output::Do(action) = node.poll() {
    ///     if let Action::Persist { id, .. } = action {
    ///         node.handle_persisted(now, id);
    ///     }
    /// }
    ///
    /// // This bot is the only voter, so its own vote decides.
    /// let ledger = node.ledger().expect("membership is decided by vote");
    /// assert_eq!(ledger.decision(1).map(|d| d.outcome), Some(ProposalOutcome::Passed));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(hidden)]
    pub fn propose(
        &mut self,
        now: Instant,
        change: Change,
        reason: &str,
    ) -> Result<SubmissionId, MembershipError> {
        let now = self.begin_input(now, |_| Input::Propose(change.clone(), reason.into()));
        self.run_owner_call(now, |membership, now| {
            membership.propose(now, change, reason)
        })
    }

    /// Returns the id of the open proposal with the number that an owner has typed.
    ///
    /// When the owner votes, repeat the proposal's subject in the confirmation.
    ///
    /// # Errors
    ///
    /// Returns an error if no such proposal is open. After a recovery that discarded blocks, it
    /// also fails if this bot has announced a different proposal under the same number.
    #[doc(hidden)]
    pub fn find_proposal(&self, number: u64) -> Result<ProposalId, MembershipError> {
        self.machines
            .membership
            .as_ref()
            .ok_or(MembershipError::NoLedger)?
            .find_proposal(number)
    }

    /// Returns how much of the voting period of the open proposal with this number remains, as of
    /// the node's latest input. Returns `None` if no such proposal is open.
    ///
    /// The period runs only while a quorum is reachable. Each bot measures it from when it learnt
    /// of the proposal, so a bot that was offline overestimates the remaining time.
    #[must_use]
    #[doc(hidden)]
    pub fn voting_time_left(&self, number: u64) -> Option<Duration> {
        self.machines
            .membership
            .as_ref()?
            .voting_time_left(self.now, number)
    }

    /// Returns this bot's latest vote on an open proposal, even if it is not committed yet.
    pub(crate) fn own_vote(&self, proposal: ProposalId) -> Option<Choice> {
        self.machines.membership.as_ref()?.own_vote(proposal)
    }

    /// Votes on an open proposal. A vote can be changed twice while the proposal is open.
    ///
    /// The result is reported as for [`Node::propose`].
    ///
    /// # Errors
    ///
    /// Returns an error if this bot is not a voter, the proposal is not open, or the vote repeats
    /// the previous one or can no longer be changed.
    #[doc(hidden)]
    pub fn vote(
        &mut self,
        now: Instant,
        proposal: ProposalId,
        choice: Choice,
    ) -> Result<SubmissionId, MembershipError> {
        let now = self.begin_input(now, |_| Input::Vote(proposal, choice));
        self.run_owner_call(now, |membership, now| {
            membership.vote(now, proposal, choice)
        })
    }

    /// Withdraws one of this bot's open proposals. It still counts towards this bot's limit of four
    /// proposals until its voting period ends.
    ///
    /// The result is reported as for [`Node::propose`].
    ///
    /// # Errors
    ///
    /// Returns an error if the proposal is not open, or another member made it.
    #[doc(hidden)]
    pub fn withdraw_proposal(
        &mut self,
        now: Instant,
        proposal: ProposalId,
    ) -> Result<SubmissionId, MembershipError> {
        let now = self.begin_input(now, |_| Input::WithdrawProposal(proposal));
        self.run_owner_call(now, |membership, now| membership.withdraw(now, proposal))
    }

    /// Gives up this bot's vote, so that it remains a member as a learner. This needs a quorum to
    /// be online, but no votes.
    ///
    /// The result is reported as for [`Node::propose`].
    ///
    /// # Errors
    ///
    /// Returns an error if this bot has no vote, or if too few validators would remain.
    #[doc(hidden)]
    pub fn resign(&mut self, now: Instant) -> Result<SubmissionId, MembershipError> {
        let now = self.begin_input(now, |_| Input::Resign);
        self.run_owner_call(now, |membership, now| {
            membership.leave(now, Departure::Resign)
        })
    }

    /// Leaves the community. This needs a quorum to be online, but no votes. The entries that this
    /// bot has written so far stay valid.
    ///
    /// The result is reported as for [`Node::propose`].
    ///
    /// # Errors
    ///
    /// Returns an error if this bot is not a member, or if too few validators would remain.
    #[doc(hidden)]
    pub fn leave(&mut self, now: Instant) -> Result<SubmissionId, MembershipError> {
        let now = self.begin_input(now, |_| Input::Leave);
        let result = self.submit_exit(now);
        self.finish_input(now, result)
    }

    pub(in crate::node) fn submit_exit(
        &mut self,
        now: Instant,
    ) -> Result<SubmissionId, MembershipError> {
        self.with_membership(now, |membership, now| {
            let cutoff = UnixMillis(now.wall.0.saturating_add(EXIT_CUTOFF_MARGIN_MS));
            membership.leave(now, Departure::Exit { cutoff })
        })
    }

    /// Creates a single-use invitation with which one bot can apply for membership.
    ///
    /// When the first bot presents it, this bot proposes that bot's admission and votes yes. If
    /// this bot is a learner, it forwards the request to the voters instead. This bot must be
    /// online until the admission has been proposed.
    ///
    /// An invitation is a secret. Show it only once it is durable, that is, once
    /// [`Node::handle_persisted`] has confirmed every write that was requested up to this call.
    ///
    /// # Errors
    ///
    /// Returns an error if `options` are invalid, or if the invitation would not work: this bot is
    /// client-only or not a member, no quorum is reachable, or the community is full.
    #[doc(hidden)]
    pub fn invite(
        &mut self,
        now: Instant,
        options: &InvitationOptions,
    ) -> Result<Invitation, InviteError> {
        let now = self.begin_input(now, |_| Input::Invite(options.clone()));
        let result = self.create_invitation(now, options);
        // The invitation is a secret, so monitors see only its expiry time.
        let _ = self.finish_input(now, result.as_ref().map(Invitation::expires_at));
        result
    }

    pub(in crate::node) fn create_invitation(
        &mut self,
        now: Instant,
        options: &InvitationOptions,
    ) -> Result<Invitation, InviteError> {
        self.propagate_presence(now);
        let secret = self.random.secret();
        let token = Token::from_bytes(core::array::from_fn(|index| secret[index]));
        let (clocks, is_client_only) = (self.clocks(now), self.is_client_only());
        match &mut self.machines.membership {
            None => Err(InviteError::NotAMember),
            Some(_) if is_client_only => Err(InviteError::ClientOnly),
            Some(membership) => membership.invite(clocks, token, options),
        }
    }

    /// Returns the join requests that learners have forwarded, and that wait for a voter to
    /// [propose](Node::propose) them.
    #[doc(hidden)]
    pub fn join_requests(&self) -> impl Iterator<Item = &JoinRequest> {
        let wall = self.wall_clock.at(self.now);
        self.machines
            .membership
            .iter()
            .flat_map(move |membership| membership.join_requests(wall))
    }

    /// Returns the state of this bot's application for membership, or `None` if it is not applying
    /// or has been admitted.
    ///
    /// [`MembershipEvent::JoinProgress`](crate::MembershipEvent::JoinProgress) reports every
    /// change, including the admission.
    #[must_use]
    #[doc(hidden)]
    pub fn join_state(&self) -> Option<JoinState> {
        self.machines.membership.as_ref()?.join_state()
    }

    /// Returns the stored evidence against members that have signed conflicting consensus messages.
    #[doc(hidden)]
    pub fn evidence(&self) -> impl Iterator<Item = &Evidence> {
        self.machines
            .membership
            .iter()
            .flat_map(|membership| membership.evidence())
    }

    /// Prepares a recovery, which makes `voters` the only voters without a vote, and returns what
    /// it would change. Nothing changes until [`Node::confirm_checkpoint`] is called.
    ///
    /// Use it if the quorum is lost for good, too few owners are active, or the community was taken
    /// over. All other members become learners, and open proposals are cancelled. The community id
    /// and the shared data stay. If `height` is given, all blocks above it are discarded first.
    ///
    /// A recovery affects only the bots whose owners follow it. Send them the preview's checkpoint,
    /// for [`Node::fetch_checkpoint`].
    ///
    /// # Errors
    ///
    /// Returns an error if the ledger has no block at `height`, if `voters` are not 1 to 100
    /// members at that height, or if the ledger already contains this recovery.
    #[doc(hidden)]
    pub fn prepare_recovery(
        &mut self,
        now: Instant,
        voters: impl IntoIterator<Item = BotId>,
        height: Option<u64>,
    ) -> Result<CheckpointPreview, MembershipError> {
        let voters: BTreeSet<BotId> = voters.into_iter().collect();
        let now = self.begin_input(now, |_| Input::PrepareRecovery(voters.clone(), height));
        self.run_owner_call(now, |membership, _| {
            membership.prepare_recovery(voters, height)
        })
    }

    /// Downloads and verifies the ledger that ends at a checkpoint from another owner.
    ///
    /// The node asks all linked members. If none of them has followed the checkpoint, pass the key
    /// and address of a bot that has as `source`. The result is one of the events
    /// [`CheckpointFetched`](crate::MembershipEvent::CheckpointFetched),
    /// [`CheckpointUnavailable`](crate::MembershipEvent::CheckpointUnavailable) and, if the
    /// checkpoint merely lies ahead on the current ledger,
    /// [`CheckpointAdopted`](crate::MembershipEvent::CheckpointAdopted). A new call replaces a
    /// download in progress.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no ledger, or if it already contains the checkpoint.
    #[doc(hidden)]
    pub fn fetch_checkpoint(
        &mut self,
        now: Instant,
        checkpoint: Checkpoint,
        source: Option<(BotId, String)>,
    ) -> Result<(), MembershipError> {
        let now = self.begin_input(now, |_| Input::FetchCheckpoint(checkpoint, source.clone()));
        self.run_owner_call(now, |membership, now| {
            membership.fetch_checkpoint(now, checkpoint, source)
        })
    }

    /// Replaces this bot's ledger with the one that ends at `checkpoint`, after the owner has
    /// accepted the preview from [`Node::prepare_recovery`] or [`Node::fetch_checkpoint`].
    ///
    /// Call this only on the owner's explicit command. Pending proposals and votes of this bot
    /// fail. The owner can follow a different checkpoint later.
    ///
    /// # Errors
    ///
    /// Returns an error if that checkpoint is not the one that was last prepared or fetched, or if
    /// it would undo a removal that happened after its preview. A new preview is then emitted.
    #[doc(hidden)]
    pub fn confirm_checkpoint(
        &mut self,
        now: Instant,
        checkpoint: Checkpoint,
    ) -> Result<(), MembershipError> {
        let now = self.begin_input(now, |_| Input::ConfirmCheckpoint(checkpoint));
        self.run_owner_call(now, |membership, now| {
            membership.confirm_checkpoint(now, checkpoint)
        })
    }

    /// Replaces the fixed member list, and closes the links of peers that are no longer on it.
    ///
    /// The list is not replicated, so call this method on every bot. It has no effect if membership
    /// is decided by a ledger.
    ///
    /// Removing a member voids all its entries in the shared data, including its deletions, so the
    /// values that those hid come back (E-3).
    #[doc(hidden)]
    pub fn set_members(&mut self, now: Instant, members: impl IntoIterator<Item = BotId>) {
        let members: BTreeSet<BotId> = members.into_iter().collect();
        let now = self.begin_input(now, |_| Input::SetMembers(members.clone()));
        if !self.has_ledger() {
            self.replace_members(now, members);
        }
        self.settle(now);
    }

    pub(in crate::node) fn replace_members(&mut self, now: Instant, members: BTreeSet<BotId>) {
        self.members = Arc::new(members);
        self.propagate_members(now);
    }

    /// Passes an owner's request to the membership state machine, and completes the input.
    fn run_owner_call<R: fmt::Debug>(
        &mut self,
        now: Instant,
        request: impl FnOnce(&mut Membership, Now) -> Result<R, MembershipError>,
    ) -> Result<R, MembershipError> {
        let result = self.with_membership(now, request);
        self.finish_input(now, result)
    }

    /// Passes an owner's request to the membership state machine.
    pub(in crate::node) fn with_membership<R>(
        &mut self,
        now: Instant,
        request: impl FnOnce(&mut Membership, Now) -> Result<R, MembershipError>,
    ) -> Result<R, MembershipError> {
        let clocks = self.clocks(now);
        request(
            self.machines
                .membership
                .as_mut()
                .ok_or(MembershipError::NoLedger)?,
            clocks,
        )
    }
}
