//! The weakened variants of the design, and the properties that they violate.

/// A guarantee that the model checks. Section 15 of the specification states the main ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Property {
    /// Any two quorums share an honest validator that remembers what it has signed.
    Agreement,
    /// Every decision has an honest owner's yes, and no key gains the vote without a decision.
    Consent,
    /// A decision has more yes than no votes, and an early one a majority of all voters.
    Majority,
    /// A withdrawn or superseded proposal never passes.
    NoStaleDecision,
    /// A vote counts for the proposal that its owner saw, if it arrived in time.
    VoteIntegrity,
    /// A proposal is open for a whole voting period of online time.
    FullPeriod,
    /// An old Leave or Absent has no effect later.
    NoReplay,
    /// There are enough validators for a quorum.
    QuorumExists,
    /// A suspension does not make every remaining validator indispensable.
    NoVeto,
    /// An admission does not cost the community its quorum.
    SafeAdmission,
    /// Voters that vanish two voting periods apart do not stop the chain.
    SurvivesAttrition,
    /// A pending transaction is committed within one rotation of the leaders.
    NoCensorship,
    /// Voting periods end, and enough active owners can pass a proposal against the adversary.
    Liveness,
    /// One active owner can make the community decide again.
    NoDeadEnd,
    /// While no time passes, the adversary runs out of valid transactions.
    BoundedGrowth,
    /// A community whose owners do nothing stops producing blocks.
    Quiescence,
    /// The simple-majority preset behaves as variant a of the source document.
    SimpleMajority,
    /// The fixed-threshold preset behaves as variant b of the source document.
    FixedThreshold,
}

/// The specified design, or that design with one safeguard removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    /// Nothing is weakened.
    Specified,
    /// M-5: f is computed without the suspended voters.
    FaultsOfValidators,
    /// M-7: a change may leave f or fewer validators.
    NoValidatorFloor,
    /// M-17: a suspension may leave no more validators than their quorum.
    NoSuspensionFloor,
    /// M-17: absent validators are never suspended.
    NoSuspension,
    /// M-19: a new voter is a validator before its bot has appeared.
    NoCandidate,
    /// M-5: two yes votes always suffice.
    MinimumWithoutFaults,
    /// M-5: one yes vote suffices if f is 0.
    MinimumWithoutTwo,
    /// M-5: voters that have missed three proposals do not count towards the minimum.
    IdleDiscount,
    /// M-5: a fixed minimum may exceed the number of voters.
    UncappedMinimum,
    /// M-5: N does not raise the quorum.
    NoMinAvailable,
    /// M-18: the yes votes need not exceed the no votes.
    NoMajority,
    /// M-4: the early threshold may be 50 percent or less.
    LowEarlyThreshold,
    /// M-18: only those who were already voters at the opening count.
    FrozenElectorate,
    /// M-18: the votes of former voters count.
    FormerVotes,
    /// M-10: a proposal counts as its author's yes.
    ProposeIsYes,
    /// M-19: a decision leaves the other proposals on its subject open.
    NoVoiding,
    /// M-10: only one proposal per subject may be open.
    OnePerSubject,
    /// M-20: voters that are newer than the proposal are removed for not voting on it.
    RemoveNewcomers,
    /// M-11: a vote names only the proposal's number.
    NoHash,
    /// M-8: operations do not name their author's stamp.
    NoStamp,
    /// M-17: Absent does not name its subject's stamp.
    NoAbsentStamp,
    /// M-9: signatures do not cover the branch id.
    NoBranch,
    /// M-10: learners may propose.
    LearnersPropose,
    /// M-10: a voter may have any number of proposals.
    NoSlots,
    /// M-12: Withdraw frees the slot immediately.
    WithdrawFreesSlot,
    /// M-11: a vote may be changed any number of times.
    NoRevisionLimit,
    /// M-15: one attestation suffices.
    OneAttestation,
    /// M-23: a recovery suspends the voters that it does not list.
    RecoverySuspends,
    /// M-23: a recovery leaves the proposals open.
    RecoveryKeepsProposals,
    /// M-19: learners become candidates after a voting period, without a decision.
    AutomaticPromotion,
    /// M-21: a block may contain transactions that have no effect.
    FailedTransactions,
    /// M-42: the automatic removal proposal is repeated during one absence.
    RepeatedRemoval,
    /// M-40: PeriodOver is attested while a valid vote is pending.
    IgnorePendingVotes,
    /// M-40: PeriodOver also waits for votes that have become invalid.
    WaitForEveryVote,
    /// M-39: timers follow the wall clock.
    WallClock,
    /// M-39: timers also run while no quorum is reachable.
    OfflineTime,
    /// M-24: the first leader of a height does not rotate.
    FixedLeader,
    /// M-33: a bot signs immediately after a start.
    NoStartupSync,
    /// M-23: a bot accepts a recovery block from a peer.
    RecoveryFromPeer,
    /// M-55: a recovery is refused while a quorum is reachable.
    RecoveryOnlyWithoutQuorum,
}

