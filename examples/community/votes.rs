//! The `--votes` scenario: join/leave voting between real nodes on loopback sockets.
//!
//! Five bots create a community and admit a sixth. An offline voter is suspended and resumes, an
//! equivocating member is removed, a member replaces a lost key, and a decision is verified
//! offline. The scenario checks each step before it prints the result.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use interbot::crypto::RustCrypto;
use interbot::protocol::ledger::{
    Body, Certificate, Change, Founding, HeaderId, Height, Journal, LedgerMessage, LedgerState,
    Preset, Proof, Rules, Statement, StatementId, View,
};
use interbot::protocol::link::{HandshakeConfig, LinkKind, PeerParams};
use interbot::{
    Ask, BotId, CloseCode, CloseReason, CommunityId, Config, Event, Genesis, Instant, Invitation,
    JoinState, LedgerEvent, Node, Vote,
};
use interbot_host::{self as host, Tls};
use tokio::task::JoinHandle;

use crate::adversary::Adversary;
use crate::harness::{Character, Harness, Result};
use Character::{Ann, Bob, Cleo, Dan, Eve, Frank, NewDan};

/// How long members may vote on a proposal in the demo: the usual week, shortened to one second per
/// day.
const VOTING_PERIOD: Duration = Duration::from_secs(7);
/// The timeout for demo steps that do not wait for a voting period to end, with a margin for a
/// heavily loaded computer.
const SHORT_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for demo steps in which a proposal is decided only at the end of its voting period.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an invitation to join the demo's community remains valid.
const INVITATION_LIFETIME: Duration = Duration::from_secs(3600);

const FOUNDERS: [Character; 5] = [Ann, Bob, Cleo, Dan, Eve];

/// Runs the demo in which bots vote on admitting and removing members.
///
/// # Errors
///
/// Fails if a step times out or has an unexpected result.
pub(crate) async fn run(seed: u64, no_tls: bool) -> Result {
    let tls = if no_tls { None } else { Some(Tls::new()) };
    Scenario::new(Harness::new(seed, tls))?.run().await
}

struct Scenario {
    harness: Harness,
    genesis: Genesis,
    /// The membership ledger's state as an outside observer computes it, using only the genesis
    /// block and the commit certificates.
    state: LedgerState,
    /// The encoded commit certificates of all membership ledger blocks so far.
    certificates: Vec<Bytes>,
}

impl Scenario {
    /// Sets up the voting demo by creating the community's genesis block and having all founders
    /// sign it.
    fn new(harness: Harness) -> Result<Self> {
        let founding = Founding {
            rules: Rules::preset(Preset::Bft).with_vote_window(VOTING_PERIOD),
            founders: FOUNDERS.map(|bot| harness.id(bot)).into(),
            nonce: [1; 16],
            text: Bytes::from_static(b"example community"),
        };
        let signatures = FOUNDERS.map(|bot| {
            (
                harness.id(bot),
                founding.sign(&*harness.identity(bot).signer(&RustCrypto)),
            )
        });
        let genesis = Genesis::new(founding, &signatures, &RustCrypto)?;
        Ok(Self {
            state: genesis.state(),
            genesis,
            harness,
            certificates: Vec::new(),
        })
    }

    async fn run(&mut self) -> Result {
        let transport = if self.harness.tls().is_some() {
            "TCP and TLS 1.3"
        } else {
            "TCP without TLS"
        };
        println!(
            "Join/leave voting over loopback ({transport}), with a voting period of {} s.",
            VOTING_PERIOD.as_secs()
        );
        println!(
            "Each decision is committed in a ledger block, which a quorum of the voters signs."
        );
        self.create_community().await?;
        self.admit().await?;
        let proposal = self.suspend().await?;
        self.resume().await?;
        self.equivocate().await?;
        self.replace_key().await?;
        self.prove(proposal).await?;
        self.finish().await
    }

    // ---- phases ----

    async fn create_community(&mut self) -> Result {
        self.phase("Five bots create a community");
        for bot in FOUNDERS {
            let config =
                Config::from_genesis(self.genesis.clone(), Journal::New, host::wall_clock());
            self.harness.start(bot, config)?;
        }
        for bot in [Bob, Cleo, Dan, Eve] {
            self.dial(bot, Ann).await?;
        }
        let (name, quorum) = (
            hex(&self.community().as_bytes()[..8]),
            self.state.numbers().quorum,
        );
        self.log(
            "all 5",
            format!("sign the genesis of community {name}… and connect; the quorum is {quorum}"),
        );
        Ok(())
    }

