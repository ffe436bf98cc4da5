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

use crate::cast::{Cast, Done, Who};
use crate::liar::Call;
use Who::{Ann, Bob, Cleo, Dan, Eve, Frank, NewDan};

/// The week of this story; a day is a second.
const WEEK: Duration = Duration::from_secs(7);
/// How long anything that does not wait for the week may take, on a busy machine.
const SOON: Duration = Duration::from_secs(30);
/// How long a decision may take that waits for it.
const LATER: Duration = Duration::from_secs(60);
/// How long an invitation lasts.
const HOUR: Duration = Duration::from_secs(3600);

const FOUNDERS: [Who; 5] = [Ann, Bob, Cleo, Dan, Eve];

/// Tells the story.
///
/// # Errors
/// What did not go as it should.
pub(crate) async fn run(seed: u64, is_plain: bool) -> Done {
    let tls = if is_plain { None } else { Some(Tls::new()) };
    Story::begin(Cast::new(seed, tls))?.tell().await
}

struct Story {
    cast: Cast,
    genesis: Genesis,
    /// The community as an outsider follows it, who has nothing but the genesis and the
    /// certificates.
    state: LedgerState,
    certificates: Vec<Bytes>,
}

impl Story {
    fn begin(cast: Cast) -> Done<Self> {
        let founding = Founding {
            rules: Rules::preset(Preset::Village).with_vote_window(WEEK),
            founders: FOUNDERS.map(|who| cast.id(who)).into(),
            nonce: [1; 16],
            text: Bytes::from_static(b"a village"),
        };
        let signatures = FOUNDERS.map(|who| {
            (
                cast.id(who),
                founding.sign(&*cast.identity(who).signer(&RustCrypto)),
            )
        });
        let genesis = Genesis::new(founding, &signatures, &RustCrypto)?;
        Ok(Self {
            state: genesis.state(),
            genesis,
            cast,
            certificates: Vec::new(),
        })
    }

    async fn tell(&mut self) -> Done {
        let wires = if self.cast.tls().is_some() {
            "TCP and TLS 1.3"
        } else {
            "bare TCP"
        };
        println!(
            "A community that nobody owns: bots on loopback, {wires}. A week takes {} s here.",
            WEEK.as_secs()
        );
        println!(
            "Each decision is a height: a certificate that a quorum signed, and that says who is in it now."
        );
        self.found().await?;
        self.let_in().await?;
        let question = self.sleep().await?;
        self.wake().await?;
        self.cheat().await?;
        self.lose_a_key().await?;
        self.prove(question).await?;
        self.compare().await
    }

    // ---- the acts ----

    async fn found(&mut self) -> Done {
        self.act("Five found a community");
        for who in FOUNDERS {
            let config =
                Config::from_genesis(self.genesis.clone(), Journal::New, host::wall_clock());
            self.cast.start(who, config)?;
        }
        for who in [Bob, Cleo, Dan, Eve] {
            self.dial(who, Ann).await?;
        }
        let (name, quorum) = (
            hex(&self.community().as_bytes()[..8]),
            self.state.numbers().quorum,
        );
        self.say(
            "all 5",
            format!("sign one founding, {name}…, and link up; {quorum} of them decide"),
        );
        Ok(())
    }

    async fn let_in(&mut self) -> Done {
        self.act("One is let in at once");
        let invitation = self.invite(Bob).await?;
        let line = invitation.to_string();
        self.say(
            Bob,
            format!(
                "invites frank by a line of text: {}… ({} letters)",
                &line[..24],
                line.len()
            ),
        );
        self.apply_with(Frank, &invitation, "I announce birthdays")?;
        let question = self.asked(Frank).await?;
        self.say(Frank, "dials bob, proves his key, and applies: \"I announce birthdays\"; bob's bot asks all others");
        self.vote(question, Vote::Yes, &[Ann, Cleo, Dan]).await?;
        self.say(
            "votes",
            "bob, ann, cleo and dan yes: as many as it takes to sign, so nobody waits for the week",
        );
        self.decide(question, SOON, &FOUNDERS).await?;
        self.is_member(Frank).await?;
        let is_up = |event: &Event| {
            matches!(
                event,
                Event::LinkUp {
                    kind: LinkKind::Member,
                    ..
                }
            )
        };
        self.cast
            .all_saw(SOON, &[Frank], "is linked as a member", is_up)
            .await?;
        self.cast
            .with(Frank, |node, now| {
                node.publish(now, b"today is ann's birthday")
            })
            .await??;
        let frank = self.cast.id(Frank);
        let is_it =
            |event: &Event| matches!(event, Event::Post { post, .. } if post.id().author == frank);
        self.cast
            .all_saw(SOON, &FOUNDERS, "hears frank", is_it)
            .await?;
        self.say(
            Frank,
            "posts \"today is ann's birthday\": all five hear it. He votes in a week",
        );
        Ok(())
    }

