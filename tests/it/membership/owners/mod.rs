//! What owners do about members, through the public API in the simulator.

mod branches;
mod invitations;
mod names;
mod proposals;
mod roles;

use std::time::Duration;

use interbot::UnixMillis;
use interbot::api::{
    self, Choice, Error, ErrorKind, Event, InvitedRole, JoinPhase, MemberRole, MemberStatus,
    ProposedChange, WarningKind,
};
use interbot::client::{Bot, Command, Subscription};
use interbot::sim::{Network, Sim};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_hours(24);
const CUTOFF_ALL: Option<UnixMillis> = Some(UnixMillis(0));
const OP: Command<(), ()> = Command::new("op");

async fn invite(inviter: &Bot, role: InvitedRole) -> api::NewInvitation {
    inviter.invite_as(role).await.expect("the bot can invite")
}

/// Admits a bot to a community whose only voter is `voter`.
async fn admit(sim: &Sim, voter: &Bot, name: &str, role: InvitedRole) -> Bot {
    let bot = sim.join(name, invite(voter, role).await).await;
    bot.ready().await.expect("the bot is admitted");
    sim.settle().await;
    bot
}

fn removal(member: &Bot, cutoff_at: Option<UnixMillis>) -> ProposedChange {
    let member = member.id().to_string();
    ProposedChange::remove(member, cutoff_at)
}

fn set_role(member: &Bot, role: MemberRole) -> ProposedChange {
    let member = member.id().to_string();
    ProposedChange::set_role(member, role, None)
}

fn restriction(member: &Bot, cutoff_at: Option<UnixMillis>) -> ProposedChange {
    let member = member.id().to_string();
    ProposedChange::set_role(member, MemberRole::Reader, cutoff_at)
}

/// Returns the cutoff `now`, as a client does before its owner confirms the command.
async fn cutoff_now(sim: &Sim, bot: &Bot) -> Option<UnixMillis> {
    let now = bot.now().await.expect("the bot runs").wall;
    sim.sleep(30 * SECOND).await;
    Some(now)
}

/// Makes a proposal, and gives the bots time to commit its author's vote.
async fn propose(sim: &Sim, author: &Bot, change: ProposedChange) -> api::Receipt {
    let receipt = author.propose(change, "").await.expect("a valid proposal");
    sim.sleep(10 * SECOND).await;
    receipt
}

async fn is_member(observer: &Bot, bot: &Bot) -> bool {
    observer.member(bot.id()).await.is_ok()
}

async fn only_proposal(bot: &Bot) -> api::Proposal {
    let proposals = bot.proposals().await.expect("the bot has a ledger");
    let [proposal] = proposals.try_into().expect("one proposal is open");
    proposal
}

async fn join_phase(bot: &Bot) -> Option<JoinPhase> {
    Some(bot.status().await.expect("the bot runs").joining?.phase)
}

async fn put(bot: &Bot, key: &str, value: &str) {
    let (facts, value) = (bot.map::<String>("facts"), value.to_owned());
    facts.put(key, &value).await.expect("the bot can write");
}

async fn get(bot: &Bot, key: &str) -> Option<String> {
    let facts = bot.map::<String>("facts");
    facts.get(key).await.expect("the bot can read")
}

async fn serve(bot: &Bot, command: Command<(), ()>) {
    let registered = bot.register(command, async |_, ()| Ok(())).await;
    registered.expect("the command is valid");
}

async fn next_warning(sim: &Sim, events: &mut Subscription<Event>, kind: WarningKind) -> String {
    let find = async {
        loop {
            match events.next().await.expect("the bot runs") {
                Ok(Event::Warning(warning)) if warning.kind == kind => break warning.message,
                _ => {}
            }
        }
    };
    sim.timeout(MINUTE, find).await.expect("the bot warns")
}

#[track_caller]
fn kind<T: std::fmt::Debug>(result: Result<T, Error>) -> ErrorKind {
    result.expect_err("the request fails").kind
}