    async fn admit(&mut self) -> Result {
        self.phase("An applicant is admitted");
        let invitation = self.invite(Bob).await?;
        let text = invitation.to_string();
        self.log(
            Bob,
            format!(
                "gives frank an invitation: {}… ({} characters)",
                &text[..24],
                text.len()
            ),
        );
        self.apply_with(Frank, &invitation, "I announce birthdays")?;
        let proposal = self.wait_for_proposal(Frank).await?;
        self.log(
            Frank,
            "connects to bob and applies (\"I announce birthdays\"); bob proposes to admit him",
        );
        self.vote(proposal, Vote::Yes, &[Ann, Cleo, Dan]).await?;
        self.log(
            "votes",
            "yes: bob, ann, cleo, dan. That is a quorum, so the vote ends early",
        );
        self.wait_for_decision(proposal, SHORT_TIMEOUT, &FOUNDERS)
            .await?;
        self.wait_until_member(Frank).await?;
        let is_up = |event: &Event| {
            matches!(
                event,
                Event::LinkUp {
                    kind: LinkKind::Member,
                    ..
                }
            )
        };
        self.harness
            .wait_for_event(SHORT_TIMEOUT, &[Frank], "is linked as a member", is_up)
            .await?;
        self.harness
            .with_node(Frank, |node, now| {
                node.publish(now, b"today is ann's birthday")
            })
            .await??;
        let frank = self.harness.id(Frank);
        let predicate =
            |event: &Event| matches!(event, Event::Post { post, .. } if post.id().author == frank);
        self.harness
            .wait_for_event(
                SHORT_TIMEOUT,
                &FOUNDERS,
                "has received frank's post",
                predicate,
            )
            .await?;
        self.log(
            Frank,
            "posts \"today is ann's birthday\" to all five; he cannot vote until his probation ends",
        );
        Ok(())
    }

    /// Demonstrates the suspension of an inactive voter: holds a tied vote that lasts the whole
    /// voting period while the member Eve is offline. Returns the proposal's id.
    async fn suspend(&mut self) -> Result<StatementId> {
        self.phase("A voter is offline for a whole voting period");
        self.harness.crash(Eve).await;
        self.log(Eve, "crashes");
        let ask = Ask::Remove(self.harness.id(Frank));
        let proposal = self
            .harness
            .with_node(Cleo, |node, now| {
                node.propose(now, ask, &b"too many birthdays"[..])
            })
            .await??;
        self.log(Cleo, "proposes to remove frank: \"too many birthdays\"");
        self.vote(proposal, Vote::Yes, &[Dan]).await?;
        self.vote(proposal, Vote::No, &[Ann, Bob]).await?;
        self.log(
            "votes",
            "yes: cleo, dan; no: ann, bob. Without a quorum, the vote runs for the full period",
        );
        self.wait_for_decision(proposal, LONG_TIMEOUT, &[Ann, Bob, Cleo, Dan, Frank])
            .await?;
        let eve = self.harness.id(Eve);
        self.ensure(
            self.state.get(&eve).is_some() && !self.state.is_voter(&eve),
            "eve is a suspended member",
        )?;
        self.log(
            Eve,
            "remains a member, but does not count towards the quorum while suspended",
        );
        Ok(proposal)
    }

    async fn resume(&mut self) -> Result {
        self.phase("The suspended voter returns");
        let missed_height = self.certificates.len();
        self.harness.start(
            Eve,
            Config::from_storage(self.community(), host::wall_clock()),
        )?;
        for other in [Ann, Bob] {
            self.dial(Eve, other).await?;
        }
        self.wait_for_block(missed_height, &[Eve]).await?;
        self.log(
            Eve,
            "restarts from stored state, fetches the missed blocks, and asks to vote again",
        );
        // A block activates only as many voters as the quorum can afford to lose, so this may take
        // several.
        while ![Eve, Frank]
            .iter()
            .all(|bot| self.state.is_voter(&self.harness.id(*bot)))
        {
            self.next_block(LONG_TIMEOUT, &[Ann, Bob, Cleo, Dan, Eve, Frank])
                .await?;
        }
        Ok(())
    }

