//! The table of all methods, from which [`Request`] and [`Response`] are generated.

use alloc::string::String;
use alloc::vec::Vec;

use super::Rules;
use super::collections::*;
use super::data::*;
use super::event::{Events, ObserveEvents};
use super::membership::*;
use super::messaging::*;
use super::status::*;
use crate::time::Now;

api_types! {
    /// Identifies a request, and the subscription that it opens, until the node restarts.
    #[derive(Copy, PartialOrd, Ord, Hash)]
    pub struct RequestId(pub u64);
}

request_types! {
    /// Cancels a request that has not been answered yet, or ends a subscription.
    ///
    /// An unanswered request then fails with the error kind `cancelled`, but a write, vote or call
    /// may still take effect. An unknown id is ignored.
    pub struct Cancel {
        /// The request or subscription to cancel.
        pub request: RequestId,
    }
}

/// Features add supertraits to these traits. That breaks nobody, because no other crate can
/// implement or name them.
#[allow(unnameable_types, reason = "the traits are sealed")]
mod sealed {
    #[cfg(feature = "schemars")]
    pub trait Schema:
        serde::Serialize + serde::de::DeserializeOwned + schemars::JsonSchema
    {
    }
    #[cfg(feature = "schemars")]
    impl<T: serde::Serialize + serde::de::DeserializeOwned + schemars::JsonSchema> Schema for T {}

    #[cfg(not(feature = "schemars"))]
    pub trait Schema {}
    #[cfg(not(feature = "schemars"))]
    impl<T> Schema for T {}

    pub trait Sealed: Schema {}
}

/// The parameters of one kind of [`Request`], together with the type of its result.
///
/// The trait is sealed. With the feature `schemars`, the parameters and the result implement
/// `Serialize`, `DeserializeOwned` and `JsonSchema`.
pub trait Method: Into<Request> + sealed::Sealed + 'static {
    /// The name of the method in `snake_case`, as in JSON-RPC.
    const NAME: &'static str;
    /// `true` if the method opens a subscription.
    const IS_SUBSCRIPTION: bool;
    /// The result of a successful request.
    type Output: sealed::Schema + Send + 'static;

    /// Returns the result in `response`, or `None` if it is the response to another method.
    fn output(response: Response) -> Option<Self::Output>;
}

/// A function that is generic over methods, for [`Request::visit_methods`].
pub trait MethodVisitor {
    /// Called once for each method.
    fn visit<M: Method>(&mut self);
}

/// Generates `Request`, `Response` and the implementations of `Method`.
macro_rules! methods {
    ($($name:literal: $method:ident -> $output:ty $(| $subscription:ident)?;)*) => {
        api_types! {
            /// Any request of an application. Its JSON form has the members `method` and `params`,
            /// in this order.
            #[cfg_attr(feature = "serde", serde(tag = "method", content = "params"))]
            #[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
            #[non_exhaustive]
            pub enum Request {$(
                #[doc = concat!("See [`", stringify!($method), "`].")]
                #[cfg_attr(feature = "serde", serde(rename = $name))]
                $method($method),
            )*}

            /// The result of any successful [`Request`]. Its JSON form has the members `method` and
            /// `result`, in this order.
            #[cfg_attr(feature = "serde", serde(tag = "method", content = "result"))]
            #[non_exhaustive]
            #[allow(clippy::large_enum_variant, reason = "each variant is its method's plain output")]
            pub enum Response {$(
                #[doc = concat!("The result of [`", stringify!($method), "`].")]
                #[cfg_attr(feature = "serde", serde(rename = $name))]
                $method($output),
            )*}
        }

        impl Request {
            /// Returns the name of the request's method.
            #[must_use]
            pub const fn name(&self) -> &'static str {
                match self {
                    $(Self::$method(_) => $name,)*
                }
            }

            /// Returns `true` if the request opens a subscription.
            #[must_use]
            pub const fn is_subscription(&self) -> bool {
                match self {
                    $(Self::$method(_) => $method::IS_SUBSCRIPTION,)*
                }
            }

            /// Calls `visitor` for every method, for example to generate bindings.
            pub fn visit_methods(visitor: &mut impl MethodVisitor) {
                $(visitor.visit::<$method>();)*
            }
        }

        impl Response {
            /// Returns the name of the method whose result this is.
            #[must_use]
            pub const fn name(&self) -> &'static str {
                match self {
                    $(Self::$method(_) => $name,)*
                }
            }
        }

        $(
            impl sealed::Sealed for $method {}

            impl Method for $method {
                const NAME: &'static str = $name;
                const IS_SUBSCRIPTION: bool = methods!(@is $($subscription)?);
                type Output = $output;

                fn output(response: Response) -> Option<$output> {
                    match response {
                        Response::$method(output) => Some(output),
                        _ => None,
                    }
                }
            }

            impl From<$method> for Request {
                fn from(params: $method) -> Self {
                    Self::$method(params)
                }
            }
        )*
    };
    (@is subscription) => { true };
    (@is) => { false };
}

