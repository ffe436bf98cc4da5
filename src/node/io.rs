//! The types that cross the boundary between a host and its node: [`Input`], [`Output`], [`Action`]
//! and [`Event`].

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Node, Settings};
use crate::api;
use crate::crypto::CipherSuite;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::broadcast::{BroadcastStats, Post, PostId};
use crate::protocol::commands::{
    CallRequest, CommandEvent, CommandName, CommandScope, HandlerResult, InvocationId, Principal,
};
use crate::protocol::data::{DataEvent, Namespace, ValueHash};
use crate::protocol::heads::{BotInfo, HeadEvent};
use crate::protocol::link::{ChannelBinding, CloseCode, CloseReason, LinkKind, PeerParams, Side};
use crate::protocol::link_table::LinkPath;
use crate::protocol::membership::{
    Change, Checkpoint, Choice, InvitationOptions, MembershipEvent, ProposalId,
};
use crate::storage::StorageItem;
use crate::time::{Instant, Now, UnixMillis};

/// Something that has happened to a node. The host passes it to [`Node::handle`].
///
/// A [`Monitor`](super::Monitor) receives an `Input` for everything that changes the node,
/// including the calls of [`Node::accept`] and [`Node::request`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Input {
    /// The stream that an [`Action::Dial`] asked for is open. The node starts the handshake.
    ///
    /// The binding ties the handshake to the stream's TLS session. Pass [`ChannelBinding::None`]
    /// for a stream without TLS.
    Dialled(LinkId, ChannelBinding),
    /// These bytes were read from a link's stream.
    ///
    /// Bytes must be passed in stream order, and may be split anywhere. Pass at most 256 KiB at a
    /// time, so that the node's responses fit the link's send queue.
    Bytes(LinkId, Bytes),
    /// This many more bytes from [`Action::Send`] were written to a link's stream.
    ///
    /// Report partial writes too. The node stops sending on a link while
    /// 32 KiB are unreported, and
    /// eventually closes the link as stalled.
    Written(LinkId, usize),
    /// A link's stream has ended, or its dial has failed. No [`Action::CloseLink`] follows, so the
    /// host releases the stream itself.
    Disconnected(LinkId),
    /// Like [`Disconnected`](Self::Disconnected), with an explanation for the bot's owner, such as
    /// `connection refused by bot.example.org:7700`.
    Failed(LinkId, String),
    /// Like [`Failed`](Self::Failed), for a dial in which the host has no transport for any of the
    /// addresses. Unless the owner has asked for the link, the node does not dial them again.
    Unsupported(LinkId, String),
    /// A link's stream takes this route, which [`api::Peer`] shows.
    ///
    /// Pass it before [`Dialled`](Self::Dialled), after [`Node::accept`], and whenever the route
    /// changes. Without it, the node assumes that the first dialled address has connected.
    Path(LinkId, LinkPath),
    /// The [`Action::Persist`] with this id and all earlier ones are durable.
    Persisted(PersistId),
    /// The result of an [`Action::Load`]: its key, and the value or `None` if there is no such
    /// item.
    Loaded(Bytes, Option<Bytes>),
    /// The deadline from [`Output::Idle`] has passed. An early or repeated timeout has no effect,
    /// so a host with a fixed tick can pass one on every tick.
    Timeout,
    /// The host has a problem that the bot's owner should know about. The node passes it to the
    /// subscriptions to [`api::Events`].
    Warning(api::Warning),
    /// The host must end now. This works like an [`api::Stop`] request, without the five seconds
    /// for running commands and queued messages.
    ShutDown,
    /// For monitors: a call of [`Node::accept`].
    Accepted(ChannelBinding),
    /// For monitors: a call of [`Node::request`].
    Request(Box<api::Request>),
    /// For monitors: the node has noticed that the host's wall clock was set to this time.
    SetWallClock(UnixMillis),
    /// The last step of [`Node::open`].
    #[doc(hidden)]
    Opened(Box<Settings>),
    /// A call of `Node::dial` with the peer and its address.
    #[doc(hidden)]
    Dial(BotId, String),
    /// A call of `Node::add_peer_address`, which adds a member's address to the address book.
    #[doc(hidden)]
    AddPeerAddress(BotId, String),
    /// A call of `Node::disconnect`, which closes all links with a peer and stops redialling it.
    #[doc(hidden)]
    Disconnect(BotId),
    /// A call of `Node::close`, which closes one link and sends the given reason code to the
    /// peer.
    #[doc(hidden)]
    Close(LinkId, CloseCode),
    /// A call of `Node::publish` or `Node::publish_on` with the topic and body of the post.
    #[doc(hidden)]
    Publish(String, Bytes),
    /// A call of `Node::invite`, which creates an invitation to the community.
    #[doc(hidden)]
    Invite(InvitationOptions),
    /// A call of `Node::propose`, which puts a change of the members or rules to a vote, with a
    /// reason.
    #[doc(hidden)]
    Propose(Change, String),
    /// A call of `Node::withdraw_proposal`, which withdraws one of this bot's open proposals.
    #[doc(hidden)]
    WithdrawProposal(ProposalId),
    /// A call of `Node::vote` with the proposal's id and the vote.
    #[doc(hidden)]
    Vote(ProposalId, Choice),
    /// A call of `Node::resign`, which gives up this bot's vote.
    #[doc(hidden)]
    Resign,
    /// A call of `Node::leave`, which ends this bot's membership.
    #[doc(hidden)]
    Leave,
    /// A call of `Node::prepare_recovery` with the new voters and the height to recover from.
    #[doc(hidden)]
    PrepareRecovery(BTreeSet<BotId>, Option<u64>),
    /// A call of `Node::fetch_checkpoint` with the checkpoint, and the key and address of a bot
    /// that has it.
    #[doc(hidden)]
    FetchCheckpoint(Checkpoint, Option<(BotId, String)>),
    /// A call of `Node::confirm_checkpoint`, which replaces the membership ledger.
    #[doc(hidden)]
    ConfirmCheckpoint(Checkpoint),
    /// A call of `Node::set_members`, which replaces the fixed member list.
    #[doc(hidden)]
    SetMembers(BTreeSet<BotId>),
    /// A call of `Node::put`, which writes to the replicated store. The arguments are namespace,
    /// key, value and expiry time.
    #[doc(hidden)]
    Put(Namespace, String, Bytes, Option<UnixMillis>),
    /// A call of `Node::delete`, which deletes a key from the replicated store. The arguments are
    /// namespace and key.
    #[doc(hidden)]
    Delete(Namespace, String),
    /// A call of `Node::increment`, which adds to a replicated counter. The arguments are
    /// namespace, key and amount.
    #[doc(hidden)]
    Increment(Namespace, String, i64),
    /// A call of `Node::synchronise`, which checks whether the replica is missing any shared
    /// data.
    #[doc(hidden)]
    Synchronise,
    /// A call of `Node::load_blob` with the hash of the large value to fetch.
    #[doc(hidden)]
    LoadBlob(ValueHash),
    /// A call of `Node::set_info` with the metadata that this bot is to advertise.
    #[doc(hidden)]
    SetInfo(BotInfo),
    /// A call of `Node::register_command`, which offers a command that other members can invoke.
    /// The arguments are its name and help text.
    #[doc(hidden)]
    RegisterCommand(CommandName, String),
    /// A call of `Node::unregister_command`, which stops offering the named command to other
    /// members.
    #[doc(hidden)]
    UnregisterCommand(String),
    /// A call of `Node::grant`, which permits a caller to run commands on this bot.
    #[doc(hidden)]
    Grant(Principal, CommandScope),
    /// A call of `Node::revoke`, which withdraws a permission to run commands on this bot.
    #[doc(hidden)]
    Revoke(Principal, CommandScope),
    /// A call of `Node::call`, which invokes a command on other members.
    #[doc(hidden)]
    Call(CallRequest),
    /// A call of `Node::respond` with the result of a command that another member invoked.
    #[doc(hidden)]
    Respond(InvocationId, HandlerResult),
}

