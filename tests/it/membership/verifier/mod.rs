//! A second implementation of `src/manual/membership.md`, which shares no code with the library
//! and sees only the files in `tests/vectors`.
//!
//! It shows that the specification suffices to pass the vectors. Its switches, each a plausible
//! [`Misreading`] of the specification, show that the vectors would expose a wrong implementation.

mod consensus;
mod encoding;
mod ledger;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use interbot_testkit::vectors::{array, committed, hex, unhex};
use serde_json::{Value, json};

use consensus::Voter;
use encoding::{Reader, check_message, decode_text};
use ledger::{State, thresholds, verify_proof};

static MESSAGES: LazyLock<Value> = LazyLock::new(|| committed("membership-messages.json"));
static LEDGERS: LazyLock<Value> = LazyLock::new(|| committed("membership-ledgers.json"));
static PROOFS: LazyLock<Value> = LazyLock::new(|| committed("membership-proofs.json"));
static CONSENSUS: LazyLock<Value> = LazyLock::new(|| committed("membership-consensus.json"));

/// Runs a group of vectors. The error is the name of the first one that fails.
type Check = fn(Reading) -> Result<(), String>;

/// Declares the misreadings, grouped by the check that must catch them.
macro_rules! misreadings {
    ($($check:ident: $($name:ident),+;)+) => {
        /// A mistake that an implementer could make. The name states the mistaken belief.
        #[derive(Clone, Copy, Debug, PartialEq)]
        enum Misreading { $($($name),+),+ }

        const CHECKS: &[(Check, &[Misreading])] = &[$(($check, &[$(Misreading::$name),+])),+];
    };
}

misreadings! {
    check_messages: AnyCborEncoding, BatchLimitPerString;
    check_text_forms: ColourDigitsKept, BackgroundWithoutForeground, OriginalBech32Checksum,
        PaddingIgnored;
    check_thresholds: QuorumIsTwoFPlusOne, AvailabilityNotCapped;
    check_geneses: LabelWithoutZeroByte, TrailingBytesIgnored, AnyNonZeroFlagIsTrue, MapsInAnyOrder,
        TextLimitInCharacters, OnlyAsciiControlsForbidden, EarlyThresholdMayBeHalf,
        FounderSignaturesOptional, GenesisIdIsCommunityId;
    check_ledgers: MapKeysMayRepeat, MixedOrderKeysAccepted, AtLeastQuorum,
        VotesOmitValidRound, ConsensusSignsBranchId, OperationsSignCommunityId,
        CertifiedByNewVoters, AttestedByParentVoters, ParentHeightUnchecked,
        SizeLimitExcludesParent, EmptyBlocksAllowed, InvalidTransactionsSkipped,
        CandidatesOutsideVoterLimit, StampsCountPerMember,
        ProposingKeepsStamp, ProposingIsVoting, HashOfSignedOperation, ProposalHashUnchecked,
        VoidProposalsFreeSlots, CandidatesVote, RevisionsAreConsecutive,
        AnyoneMayWithdraw, WithdrawDeletes,
        SubjectDoesNotCount, FormerVotersCount, RemovalDeletesVotes,
        OnlyYesVotesTally, EarlyThresholdRoundsDown,
        EarlyThresholdIsStrict, NoEarlyThresholdAtPeriodOver, TiesPass, NoMinimumOfYesVotes,
        VoidProposalsAreTallied, IneffectiveDecisionVoidsNothing, AmendVoidsOnlyAmendments,
        NewCutoffMovesRemovalHeight, EmptyNameReplaces, AdmissionSkipsCandidacy, NewVotersMustVote,
        NonVoterRuleAfterAmendment, NonVotersRemovedOneByOne, NonVoterCutoffOverridesDecision,
        RenameVoidsProposals, RenameSetsStatus, LeaveVoidsNothing, NonVoterRemovalVoidsNothing,
        RecoveryMayBeCertified, RecoveryKeepsProposals, RecoveryPromotesFirst,
        RecoveryRestampsEveryone, BranchIdNeverChanges, VersionMayFall, LaterBlocksExecuted;
    check_proofs: ProofNamesItsCommunity, RecoveryNeedsNoCheckpoint, CheckpointNeedNotBeIncluded;
    check_items: PolkaIdCoversSignatures, ValidRoundMayEqualRound, RecoveryMayBeProposed,
        OperationIdCoversItem, AttestationIdCoversSignature;
    check_traces: LeaderByParentHeight, VotesStartTheHeight, TimeoutsDoNotGrow, FutureRoundsStored,
        OneProposalPerRound, SecondVotesStored, PolkaObeysVoteLimit, SkipAtFPlusOne,
        SkipCountsVotes, SkipOnlyOnPrevotes, LockEndsWithRound, LocksAreFinal, AnyPolkaUnlocks,
        ValidRoundTakenOnTrust, LeaderProposesLockedValue, NilPolkaWaitsForTimer,
        CommitOnlyInCurrentRound, NilPrecommitUnlocksAtRestart;
}