    /// A question that opinions differ about takes the whole week, and one voter is away for all of
    /// it.
    async fn sleep(&mut self) -> Done<StatementId> {
        self.act("One is away for a whole question");
        self.cast.cut_off(Eve).await;
        self.say(Eve, "loses power");
        let ask = Ask::Remove(self.cast.id(Frank));
        let question = self
            .cast
            .with(Cleo, |node, now| {
                node.propose(now, ask, &b"too many birthdays"[..])
            })
            .await??;
        self.say(Cleo, "asks to remove frank: \"too many birthdays\"");
        self.vote(question, Vote::Yes, &[Dan]).await?;
        self.vote(question, Vote::No, &[Ann, Bob]).await?;
        self.say("votes", "cleo and dan yes, ann and bob no: that takes the week, and more than half of the answers");
        self.decide(question, LATER, &[Ann, Bob, Cleo, Dan, Frank])
            .await?;
        let eve = self.cast.id(Eve);
        self.expect(
            self.state.get(&eve).is_some() && !self.state.is_voter(&eve),
            "eve sleeps",
        )?;
        self.say(Eve, "stays a member; as she sleeps, nobody waits for her");
        Ok(question)
    }

    async fn wake(&mut self) -> Done {
        self.act("She wakes by herself");
        let knew = self.certificates.len();
        self.cast.start(
            Eve,
            Config::from_storage(self.community(), host::wall_clock()),
        )?;
        for other in [Ann, Bob] {
            self.dial(Eve, other).await?;
        }
        self.stand(knew, &[Eve]).await?;
        self.say(
            Eve,
            "has power again: her bot goes on from its records, reads what she missed, and says that it is here",
        );
        // Only so many get their vote at once as may vanish again without harm.
        while ![Eve, Frank]
            .iter()
            .all(|who| self.state.is_voter(&self.cast.id(*who)))
        {
            self.next_height(LATER, &[Ann, Bob, Cleo, Dan, Eve, Frank])
                .await?;
        }
        Ok(())
    }

    async fn cheat(&mut self) -> Done {
        self.act("One cheats");
        self.cast.stop(Frank).await?;
        let calls = self.lie().await?;
        self.say(
            Frank,
            "his owner uses his key by hand: tells ann that he agrees to one decision, and cleo to another",
        );
        let (frank, honest) = (self.cast.id(Frank), FOUNDERS);
        let is_shown = |event: &Event| matches!(ledger_event(event), Some(LedgerEvent::Contradicted(who)) if *who == frank);
        self.cast
            .all_saw(
                SOON,
                &honest,
                "hears that frank contradicts himself",
                is_shown,
            )
            .await?;
        self.say(
            "all 5",
            "hold both, signed by frank: no word against word. Nothing follows before a vote",
        );
        let asked = move |node: &Node| {
            let open = node.ledger()?.questions();
            open.into_iter()
                .find(|open| open.ask == Ask::Remove(frank))
                .map(|open| (open.id, open.author))
        };
        let (question, author) = self
            .cast
            .shows(SOON, Ann, "is asked about frank", asked)
            .await?;
        self.say(
            self.cast.name(&author),
            "this bot asks all members by itself whether he is to go, and abstains; their owners decide",
        );
        self.vote(question, Vote::Yes, &[Ann, Bob, Cleo, Dan])
            .await?;
        self.say("votes", "ann, bob, cleo and dan yes");
        self.decide(question, SOON, &honest).await?;
        for call in calls {
            let reason = tokio::time::timeout(SOON, call)
                .await
                .map_err(|_| "nobody hung up on the liar")???;
            let is_out = matches!(
                reason,
                CloseReason::Peer {
                    code: CloseCode::UnknownMember,
                    ..
                }
            );
            self.expect(
                is_out,
                &format!("the liar is told that it is out, not \"{reason}\""),
            )?;
        }
        self.say(
            Frank,
            "is told on both links that he is no member, and they are closed",
        );
        Ok(())
    }

