//! Signs root queries and their reports, and decides which received ones are valid.
//!
//! `query_messages` has their encoding, and `query_routing` remembers where they came from.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;

use super::DataMessageError;
use super::query_messages::{RootQuery, RootReport, RootSummary};
use super::query_routing::{NextHop, QueryCheck, QueryRouter, is_sampled};
use crate::crypto::{CryptoProvider, Signer};
use crate::identity::{BotId, CommunityId, Identity};
use crate::ids::LinkId;
use crate::macros::{debug, trace};
use crate::protocol::data::EntryVersion;
use crate::time::{Now, UnixMillis};

/// What to do with a received query.
pub(super) enum QueryVerdict {
    Ignore,
    /// Send back this newer query of the same requester.
    Superseded(RootQuery),
    /// Flood the query to the other neighbours.
    Forward {
        must_report: bool,
    },
}

pub(super) struct RootQueries {
    local_id: BotId,
    community: CommunityId,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    router: QueryRouter,
}

impl RootQueries {
    pub(super) fn new(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        community: CommunityId,
    ) -> Self {
        Self {
            local_id: identity.id(),
            community,
            signer: identity.signer(&*crypto),
            crypto,
            router: QueryRouter::default(),
        }
    }

    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.router.retain_members(|bot| members.contains(bot));
    }

    pub(super) fn own_query(&self) -> Option<RootQuery> {
        self.router.newest(&self.local_id).copied()
    }

    /// Signs a query whose timestamp exceeds that of all earlier ones.
    pub(super) fn sign_query(
        &mut self,
        now: Now,
        as_of: EntryVersion,
        nonce: [u8; 8],
    ) -> RootQuery {
        let last = self.own_query().map_or(0, |query| query.timestamp.0);
        let timestamp = UnixMillis(now.wall.0.max(last.saturating_add(1)));
        let query = RootQuery::new(
            &self.community,
            &*self.signer,
            self.local_id,
            timestamp,
            as_of,
            nonce,
        );
        self.router.insert(now, &query, None);
        query
    }

    pub(super) fn sign_report(&self, query: &RootQuery, summary: RootSummary) -> RootReport {
        RootReport::new(
            &self.community,
            &*self.signer,
            query.id(),
            self.local_id,
            summary,
        )
    }

    /// Checks a query that the neighbour `sender` has sent on `link`.
    pub(super) fn handle_query(
        &mut self,
        now: Now,
        link: LinkId,
        sender: BotId,
        query: &RootQuery,
        members: &BTreeSet<BotId>,
    ) -> Result<QueryVerdict, DataMessageError> {
        let requester = query.requester;
        if !members.contains(&requester) {
            debug!(?link, %requester, "dropping root query of a non-member");
            return Err(DataMessageError::Dropped);
        }

        // Most copies of a flooded query are duplicates, so the signature is verified last.
        match self.router.check(now, query) {
            QueryCheck::New => {}
            QueryCheck::Duplicate => {
                trace!(?link, %requester, "dropping duplicate root query");
                return Ok(QueryVerdict::Ignore);
            }
            QueryCheck::Superseded(newer) => {
                debug!(?link, %requester, "dropping superseded root query");
                return Ok(QueryVerdict::Superseded(newer));
            }
            QueryCheck::RateLimited => {
                debug!(?link, %requester, "dropping rate-limited root query");
                return Err(DataMessageError::Dropped);
            }
        }
        if !query.verify(&self.community, &*self.crypto) {
            debug!(?link, "rejecting root query with invalid signature");
            return Err(DataMessageError::InvalidSignature);
        }

        // Remember the link, because the reports travel back along the path of the query.
        self.router.insert(now, query, Some(link));

        // A neighbour has sent back a query that this bot signed when its clock was ahead.
        // It needs no response. Having stored it, this bot gives its next query a greater
        // timestamp, which the others accept.
        if requester == self.local_id {
            return Ok(QueryVerdict::Ignore);
        }

        // The requester's neighbours always report their roots. Of the other members of a large
        // community only a sample does, which bounds the number of reports.
        let must_report =
            sender == requester || is_sampled(&query.id(), &self.local_id, members.len());
        Ok(QueryVerdict::Forward { must_report })
    }

    /// Checks a report that the neighbour `sender` has sent on `link`, and returns where it goes
    /// next, if anywhere.
    pub(super) fn handle_report(
        &mut self,
        link: LinkId,
        sender: BotId,
        report: &RootReport,
        members: &BTreeSet<BotId>,
    ) -> Result<Option<NextHop>, DataMessageError> {
        let member = report.member;
        let Some(next_hop) = self.router.report_next_hop(&report.query, &member) else {
            trace!(?link, %member, "dropping duplicate or unroutable root report");
            return Ok(None);
        };

        // only the requester's neighbours may report without being sampled. Otherwise
        // Byzantine members could outvote the sample by all reporting.
        let is_neighbour = next_hop == NextHop::Local && sender == member;
        let in_sample = is_sampled(&report.query, &member, members.len());
        if !members.contains(&member) || !(is_neighbour || in_sample) {
            debug!(?link, %member, "dropping ineligible root report");
            return Err(DataMessageError::Dropped);
        }

        if !report.verify(&self.community, &*self.crypto) {
            debug!(?link, "rejecting root report with invalid signature");
            return Err(DataMessageError::InvalidSignature);
        }
        self.router.mark_reported(&report.query, member);
        Ok(Some(next_hop))
    }
}
