//! Passes each request to its family.

use core::time::Duration;

use super::{
    Reply, RequestContext, Requests, claims, collections, invitations, members, pause, peers,
    posts, proposals, read, status, upgrade, voting, write,
};
use crate::api::{Error, ErrorKind, Request, RequestId, Response};
use crate::node::core::Core;

impl Requests {
    /// Executes a pending request, and answers it unless it has to wait.
    pub(super) fn execute_and_answer(&mut self, core: &mut Core, id: RequestId, request: Request) {
        let reply = self.execute(core, id, request);
        self.answer(core, id, reply);
    }

    /// Submits or fails one departure that has waited for the neighbours. Returns `false` if there
    /// is none.
    pub(super) fn finish_departure(&mut self, core: &mut Core) -> bool {
        let cx = &mut RequestContext::new(core, &mut self.replies, &mut self.feed);
        let is_stopping = !self.stop.is_running();
        let Some((id, clearance)) = self.departures.pop_finished(cx, is_stopping) else {
            return false;
        };

        let reply = clearance.and_then(|it| self.voting.leave(cx, &self.readiness, id, it));
        self.answer(core, id, reply);
        true
    }

    fn answer(&mut self, core: &mut Core, id: RequestId, reply: Result<Reply, Error>) {
        let cx = &mut RequestContext::new(core, &mut self.replies, &mut self.feed);
        match reply {
            Ok(Reply::Now(response)) => cx.finish(id, Ok(response)),
            Ok(Reply::Durable(response)) => cx.finish_when_durable(id, response),
            Ok(Reply::Incomplete(response, missing)) => {
                self.reads
                    .finish_with_blobs(cx, &mut self.blob_loads, id, response, missing);
            }
            Ok(Reply::Later) => {}
            Err(error) => cx.finish(id, Err(super::quota::explain(cx.core, error))),
        }
    }