    /// Frank's key signs two Prepares in one view; ann hears one of them, cleo the other.
    async fn lie(&self) -> Done<Vec<JoinHandle<std::io::Result<CloseReason>>>> {
        let (frank, identity, place) = (
            self.cast.id(Frank),
            self.cast.identity(Frank),
            self.state.place(),
        );
        let height = u32::try_from(place.height.0)?;
        let mut facts = PeerParams::default();
        facts.epoch_height = height;
        facts.epoch_id = place.header.0;
        let setup = Arc::new(HandshakeConfig::new(
            Arc::new(RustCrypto),
            identity,
            self.community(),
            interbot_host::has_aes(),
            facts,
        )?);
        let signer = identity.signer(&RustCrypto);
        let mut calls = Vec::new();
        for (to, header) in [(Ann, HeaderId([1; 32])), (Cleo, HeaderId([2; 32]))] {
            let body = Body::Prepare {
                view: View(0),
                header,
            };
            let said = Statement::new(&self.community(), frank, place, body, &*signer)?;
            let call = Call {
                setup: setup.clone(),
                to: self.cast.id(to),
                address: self.cast.address(to).to_owned(),
                clock: self.cast.clock,
                tls: self.cast.tls().cloned(),
            };
            let mut message = BytesMut::new();
            LedgerMessage::Statements(vec![said.bytes().clone()]).encode(&mut message);
            calls.push(tokio::spawn(call.say(message, |_| None)));
        }
        Ok(calls)
    }

