//! The registry of message numbers, which identify message types on the wire. The node uses it to
//! route each received message to the right state machine.

use super::CborReader;

/// Defines [`MessageKind`] and the constants in [`number`] from one table.
macro_rules! table {
    ($($(#[$doc:meta])* $kind:ident $numbers:ident { $($name:ident = $number:literal)* })*) => {
        /// The subprotocol to which a message belongs, as determined by its message number.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum MessageKind { $($(#[$doc])* $kind),* }

        impl MessageKind {
            /// Returns the kind of an encoded message, decoding only its message number.
            ///
            /// Returns `None` if the start of the message is malformed or the number is unknown.
            #[must_use]
            pub fn of(message: &[u8]) -> Option<Self> {
                match number_of(message)? {
                    $($(number::$numbers::$name)|* => Some(Self::$kind),)*
                    _ => None,
                }
            }
        }

        /// The numbers that identify message types on the wire, with one module per subprotocol
        /// ([`MessageKind`]).
        #[allow(missing_docs, reason = "the manual defines each message")]
        pub mod number {
            $(pub mod $numbers { $(pub const $name: u64 = $number;)* })*
        }
    };
}

table! {
    /// A post: a signed application message that is broadcast to all members.
    Post post { POST = 1 }
    /// An envelope: a signed wrapper that routes a message to one member or to all members.
    Envelope envelope { ENVELOPE = 2 }
    /// The tip of a bot's membership ledger, or a request or response for its blocks.
    BlockSync block_sync { STATUS = 16 GET_BLOCKS = 20 BLOCKS = 21 }
    /// Gossip of uncommitted membership transactions and of consensus messages.
    MembershipGossip membership_gossip { HAVE = 17 WANT = 18 ITEMS = 19 CREDIT = 24 }
    /// An application for membership, or the inviter's report on it.
    Join join { JOIN = 22 JOIN_STATUS = 23 }
    /// A message that replicates the shared key-value store, by pushing entries or by Merkle-tree
    /// sync.
    Data data {
        BACKLOG = 40 STATUS = 41 ENTRY = 42 ROOT_QUERY = 43 ROOT_REPORT = 44
        SYNC_REQUEST = 45 SYNC_RESPONSE = 46 BLOB_REQUEST = 47 BLOBS = 48 QUOTA = 49 MUTE = 50
    }
    /// Gossip of HEADs and bot info.
    Head head {
        HEADS = 51 ANNOUNCE = 52 SECOND_PROCESS = 53 GET_HEADS = 55 PROOF = 56
        GET_INFO = 57 INFO = 58
    }
    /// Plumtree control messages.
    Plumtree plumtree { GRAFT = 60 PRUNE = 61 IHAVE = 62 }
    /// The addresses of other members, which an inviter sends to its applicant.
    Contacts contacts { CONTACTS = 66 }
    /// Remote command calls and their responses, which travel on a direct link or in envelopes.
    Command command { CALL = 70 READY = 71 STATUS = 72 QUERY = 73 }
    /// Bids for tasks and leases on them, which travel inside envelopes.
    Claim claim { CLAIMS = 74 AGREE = 75 }
    /// A message of the separate protocol in the crate `interbot-cluster`. That protocol has its
    /// own connections, so a node drops these messages.
    Cluster cluster {
        JOIN = 80 AVAILABILITY = 81 REFERRAL = 82 EXPECT = 83 JOIN_STATUS = 84 DIRECTORY = 85
        RENEW = 86 ACK = 87 REQUEST_VOTE = 88 VOTE = 89 STALE_TERM = 90 CONTROLLERS = 91
        SEALED = 92 LOOKUP = 93 POLL = 94 BALLOT = 95 TEXT = 96 EQUIVOCATION = 97
    }
}

impl MessageKind {
    /// Returns `true` if `message` has a number that no link of this version carries. A member link
    /// drops such a message, so that a later release can add one without negotiating it (P-1).
    pub(crate) fn is_unknown(message: &[u8]) -> bool {
        // Claims travel only inside envelopes, and the cluster protocol has its own connections. A
        // message without a readable number is malformed instead of unknown.
        matches!(Self::of(message), None | Some(Self::Claim | Self::Cluster))
            && number_of(message).is_some()
    }
}

/// Returns the message number, which is the first item of the message's array.
fn number_of(message: &[u8]) -> Option<u64> {
    let mut reader = CborReader::new(message);
    if reader.array().ok()? == 0 {
        return None;
    }
    reader.uint().ok()
}
