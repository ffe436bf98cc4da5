//! A response keeps its promise, even if the bot is stopped or killed at that instant.
//!
//! Every request that changes the ledger or durable data is made by each of two to four voters, on
//! links and disks with a delay. The promise is checked at the other voters while the bot is away,
//! and at all members after its return.

use std::collections::BTreeSet;

use interbot::api::{
    Choice, Json, MemberRole, MemberStatus, Method, MethodVisitor, ProposedChange,
};
use interbot::membership::ProposalOutcome;
use interbot::{Identity, UnixMillis};

use super::*;

/// The methods that the property makes. A second word tells apart the cases of one method.
const REQUESTS: &[&str] = &[
    "leave",
    "leave pending",
    "resign",
    "vote removal",
    "vote demotion",
    "vote restriction",
    "vote",
    "propose",
    "withdraw",
    "invite",
    "revoke_invitation",
    "confirm_checkpoint",
    "put",
    "put blob",
    "put_batch",
    "delete",
    "increment",
    "append",
    "remove_record",
    "send",
    "acknowledge",
    "purge_history",
    "resume",
];

/// The methods that change neither the ledger nor the data of a community with voting.
const OTHER_METHODS: &str = "ready status metrics peers connect disconnect set_addresses events \
    observe_events now sleep cancel stop get scan history scan_past watch get_counter \
    scan_counters top_counters count get_record scan_records random_record count_records \
    get_endorsed scan_endorsed watch_endorsed namespaces compare_data replicate_data publish \
    subscribe inbox register_command unregister_command respond call call_all claim renew_claim \
    complete_claim claim_winner members member set_members health rules invitations join_requests \
    proposals proposal check_proposal proof prepare_recovery fetch_checkpoint";

/// What a response has promised.
enum Promise {
    /// The bot has lost its vote, and has this status instead.
    Departed(Option<MemberStatus>),
    /// The bot leaves as soon as it reaches a quorum.
    WillLeave,
    /// The first proposal is in the ledger, and meets this condition.
    Proposal(fn(&api::Proposal) -> bool),
    /// The bot is the sole voter of a new branch.
    Recovered,
    Invitations(usize),
    Value(Option<String>),
    Total(i64),
    Records(u64),
    /// The inbox of this member has a message, or is empty.
    Inbox {
        of: Bot,
        has_message: bool,
    },
    /// The bot's history has only the current value.
    Purged,
    /// The bot's value is no longer dated in the future.
    Redated,
}

struct Trial {
    sim: Sim,
    /// The bot that makes the request.
    bot: Bot,
    /// The other voters that are online.
    others: Vec<Bot>,
}

/// Returns a change that affects no threshold.
fn admission(seed: u8) -> ProposedChange {
    ProposedChange::admit(Identity::from_seed([seed; 32]).id(), None, "")
}

async fn commit(receipt: impl Future<Output = Result<api::Receipt, api::Error>>) {
    assert_eq!(receipt.await.unwrap().pending, None);
}

async fn status_of(member: &Bot, observer: &Bot) -> Option<MemberStatus> {
    let members = observer.members().await.unwrap();
    members.iter().find(|it| it.id == member.id())?.status
}

impl Trial {
    /// Opens proposal 1, and lets all online voters learn of it.
    async fn open(&self, author: &Bot, change: ProposedChange) {
        commit(author.propose(change, "")).await;
        self.sim.sleep(10 * SECOND).await;
    }

    /// Lets the bot cast the deciding vote for `change`.
    async fn decide(&self, change: ProposedChange) {
        self.open(&self.others[0], change).await;
        let needed = self
            .bot
            .health()
            .await
            .unwrap()
            .thresholds
            .early_yes
            .unwrap();
        for other in &self.others[1..needed - 1] {
            commit(other.vote(1, Choice::Yes)).await;
        }
        commit(self.bot.vote(1, Choice::Yes)).await;
    }

