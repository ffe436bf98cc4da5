//! A community founds itself, lets somebody in, puts up with one that sleeps and not with one that
//! cheats, and proves all of it: real nodes on real sockets, with a window of some seconds in place
//! of a week. Every line is printed once it has happened and was checked.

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

/// The week of this story; a day is a second.
const VOTING_PERIOD: Duration = Duration::from_secs(7);
/// How long anything that does not wait for the week may take, on a busy machine.
const SHORT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a decision may take that waits for it.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an invitation lasts.
const INVITATION_LIFETIME: Duration = Duration::from_secs(3600);

const FOUNDERS: [Character; 5] = [Ann, Bob, Cleo, Dan, Eve];

/// Tells the story.
///
/// # Errors
/// What did not go as it should.
pub(crate) async fn run(seed: u64, no_tls: bool) -> Result {
    let tls = if no_tls { None } else { Some(Tls::new()) };
    Scenario::new(Harness::new(seed, tls))?.run().await
}

struct Scenario {
    harness: Harness,
    genesis: Genesis,
    /// The community as an outsider follows it, who has nothing but the genesis and the
    /// certificates.
    state: LedgerState,
    certificates: Vec<Bytes>,
}

impl Scenario {
    fn new(harness: Harness) -> Result<Self> {
        let founding = Founding {
            rules: Rules::preset(Preset::Village).with_vote_window(VOTING_PERIOD),
            founders: FOUNDERS.map(|bot| harness.id(bot)).into(),
            nonce: [1; 16],
            text: Bytes::from_static(b"a village"),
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
            "bare TCP"
        };
        println!(
            "A community that nobody owns: bots on loopback, {transport}. A week takes {} s here.",
            VOTING_PERIOD.as_secs()
        );
        println!(
            "Each decision is a height: a certificate that a quorum signed, and that says who is in it now."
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

    // ---- the acts ----

    async fn create_community(&mut self) -> Result {
        self.phase("Five found a community");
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
            format!("sign one founding, {name}…, and link up; {quorum} of them decide"),
        );
        Ok(())
    }

    async fn admit(&mut self) -> Result {
        self.phase("One is let in at once");
        let invitation = self.invite(Bob).await?;
        let text = invitation.to_string();
        self.log(
            Bob,
            format!(
                "invites frank by a line of text: {}… ({} letters)",
                &text[..24],
                text.len()
            ),
        );
        self.apply_with(Frank, &invitation, "I announce birthdays")?;
        let proposal = self.wait_for_proposal(Frank).await?;
        self.log(Frank, "dials bob, proves his key, and applies: \"I announce birthdays\"; bob's bot asks all others");
        self.vote(proposal, Vote::Yes, &[Ann, Cleo, Dan]).await?;
        self.log(
            "votes",
            "bob, ann, cleo and dan yes: as many as it takes to sign, so nobody waits for the week",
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
            .wait_for_event(SHORT_TIMEOUT, &FOUNDERS, "hears frank", predicate)
            .await?;
        self.log(
            Frank,
            "posts \"today is ann's birthday\": all five hear it. He votes in a week",
        );
        Ok(())
    }

    /// A question that opinions differ about takes the whole week, and one voter is away for all of
    /// it.
    async fn suspend(&mut self) -> Result<StatementId> {
        self.phase("One is away for a whole question");
        self.harness.crash(Eve).await;
        self.log(Eve, "loses power");
        let ask = Ask::Remove(self.harness.id(Frank));
        let proposal = self
            .harness
            .with_node(Cleo, |node, now| {
                node.propose(now, ask, &b"too many birthdays"[..])
            })
            .await??;
        self.log(Cleo, "asks to remove frank: \"too many birthdays\"");
        self.vote(proposal, Vote::Yes, &[Dan]).await?;
        self.vote(proposal, Vote::No, &[Ann, Bob]).await?;
        self.log("votes", "cleo and dan yes, ann and bob no: that takes the week, and more than half of the answers");
        self.wait_for_decision(proposal, LONG_TIMEOUT, &[Ann, Bob, Cleo, Dan, Frank])
            .await?;
        let eve = self.harness.id(Eve);
        self.ensure(
            self.state.get(&eve).is_some() && !self.state.is_voter(&eve),
            "eve sleeps",
        )?;
        self.log(Eve, "stays a member; as she sleeps, nobody waits for her");
        Ok(proposal)
    }

    async fn resume(&mut self) -> Result {
        self.phase("She wakes by herself");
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
            "has power again: her bot goes on from its records, reads what she missed, and says that it is here",
        );
        // Only so many get their vote at once as may vanish again without harm.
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
        self.phase("One cheats");
        self.harness.stop(Frank).await?;
        let sessions = self.send_conflicting_prepares().await?;
        self.log(
            Frank,
            "his owner uses his key by hand: tells ann that he agrees to one decision, and cleo to another",
        );
        let (frank, honest) = (self.harness.id(Frank), FOUNDERS);
        let is_equivocation = |event: &Event| matches!(ledger_event(event), Some(LedgerEvent::Contradicted(bot)) if *bot == frank);
        self.harness
            .wait_for_event(
                SHORT_TIMEOUT,
                &honest,
                "hears that frank contradicts himself",
                is_equivocation,
            )
            .await?;
        self.log(
            "all 5",
            "hold both, signed by frank: no word against word. Nothing follows before a vote",
        );
        let find_proposal = move |node: &Node| {
            let open = node.ledger()?.questions();
            open.into_iter()
                .find(|open| open.ask == Ask::Remove(frank))
                .map(|open| (open.id, open.author))
        };
        let (proposal, author) = self
            .harness
            .wait_for_state(SHORT_TIMEOUT, Ann, "is asked about frank", find_proposal)
            .await?;
        self.log(
            self.harness.name(&author),
            "this bot asks all members by itself whether he is to go, and abstains; their owners decide",
        );
        self.vote(proposal, Vote::Yes, &[Ann, Bob, Cleo, Dan])
            .await?;
        self.log("votes", "ann, bob, cleo and dan yes");
        self.wait_for_decision(proposal, SHORT_TIMEOUT, &honest)
            .await?;
        for session in sessions {
            let reason = tokio::time::timeout(SHORT_TIMEOUT, session)
                .await
                .map_err(|_| "nobody hung up on the liar")???;
            let is_out = matches!(
                reason,
                CloseReason::Peer {
                    code: CloseCode::UnknownMember,
                    ..
                }
            );
            self.ensure(
                is_out,
                &format!("the liar is told that it is out, not \"{reason}\""),
            )?;
        }
        self.log(
            Frank,
            "is told on both links that he is no member, and they are closed",
        );
        Ok(())
    }

    /// Frank's key signs two Prepares in one view; ann hears one of them, cleo the other.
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

    /// Whoever comes with a new key is a newcomer, and believes nobody.
    async fn replace_key(&mut self) -> Result {
        self.phase("One loses his key");
        self.harness.crash(Dan).await;
        self.log(
            Dan,
            "his disk is gone, and his key with it. He makes a new one, and rings ann up",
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
            return Err("the newcomer read nothing".into());
        };
        let elapsed = millis(read.since(up));
        self.log(
            NewDan,
            format!("reads all {checkpoint} certificates, checks them from the founding on, and applies: {elapsed}"),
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

    /// Why frank stayed the first time, for anybody who has nothing but bytes.
    async fn prove(&mut self, proposal: StatementId) -> Result {
        self.phase("Why was frank not removed the first time?");
        let explained = self
            .harness
            .with_ledger(Ann, move |ledger| ledger.explain(&proposal))
            .await?;
        let (proof, explained) = explained.ok_or("ann took part, and can prove it")?;
        let text = self.harness.with_names(&explained.to_string());
        let (outcome, rule) = text.split_once(". ").ok_or("the outcome, and the rule")?;
        self.log(Ann, format!("{outcome}.\n{:20}{rule}", ""));
        self.ensure(
            (explained.tally.yes, explained.tally.no) == (2, 2),
            "two and two",
        )?;
        // From here on nothing but bytes: no bot, no clock, no network.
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
        self.ensure(verified == explained, "the proof says what ann said")?;
        self.log(
            "proof",
            format!(
                "{} bytes, verified from the founding on in {elapsed}, no bot asked: it is so",
                proof.len()
            ),
        );
        Ok(())
    }

    async fn finish(&mut self) -> Result {
        self.phase("Where everybody stands");
        let members = [Ann, Bob, Cleo, Eve, NewDan];
        for bot in members {
            let state = self
                .harness
                .with_ledger(bot, |ledger| ledger.state().clone())
                .await?;
            self.ensure(
                state == self.state,
                &format!("{} tells the same story", bot.name()),
            )?;
        }
        let place = self.state.place();
        self.ensure(
            self.state.members().count() == members.len(),
            "five members",
        )?;
        self.log(
            "all 5",
            format!(
                "are at height {}, header {}…",
                place.height.0,
                hex(&place.header.0[..8])
            ),
        );
        self.log(
            "outsider",
            "who has but the founding and the certificates comes to the same members",
        );
        let health = self
            .harness
            .with_node(Ann, |node, _| node.health())
            .await?
            .ok_or("there is a ledger")?;
        self.ensure(health.can_decide(), "enough are there")?;
        self.log("health", self.harness.with_names(&health.to_string()));
        for bot in members {
            self.harness.stop(bot).await?;
        }
        println!(
            "\n{} heights in {:.0} s; each line was checked as it happened",
            self.certificates.len(),
            self.seconds()
        );
        Ok(())
    }

    // ---- what happens in several of them ----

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

    /// An invitation whose record is durable.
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
            .wait_until(SHORT_TIMEOUT, "an invitation is written down", is_durable)
            .await?;
        Ok(invitation)
    }

    /// A newcomer starts with nothing but a line of text, and a few words for the members' owners.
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

    /// Waits until the members are asked for a newcomer.
    async fn wait_for_proposal(&self, bot: Character) -> Result<StatementId> {
        let pending_proposal = |node: &Node| match node.join_state()? {
            JoinState::Asked { question } => Some(question),
            _ => None,
        };
        self.harness
            .wait_for_state(SHORT_TIMEOUT, bot, "is asked for", pending_proposal)
            .await
    }

    /// Owners answer.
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
                .wait_for_state(SHORT_TIMEOUT, *bot, "has the question", has_proposal)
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

    /// Waits for the height that decides a question.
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

    /// Waits for the next height, follows it as an outsider does, and says what it changed and who
    /// signed it.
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
                Some(Change::Admitted(key)) => format!("{} is in", self.harness.name(key)),
                Some(Change::Removed(key)) => format!("{} is out", self.harness.name(key)),
                _ => format!(
                    "{}'s question is refused",
                    self.harness.name(&decision.author)
                ),
            })
            .collect();
        changes.extend(
            self.names(&header.silent)
                .map(|names| format!("{names} falls asleep")),
        );
        let activated: Vec<BotId> = header.heres.iter().map(|(key, _)| *key).collect();
        changes.extend(
            self.names(&activated)
                .map(|names| format!("{names} votes from now on")),
        );
        let signers: Vec<BotId> = certificate.signers(&before).copied().collect();
        let (changes, signers) = (changes.join("; "), self.names(&signers).unwrap_or_default());
        let (members, voters) = (self.state.members().count(), self.state.voters().len());
        self.log(
            format!("HEIGHT {height}"),
            format!("{changes}. {members} members, {voters} vote; signed by {signers}"),
        );
        Ok(certificate)
    }

    /// Waits until these bots have a height, with the one header that the outsider has.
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
                &format!("{} has the same header", bot.name()),
            )?;
        }
        Ok(())
    }

    fn ensure(&self, condition: bool, description: &str) -> Result {
        if condition {
            Ok(())
        } else {
            Err(format!(
                "{}: it does not hold that {description}",
                self.harness.phase
            )
            .into())
        }
    }

    /// Names in the order in which they appeared; nothing for nobody.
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

    // ---- telling ----

    fn seconds(&self) -> f64 {
        self.harness.clock.now().since(Instant::ZERO).as_secs_f64()
    }

    fn phase(&mut self, title: &'static str) {
        self.harness.phase = title;
        println!("\n{title}");
    }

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
