//! What a peer may send on a link (rules L-18, M-46 and M-48).

use alloc::collections::BTreeSet;

use crate::identity::BotId;
use crate::protocol::link_table::LinkEntry;
use crate::wire::MessageKind;

/// The standing of an open link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Member,
    Restricted {
        is_outbound: bool,
    },
    /// A member link of which one end has since been removed, or is outdated.
    Revoked,
}

/// What happens to a received message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AccessVerdict {
    /// It is passed to its state machine.
    Dispatch,
    /// It must be the addresses that an inviter sends to its applicant (M-54).
    Fallbacks,
    Ignore,
    /// It is a violation.
    Close,
}

impl Access {
    pub(super) fn of(entry: &LinkEntry, members: &BTreeSet<BotId>) -> Self {
        match &entry.restricted {
            Some(restricted) if restricted.is_demoted => Self::Revoked,
            Some(_) => Self::Restricted {
                is_outbound: entry.dialled.is_some(),
            },
            None if !entry.peer().is_some_and(|peer| members.contains(&peer)) => Self::Revoked,
            None => Self::Member,
        }
    }

    pub(super) const fn verdict(self, kind: MessageKind) -> AccessVerdict {
        use Access::{Member, Restricted, Revoked};
        use MessageKind::{BlockSync, Contacts, Join};
        match (self, kind) {
            (_, BlockSync) | (Restricted { .. } | Revoked, Join) => AccessVerdict::Dispatch,
            (Member, Join | Contacts) => AccessVerdict::Close,
            (Member, _) => AccessVerdict::Dispatch,
            (Restricted { is_outbound: true }, Contacts) => AccessVerdict::Fallbacks,
            // M-48: the peer may not know of the removal yet.
            (Revoked, _) => AccessVerdict::Ignore,
            (Restricted { .. }, _) => AccessVerdict::Close,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::AccessVerdict::{Close, Dispatch, Fallbacks, Ignore};
    use super::*;

    #[test]
    fn each_kind_of_link_carries_only_its_messages() {
        let links = [
            Access::Member,
            Access::Restricted { is_outbound: true },
            Access::Restricted { is_outbound: false },
            Access::Revoked,
        ];
        let members_only = [Dispatch, Close, Close, Ignore];
        for (kind, expected) in [
            (MessageKind::BlockSync, [Dispatch; 4]),
            (MessageKind::Join, [Close, Dispatch, Dispatch, Dispatch]),
            (MessageKind::MembershipGossip, members_only),
            (MessageKind::Head, members_only),
            (MessageKind::Contacts, [Close, Fallbacks, Close, Ignore]),
            (MessageKind::Post, members_only),
            (MessageKind::Envelope, members_only),
            (MessageKind::Command, members_only),
            (MessageKind::Plumtree, members_only),
            (MessageKind::Data, members_only),
        ] {
            assert_eq!(
                links.map(|access| access.verdict(kind)),
                expected,
                "{kind:?}"
            );
        }
    }
}