    /// Whoever comes with a new key is a newcomer, and believes nobody.
    async fn lose_a_key(&mut self) -> Done {
        self.act("One loses his key");
        self.cast.cut_off(Dan).await;
        self.say(
            Dan,
            "his disk is gone, and his key with it. He makes a new one, and rings ann up",
        );
        let invitation = self.invite(Ann).await?;
        let checkpoint = invitation.checkpoint().height.0;
        self.expect(
            checkpoint == self.certificates.len() as u64,
            "the invitation carries a checkpoint",
        )?;
        self.apply_with(NewDan, &invitation, "dan, with a new key")?;
        let question = self.asked(NewDan).await?;
        let up = self.cast.saw(NewDan, |event| {
            matches!(event, Event::LinkUp { .. }).then_some(())
        });
        let read = self.cast.saw(NewDan, |event| match event {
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
        let took = millis(read.since(up));
        self.say(
            NewDan,
            format!("reads all {checkpoint} certificates, checks them from the founding on, and applies: {took}"),
        );
        let others = [Bob, Cleo, Eve];
        self.vote(question, Vote::Yes, &others).await?;
        self.decide(question, SOON, &[Ann, Bob, Cleo, Eve]).await?;
        self.is_member(NewDan).await?;
        let old = Ask::Remove(self.cast.id(Dan));
        let question = self
            .cast
            .with(Ann, |node, now| {
                node.propose(now, old, &b"his key is lost"[..])
            })
            .await??;
        self.vote(question, Vote::Yes, &others).await?;
        self.decide(question, SOON, &[Ann, Bob, Cleo, Eve, NewDan])
            .await
    }

    /// Why frank stayed the first time, for anybody who has nothing but bytes.
    async fn prove(&mut self, question: StatementId) -> Done {
        self.act("Why was frank not removed the first time?");
        let explained = self
            .cast
            .read(Ann, move |ledger| ledger.explain(&question))
            .await?;
        let (proof, explained) = explained.ok_or("ann took part, and can prove it")?;
        let told = self.cast.with_names(&explained.to_string());
        let (outcome, rule) = told.split_once(". ").ok_or("the outcome, and the rule")?;
        self.say(Ann, format!("{outcome}.\n{:20}{rule}", ""));
        self.expect(
            (explained.tally.yes, explained.tally.no) == (2, 2),
            "two and two",
        )?;
        // From here on nothing but bytes: no bot, no clock, no network.
        let (genesis, proof) = (
            Bytes::from(self.genesis.to_bytes()),
            Bytes::from(proof.to_bytes()),
        );
        let began = self.cast.clock.now();
        let genesis = Genesis::from_bytes(&genesis, &RustCrypto)?;
        let story: Vec<_> = self
            .certificates
            .iter()
            .map(|bytes| Certificate::from_bytes(bytes))
            .collect::<Result<_, _>>()?;
        let verified =
            Proof::from_bytes(&proof)?.verify_from_genesis(&genesis, &story, &RustCrypto)?;
        let took = millis(self.cast.clock.now().since(began));
        self.expect(verified == explained, "the proof says what ann said")?;
        self.say(
            "proof",
            format!(
                "{} bytes, verified from the founding on in {took}, no bot asked: it is so",
                proof.len()
            ),
        );
        Ok(())
    }

    async fn compare(&mut self) -> Done {
        self.act("Where everybody stands");
        let members = [Ann, Bob, Cleo, Eve, NewDan];
        for who in members {
            let state = self.cast.read(who, |ledger| ledger.state().clone()).await?;
            self.expect(
                state == self.state,
                &format!("{} tells the same story", who.name()),
            )?;
        }
        let place = self.state.place();
        self.expect(
            self.state.members().count() == members.len(),
            "five members",
        )?;
        self.say(
            "all 5",
            format!(
                "are at height {}, header {}…",
                place.height.0,
                hex(&place.header.0[..8])
            ),
        );
        self.say(
            "outsider",
            "who has but the founding and the certificates comes to the same members",
        );
        let health = self
            .cast
            .with(Ann, |node, _| node.health())
            .await?
            .ok_or("there is a ledger")?;
        self.expect(health.can_decide(), "enough are there")?;
        self.say("health", self.cast.with_names(&health.to_string()));
        for who in members {
            self.cast.stop(who).await?;
        }
        println!(
            "\n{} heights in {:.0} s; each line was checked as it happened",
            self.certificates.len(),
            self.seconds()
        );
        Ok(())
    }

    // ---- what happens in several of them ----

    async fn dial(&self, who: Who, other: Who) -> Done {
        let (id, address) = (self.cast.id(other), self.cast.address(other).to_owned());
        self.cast
            .with(who, move |node, now| node.dial(now, id, address))
            .await??;
        let is_up = move |node: &Node| {
            node.links()
                .any(|link| link.peer == Some(id) && link.open_since.is_some())
                .then_some(())
        };
        self.cast
            .shows(
                SOON,
                who,
                &format!("is linked with {}", other.name()),
                is_up,
            )
            .await
    }

    /// An invitation whose record is durable.
    async fn invite(&self, who: Who) -> Done<Invitation> {
        const OPEN: &str = "join/invitations";
        let address = self.cast.address(who).to_owned();
        let before = self.cast.record(who, OPEN);
        let invitation = self
            .cast
            .with(who, move |node, now| node.invite(now, &address, None, HOUR))
            .await??;
        let is_written = async || Ok((self.cast.record(who, OPEN) != before).then_some(()));
        self.cast
            .until(SOON, "an invitation is written down", is_written)
            .await?;
        Ok(invitation)
    }

    /// A newcomer starts with nothing but a line of text, and a few words for the members' owners.
    fn apply_with(&mut self, who: Who, invitation: &Invitation, words: &'static str) -> Done {
        let line = invitation.to_string();
        self.cast.start(
            who,
            Config::from_invitation(line.parse()?, words, host::wall_clock()),
        )
    }

    /// Waits until the members are asked for a newcomer.
    async fn asked(&self, who: Who) -> Done<StatementId> {
        let asked = |node: &Node| match node.join_state()? {
            JoinState::Asked { question } => Some(question),
            _ => None,
        };
        self.cast.shows(SOON, who, "is asked for", asked).await
    }

    /// Owners answer.
    async fn vote(&self, question: StatementId, answer: Vote, whos: &[Who]) -> Done {
        for who in whos {
            let is_here = move |node: &Node| {
                node.ledger()?
                    .questions()
                    .iter()
                    .any(|open| open.id == question)
                    .then_some(())
            };
            self.cast
                .shows(SOON, *who, "has the question", is_here)
                .await?;
            self.cast
                .with(*who, move |node, now| node.vote(now, question, answer))
                .await??;
        }
        Ok(())
    }

    async fn is_member(&self, who: Who) -> Done {
        let key = self.cast.id(who);
        let is_in = move |node: &Node| {
            (node.ledger()?.state().get(&key).is_some() && node.join_state().is_none())
                .then_some(())
        };
        self.cast
            .shows(SOON, who, "knows that it is a member", is_in)
            .await
    }

    /// Waits for the height that decides a question.
    async fn decide(&mut self, question: StatementId, within: Duration, present: &[Who]) -> Done {
        loop {
            let certificate = self.next_height(within, present).await?;
            if certificate
                .header
                .decisions
                .iter()
                .any(|decision| decision.question == question)
            {
                return Ok(());
            }
        }
    }

    /// Waits for the next height, follows it as an outsider does, and says what it changed and who
    /// signed it.
    async fn next_height(&mut self, within: Duration, present: &[Who]) -> Done<Certificate> {
        let height = self.certificates.len() + 1;
        let is_there =
            move |node: &Node| node.ledger()?.certificate(Height(height as u64)).cloned();
        let bytes = self
            .cast
            .shows(
                within,
                present[0],
                &format!("is at height {height}"),
                is_there,
            )
            .await?;
        let certificate = Certificate::from_bytes(&bytes)?;
        let before = self.state.clone();
        self.state = before.follow(&certificate, &RustCrypto)?;
        self.certificates.push(bytes);
        self.stand(height, present).await?;
        let header = &certificate.header;
        let mut news: Vec<String> = header
            .decisions
            .iter()
            .map(|decision| match &decision.change {
                Some(Change::Admitted(key)) => format!("{} is in", self.cast.name(key)),
                Some(Change::Removed(key)) => format!("{} is out", self.cast.name(key)),
                _ => format!("{}'s question is refused", self.cast.name(&decision.author)),
            })
            .collect();
        news.extend(
            self.names(&header.silent)
                .map(|names| format!("{names} falls asleep")),
        );
        let woken: Vec<BotId> = header.heres.iter().map(|(key, _)| *key).collect();
        news.extend(
            self.names(&woken)
                .map(|names| format!("{names} votes from now on")),
        );
        let signers: Vec<BotId> = certificate.signers(&before).copied().collect();
        let (news, signers) = (news.join("; "), self.names(&signers).unwrap_or_default());
        let (members, voters) = (self.state.members().count(), self.state.voters().len());
        self.say(
            format!("HEIGHT {height}"),
            format!("{news}. {members} members, {voters} vote; signed by {signers}"),
        );
        Ok(certificate)
    }

    /// Waits until these bots have a height, with the one header that the outsider has.
    async fn stand(&self, height: usize, whos: &[Who]) -> Done {
        let height = Height(height as u64);
        for who in whos {
            let is_there = move |node: &Node| node.ledger()?.place_at(height);
            let place = self
                .cast
                .shows(SOON, *who, &format!("is at height {}", height.0), is_there)
                .await?;
            self.expect(
                place == self.state.place(),
                &format!("{} has the same header", who.name()),
            )?;
        }
        Ok(())
    }

    fn expect(&self, holds: bool, what: &str) -> Done {
        if holds {
            Ok(())
        } else {
            Err(format!("{}: it does not hold that {what}", self.cast.act).into())
        }
    }

    /// Names in the order in which they appeared; nothing for nobody.
    fn names(&self, keys: &[BotId]) -> Option<String> {
        let names: Vec<&str> = Who::ALL
            .into_iter()
            .filter(|who| keys.contains(&self.cast.id(*who)))
            .map(Who::name)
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
        self.cast.clock.now().since(Instant::ZERO).as_secs_f64()
    }

    fn act(&mut self, title: &'static str) {
        self.cast.act = title;
        println!("\n{title}");
    }

    fn say(&self, who: impl AsRef<str>, what: impl Display) {
        println!("{:>6.1} s  {:<8}  {what}", self.seconds(), who.as_ref());
    }
}

fn ledger_event(event: &Event) -> Option<&LedgerEvent> {
    match event {
        Event::Ledger(event) => Some(event),
        _ => None,
    }
}

fn millis(took: Duration) -> String {
    format!("{:.1} ms", took.as_secs_f64() * 1000.0)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