impl Node {
    /// Reports that something has happened to a stream, to storage or to a timer.
    ///
    /// The node processes the input at once. [Poll](Self::poll) it afterwards, or after a batch of
    /// inputs. An input that refers to a closed link or an unknown write is ignored.
    ///
    /// # Errors
    ///
    /// Returns [`Busy`](api::ErrorKind::Busy) for [`Input::Bytes`], without consuming anything, if
    /// 65,536 actions have not been polled. Poll until the node is idle, then pass the same bytes
    /// again.
    pub fn handle(&mut self, now: Now, input: Input) -> Result<(), api::Error> {
        self.follow_wall_clock(now);
        self.apply(now.instant, input)
    }

    /// Reports that a peer has opened a stream to this bot, and returns the id of the new link.
    ///
    /// `binding` ties the handshake to the stream's TLS session. Pass [`ChannelBinding::None`] for
    /// a stream without TLS. If too many handshakes are pending, the node closes the oldest.
    ///
    /// # Errors
    ///
    /// Returns an error if the node has stopped, is configured to accept no links, or has not been
    /// polled for too long. The host must then close the stream.
    pub fn accept(&mut self, now: Now, binding: ChannelBinding) -> Result<LinkId, api::Error> {
        self.follow_wall_clock(now);
        Ok(self.handle_accepted(now.instant, binding)?)
    }