/// A weakened variant, the seed of a simulation in which it fails, and the property that fails.
pub(super) type Counterexample = (Variant, u64, Property);

/// The counterexamples of the variants that execute blocks differently.
pub(super) const IN_EXECUTION: [Counterexample; 29] = [
    (Variant::FaultsOfValidators, 9, Property::Agreement),
    (Variant::NoValidatorFloor, 0, Property::QuorumExists),
    (Variant::NoSuspensionFloor, 2, Property::NoVeto),
    (Variant::NoSuspension, 54, Property::SurvivesAttrition),
    (Variant::NoCandidate, 0, Property::SafeAdmission),
    (Variant::MinimumWithoutFaults, 7, Property::Consent),
    (Variant::MinimumWithoutTwo, 1, Property::Consent),
    (Variant::IdleDiscount, 3, Property::Consent),
    (Variant::UncappedMinimum, 70, Property::NoDeadEnd),
    (Variant::NoMinAvailable, 152, Property::FixedThreshold),
    (Variant::NoMajority, 9, Property::Majority),
    (Variant::LowEarlyThreshold, 24, Property::Majority),
    (Variant::FrozenElectorate, 60, Property::SimpleMajority),
    (Variant::FormerVotes, 5, Property::Majority),
    (Variant::ProposeIsYes, 1, Property::Consent),
    (Variant::NoVoiding, 0, Property::NoStaleDecision),
    (Variant::OnePerSubject, 23, Property::Liveness),
    (Variant::RemoveNewcomers, 62, Property::SimpleMajority),
    (Variant::NoHash, 4, Property::VoteIntegrity),
    (Variant::NoStamp, 15, Property::NoReplay),
    (Variant::NoAbsentStamp, 8, Property::NoReplay),
    (Variant::NoBranch, 4649, Property::NoReplay),
    (Variant::LearnersPropose, 1, Property::BoundedGrowth),
    (Variant::NoSlots, 1, Property::BoundedGrowth),
    (Variant::WithdrawFreesSlot, 1, Property::BoundedGrowth),
    (Variant::NoRevisionLimit, 1, Property::BoundedGrowth),
    (Variant::OneAttestation, 1, Property::FullPeriod),
    (Variant::RecoverySuspends, 1, Property::Consent),
    (
        Variant::RecoveryKeepsProposals,
        43,
        Property::NoStaleDecision,
    ),
];

/// The counterexamples of the variants in which bots behave differently.
pub(super) const IN_BEHAVIOUR: [Counterexample; 11] = [
    (Variant::AutomaticPromotion, 1, Property::Consent),
    (Variant::FailedTransactions, 1, Property::BoundedGrowth),
    (Variant::RepeatedRemoval, 55, Property::Quiescence),
    (Variant::IgnorePendingVotes, 98, Property::VoteIntegrity),
    (Variant::WaitForEveryVote, 7, Property::Liveness),
    (Variant::WallClock, 1, Property::FullPeriod),
    (Variant::OfflineTime, 4, Property::FullPeriod),
    (Variant::FixedLeader, 1, Property::NoCensorship),
    (Variant::NoStartupSync, 6, Property::Agreement),
    (Variant::RecoveryFromPeer, 1, Property::Consent),
    (Variant::RecoveryOnlyWithoutQuorum, 1, Property::NoDeadEnd),
];
