//! What this repository's tests, benchmarks, fuzz targets and other protocols need beyond the public
//! API. It may change in any release.
//!
//! The modules mirror the private ones. They list only what is used outside this crate, so that the
//! compiler reports all other unused code.

pub mod crypto {
    #[cfg(feature = "node")]
    pub use crate::crypto::end_to_end::{HPKE_OVERHEAD, HpkeSealer, SealPurpose};
    pub use crate::crypto::hash::{expand, extract, sha256};
    pub use crate::crypto::keys::is_wire_key;
    pub use crate::crypto::random::Random;
}

#[cfg(feature = "node")]
pub mod node {
    pub use crate::node::{Event, Stats};
}

pub mod protocol {
    #[cfg(feature = "node")]
    pub mod broadcast {
        pub use crate::protocol::broadcast::{
            DeliveryCursors, Envelope, EnvelopeSeq, MessageId, Plumtree, PlumtreeAction,
            PlumtreeMessage, Post, PostCounter, PostDelivery, PostId, PostSequencer,
        };
    }

    #[cfg(feature = "node")]
    pub mod claims {
        pub use crate::protocol::claims::{
            Agreement, ClaimAction, ClaimMessage, ClaimUpdate, Claims, TaskId, TaskState, Ticket,
        };
    }

    #[cfg(feature = "node")]
    pub mod commands {
        pub use crate::protocol::commands::{
            CallId, CallRequest, CallTarget, CommandAction, CommandEvent, CommandMessage,
            CommandName, Commands, Cookie, HandlerResult, InvocationId, ShortText,
        };
    }

    #[cfg(feature = "node")]
    pub mod data {
        pub use crate::protocol::data::{
            DataAction, DataMessage, DataPolicy, Governance, MergeKind, Namespace, RemovalCutoff,
            Replica, SignedEntry, TreeKeyHasher, Value,
        };

        pub mod mailbox {
            pub use crate::protocol::data::mailbox::{MAX_UNACKNOWLEDGED, MailId};
        }

        pub mod replica {
            pub use crate::protocol::data::replica::{DataMessageError, SyncState};
        }

        pub mod store {
            pub use crate::protocol::data::store::{EntryStore, MergeOutcome, StoreAction};
        }
    }

    pub mod heads {
        pub use crate::protocol::heads::{HeadMessage, RawHead, RelayedHead};
    }

    pub mod link {
        pub use crate::protocol::link::KEY_LIFETIME;
    }

    #[cfg(feature = "node")]
    pub mod link_table {
        pub mod limits {
            pub use crate::protocol::link_table::limits::{
                BROADCAST_QUEUE_MAX_BYTES, QUEUE_MAX_BYTES, SEND_WINDOW_BYTES,
            };
        }
    }

    pub mod membership {
        pub use crate::protocol::membership::{
            Attestation, Block, BlockBody, Bootstrap, Certificate, CheckpointPreview,
            CommittedBlock, Evidence, GossipItem, GossipLane, Health, InvitationOptions, ItemId,
            JoinRequest, JoinState, JoinStatus, LinkAccess, MAX_IDS_PER_MESSAGE, MAX_MEMBERS,
            MAX_PAYLOAD_LEN, MAX_VOTERS, Membership, MembershipAction, MembershipError,
            MembershipEvent, MembershipMessage, MembershipViolation, NextStep, OFFER_WINDOW,
            Operation, QuorumSignatures, Recovery, Signature, SignedJoinRequest, SignedOperation,
            SlotPriority, StatusCause, Token, Transaction, VoterIndex,
        };

        pub mod consensus {
            pub use crate::protocol::membership::consensus::{
                BlockProposal, ConsensusInput, ConsensusMessage, ConsensusOutput, ConsensusParams,
                ConsensusVote, Polka, RoundStep, Statement, Tendermint, VoteKind,
            };
        }

        pub mod governance {
            pub use crate::protocol::membership::governance::execute;
        }
    }

    #[cfg(feature = "node")]
    pub mod overlay {
        pub use crate::protocol::overlay::{Contact, Contacts};
    }
}

pub mod storage {
    #[cfg(feature = "node")]
    pub use crate::api::format::check_format;
    pub use crate::storage::{ItemError, RestoreError, decode_item, encode_item, item_key};
}

pub mod util {
    pub mod backoff {
        pub use crate::util::backoff::delay;
    }

    pub mod head_order {
        pub use crate::util::head_order::{HeadOrder, compare_heads};
    }

    pub mod replay_window {
        pub use crate::util::replay_window::ReplayWindow;
    }

    pub mod timers {
        pub use crate::util::timers::Deadlines;
    }

    pub mod token_bucket {
        pub use crate::util::token_bucket::TokenBucket;
    }
}

pub mod wire {
    pub use crate::wire::{
        CborError, CborReader, CborWriter, Codec, FixedReader, Frame, FrameError, FrameKind,
        FrameReader, HEADER_LEN, MAX_PLAINTEXT, MessageKind, number, put_header,
    };
}