    /// Works like [`Node::handle`], but extrapolates the wall clock. A replay uses this, because
    /// changes of the wall clock are recorded as inputs of their own.
    ///
    /// # Errors
    ///
    /// Returns the error of the method that `input` stands for.
    #[doc(hidden)]
    pub fn apply(&mut self, now: Instant, input: Input) -> Result<(), api::Error> {
        match input {
            Input::Accepted(binding) => {
                self.handle_accepted(now, binding)?;
            }
            Input::Dialled(link, binding) => self.handle_dialled(now, link, binding),
            Input::Bytes(link, bytes) => self.handle_bytes(now, link, &bytes)?,
            Input::Written(link, bytes) => self.handle_written(now, link, bytes),
            Input::Disconnected(link) => self.handle_disconnected(now, link),
            Input::Failed(link, cause) => self.handle_failed(now, link, cause),
            Input::Unsupported(link, cause) => self.handle_unsupported(now, link, cause),
            Input::Path(link, path) => self.handle_path(now, link, path),
            Input::Warning(warning) => {
                self.begin_input(now, |_| Input::Warning(warning.clone()));
                self.announce_warning(warning);
            }
            Input::Request(request) => {
                self.start_request(now, *request);
            }
            Input::Opened(settings) => self.apply_settings(now, *settings),
            Input::Loaded(key, value) => self.handle_loaded(now, &key, value),
            Input::Timeout => self.handle_timeout(now),
            Input::Persisted(id) => self.handle_persisted(now, id),
            Input::SetWallClock(wall) => self.set_wall_clock(now, wall),
            Input::Dial(peer, address) => self.dial(now, peer, address)?,
            Input::AddPeerAddress(peer, address) => self.add_peer_address(now, peer, address),
            Input::Disconnect(peer) => self.disconnect(now, peer),
            Input::Close(link, code) => self.close(now, link, code),
            Input::ShutDown => self.shut_down(now),
            Input::Publish(topic, body) => {
                self.publish_on(now, &topic, &body)?;
            }
            Input::Invite(options) => {
                self.invite(now, &options)?;
            }
            Input::Propose(change, reason) => {
                self.propose(now, change, &reason)?;
            }
            Input::WithdrawProposal(proposal) => {
                self.withdraw_proposal(now, proposal)?;
            }
            Input::Vote(proposal, choice) => {
                self.vote(now, proposal, choice)?;
            }
            Input::Resign => {
                self.resign(now)?;
            }
            Input::Leave => {
                self.leave(now)?;
            }
            Input::PrepareRecovery(voters, height) => {
                self.prepare_recovery(now, voters, height)?;
            }
            Input::FetchCheckpoint(checkpoint, source) => {
                self.fetch_checkpoint(now, checkpoint, source)?
            }
            Input::ConfirmCheckpoint(checkpoint) => self.confirm_checkpoint(now, checkpoint)?,
            Input::SetMembers(members) => self.set_members(now, members),
            Input::Put(namespace, key, value, expiry) => {
                self.put(now, namespace, &key, value, expiry)?
            }
            Input::Delete(namespace, key) => self.delete(now, namespace, &key)?,
            Input::Increment(namespace, key, amount) => {
                self.increment(now, namespace, &key, amount)?
            }
            Input::Synchronise => self.synchronise(now),
            Input::LoadBlob(value) => self.load_blob(now, value),
            Input::SetInfo(info) => self.set_info(now, &info)?,
            Input::RegisterCommand(name, help) => self.register_command(now, name, &help)?,
            Input::UnregisterCommand(name) => self.unregister_command(now, &name),
            Input::Grant(principal, scope) => self.grant(now, principal, scope),
            Input::Revoke(principal, scope) => self.revoke(now, principal, scope),
            Input::Call(request) => {
                self.call(now, request)?;
            }
            Input::Respond(invocation, outcome) => self.respond(now, &invocation, outcome)?,
        }
        Ok(())
    }
}