methods! {
    "ready": Ready -> ();
    "status": GetStatus -> Status;
    "metrics": GetMetrics -> Metrics;
    "peers": ListPeers -> Vec<Peer>;
    "connect": Connect -> ();
    "disconnect": Disconnect -> ();
    "set_addresses": SetAddresses -> ();
    "resume": Resume -> ResumeReport;
    "events": Events -> () | subscription;
    "observe_events": ObserveEvents -> () | subscription;
    "now": GetTime -> Now;
    "sleep": Sleep -> ();
    "cancel": Cancel -> ();
    "stop": Stop -> ();

    "get": Get -> Option<Entry>;
    "put": Put -> ();
    "put_batch": PutBatch -> BatchReport;
    "delete": Delete -> bool;
    "scan": Scan -> Page<Entry>;
    "history": History -> Vec<Revision>;
    "scan_past": ScanPast -> Page<PastEntry>;
    "purge_history": PurgeHistory -> PurgeReport;
    "watch": Watch -> () | subscription;
    "increment": Increment -> i64;
    "get_counter": GetCounter -> i64;
    "scan_counters": ScanCounters -> Page<CounterEntry>;
    "top_counters": TopCounters -> Vec<CounterEntry>;
    "count": Count -> u64;
    "append": Append -> String;
    "get_record": GetRecord -> Option<LogRecord>;
    "remove_record": RemoveRecord -> bool;
    "scan_records": ScanRecords -> Page<LogRecord>;
    "random_record": RandomRecord -> Option<LogRecord>;
    "count_records": CountRecords -> u64;
    "get_endorsed": GetEndorsed -> Option<EndorsedEntry>;
    "scan_endorsed": ScanEndorsed -> Page<EndorsedEntry>;
    "watch_endorsed": WatchEndorsed -> () | subscription;
    "namespaces": ListNamespaces -> Vec<NamespaceInfo>;
    "compare_data": CompareData -> Vec<super::NamedBot>;
    "replicate_data": ReplicateData -> Vec<super::NamedBot>;

    "publish": Publish -> ();
    "subscribe": Subscribe -> () | subscription;
    "send": SendMessage -> String;
    "inbox": Inbox -> () | subscription;
    "acknowledge": Acknowledge -> ();
    "register_command": RegisterCommand -> () | subscription;
    "unregister_command": UnregisterCommand -> ();
    "respond": Respond -> ();
    "call": Call -> CallReply;
    "call_all": CallAll -> () | subscription;
    "claim": Claim -> ClaimResult | subscription;
    "renew_claim": RenewClaim -> bool;
    "complete_claim": CompleteClaim -> ();
    "claim_winner": GetClaimWinner -> Option<NamedBot>;

    "members": ListMembers -> Vec<Member>;
    "member": GetMember -> Member;
    "set_members": SetMembers -> ();
    "health": GetHealth -> Health;
    "rules": GetRules -> Rules;
    "invite": Invite -> NewInvitation;
    "invitations": ListInvitations -> Vec<OpenInvitation>;
    "revoke_invitation": RevokeInvitation -> ();
    "join_requests": ListJoinRequests -> Vec<JoinRequest>;
    "proposals": ListProposals -> Vec<Proposal>;
    "proposal": GetProposal -> Proposal;
    "check_proposal": CheckProposal -> Vec<String>;
    "propose": Propose -> Receipt;
    "vote": Vote -> Receipt;
    "withdraw": Withdraw -> Receipt;
    "resign": Resign -> Receipt;
    "leave": Leave -> Receipt;
    "proof": GetProof -> ProofFile;
    "prepare_recovery": PrepareRecovery -> RecoveryPreview;
    "fetch_checkpoint": FetchCheckpoint -> Option<RecoveryPreview>;
    "confirm_checkpoint": ConfirmCheckpoint -> ();
}