    /// Prepares and makes `request`. Returns at the instant of its response.
    async fn make(&self, request: &str) -> Promise {
        let Self { sim, bot, others } = self;
        let id = bot.id().to_string();
        match request {
            "leave" => {
                commit(bot.leave()).await;
                Promise::Departed(None)
            }
            "leave pending" => {
                sim.partition([bot], []);
                sim.sleep(MINUTE).await;
                let forced = bot.request(api::Leave::new().with_force(true));
                assert!(forced.await.unwrap().pending.is_some());
                Promise::WillLeave
            }
            "resign" => {
                commit(bot.resign()).await;
                Promise::Departed(Some(MemberStatus::Learner))
            }
            "vote removal" => {
                self.decide(ProposedChange::remove(id, None)).await;
                Promise::Departed(None)
            }
            "vote demotion" => {
                self.decide(ProposedChange::set_role(id, MemberRole::Learner, None))
                    .await;
                Promise::Departed(Some(MemberStatus::Learner))
            }
            "vote restriction" => {
                self.decide(ProposedChange::set_role(id, MemberRole::Reader, None))
                    .await;
                Promise::Departed(Some(MemberStatus::Reader))
            }

            "vote" => {
                self.decide(admission(200)).await;
                Promise::Proposal(|it| it.outcome == Some(ProposalOutcome::Passed))
            }
            "propose" => {
                commit(bot.propose(admission(200), "promised")).await;
                Promise::Proposal(|it| it.reason == "promised")
            }
            "withdraw" => {
                self.open(bot, admission(200)).await;
                commit(bot.withdraw(1)).await;
                Promise::Proposal(|it| it.outcome == Some(ProposalOutcome::Withdrawn))
            }
            "invite" => {
                bot.invite().await.unwrap();
                Promise::Invitations(1)
            }
            "revoke_invitation" => {
                let invitation = bot.invite().await.unwrap();
                bot.revoke_invitation(invitation).await.unwrap();
                Promise::Invitations(0)
            }
            "confirm_checkpoint" => {
                let preview = bot.request(api::PrepareRecovery::new(vec![id])).await;
                let confirmation = api::ConfirmCheckpoint::new(preview.unwrap().checkpoint);
                bot.request(confirmation).await.unwrap();
                Promise::Recovered
            }

            "put" | "put blob" => {
                let value = "hot".repeat(if request == "put" { 1 } else { 1_000 });
                put(bot, "tea", &value).await;
                Promise::Value(Some(value))
            }
            "put_batch" => {
                let entry = api::BatchEntry::new("tea", Json::encode("hot").unwrap());
                let batch = api::PutBatch::new("facts", vec![entry]);
                assert_eq!(bot.request(batch).await.unwrap().written, 1);
                Promise::Value(Some("hot".into()))
            }
            "delete" => {
                put(bot, "tea", "hot").await;
                bot.map::<String>("facts").delete("tea").await.unwrap();
                Promise::Value(None)
            }
            "increment" => Promise::Total(bot.counter("karma").add("rust", 7).await.unwrap()),
            "append" => {
                bot.log("quotes").append(&1).await.unwrap();
                Promise::Records(1)
            }
            "remove_record" => {
                let log = bot.log("quotes");
                log.remove(&log.append(&1).await.unwrap()).await.unwrap();
                Promise::Records(0)
            }
            "send" => {
                bot.send(others[0].id(), &1).await.unwrap();
                Promise::Inbox {
                    of: others[0].clone(),
                    has_message: true,
                }
            }
            "acknowledge" => {
                others[0].send(bot.id(), &1).await.unwrap();
                let message = bot.inbox::<u8>().next().await.unwrap().unwrap();
                bot.acknowledge(&message).await.unwrap();
                Promise::Inbox {
                    of: bot.clone(),
                    has_message: false,
                }
            }
            "purge_history" => {
                put(bot, "tea", "hot").await;
                put(bot, "tea", "cold").await;
                bot.request(api::PurgeHistory::new(id)).await.unwrap();
                Promise::Purged
            }
            "resume" => {
                // Another member's future entry keeps the bot from redating by itself (E-7.1).
                let fast = [(bot, "tea"), (&others[0], "rust")];
                for (writer, _) in fast {
                    sim.set_clock_offset(writer, ahead(DAY));
                }
                for (writer, key) in fast {
                    put(writer, key, "hot").await;
                }
                sim.sleep(MINUTE).await;
                sim.lift_faults();
                sim.sleep(MINUTE).await;
                assert_eq!(bot.resume().await.unwrap().redated_entries, 1);
                Promise::Redated
            }
            _ => panic!("unknown request {request}"),
        }
    }