/// The id of one storage write that the node has requested with [`Action::Persist`].
///
/// Ids increase with each write and start again when the node restarts. [`Input::Persisted`]
/// confirms all writes up to and including the given id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct PersistId(pub u64);

/// The result of [`Node::poll`]: either the next action, or the time at which the node needs to run
/// again.
///
/// This enum is exhaustive on purpose, so that a new kind of output breaks the build of every host.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[must_use = "the host must execute every action"]
#[allow(
    clippy::large_enum_variant,
    reason = "a host matches on it at once, and does not store it"
)]
pub enum Output {
    /// The host must execute this action and then poll again.
    Do(Action),
    /// The output queue is empty. The host can wait for the next input.
    Idle {
        /// The time at which the host must pass [`Input::Timeout`], or `None` if no timer is
        /// pending. It replaces any earlier deadline.
        wake_at: Option<Instant>,
    },
}

/// An operation that the host must perform on behalf of the node.
///
/// Actions must be executed in the order in which [`Node::poll`] returns them. This enum is
/// exhaustive on purpose, so that a new obligation breaks the build of every host.
///
/// # Examples
///
/// A dispatcher for a host whose I/O is synchronous. It returns the input that results from an
/// action.
///
/// ```
/// use interbot::client::Driver;
/// use interbot::{Action, ChannelBinding, DialAddress, Input, LinkId, StorageItem};
///
/// trait Io {
///     fn connect(&mut self, link: LinkId, addresses: &[DialAddress]) -> std::io::Result<()>;
///     fn write_all(&mut self, link: LinkId, bytes: &[u8]) -> std::io::Result<()>;
///     fn close(&mut self, link: LinkId);
///     fn set_reading(&mut self, link: LinkId, enabled: bool);
///     fn store_and_sync(&mut self, item: StorageItem);
///     fn load(&mut self, key: &[u8]) -> Option<Vec<u8>>;
///     fn exit(&mut self);
/// }
///
/// fn execute(io: &mut impl Io, driver: &mut Driver, action: Action) -> Option<Input> {
///     match action {
///         Action::Dial { link, addresses, .. } => {
///             return Some(match io.connect(link, &addresses) {
///                 Ok(()) => Input::Dialled(link, ChannelBinding::None),
///                 Err(error) => Input::Failed(link, error.to_string()),
///             });
///         }
///         Action::Send { link, bytes } => {
///             return Some(match io.write_all(link, &bytes) {
///                 Ok(()) => Input::Written(link, bytes.len()),
///                 Err(error) => Input::Failed(link, error.to_string()),
///             });
///         }
///         Action::Persist { id, item } => {
///             io.store_and_sync(item);
///             return Some(Input::Persisted(id));
///         }
///         Action::Load { key } => {
///             let value = io.load(&key).map(Into::into);
///             return Some(Input::Loaded(key, value));
///         }
///         Action::CloseLink { link } => io.close(link),
///         Action::PauseReading { link } => io.set_reading(link, false),
///         Action::ResumeReading { link } => io.set_reading(link, true),
///         Action::Respond { id, result } => driver.respond(id, result),
///         Action::Deliver { subscription, event } => driver.deliver(subscription, event),
///         Action::Stopped => io.exit(),
///         Action::Notify(_) => {}
///     }
///     None
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[must_use = "the host must execute every action"]
#[allow(
    clippy::large_enum_variant,
    reason = "a host matches on it at once, and does not store it"
)]
pub enum Action {
    /// The host must write these bytes to a link's stream, after all bytes from earlier actions,
    /// and report its progress with [`Input::Written`].
    Send {
        /// The link whose stream is to be written.
        link: LinkId,
        /// The bytes to write, already framed and encrypted.
        bytes: Bytes,
    },
    /// The host must flush and close a link's stream, or cancel the connection attempt if it is
    /// still in progress.
    ///
    /// Give up flushing after a few seconds. No further action refers to the link, and its id is
    /// not reused.
    CloseLink {
        /// The link whose stream is to be closed.
        link: LinkId,
    },
    /// Open a stream to a peer at one of its addresses. Report [`Input::Dialled`] on success, and
    /// [`Input::Failed`] or [`Input::Unsupported`] on failure.
    Dial {
        /// The id of the link that the new stream will carry.
        link: LinkId,
        /// The bot that is expected at the address. The handshake verifies its identity.
        peer: BotId,
        /// The peer's 1 to 16 addresses, in order of preference. The host should try all that it
        /// supports, as in RFC 8305, and keep the first stream that opens.
        addresses: Vec<DialAddress>,
    },
    /// Stop reading from a link's stream, to apply backpressure to the peer. Bytes that were
    /// already read may still be passed to the node.
    PauseReading {
        /// The link whose stream the host must stop reading.
        link: LinkId,
    },
    /// Resume reading from a stream that was paused by [`Action::PauseReading`].
    ResumeReading {
        /// The link whose stream is to be read again.
        link: LinkId,
    },
    /// Write a storage item, and report [`Input::Persisted`] once the write is durable.
    ///
    /// The item replaces any stored item with the same key. An empty value deletes the key. The
    /// node holds back the messages and events that depend on a write until the write is confirmed.
    ///
    /// Writes must become durable in order: a crash may lose the latest ones, but must not keep a
    /// write and lose an earlier one.
    Persist {
        /// The id of this storage write, which the host reports in [`Input::Persisted`] once
        /// the write is durable.
        id: PersistId,
        /// The key and value to store.
        item: StorageItem,
    },
    /// Read a storage item and report it with [`Input::Loaded`].
    ///
    /// The result must reflect every earlier [`Action::Persist`], even one that is not durable yet.
    /// The node reads only the large values of the shared data this way.
    Load {
        /// The key of the storage item to read.
        key: Bytes,
    },
    /// Pass the result of a [`Node::request`] to the application. Every request gets exactly one.
    Respond {
        /// The id that [`Node::request`] returned.
        id: api::RequestId,
        /// The result of the request.
        result: Result<api::Response, api::Error>,
    },
    /// Pass an event of a subscription to the application.
    Deliver {
        /// The id of the request that opened the subscription.
        subscription: api::RequestId,
        /// The event.
        event: api::Event,
    },
    /// The node has stopped after an [`api::Stop`] request, and its state is durable. Finish
    /// closing the streams, and drop the node.
    Stopped,
    /// A protocol event, for diagnostics. The host may ignore it. Its type is exempt from semantic
    /// versioning.
    Notify(Event),
}