    async fn equivocate(&mut self) -> Result {
        self.phase("A member equivocates");
        self.harness.stop(Frank).await?;
        let sessions = self.send_conflicting_prepares().await?;
        self.log(
            Frank,
            "signs two conflicting consensus messages, and sends one to ann and one to cleo",
        );
        let (frank, honest) = (self.harness.id(Frank), FOUNDERS);
        let is_equivocation = |event: &Event| matches!(ledger_event(event), Some(LedgerEvent::Contradicted(bot)) if *bot == frank);
        self.harness
            .wait_for_event(
                SHORT_TIMEOUT,
                &honest,
                "has detected frank's equivocation",
                is_equivocation,
            )
            .await?;
        self.log(
            "all 5",
            "have both signed messages as evidence; removing frank still takes a vote",
        );
        let find_proposal = move |node: &Node| {
            let open = node.ledger()?.questions();
            open.into_iter()
                .find(|open| open.ask == Ask::Remove(frank))
                .map(|open| (open.id, open.author))
        };
        let (proposal, author) = self
            .harness
            .wait_for_state(
                SHORT_TIMEOUT,
                Ann,
                "has a proposal to remove frank",
                find_proposal,
            )
            .await?;
        self.log(
            self.harness.name(&author),
            "automatically proposes to remove frank, and leaves the vote to the bots' owners",
        );
        self.vote(proposal, Vote::Yes, &[Ann, Bob, Cleo, Dan])
            .await?;
        self.log("votes", "yes: ann, bob, cleo, dan");
        self.wait_for_decision(proposal, SHORT_TIMEOUT, &honest)
            .await?;
        for session in sessions {
            let reason = tokio::time::timeout(SHORT_TIMEOUT, session)
                .await
                .map_err(|_| "frank's link was not closed after his removal")???;
            let is_out = matches!(
                reason,
                CloseReason::Peer {
                    code: CloseCode::UnknownMember,
                    ..
                }
            );
            self.ensure(
                is_out,
                &format!("frank's link is closed with `UnknownMember`, but got \"{reason}\""),
            )?;
        }
        self.log(
            Frank,
            "is no longer a member, so ann and cleo close his links",
        );
        Ok(())
    }

    /// Makes the demo member Frank equivocate: signs two conflicting Prepare statements for one
    /// consensus view with his key, and sends them to two different members. Returns the tasks that
    /// run the two connections.
    async fn send_conflicting_prepares(
        &self,
    ) -> Result<Vec<JoinHandle<std::io::Result<CloseReason>>>> {
        let (frank, identity, place) = (
            self.harness.id(Frank),
            self.harness.identity(Frank),
            self.state.place(),
        );
        let height = u32::try_from(place.height.0)?;
        let mut params = PeerParams::default();
        params.epoch_height = height;
        params.epoch_id = place.header.0;
        let config = Arc::new(HandshakeConfig::new(
            Arc::new(RustCrypto),
            identity,
            self.community(),
            interbot_host::has_aes(),
            params,
        )?);
        let signer = identity.signer(&RustCrypto);
        let mut sessions = Vec::new();
        for (to, header) in [(Ann, HeaderId([1; 32])), (Cleo, HeaderId([2; 32]))] {
            let body = Body::Prepare {
                view: View(0),
                header,
            };
            let statement = Statement::new(&self.community(), frank, place, body, &*signer)?;
            let adversary = Adversary {
                config: config.clone(),
                target: self.harness.id(to),
                address: self.harness.address(to).to_owned(),
                clock: self.harness.clock,
                tls: self.harness.tls().cloned(),
            };
            let mut message = BytesMut::new();
            LedgerMessage::Statements(vec![statement.bytes().clone()]).encode(&mut message);
            sessions.push(tokio::spawn(adversary.run(message, |_| None)));
        }
        Ok(sessions)
    }