    /// Asserts the part of `promise` that `observer` can see.
    async fn verify(&self, promise: &Promise, observer: &Bot) {
        let is_requester = observer.id() == self.bot.id();
        match promise {
            Promise::Departed(status) => assert_eq!(status_of(&self.bot, observer).await, *status),
            Promise::Proposal(holds) => assert!(holds(&observer.proposal(1).await.unwrap())),
            Promise::Value(value) => assert_eq!(get(observer, "tea").await, *value),
            Promise::Total(total) => {
                assert_eq!(observer.counter("karma").get("rust").await, Ok(*total))
            }
            Promise::Records(count) => {
                assert_eq!(observer.log::<u8>("quotes").len().await, Ok(*count))
            }
            Promise::Redated => {
                let limit = UnixMillis(observer.now().await.unwrap().wall.0 + 1_000);
                assert!(entry(observer, "tea").await.written_at < limit);
            }
            Promise::Inbox { of, has_message } if of.id() == observer.id() => {
                let next = self
                    .sim
                    .timeout(SECOND, observer.inbox::<u8>().next())
                    .await;
                assert_eq!(next.is_some(), *has_message);
            }
            Promise::Recovered if is_requester => {
                assert_eq!(observer.health().await.unwrap().thresholds.voters, 1)
            }
            Promise::Invitations(count) if is_requester => {
                assert_eq!(observer.invitations().await.unwrap().len(), *count)
            }
            Promise::Purged if is_requester => {
                let history = observer.request(api::History::new("facts", "tea")).await;
                assert_eq!(history.unwrap().len(), 1);
            }
            _ => {}
        }
    }

    /// Checks what must hold while the bot is away, given the original number of `voters`.
    async fn verify_without_bot(&self, promise: &Promise, voters: usize) {
        let has_departed = matches!(promise, Promise::Departed(_));
        let thresholds = api::Rules::default().thresholds(voters - usize::from(has_departed));
        let has_quorum = self.others.len() >= thresholds.quorum;

        if has_departed || (has_quorum && matches!(promise, Promise::Proposal(_))) {
            for other in &self.others {
                self.verify(promise, other).await;
            }
        }
        if has_quorum {
            commit(self.others[0].propose(admission(201), "")).await;
        }
    }
}

/// Lets the bot `index` make `request`, among `voters` of which the first `online` are running.
async fn check(sim: Sim, request: &str, [voters, online, index]: [usize; 3], is_killed: bool) {
    sim.with_network(|net| {
        net.set_latency(SECOND / 25);
        net.set_disk_latency(SECOND / 200);
    });
    let mut others = match voters {
        2 => sim.community(["ann", "bob"]).await.to_vec(),
        3 => sim.community(["ann", "bob", "cleo"]).await.to_vec(),
        _ => sim.community(["ann", "bob", "cleo", "dan"]).await.to_vec(),
    };
    for absent in others.split_off(online) {
        sim.stop(&absent).await;
    }
    let bot = others.remove(index);
    let trial = Trial { sim, bot, others };
    let Trial { sim, bot, others } = &trial;

    let promise = trial.make(request).await;
    if is_killed {
        sim.crash(bot);
    } else {
        sim.stop(bot).await;
    }
    sim.heal();
    sim.sleep(MINUTE).await;
    trial.verify_without_bot(&promise, voters).await;

    // The bot has no link yet, so only its own disk can keep the promise.
    let bot = sim.restart(bot).await;
    trial.verify(&promise, &bot).await;

    sim.sleep(MINUTE).await;
    let promise = match promise {
        Promise::WillLeave => Promise::Departed(None),
        kept => kept,
    };
    for observer in others.iter().chain([&bot]) {
        trial.verify(&promise, observer).await;
    }
}

#[test]
fn response_holds_if_the_bot_stops_or_is_killed_at_that_instant() {
    let sizes = [(2, 2), (3, 2), (3, 3), (4, 3), (4, 4)];
    let requesters = |(voters, online)| (0..online).map(move |index| [voters, online, index]);

    for (seed, request) in (0..).zip(REQUESTS) {
        for setting in sizes.into_iter().flat_map(requesters) {
            for is_killed in [false, true] {
                println!("{request}: voters, online, requester {setting:?}, killed: {is_killed}");
                Sim::run(seed, async |sim| {
                    check(sim, request, setting, is_killed).await
                });
            }
        }
    }
}

#[test]
fn every_method_is_checked_or_known_to_change_no_data() {
    struct Names(BTreeSet<&'static str>);
    impl MethodVisitor for Names {
        fn visit<M: Method>(&mut self) {
            self.0.insert(M::NAME);
        }
    }
    let mut all = Names(BTreeSet::new());
    api::Request::visit_methods(&mut all);

    let checked = REQUESTS.iter().filter_map(|it| it.split(' ').next());
    assert_eq!(all.0, checked.chain(OTHER_METHODS.split(' ')).collect());
}