    /// Calls the handler of `request`, and returns how the request is to be answered.
    fn execute(
        &mut self,
        core: &mut Core,
        id: RequestId,
        request: Request,
    ) -> Result<Reply, Error> {
        let cx = &mut RequestContext::new(core, &mut self.replies, &mut self.feed);
        let answer = |response| Ok(Reply::Now(response));

        // A bot that is outdated, or is paused after a restore, refuses some requests with an error
        // that explains its situation.
        upgrade::check(cx.core, &request)?;
        pause::check(cx.core, &request)?;

        match request {
            // The bot itself.
            Request::Ready(params) => Ok(self.readiness.wait(cx, id, &params)),
            Request::GetStatus(_) => {
                let status = status::status(
                    cx,
                    &self.readiness,
                    &self.recoveries,
                    &self.upgrade_notice,
                    self.started_at,
                );
                answer(Response::GetStatus(status))
            }
            Request::GetMetrics(_) => {
                let status = status::status(
                    cx,
                    &self.readiness,
                    &self.recoveries,
                    &self.upgrade_notice,
                    self.started_at,
                );
                answer(Response::GetMetrics(status::metrics(
                    cx,
                    &status,
                    self.handlers.running(),
                )))
            }
            Request::ListPeers(_) => answer(Response::ListPeers(peers::list(cx.core))),
            Request::Connect(params) => self.connects.connect(cx, id, params),
            Request::Disconnect(params) => self.connects.disconnect(cx, &params),
            Request::SetAddresses(params) => peers::set_addresses(cx.core, params),
            Request::Resume(_) => pause::resume(cx.core),
            Request::Events(_) => Ok(cx.subscribe_to_feed(id)),
            Request::ObserveEvents(_) => Ok(cx.observe_feed(id)),
            Request::GetTime(_) => answer(Response::GetTime(cx.core.now())),
            Request::Sleep(params) => {
                let deadline = cx.now() + Duration::from_millis(params.duration_ms);
                Ok(self.sleeps.wait(id, (), Some(deadline)))
            }
            Request::Cancel(params) => {
                // A request that names itself would be answered twice, as cancelled and as done.
                if params.request != id {
                    // If the request has registered a command, fail the calls that it is running,
                    // so that their callers need not wait for a timeout.
                    self.handlers.abandon_invocations(cx, params.request);
                    let error = Error::new(ErrorKind::Cancelled, "the request was cancelled");
                    self.abort(core, params.request, error);
                }
                answer(Response::Cancel(()))
            }
            Request::Stop(_) => Ok(self.stop.request(cx.now(), id)),

            // Shared data.
            Request::Get(params) => read::get(cx.core, &params),
            Request::Put(params) => write::put(cx, params),
            Request::PutBatch(params) => write::put_batch(cx, params),
            Request::Delete(params) => write::delete(cx, &params),
            Request::Scan(params) => read::scan(cx.core, &params),
            Request::History(params) => read::history(cx.core, id, &params),
            Request::ScanPast(params) => read::scan_past(cx.core, id, params),
            Request::PurgeHistory(params) => write::purge_history(cx, id, &params),
            Request::Watch(params) => self.watches.watch(cx, id, params),
            Request::Increment(params) => write::increment(cx, &params),
            Request::GetCounter(params) => read::get_counter(cx.core, &params),
            Request::ScanCounters(params) => read::scan_counters(cx.core, &params),
            Request::TopCounters(params) => collections::top_counters(cx.core, &params),
            Request::Count(params) => collections::count(cx.core, &params),
            Request::Append(params) => collections::append(cx, params),
            Request::GetRecord(params) => collections::get_record(cx.core, &params),
            Request::RemoveRecord(params) => collections::remove_record(cx, params),
            Request::ScanRecords(params) => collections::scan_records(cx.core, &params),
            Request::RandomRecord(params) => collections::random_record(cx.core, &params),
            Request::CountRecords(params) => collections::count_records(cx.core, &params),
            Request::GetEndorsed(params) => read::get_endorsed(cx.core, &params),
            Request::ScanEndorsed(params) => read::scan_endorsed(cx.core, &params),
            Request::WatchEndorsed(params) => self.watches.watch_endorsed(cx, id, params),
            Request::ListNamespaces(_) => read::list_namespaces(cx.core),
            Request::CompareData(_) => status::compare_data(cx),
            Request::ReplicateData(params) => self.replications.replicate(cx, id, &params),

            // Posts, commands, direct messages and claims.
            Request::Publish(params) => posts::publish(cx, &params),
            Request::Subscribe(params) => self.topics.subscribe(cx, id, params),
            Request::RegisterCommand(params) => self.handlers.register(cx, id, params),
            Request::UnregisterCommand(params) => Ok(self.handlers.unregister(cx, &params)),
            Request::Respond(params) => self.handlers.respond(cx, params),
            Request::Call(params) => self.calls.call(cx, &mut self.handlers, id, params),
            Request::CallAll(params) => self.calls.call_all(cx, id, params),
            Request::SendMessage(params) => self.inboxes.send(cx, &params),
            Request::Inbox(_) => Ok(self.inboxes.subscribe(cx, id)),
            Request::Acknowledge(params) => self.inboxes.acknowledge(cx, &params),
            Request::Claim(params) => claims::claim(cx, &mut self.renewals, id, &params),
            Request::RenewClaim(params) => Ok(Reply::Now(self.renewals.renew(cx, &params))),
            Request::CompleteClaim(params) => claims::complete(cx, &params),
            Request::GetClaimWinner(params) => Ok(Reply::Now(claims::winner(cx.core, &params))),

            // Membership, voting and recovery.
            Request::ListMembers(_) => answer(Response::ListMembers(members::list(cx.core))),
            Request::GetMember(params) => {
                let member = cx.core.members().find(&params.member)?;
                answer(Response::GetMember(members::describe(cx.core, member)))
            }
            Request::SetMembers(params) => members::set(cx, params),
            Request::GetHealth(_) => answer(Response::GetHealth(members::health(cx)?)),
            Request::GetRules(_) => answer(Response::GetRules(*cx.ledger()?.state().rules())),
            Request::Invite(params) => invitations::invite(cx, &params),
            Request::ListInvitations(_) => invitations::list(cx),
            Request::RevokeInvitation(params) => invitations::revoke(cx, &params),
            Request::ListJoinRequests(_) => invitations::list_join_requests(cx),
            Request::ListProposals(params) => proposals::list(cx, &params),
            Request::GetProposal(params) => proposals::get(cx, &params),
            Request::CheckProposal(params) => voting::check(cx, params),
            Request::Propose(params) => self.voting.propose(cx, &self.readiness, id, params),
            Request::Vote(params) => self.voting.vote(cx, &self.readiness, id, &params),
            Request::Withdraw(params) => self.voting.withdraw(cx, &self.readiness, id, &params),
            Request::Resign(_) => self.voting.resign(cx, &self.readiness, id),
            Request::Leave(params) => self.departures.wait(cx, id, params),
            Request::GetProof(params) => proposals::get_proof(cx, &params),
            Request::PrepareRecovery(params) => self.recoveries.prepare(cx, &params),
            Request::FetchCheckpoint(params) => self.recoveries.fetch(cx, id, &params),
            Request::ConfirmCheckpoint(params) => self.recoveries.confirm(cx, id, &params),
        }
    }
}
