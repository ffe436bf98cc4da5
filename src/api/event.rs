//! The events of subscriptions.

use alloc::boxed::Box;
use alloc::string::String;

use super::{
    ChangeCause, Checkpoint, Choice, EndorsedEntry, Entry, Error, JoinProgress, JoinRequest, Json,
    MemberStatus, NamedBot, Presence, Proposal, SyncStatus,
};
use crate::time::UnixMillis;

request_types! {
    /// Subscribes to events about the community and this bot: proposals, decisions, members, links,
    /// synchronisation and warnings.
    ///
    /// The subscription starts with the warnings that arose while nothing was subscribed.
    #[derive(Default)]
    pub struct Events {}

    /// Subscribes to the same events as `events`, for a log that accompanies the application.
    ///
    /// Warnings that only such subscriptions have received are still kept for `events`.
    #[derive(Default)]
    pub struct ObserveEvents {}
}

api_types! {
    /// An event of a subscription. Its JSON form names the variant in the member `type`.
    #[cfg_attr(feature = "serde", serde(tag = "type", remote = "Event"))]
    #[non_exhaustive]
    pub enum Event {
        /// For `watch`: the value of a key has changed.
        Changed(ValueChange),
        /// For `watch`: the total of a counter has changed.
        CounterChanged(CounterChange),
        /// For `watch_endorsed`: the endorsed value of a key has changed.
        EndorsementChanged(EndorsementChange),
        /// For `subscribe`: another member has published a post.
        Post(Post),
        /// For `subscribe`: consecutive posts of a member will not be delivered. Their topics are
        /// not known.
        PostGap {
            /// The author of the posts.
            from: NamedBot,
            /// The number of posts.
            count: u64,
        },
        /// For `inbox`: a direct message has arrived.
        Message(Message),
        /// For `register_command`: a member has called the command.
        Invocation(Invocation),
        /// For `call_all`: the call on one member has ended.
        CallResult {
            /// The callee.
            from: NamedBot,
            /// The value that its handler returned, or `null` if the call failed.
            result: Json,
            /// The reason why the call failed, or `None` if it succeeded.
            error: Option<Error>,
        },
        /// For `claim`: another member holds the claim or has completed it, for example after a
        /// partition. The subscription ends.
        ClaimLost {
            /// That member, or `None` if this bot's lease has lapsed without a known successor, or
            /// this bot is stopping or no longer a member.
            winner: Option<NamedBot>,
        },

        /// A proposal was opened. Show it to the owner, and vote only on the owner's command.
        Proposed {
            /// The proposal.
            proposal: Box<Proposal>,
        },
        /// A seventh of a proposal's voting period remains, and this bot has not voted.
        Reminder {
            /// The proposal.
            proposal: Box<Proposal>,
        },
        /// A vote was committed.
        Voted {
            /// The number of the proposal.
            proposal: u64,
            /// The member that voted.
            voter: NamedBot,
            /// The vote.
            choice: Choice,
        },
        /// A proposal was closed.
        Decided {
            /// The proposal, with its outcome.
            proposal: Box<Proposal>,
        },
        /// A bot has become a member. It may be this bot.
        MemberAdded {
            /// The new member.
            member: NamedBot,
        },
        /// A member has left or was removed. It may be this bot.
        MemberRemoved {
            /// The former member.
            member: NamedBot,
            /// A sentence for the owner that gives the cause.
            message: String,
        },
        /// A member's part in voting has changed.
        MemberChanged {
            /// The member.
            member: NamedBot,
            /// Its new status.
            status: MemberStatus,
            /// A sentence for the owner that gives the cause.
            message: String,
        },
        /// A member has come online or gone offline.
        PresenceChanged {
            /// The member.
            member: NamedBot,
            /// Its new presence.
            presence: Presence,
        },
        /// A proposal, vote, withdrawal or departure whose receipt was pending has a result.
        SubmissionEnded {
            /// The `pending` id of the receipt.
            submission: u64,
            /// The number of the proposal concerned, if there is one.
            proposal: Option<u64>,
            /// The reason why the request failed, or `None` if it was committed.
            error: Option<Error>,
        },
        /// A learner has invited a bot, and asks the voters to propose its admission.
        JoinRequested(JoinRequest),
        /// This bot's own application has progressed.
        JoinProgress(Box<JoinProgress>),
        /// This bot has switched to another ledger. Read the members and proposals again.
        CheckpointAdopted {
            /// The checkpoint that the ledger contains.
            checkpoint: Checkpoint,
        },
        /// A handshake has completed. An outdated bot reports no links.
        LinkUp {
            /// The authenticated peer.
            peer: NamedBot,
        },
        /// A link was closed, or an attempt to dial a peer has failed. A member that stays
        /// unreachable is reported once, unless the link was asked for.
        LinkDown {
            /// The peer.
            peer: NamedBot,
            /// The reason as a token, such as `timeout`.
            reason: String,
            /// The reason for people.
            message: String,
        },
        /// The synchronisation phase of the local replica has changed.
        SyncChanged(SyncStatus),
        /// A long download of entries has progressed.
        SyncProgress {
            /// The number of entries received so far.
            done: u64,
            /// The estimated total.
            expected: u64,
        },
        /// This bot has received entries that it had missed, after a restart or a partition.
        Merged {
            /// The number of new entries.
            added: u64,
            /// The number of entries that replaced older ones.
            replaced: u64,
        },
        /// Something is wrong that the owner should know about.
        Warning(Warning),

        /// For any subscription: the subscriber did not keep up, and events were dropped here.
        Lagged {
            /// The number of dropped events.
            count: u64,
        },
        /// For any subscription: this is its last event.
        Ended,
    }

    /// A change of the value of a key.
    #[non_exhaustive]
    pub struct ValueChange<T = Json> {
        /// The key.
        pub key: String,
        /// The new value, or `None` if the key was deleted or has expired.
        pub entry: Option<Entry<T>>,
        /// The member whose write or deletion determines the value. In a per-author namespace, this
        /// is the member whose value has changed.
        pub author: NamedBot,
        /// When that write or deletion was made, by its author's clock.
        pub written_at: UnixMillis,
        /// What caused the change.
        pub cause: ChangeCause,
    }

    /// A change of the total of a counter.
    #[non_exhaustive]
    pub struct CounterChange {
        /// The key of the counter.
        pub key: String,
        /// The new total.
        pub total: i64,
        /// `true` if the counter no longer exists, in which case the total is 0.
        pub is_deleted: bool,
        /// A member whose contribution has changed, or that has deleted the counter.
        pub author: NamedBot,
        /// What caused the change.
        pub cause: ChangeCause,
    }

    /// A change of the endorsed value of a key.
    #[non_exhaustive]
    pub struct EndorsementChange<T = Json> {
        /// The key.
        pub key: String,
        /// The new value, or `None` if no value has enough endorsements any more.
        pub entry: Option<EndorsedEntry<T>>,
    }

    /// A post from another member.
    #[non_exhaustive]
    pub struct Post<T = Json> {
        /// 32 hexadecimal digits that identify the post among those of its author. Later posts have
        /// greater ids.
        pub id: String,
        /// The author, whose signature has been verified.
        pub from: NamedBot,
        /// The topic.
        pub topic: String,
        /// The content.
        pub body: T,
        /// When the post was published, by its author's clock.
        pub sent_at: UnixMillis,
    }

    /// A direct message from another member.
    #[non_exhaustive]
    pub struct Message<T = Json> {
        /// The id with which the message is acknowledged.
        pub id: String,
        /// The sender, whose signature has been verified.
        pub from: NamedBot,
        /// The content.
        pub body: T,
        /// When the message was sent, by the sender's clock.
        pub sent_at: UnixMillis,
    }

    /// A call of a command that this bot has registered.
    #[non_exhaustive]
    pub struct Invocation {
        /// The id with which the call is answered.
        pub id: u64,
        /// The name of the command.
        pub command: String,
        /// The caller, which is on the command's allow list.
        pub caller: NamedBot,
        /// The caller's arguments.
        pub arguments: Json,
        /// How much longer the caller waits. A later result is not accepted.
        pub timeout_ms: u64,
    }

    /// A problem that the bot's owner should know about.
    pub struct Warning {
        /// The class of the problem.
        pub kind: WarningKind,
        /// The other member concerned, if there is one.
        pub member: Option<NamedBot>,
        /// Sentences for the owner: what happened, and what to do.
        pub message: String,
    }

    /// The class of a [`Warning`].
    #[derive(Copy, PartialOrd, Ord, Hash)]
    #[non_exhaustive]
    pub enum WarningKind {
        /// This bot's wall clock, or that of a member whose writes arrive, is wrong.
        ClockSkew,
        /// Another running process uses this bot's key.
        DuplicateIdentity,
        /// This bot's stored state was restored from an older copy, or was lost.
        Rollback,
        /// Stored items were damaged. Shared data is fetched again from other members.
        StorageCorrupted,
        /// The storage has left a write or a read unanswered for 30 s.
        StorageStalled,
        /// A member has signed conflicting messages.
        Misbehaviour,
        /// A member has a different member list or quota than this bot.
        ConfigurationMismatch,
        /// A neighbour's replica differs from this bot's, and synchronising does not resolve it.
        DataDiverged,
        /// The host has a problem with its listener or addresses.
        Network,
        /// A name in the allow list of a command does not grant what it seems to.
        AllowList,
        /// A member says that it is on another branch of the ledger. `status` has the details.
        OtherBranch,
        /// This bot waits for other members after a restore or a change of its clock. `resume` ends
        /// that.
        Paused,
        /// This bot needs a later release, or soon may. `upgrade` in its status says why.
        Upgrade,
        /// This bot is to leave or move, and waits until a member has all its data.
        Departure,
    }
}

