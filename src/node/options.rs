//! The settings with which a bot starts.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{Limits, Monitor};
use crate::api::{Error, ErrorKind, FormerBot, NamedBot, Rules};
use crate::crypto::CryptoProvider;
use crate::identity::BotId;
use crate::protocol::commands::CommandLimits;
use crate::protocol::data::Quota;
use crate::protocol::link::{Capabilities, IDLE_TIMEOUTS};
use crate::protocol::membership::{Genesis, Invitation, PROTOCOL_VERSION};
use crate::util::token_bucket::Rate;

/// The community that a bot is to be a member of.
///
/// Starting again with the same value resumes from the stored state, so a program can pass the same
/// value at every start.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub enum Start {
    /// Resume in the stored community. Fails with
    /// [`NoCommunity`](crate::api::ErrorKind::NoCommunity) if there is none.
    #[default]
    Resume,
    /// Create a community in which this bot is the only member, unless one is stored.
    Create {
        /// The rules by which the community decides.
        rules: Rules,
        /// A description of the community, which becomes part of its genesis.
        description: String,
    },
    /// Start as one of several founders that have signed this genesis. Fails with
    /// [`WrongCommunity`](crate::api::ErrorKind::WrongCommunity) if another community is stored.
    Genesis(Box<Genesis>),
    /// Apply for membership. Fails with [`WrongCommunity`](crate::api::ErrorKind::WrongCommunity)
    /// if another community is stored.
    Join {
        /// The invitation from a member.
        invitation: Box<Invitation>,
        /// A message of at most 256 bytes that the voters read before they admit this bot.
        reason: String,
    },
    /// Be part of a community with a fixed member list and no voting. The list,
    /// [`Options::former_members`] and [`Options::quota`] replace the stored ones.
    Fixed {
        /// The name from which the community id is derived. All members must use the same.
        community: String,
        /// All members. This bot is added if it is missing.
        members: Vec<NamedBot>,
    },
}

/// The settings for [`Node::open`](crate::Node::open). The defaults resume a stored community,
/// without advertising an address.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// Whether to resume, create or join a community.
    pub start: Start,
    /// The name, at most 32 bytes, under which this bot creates or joins a community.
    pub name: String,
    /// The addresses at which other members can reach this bot, in order of preference. If there is
    /// none, other members do not dial this bot, and it cannot invite. There may be 8 addresses of
    /// 255 printable ASCII characters each, and 768 characters in total.
    pub addresses: Vec<String>,
    /// The addresses of other members, in addition to the stored ones. A bot with a fixed member
    /// list needs at least one at its first start, unless other members dial it.
    pub peers: Vec<(BotId, String)>,
    /// The name and version of the program, which other members can see.
    pub software: String,
    /// The cryptographic primitives, or `None` for [`RustCrypto`](crate::crypto::RustCrypto).
    pub crypto: Option<Arc<dyn CryptoProvider>>,
    /// Hooks that observe the node's inputs and outputs.
    pub monitors: Vec<Arc<dyn Monitor>>,
    /// Limits on the connections and messages of peers.
    pub limits: Limits,
    /// Limits on the command calls of other members.
    pub command_limits: CommandLimits,
    /// With [`Start::Fixed`], the bots that were members. All members must use the same list. The
    /// bot refuses to start if it has entries of a bot that is neither here nor a member.
    pub former_members: Vec<FormerBot>,
    /// With [`Start::Fixed`], what each member may store in the shared data. All members must use
    /// the same. The bot refuses to start with a quota that would evict entries. With voted
    /// membership, the community's rules set the quota instead.
    pub quota: Quota,
    /// Hub mode: the only member that this bot dials, and which it trusts to forward everything.
    ///
    /// The bot needs an address of the parent, from [`peers`](Self::peers), its invitation or the
    /// parent itself. While the parent cannot be reached, and if this is `None`, the bot links with
    /// members that it draws at random. It accepts links from all members in either case.
    ///
    /// The root of a tree names itself, and then draws no members.
    pub parent: Option<BotId>,
    /// `true` to prefer AES-256-GCM to ChaCha20-Poly1305. Set it if the CPU has AES instructions.
    pub prefer_aes: bool,
    /// The flags that this bot announces in handshakes, such as [`Capabilities::CLIENT_ONLY`].
    pub capabilities: Capabilities,
    /// For tests of upgrades: `true` to pretend to implement the protocol version after
    /// [`PROTOCOL_VERSION`].
    ///
    /// The bot can then vote for that version. Once that has passed, it sends blocks that only bots
    /// with this option can decode. Never set it in a real community.
    #[cfg(feature = "sim")]
    pub simulate_next_version: bool,
}

impl Options {
    /// Returns the latest protocol version that the bot implements.
    pub(super) const fn protocol_version(&self) -> u16 {
        #[cfg(feature = "sim")]
        if self.simulate_next_version {
            return PROTOCOL_VERSION + 1;
        }
        PROTOCOL_VERSION
    }

    /// Refuses a limit that would stop all traffic of its kind, and an idle timeout that is out of
    /// range.
    pub(super) fn check_limits(&self) -> Result<(), Error> {
        let limits = &self.limits;
        let calls = &self.command_limits;
        // A token bucket lets nothing through if either its rate or its burst is zero.
        let lower = |rate: Rate| rate.per_second.min(rate.burst) as usize;
        // A running call reserves storage for the largest result. With less, no call could start.
        let running_call = CommandLimits::RUNNING_CALL_BYTES;

        // The name, the configured value and the minimum of each limit.
        let minimums = [
            ("max_pending_handshakes", limits.max_pending_handshakes, 1),
            ("handshake_rate", lower(limits.handshake_rate), 1),
            ("link_message_rate", lower(limits.link_message_rate), 1),
            // A single message can cost dozens of tokens, and a debt of four bursts closes a link.
            // With a tiny burst, one valid message would therefore close it.
            (
                "link_message_rate.burst",
                limits.link_message_rate.burst as usize,
                100,
            ),
            // The bot publishes at most half as many posts as this, and that must be at least one.
            ("max_author_posts", limits.max_author_posts, 2),
            ("max_queued_outputs", limits.max_queued_outputs, 1),
            ("call_rate", lower(calls.call_rate), 1),
            ("broadcast_rate", lower(calls.broadcast_rate), 1),
            ("max_running_per_caller", calls.max_running_per_caller, 1),
            ("max_running", calls.max_running, 1),
            (
                "max_stored_bytes_per_caller",
                calls.max_stored_bytes_per_caller,
                running_call,
            ),
            ("max_stored_bytes", calls.max_stored_bytes, running_call),
        ];
        for (name, value, minimum) in minimums {
            if value < minimum {
                let message = format!("the limit `{name}` must be at least {minimum}");
                return Err(Error::new(ErrorKind::InvalidArgument, message));
            }
        }

        if !IDLE_TIMEOUTS.contains(&limits.idle_timeout) {
            let message = format!("the limit `idle_timeout` must be within {IDLE_TIMEOUTS:?}");
            return Err(Error::new(ErrorKind::InvalidArgument, message));
        }
        Ok(())
    }
}