/// One of the addresses in an [`Action::Dial`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct DialAddress {
    /// The address: 1 to 255 printable ASCII characters, whose syntax only the host knows.
    pub address: String,
    /// `true` if another member has supplied the address, and not the owner.
    ///
    /// To prevent server-side request forgery, the host must then try at most four of the resolved
    /// IP addresses, and no loopback, link-local, multicast or unspecified one.
    pub is_untrusted: bool,
}

/// An event of the protocol state machines, delivered in [`Action::Notify`].
///
/// The node derives the application's [`api::Event`]s from these. A host may ignore them, unless it
/// has registered a command with `Node::register_command`.
///
/// # Examples
///
/// ```
/// use interbot::Event;
///
/// fn describe(event: &Event) -> Option<String> {
///     match event {
///         Event::LinkUp { peer, .. } => Some(format!("connected to {peer}")),
///         Event::LinkDown { reason, .. } => Some(format!("link closed: {reason}")),
///         Event::Post { post, .. } => {
///             let body = post.body();
///             Some(format!("{}: {}", post.id().author, String::from_utf8_lossy(&body)))
///         }
///         _ => None,
///     }
/// }
/// # assert_eq!(describe(&Event::PublishReady), None);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Event {
    /// A handshake has completed: the link is open and the peer is authenticated.
    LinkUp {
        /// The link that has opened.
        link: LinkId,
        /// The authenticated id of the peer.
        peer: BotId,
        /// Whether the dialling bot connected as a member, or asked for a restricted link in order
        /// to join or to synchronise its ledger.
        kind: LinkKind,
        /// This bot's side of the link: [`Side::Client`] if it dialled, [`Side::Server`] if it
        /// accepted.
        side: Side,
        /// The negotiated cipher suite.
        suite: CipherSuite,
        /// `true` if the handshake is bound to an underlying TLS session.
        channel_bound: bool,
        /// The parameters that the peer announced in its signed handshake: its capability flags,
        /// and the latest block of its membership ledger.
        params: PeerParams,
    },
    /// A link was closed, or could not be established.
    ///
    /// This event is emitted exactly once for every link id, even if no [`Event::LinkUp`] preceded
    /// it.
    LinkDown {
        /// The link that was closed.
        link: LinkId,
        /// The dialled peer of an outbound link, or the authenticated peer of an inbound link.
        /// `None` if an inbound peer never authenticated.
        peer: Option<BotId>,
        /// The reason why the link was closed.
        reason: CloseReason,
        /// The time at which the node will dial the peer again, or `None` if no redial is
        /// scheduled.
        retry_at: Option<Instant>,
    },
    /// A post from another member has arrived.
    ///
    /// Delivery is at most once and FIFO per author, also across restarts, restored backups and
    /// lost storage. The delivery cursor is persisted before this event is emitted, and a crash
    /// between the two loses the post without a report.
    ///
    /// After a reconnect, up to 4 MiB of posts from the last two minutes are still delivered. A
    /// post that arrives more than 3 s after its successors is skipped. [`Event::PostGap`] reports
    /// the posts that are not delivered.
    Post {
        /// The post, whose signature has been verified.
        post: Post,
        /// The link on which the post arrived. The link may have been closed since.
        link: LinkId,
    },
    /// Consecutive posts of another member will not be delivered.
    ///
    /// The event takes the place of those posts in their author's order, whatever their topics. It
    /// covers posts that did not arrive in time, and posts that were signed before this bot's start
    /// unless it had just been shut down gracefully. So a new member gets a gap
    /// for each author's earlier posts, and after a restore from a backup a gap can include posts
    /// that the bot had delivered.
    ///
    /// If no later post of the author reveals the gap, its next HEAD does, within about eight
    /// minutes.
    PostGap {
        /// The author of the posts.
        author: BotId,
        /// Number of posts, at least 1.
        count: u64,
    },
    /// A post that was passed to `Node::publish` has been persisted and queued for sending on the
    /// open links.
    ///
    /// This does not imply that any link is open; see `Node::pending_posts`.
    Published {
        /// The id of the published post, as returned by `Node::publish`.
        id: PostId,
    },
    /// `Node::publish` failed with `PublishError::Busy` and can now
    /// be retried.
    PublishReady,
    /// Something has happened in join/leave voting, such as a new proposal, a decision, or progress
    /// of this bot's own application.
    Membership(Box<MembershipEvent>),
    /// The replicated key-value store or its synchronisation state has changed, or a requested
    /// large value (blob) has arrived.
    Data(Box<DataEvent>),
    /// Another member has invoked a command on this bot, or there is news about a command that this
    /// bot invoked remotely.
    Command(Box<CommandEvent>),
    /// The gossip of signed status reports (HEADs) has brought news about a member; see
    /// `Node::heads`.
    Head(Box<HeadEvent>),
    /// Some storage items were corrupted, and the node has started without them.
    ///
    /// Shared data is fetched again from members that have it. If an item of the command
    /// deduplication table was lost, a call may be executed a second time.
    StorageCorrupted {
        /// The keys of the corrupted storage items.
        keys: Vec<String>,
    },
}

/// Traffic counters of a node since its start, as returned by [`Node::stats`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Stats {
    /// Counters of the broadcast posts and routed messages (envelopes) that the node has received
    /// or dropped.
    pub broadcast: BroadcastStats,
    /// The total number of bytes that were handed to the host in [`Action::Send`].
    pub sent_bytes: u64,
    /// The total number of bytes that the host has passed in [`Input::Bytes`].
    pub received_bytes: u64,
    /// The number of completed handshakes, inbound and outbound.
    pub handshakes: u64,
}