    /// Demonstrates replacing the lost key of the member Dan. The new key joins like any applicant
    /// and verifies the whole ledger, and the old key is removed.
    async fn replace_key(&mut self) -> Result {
        self.phase("A member loses his key");
        self.harness.crash(Dan).await;
        self.log(
            Dan,
            "loses his disk, generates a new key, and asks ann for an invitation",
        );
        let invitation = self.invite(Ann).await?;
        let checkpoint = invitation.checkpoint().height.0;
        self.ensure(
            checkpoint == self.certificates.len() as u64,
            "the invitation carries a checkpoint",
        )?;
        self.apply_with(NewDan, &invitation, "dan, with a new key")?;
        let proposal = self.wait_for_proposal(NewDan).await?;
        let up = self.harness.first_event(NewDan, |event| {
            matches!(event, Event::LinkUp { .. }).then_some(())
        });
        let read = self.harness.first_event(NewDan, |event| match event {
            Event::JoinProgress(JoinState::Reading { height }) => {
                (*height >= checkpoint).then_some(())
            }
            Event::JoinProgress(JoinState::Dialling) => None,
            Event::JoinProgress(_) => Some(()),
            _ => None,
        });
        let (Some((up, ())), Some((read, ()))) = (up, read) else {
            return Err("the applicant did not download the ledger".into());
        };
        let elapsed = millis(read.since(up));
        self.log(
            NewDan,
            format!(
                "downloads and verifies all {checkpoint} blocks in {elapsed}, and applies to join"
            ),
        );
        let others = [Bob, Cleo, Eve];
        self.vote(proposal, Vote::Yes, &others).await?;
        self.wait_for_decision(proposal, SHORT_TIMEOUT, &[Ann, Bob, Cleo, Eve])
            .await?;
        self.wait_until_member(NewDan).await?;
        let old = Ask::Remove(self.harness.id(Dan));
        let proposal = self
            .harness
            .with_node(Ann, |node, now| {
                node.propose(now, old, &b"his key is lost"[..])
            })
            .await??;
        self.vote(proposal, Vote::Yes, &others).await?;
        self.wait_for_decision(proposal, SHORT_TIMEOUT, &[Ann, Bob, Cleo, Eve, NewDan])
            .await
    }

    /// Has the demo member Ann produce a proof of how the vote on `proposal` was decided, and
    /// verifies the proof offline.
    async fn prove(&mut self, proposal: StatementId) -> Result {
        self.phase("A proof shows why the first proposal to remove frank failed");
        let explained = self
            .harness
            .with_ledger(Ann, move |ledger| ledger.explain(&proposal))
            .await?;
        let (proof, explained) = explained.ok_or("ann has no proof of the decision")?;
        let text = self.harness.with_names(&explained.to_string());
        let (outcome, rule) = text
            .split_once(". ")
            .ok_or("the explanation does not have two sentences")?;
        self.log(Ann, format!("{outcome}.\n{:20}{rule}", ""));
        self.ensure(
            (explained.tally.yes, explained.tally.no) == (2, 2),
            "the tally is 2 yes and 2 no",
        )?;
        // Verification needs only the encoded genesis, certificates and proof, and no running node.
        let (genesis, proof) = (
            Bytes::from(self.genesis.to_bytes()),
            Bytes::from(proof.to_bytes()),
        );
        let started = self.harness.clock.now();
        let genesis = Genesis::from_bytes(&genesis, &RustCrypto)?;
        let chain: Vec<_> = self
            .certificates
            .iter()
            .map(|bytes| Certificate::from_bytes(bytes))
            .collect::<Result<_, _>>()?;
        let verified =
            Proof::from_bytes(&proof)?.verify_from_genesis(&genesis, &chain, &RustCrypto)?;
        let elapsed = millis(self.harness.clock.now().since(started));
        self.ensure(
            verified == explained,
            "the verified proof matches ann's explanation",
        )?;
        self.log(
            "proof",
            format!(
                "has {} bytes, and is verified offline against the genesis in {elapsed}",
                proof.len()
            ),
        );
        Ok(())
    }

    async fn finish(&mut self) -> Result {
        self.phase("Final state");
        let members = [Ann, Bob, Cleo, Eve, NewDan];
        for bot in members {
            let state = self
                .harness
                .with_ledger(bot, |ledger| ledger.state().clone())
                .await?;
            self.ensure(
                state == self.state,
                &format!("{} has the same ledger state as the observer", bot.name()),
            )?;
        }
        let place = self.state.place();
        self.ensure(
            self.state.members().count() == members.len(),
            "there are five members",
        )?;
        self.log(
            "all 5",
            format!(
                "are at height {}, block hash {}…",
                place.height.0,
                hex(&place.header.0[..8])
            ),
        );
        self.log(
            "observer",
            "derives the same member list from only the genesis and the signed blocks",
        );
        let health = self
            .harness
            .with_node(Ann, |node, _| node.health())
            .await?
            .ok_or("ann has no ledger")?;
        self.ensure(health.can_decide(), "a quorum of the voters is online")?;
        self.log("health", self.harness.with_names(&health.to_string()));
        for bot in members {
            self.harness.stop(bot).await?;
        }
        println!(
            "\n{} blocks were committed in {:.0} s, and all checks passed.",
            self.certificates.len(),
            self.seconds()
        );
        Ok(())
    }

