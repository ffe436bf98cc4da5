//! Requests and results for posts, direct messages, commands and claims.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Json, NamedBot};

request_types! {
    /// Broadcasts a post to the members that are online, and responds when it is queued for
    /// sending.
    ///
    /// Delivery is at most once and FIFO per author. The request waits while no link keeps up with
    /// the posts, and after 5,000 posts in 10 seconds, where each KiB counts as one more post. This
    /// bot's own subscriptions do not receive the post.
    pub struct Publish {
        /// The topic, at most 64 bytes.
        pub topic: String,
        /// The content, at most 64,512 bytes when encoded.
        pub body: Json,
    }

    /// Subscribes to the posts of other members. The events are `post` and `post_gap`.
    ///
    /// Until 30 seconds after the bot has become ready, a subscription begins with the posts and
    /// gaps since the bot's start, except those that an ended subscription has received. They
    /// include what the bot missed while it was down. A bot whose stored state was lost or restored
    /// from a backup can receive posts again.
    pub struct Subscribe {
        /// The topic. If it ends in `*`, it matches every topic that starts with the rest.
        pub topic: String,
    }

    /// Sends an end-to-end encrypted message to one member, and responds with the message's id when
    /// it is durable on this bot.
    ///
    /// The message waits in the replicated store until the recipient acknowledges it or it expires.
    /// If this bot's clock is slow, the lifetime is counted by the other members' clocks.
    pub struct SendMessage {
        /// The recipient: an id, a name, or a prefix of an id.
        pub to: String,
        /// The content, at most 64,976 bytes when encoded.
        pub body: Json,
        /// How long the message is kept if it is not acknowledged. Defaults to 7 days.
        pub ttl_ms: Option<u64>,
    }

    /// Subscribes to the direct messages for this bot. The events are `message`.
    ///
    /// Delivery is at least once: each new subscription starts with the unacknowledged messages.
    /// No other member has to be online. While 100 messages of one sender are unacknowledged, its
    /// further ones wait. A bot that was restored from a backup, or restarts while it catches up,
    /// can receive acknowledged messages again, with the same ids.
    #[derive(Default)]
    pub struct Inbox {}

    /// Confirms that a direct message was processed, so that it is deleted and not delivered again.
    ///
    /// Acknowledging an id before its message has arrived can suppress that message.
    pub struct Acknowledge {
        /// The id of the message.
        pub message: String,
    }

    /// Registers a command that members can call, and subscribes to its calls. The events are
    /// `invocation`, and each must be answered with `respond`.
    ///
    /// The registration lasts as long as the subscription. It replaces an earlier one with the same
    /// name, whose subscription then ends. While this bot is a reader, no other member sees the
    /// command or can call it.
    pub struct RegisterCommand {
        /// The name of the command.
        pub name: String,
        /// One line that describes the command to other members.
        #[cfg_attr(feature = "serde", serde(default))]
        pub help: String,
        /// The members that may call the command. Defaults to all except the readers.
        #[cfg_attr(feature = "serde", serde(default))]
        pub allow: Allow,
    }

    /// Removes a command, and ends its subscription. An unknown name is ignored.
    pub struct UnregisterCommand {
        /// The name of the command.
        pub name: String,
    }

    /// Returns the result of an invocation to its caller.
    pub struct Respond {
        /// The id from the `invocation` event.
        pub invocation: u64,
        /// The result, at most 16 KiB when encoded. It is ignored if `error` is given.
        #[cfg_attr(feature = "serde", serde(default))]
        pub result: Json,
        /// If given, the call fails with this message.
        pub error: Option<String>,
    }

    /// Calls a command on one member, and responds with its result.
    ///
    /// The command runs at most once. Arguments and result are encrypted end to end. If the callee
    /// is offline and stays silent for 3 seconds, the call fails with `unavailable` and has not
    /// run.
    pub struct Call {
        /// The name of the command.
        pub command: String,
        /// The arguments, at most 16 KiB when encoded. Defaults to `null`.
        #[cfg_attr(feature = "serde", serde(default))]
        pub arguments: Json,
        /// The callee: an id, a name, or a prefix of an id. By default, any other online member
        /// that has registered the command is chosen, or this bot if there is no other.
        pub member: Option<String>,
        /// How long to wait for the result, 1 ms to 24 hours. Defaults to 30 seconds.
        pub timeout_ms: Option<u64>,
    }

    /// Calls a command on all other members, and subscribes to the results.
    ///
    /// There is one `call_result` event for each member, except those that have not registered the
    /// command. The subscription then ends. A member that is offline is reported at once, with the
    /// error `unavailable`. If it only appears to be offline, it may still run the command.
    ///
    /// A bot knows only the commands of the members that have been online since it started. In its
    /// first 5 seconds, it waits for the others to connect before it makes the call.
    ///
    /// All members can read the arguments. The results are encrypted end to end.
    pub struct CallAll {
        /// The name of the command.
        pub command: String,
        /// The arguments, at most 16 KiB when encoded. Defaults to `null`.
        #[cfg_attr(feature = "serde", serde(default))]
        pub arguments: Json,
        /// How long to wait for the results, 1 ms to 24 hours. Defaults to 30 seconds.
        pub timeout_ms: Option<u64>,
    }

    /// Asks for the exclusive right to handle a task, such as answering one chat message.
    ///
    /// Among the connected members that claim the same group and key, one wins. The others wait,
    /// and are told who has won once the holder has sent `complete_claim`. If the holder releases
    /// the claim or its lease lapses, the next one wins.
    ///
    /// Winning takes one round trip to the online members. It takes the whole bidding window if
    /// more than 32 are online, if one of them does not answer, and in this bot's first 15 seconds
    /// with a link. The window is three round trips of this bot's slowest link, from 0.6 to 3
    /// seconds. Claimants whose round trip exceeds both their windows can both win.
    ///
    /// The holder's node renews the lease for as long as the subscription lasts, and ending the
    /// subscription releases the claim. During a partition each side may have a holder.
    pub struct Claim {
        /// The kind of task, such as a network and channel. Any text.
        pub group: String,
        /// The task within the group, such as a message id. Any text.
        pub key: String,
        /// How long the other claimants wait for a holder that has fallen silent, from 1 second to
        /// 24 hours.
        pub lease_ms: u64,
        /// If `true`, the claim is also lost when `lease_ms` has passed since it was won, or since
        /// the latest `renew_claim`. An application that freezes then loses it, although its node
        /// runs on.
        #[cfg_attr(feature = "serde", serde(default))]
        pub needs_renewal: bool,
    }

    /// Keeps a claim that was made with `needs_renewal` for another lease.
    ///
    /// Send it after each third of the lease. The result is `false` if this bot holds no such
    /// claim.
    pub struct RenewClaim {
        /// The group of the claim.
        pub group: String,
        /// The key of the claim.
        pub key: String,
    }

    /// Reports that the task of a claim which this bot holds is done, so that no other member takes
    /// it over. The claim's subscription ends. This also works for a claim that was lost.
    pub struct CompleteClaim {
        /// The group of the claim.
        pub group: String,
        /// The key of the claim.
        pub key: String,
        /// How long later claims of the task fail, at most 24 hours. It is raised to two bidding
        /// windows, which are 1.2 to 6 seconds. Defaults to 10 minutes. Choose a few seconds if the
        /// key can recur for a new task. Claims are not stored, so this is certain only while this
        /// bot keeps running.
        pub retention_ms: Option<u64>,
    }

    /// Reads which member holds a task or has completed it, as far as this bot knows. It shows for
    /// whom a claim is waiting.
    pub struct GetClaimWinner {
        /// The group of the claim.
        pub group: String,
        /// The key of the claim.
        pub key: String,
    }
}

