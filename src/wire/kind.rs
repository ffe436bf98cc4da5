//! The kinds of messages between members, with all their numbers in one table. By the kind the node
//! finds the machine.
//!
//! A number that a peer does not know closes the link, and there is no later version yet: whoever
//! adds one says in the manual how a peer tells that it knows it.

use super::CborReader;

macro_rules! table {
    ($($(#[$doc:meta])* $kind:ident $numbers:ident { $($name:ident = $number:literal)* })*) => {
        /// What a message between members is about, by the number that it begins with.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum MessageKind { $($(#[$doc])* $kind),* }

        impl MessageKind {
            /// Reads the first bytes of a message; nothing for what is none, and for those of later
            /// versions.
            #[must_use]
            pub fn of(message: &[u8]) -> Option<Self> {
                let mut r = CborReader::new(message);
                r.array().ok()?;
                match r.uint().ok()? {
                    $($(number::$numbers::$name)|* => Some(Self::$kind),)*
                    _ => None,
                }
            }
        }

        /// The numbers themselves.
        #[cfg_attr(not(feature = "internals"), allow(dead_code))]
        #[allow(missing_docs, reason = "the manual defines each message")]
        pub mod number {
            $(pub mod $numbers { $(pub const $name: u64 = $number;)* })*
        }
    };
}

table! {
    /// A signed post.
    Post post { POST = 1 }
    /// An envelope for one member or for all members.
    Envelope envelope { ENVELOPE = 2 }
    /// The ledger.
    Ledger ledger { HERE = 16 ASK = 17 HAVE = 18 WANT = 19 STATEMENTS = 20 PART = 21 }
    /// An applicant's, to its inviter.
    Apply apply { APPLY = 22 }
    /// The inviter's answer.
    Receipt receipt { RECEIPT = 23 }
    /// Shared data.
    Data data {
        STATUS = 41 ENTRY = 42 ROOT_QUERY = 43 ROOT_REPORT = 44
        SYNC_REQUEST = 45 SYNC_RESPONSE = 46 BLOB_REQUEST = 47 BLOB_FRAGMENT = 48
    }
    /// HEAD gossip, including anti-entropy and bot info.
    Head head {
        HEADS = 51 DIGEST = 52 BUCKETS = 53 SUMMARIES = 54 GET_HEADS = 55 PROOF = 56
        GET_INFO = 57 INFO = 58
    }
    /// Plumtree control messages.
    Plumtree plumtree { GRAFT = 60 PRUNE = 61 IHAVE = 62 }
    /// Overlay maintenance.
    Overlay overlay { POSITION = 63 ROLE = 64 REFUSE = 65 CONTACTS = 66 }
    /// Commands: these are the bodies of letters.
    Command command { CALL = 70 READY = 71 ANSWER = 72 ASK = 73 }
    /// The cluster protocol of `interbot-cluster`. It uses links of its own, so a node rejects
    /// these messages.
    Cluster cluster {
        JOIN = 80 AVAILABILITY = 81 REFERRAL = 82 EXPECT = 83 JOIN_STATUS = 84 DIRECTORY = 85
        RENEW = 86 ACK = 87 REQUEST_VOTE = 88 VOTE = 89 STALE_TERM = 90 CONTROLLERS = 91
        SEALED = 92 LOOKUP = 93 POLL = 94 BALLOT = 95 TEXT = 96 EQUIVOCATION = 97
    }
}