    // ---- shared steps ----

    /// Has `bot` dial `other`, and waits until the link is open.
    async fn dial(&self, bot: Character, other: Character) -> Result {
        let (id, address) = (
            self.harness.id(other),
            self.harness.address(other).to_owned(),
        );
        self.harness
            .with_node(bot, move |node, now| node.dial(now, id, address))
            .await??;
        let is_up = move |node: &Node| {
            node.links()
                .any(|link| link.peer == Some(id) && link.open_since.is_some())
                .then_some(())
        };
        self.harness
            .wait_for_state(
                SHORT_TIMEOUT,
                bot,
                &format!("is linked with {}", other.name()),
                is_up,
            )
            .await
    }

    /// Has `bot` create an invitation to join the community, and waits until the invitation is
    /// persisted.
    async fn invite(&self, bot: Character) -> Result<Invitation> {
        const INVITATIONS_KEY: &str = "join/invitations";
        let address = self.harness.address(bot).to_owned();
        let before = self.harness.storage_item(bot, INVITATIONS_KEY);
        let invitation = self
            .harness
            .with_node(bot, move |node, now| {
                node.invite(now, &address, None, INVITATION_LIFETIME)
            })
            .await??;
        let is_durable =
            async || Ok((self.harness.storage_item(bot, INVITATIONS_KEY) != before).then_some(()));
        self.harness
            .wait_until(SHORT_TIMEOUT, "the invitation is persisted", is_durable)
            .await?;
        Ok(invitation)
    }

    /// Starts `bot` as an applicant for membership that knows only the text of an invitation.
    /// `reason` is shown to the voters.
    fn apply_with(
        &mut self,
        bot: Character,
        invitation: &Invitation,
        reason: &'static str,
    ) -> Result {
        let text = invitation.to_string();
        self.harness.start(
            bot,
            Config::from_invitation(text.parse()?, reason, host::wall_clock()),
        )
    }

    /// Waits until the admission of the applicant `bot` has been proposed, and returns the
    /// proposal's id.
    async fn wait_for_proposal(&self, bot: Character) -> Result<StatementId> {
        let pending_proposal = |node: &Node| match node.join_state()? {
            JoinState::Asked { question } => Some(question),
            _ => None,
        };
        self.harness
            .wait_for_state(
                SHORT_TIMEOUT,
                bot,
                "has been proposed for admission",
                pending_proposal,
            )
            .await
    }

    /// Has each of `bots` cast `vote` on a proposal, as soon as that bot has received the proposal.
    async fn vote(&self, proposal: StatementId, vote: Vote, bots: &[Character]) -> Result {
        for bot in bots {
            let has_proposal = move |node: &Node| {
                node.ledger()?
                    .questions()
                    .iter()
                    .any(|open| open.id == proposal)
                    .then_some(())
            };
            self.harness
                .wait_for_state(
                    SHORT_TIMEOUT,
                    *bot,
                    "has received the proposal",
                    has_proposal,
                )
                .await?;
            self.harness
                .with_node(*bot, move |node, now| node.vote(now, proposal, vote))
                .await??;
        }
        Ok(())
    }

    async fn wait_until_member(&self, bot: Character) -> Result {
        let key = self.harness.id(bot);
        let is_member = move |node: &Node| {
            (node.ledger()?.state().get(&key).is_some() && node.join_state().is_none())
                .then_some(())
        };
        self.harness
            .wait_for_state(SHORT_TIMEOUT, bot, "knows that it is a member", is_member)
            .await
    }

    /// Verifies and prints each newly committed ledger block until one of them decides `proposal`.
    async fn wait_for_decision(
        &mut self,
        proposal: StatementId,
        timeout: Duration,
        present: &[Character],
    ) -> Result {
        loop {
            let certificate = self.next_block(timeout, present).await?;
            if certificate
                .header
                .decisions
                .iter()
                .any(|decision| decision.question == proposal)
            {
                return Ok(());
            }
        }
    }