impl CompleteClaim {
    /// How long later claims of a completed task fail, unless `retention_ms` is given.
    pub const DEFAULT_RETENTION: Duration = Duration::from_mins(10);
}

api_types! {
    /// The members that may call a command. Roles are evaluated at each call, and this bot may
    /// always call its own commands.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum Allow {
        /// Every current member, including the readers.
        Readers,
        /// The current learners and voters.
        #[default]
        Members,
        /// The current voters. With a fixed member list, every member counts as a voter.
        Voters,
        /// The members with these ids or names.
        ///
        /// In a community that votes, a name is resolved only once: when this bot first registers a
        /// command with it, or at this bot's admission if that is later. It then stands for that
        /// member's key in all allow lists of this bot, also after a restart. A name that no member
        /// or several have at that time causes a warning, and never grants anything, even if such a
        /// bot joins later. Give that bot's id instead.
        Only(Vec<String>),
    }

    /// The outcome of a claim.
    #[non_exhaustive]
    pub struct ClaimResult {
        /// `true` if this claim holds the task, and `false` if the task is done.
        pub is_won: bool,
        /// This bot if the claim is won. Otherwise the member that has completed the task, which
        /// can also be this bot.
        pub winner: NamedBot,
    }

    /// The result of a successful call.
    #[non_exhaustive]
    pub struct CallReply<T = Json> {
        /// The member that ran the command.
        pub from: NamedBot,
        /// The value that its handler returned.
        pub result: T,
    }
}
