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
    use crate::crypto::Random;
    use crate::protocol::link_table::{Limits, LinkStage, RestrictedLink};
    use crate::time::Instant;

    #[test]
    fn access_follows_from_the_restriction_the_dialler_and_the_member_list() {
        let now = Instant::ZERO;
        let [member, stranger] = [1, 2].map(|byte| BotId::from_bytes_unchecked([byte; 32]));
        let mut random = Random::derive(&[0; 32], "test");

        for is_outbound in [false, true] {
            let restricted = Access::Restricted { is_outbound };
            for (peer, restriction, expected) in [
                (member, None, Access::Member),
                (stranger, None, Access::Revoked),
                (member, Some(RestrictedLink::new(now)), restricted),
                (stranger, Some(RestrictedLink::new(now)), restricted),
                (member, Some(RestrictedLink::demoted(now)), Access::Revoked),
                (
                    stranger,
                    Some(RestrictedLink::demoted(now)),
                    Access::Revoked,
                ),
            ] {
                let stage = LinkStage::Dialling { until: now };
                let dialled = is_outbound.then_some(peer);
                let mut entry =
                    LinkEntry::new(stage, dialled, &Limits::default(), &mut random, now);
                entry.authenticated = Some(peer);
                entry.restricted = restriction;

                assert_eq!(Access::of(&entry, &[member].into()), expected);
            }
        }
    }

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