    /// Waits until all bots in `present` have committed the next ledger block. Verifies the block
    /// as an outside observer would, and prints its membership changes and signers.
    async fn next_block(
        &mut self,
        timeout: Duration,
        present: &[Character],
    ) -> Result<Certificate> {
        let height = self.certificates.len() + 1;
        let lookup = move |node: &Node| node.ledger()?.certificate(Height(height as u64)).cloned();
        let bytes = self
            .harness
            .wait_for_state(
                timeout,
                present[0],
                &format!("is at height {height}"),
                lookup,
            )
            .await?;
        let certificate = Certificate::from_bytes(&bytes)?;
        let before = self.state.clone();
        self.state = before.follow(&certificate, &RustCrypto)?;
        self.certificates.push(bytes);
        self.wait_for_block(height, present).await?;
        let header = &certificate.header;
        let mut changes: Vec<String> = header
            .decisions
            .iter()
            .map(|decision| match &decision.change {
                Some(Change::Admitted(key)) => format!("{} is admitted", self.harness.name(key)),
                Some(Change::Removed(key)) => format!("{} is removed", self.harness.name(key)),
                _ => format!(
                    "{}'s proposal is rejected",
                    self.harness.name(&decision.author)
                ),
            })
            .collect();
        if let Some(names) = self.names(&header.silent) {
            changes.push(format!("{names} is suspended"));
        }
        let activated: Vec<BotId> = header.activations.iter().map(|(key, _)| *key).collect();
        if let Some(names) = self.names(&activated) {
            changes.push(format!("{names} can now vote"));
        }
        let signers: Vec<BotId> = certificate.signers(&before).copied().collect();
        let (changes, signers) = (changes.join("; "), self.names(&signers).unwrap_or_default());
        let (members, voters) = (self.state.members().count(), self.state.voters().len());
        self.log(
            format!("BLOCK {height}"),
            format!("{changes}. {members} members, {voters} voters; signed by {signers}"),
        );
        Ok(certificate)
    }

    /// Waits until `bots` have committed the ledger block at `height`, and checks that it matches
    /// the latest block that the demo has verified independently.
    async fn wait_for_block(&self, height: usize, bots: &[Character]) -> Result {
        let height = Height(height as u64);
        for bot in bots {
            let lookup = move |node: &Node| node.ledger()?.place_at(height);
            let place = self
                .harness
                .wait_for_state(
                    SHORT_TIMEOUT,
                    *bot,
                    &format!("is at height {}", height.0),
                    lookup,
                )
                .await?;
            self.ensure(
                place == self.state.place(),
                &format!("{} has the same block as the observer", bot.name()),
            )?;
        }
        Ok(())
    }

    /// Checks an expectation of the demo: returns an error with `description` unless `condition` is
    /// true.
    fn ensure(&self, condition: bool, description: &str) -> Result {
        if condition {
            Ok(())
        } else {
            Err(format!("{}: expected that {description}", self.harness.phase).into())
        }
    }

    /// Formats the names of the bots with the ids `keys` as a list such as "ann, bob and cleo".
    /// Returns `None` if `keys` is empty.
    fn names(&self, keys: &[BotId]) -> Option<String> {
        let names: Vec<&str> = Character::ALL
            .into_iter()
            .filter(|bot| keys.contains(&self.harness.id(*bot)))
            .map(Character::name)
            .collect();
        let (last, first) = names.split_last()?;
        Some(if first.is_empty() {
            (*last).to_owned()
        } else {
            format!("{} and {last}", first.join(", "))
        })
    }

    fn community(&self) -> CommunityId {
        *self.state.community()
    }

    // ---- output ----

    fn seconds(&self) -> f64 {
        self.harness.clock.now().since(Instant::ZERO).as_secs_f64()
    }

    /// Starts a new phase of the demo and prints its title as a heading.
    fn phase(&mut self, title: &'static str) {
        self.harness.phase = title;
        println!("\n{title}");
    }

    /// Prints one line of the demo's log, with the elapsed time, the acting bot and `description`.
    fn log(&self, bot: impl AsRef<str>, description: impl Display) {
        println!(
            "{:>6.1} s  {:<8}  {description}",
            self.seconds(),
            bot.as_ref()
        );
    }
}

fn ledger_event(event: &Event) -> Option<&LedgerEvent> {
    match event {
        Event::Ledger(event) => Some(event),
        _ => None,
    }
}

fn millis(elapsed: Duration) -> String {
    format!("{:.1} ms", elapsed.as_secs_f64() * 1000.0)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