/// A reading of the specification: the correct one, or one with a single mistake.
#[derive(Clone, Copy)]
struct Reading(Option<Misreading>);

impl Reading {
    const CORRECT: Self = Self(None);

    fn has(self, misreading: Misreading) -> bool {
        self.0 == Some(misreading)
    }
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

/// Returns `true` if the specification allows `bytes` as a membership message.
pub(super) fn is_valid_message(bytes: &[u8]) -> bool {
    check_message(Reading::CORRECT, bytes).is_some()
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn bytes(value: &Value) -> Vec<u8> {
    unhex(text(value))
}

fn list(value: &Value) -> &[Value] {
    value
        .as_array()
        .filter(|list| !list.is_empty())
        .expect("a list that is not empty")
}

/// Checks that `evaluate` returns the `result` of each of the `vectors`, where `None` is `null`.
fn check_all(
    vectors: &Value,
    mut evaluate: impl FnMut(&Value) -> Option<Value>,
) -> Result<(), String> {
    for vector in list(vectors) {
        let actual = evaluate(vector).unwrap_or_default();
        if actual != vector["result"] {
            return Err(format!(
                "{}: computed {actual}, expected {}",
                vector["name"], vector["result"]
            ));
        }
    }
    Ok(())
}

fn initial_state(reading: Reading, vector: &Value) -> Option<State> {
    reading.parse(&bytes(&vector["genesis"]), State::from_genesis)
}

fn check_messages(reading: Reading) -> Result<(), String> {
    for (name, is_valid) in [("messages", true), ("refused", false)] {
        for vector in list(&MESSAGES[name]) {
            if check_message(reading, &bytes(&vector["message"])).is_some() != is_valid {
                return Err(vector["name"].to_string());
            }
        }
    }
    Ok(())
}

fn check_text_forms(reading: Reading) -> Result<(), String> {
    check_all(&MESSAGES["checkpoints"], |vector| {
        let bytes = decode_text(reading, "ibotcp", text(&vector["text"]))?;
        let (height, id) = reading.parse(&bytes, Reader::numbered_hash)?;
        Some(json!({ "height": height, "block_id": hex(&id) }))
    })?;
    check_all(&MESSAGES["invitations"], |vector| {
        reading.parse(&decode_text(reading, "ibot", text(&vector["text"]))?, |reader| {
            let (community, inviter, token) = (reader.take(32)?, reader.member_key()?, reader.take(16)?);
            let (expiry, (height, id)) = (reader.u64()?, reader.numbered_hash()?);
            let joined = str::from_utf8(reader.take(reader.rest.len())?).ok()?;
            let addresses: Vec<&str> = joined.split(' ').filter(|_| !joined.is_empty()).collect();
            let is_valid = |address: &&str| !address.is_empty() && address.bytes().all(|byte| byte.is_ascii_graphic());
            let is_unique = |(index, address)| !addresses[..index].contains(address);
require(joined.len() <= 768 && addresses.len() <= 8 && addresses.iter().all(is_valid))?;
require(addresses.iter().all(|address| address.len() <= 255))?;
require(addresses.iter().enumerate().all(is_unique))?;
            Some(json!({
                "community_id": hex(community),
                "inviter": hex(&inviter),
                "token": hex(token),
                "token_hash": hex(&encoding::hash(&reading.labelled("interbot invitation token", &[token]))),
                "expiry": expiry,
                "height": height,
                "block_id": hex(&id),
                "addresses": addresses,
            }))
        })
    })
}

fn check_thresholds(reading: Reading) -> Result<(), String> {
    check_all(&LEDGERS["thresholds"], |vector| {
        let rules = reading.parse(&bytes(&vector["rules"]), Reader::rules)?;
        let n = vector["n"].as_u64()? as usize;
        let thresholds = thresholds(reading, &rules, n);
        Some(
            json!({ "f": thresholds.faults, "q": thresholds.quorum, "minimum": thresholds.minimum }),
        )
    })
}

fn check_geneses(reading: Reading) -> Result<(), String> {
    check_all(&LEDGERS["geneses"], |vector| {
        let state = initial_state(reading, vector)?;
        Some(json!({ "community_id": hex(&state.community), "genesis_id": hex(&state.tip.1) }))
    })
}

fn check_ledgers(reading: Reading) -> Result<(), String> {
    let keys = list(&LEDGERS["keys"]).iter().map(|key| array(text(key)));
    let numbers: BTreeMap<_, _> = keys.zip(0..).collect();
    for ledger in list(&LEDGERS["ledgers"]) {
        let mut state = initial_state(reading, ledger).ok_or("genesis")?;
        check_all(&ledger["blocks"], |vector| {
            let (encoded, mut next) = (bytes(&vector["block"]), state.clone());
            let (block, certificate) = reading.parse(&encoded, Reader::committed_block)?;
            next.commit(&block, certificate)?;
            let (before, mut changes) = (state.to_json(&numbers), next.to_json(&numbers));
            changes
                .as_object_mut()?
                .retain(|field, value| before[field] != *value);
            state = next;
            Some(changes)
        })?;
    }
    Ok(())
}

fn check_proofs(reading: Reading) -> Result<(), String> {
    check_all(&PROOFS["proofs"], |vector| {
        let trusted = vector["checkpoint"].as_str().map(unhex);
        let trusted = trusted.map(|bytes| {
            reading
                .parse(&bytes, Reader::numbered_hash)
                .expect("a checkpoint")
        });
        let community = array(text(&vector["community_id"]));
        let (number, outcome) =
            verify_proof(reading, &bytes(&vector["proof"]), community, trusted)?;
        Some(json!({ "number": number, "outcome": outcome }))
    })
}

fn voter(reading: Reading, vector: &Value) -> Voter {
    let mut state = initial_state(reading, vector).expect("a valid genesis");
    for block in vector.get("blocks").map_or(&[][..], list) {
        let encoded = bytes(block);
        let (block, certificate) = reading
            .parse(&encoded, Reader::committed_block)
            .expect("a block");
        state.commit(&block, certificate).expect("a valid block");
    }
    Voter::new(state, &array(text(&vector["seed"]))).expect("the seed of a voter")
}

fn check_items(reading: Reading) -> Result<(), String> {
    let gossip = &CONSENSUS["gossip"];
    check_all(&gossip["items"], |vector| {
        let id = voter(reading, gossip).receive(&bytes(&vector["item"]))?;
        Some(json!({ "id": hex(&id) }))
    })
}

fn check_traces(reading: Reading) -> Result<(), String> {
    for trace in list(&CONSENSUS["traces"]) {
        let mut voter = voter(reading, trace);
        check_all(&trace["steps"], |step| {
            if let Some(item) = step.get("item") {
                voter.receive(&bytes(item))?;
            } else if let Some(millis) = step.get("wait") {
                voter.wait(millis.as_u64()?);
            } else {
                voter.restart();
            }
            Some(voter.take_result())
        })?;
    }
    Ok(())
}

#[test]
fn independent_verifier_passes_every_vector() {
    let failures = CHECKS
        .iter()
        .filter_map(|(check, _)| check(Reading::CORRECT).err());
    assert_eq!(failures.collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn every_misreading_of_specification_fails_a_vector() {
    let mut missed = Vec::new();
    for (check, misreadings) in CHECKS {
        // A check that always fails would catch every misreading.
        assert_eq!(check(Reading::CORRECT), Ok(()));
        let passes = |misreading: &&Misreading| check(Reading(Some(**misreading))).is_ok();
        missed.extend(misreadings.iter().filter(passes).copied());
    }
    assert_eq!(missed, []);
}