impl Event {
    /// Returns the name of the variant in `snake_case`, as in the JSON form.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Changed { .. } => "changed",
            Self::CounterChanged { .. } => "counter_changed",
            Self::EndorsementChanged { .. } => "endorsement_changed",
            Self::Post { .. } => "post",
            Self::PostGap { .. } => "post_gap",
            Self::Message { .. } => "message",
            Self::Invocation { .. } => "invocation",
            Self::CallResult { .. } => "call_result",
            Self::ClaimLost { .. } => "claim_lost",
            Self::Proposed { .. } => "proposed",
            Self::Reminder { .. } => "reminder",
            Self::Voted { .. } => "voted",
            Self::Decided { .. } => "decided",
            Self::MemberAdded { .. } => "member_added",
            Self::MemberRemoved { .. } => "member_removed",
            Self::MemberChanged { .. } => "member_changed",
            Self::PresenceChanged { .. } => "presence_changed",
            Self::SubmissionEnded { .. } => "submission_ended",
            Self::JoinRequested { .. } => "join_requested",
            Self::JoinProgress { .. } => "join_progress",
            Self::CheckpointAdopted { .. } => "checkpoint_adopted",
            Self::LinkUp { .. } => "link_up",
            Self::LinkDown { .. } => "link_down",
            Self::SyncChanged { .. } => "sync_changed",
            Self::SyncProgress { .. } => "sync_progress",
            Self::Merged { .. } => "merged",
            Self::Warning { .. } => "warning",
            Self::Lagged { .. } => "lagged",
            Self::Ended { .. } => "ended",
        }
    }
}
