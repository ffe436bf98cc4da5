//! Selects the handler of each request.

use core::time::Duration;

use super::Reply;
use crate::api::{Error, Request, RequestId, Response};
use crate::node::Node;
use crate::time::Instant;

impl Node {
    /// Executes a pending request, and answers it unless it has to wait.
    pub(super) fn execute_and_answer(&mut self, now: Instant, id: RequestId, request: Request) {
        match self.execute(now, id, request) {
            Ok(Reply::Now(response)) => self.finish(id, Ok(response)),
            Ok(Reply::Durable(response)) => self.finish_when_durable(id, response),
            Ok(Reply::Later) => {}
            Err(error) => self.finish(id, Err(error)),
        }
    }

    fn execute(&mut self, now: Instant, id: RequestId, request: Request) -> Result<Reply, Error> {
        let answer = |response| Ok(Reply::Now(response));
        match request {
            Request::Ready(params) => Ok(self.on_ready(now, id, &params)),
            Request::GetStatus(_) => answer(Response::GetStatus(self.status(now))),
            Request::GetMetrics(_) => answer(Response::GetMetrics(self.metrics(now))),
            Request::ListPeers(_) => answer(Response::ListPeers(self.peers(now))),
            Request::Connect(params) => self.on_connect_request(now, id, params),
            Request::Disconnect(params) => self.on_disconnect(now, &params),
            Request::SetAddresses(params) => self.on_set_addresses(now, params),
            Request::Events(_) => Ok(self.on_events(now, id)),
            Request::GetTime(_) => answer(Response::GetTime(self.clocks(now))),
            Request::Sleep(params) => {
                let deadline = now + Duration::from_millis(params.duration_ms);
                self.requests.sleeps.set(id, Some(deadline));
                Ok(Reply::Later)
            }
            Request::Cancel(params) => Ok(self.on_cancel(now, id, params.request)),
            Request::Stop(_) => Ok(self.on_stop(now, id)),

            Request::Get(params) => self.on_get(now, id, &params),
            Request::Put(params) => self.on_put(now, params),
            Request::PutBatch(params) => self.on_put_batch(now, params),
            Request::Delete(params) => self.on_delete(now, &params),
            Request::Scan(params) => self.on_scan(now, id, &params),
            Request::History(params) => self.on_history(now, id, &params),
            Request::Watch(params) => self.on_watch(id, params),
            Request::Increment(params) => self.on_increment(now, &params),
            Request::GetCounter(params) => self.on_get_counter(&params),
            Request::ScanCounters(params) => self.on_scan_counters(&params),
            Request::GetEndorsed(params) => self.on_get_endorsed(now, id, &params),
            Request::ScanEndorsed(params) => self.on_scan_endorsed(now, id, &params),
            Request::WatchEndorsed(params) => self.on_watch_endorsed(now, id, params),
            Request::ListNamespaces(_) => self.on_list_namespaces(),

            Request::Publish(params) => self.on_publish(now, &params),
            Request::Subscribe(params) => self.on_subscribe(id, params),
            Request::RegisterCommand(params) => self.on_register_command(now, id, params),
            Request::UnregisterCommand(params) => Ok(self.on_unregister_command(&params)),
            Request::Respond(params) => self.on_respond(now, params),
            Request::Call(params) => self.on_call(now, id, params),
            Request::CallAll(params) => self.on_call_all(now, id, params),
            Request::SendMessage(params) => self.on_send(now, &params),
            Request::Inbox(_) => self.on_inbox(now, id),
            Request::Acknowledge(params) => self.on_acknowledge(now, &params),
            Request::Claim(params) => self.on_claim(now, id, &params),
            Request::CompleteClaim(params) => self.on_complete_claim(now, &params),

            Request::ListMembers(_) => answer(Response::ListMembers(self.list_members())),
            Request::GetMember(params) => {
                let member = self.find_member(&params.member)?;
                answer(Response::GetMember(self.describe_member(member)))
            }
            Request::SetMembers(params) => self.on_set_members(now, params),
            Request::GetHealth(_) => answer(Response::GetHealth(self.describe_health()?)),
            Request::GetRules(_) => {
                answer(Response::GetRules(*self.voted_ledger()?.state().rules()))
            }
            Request::Invite(params) => self.on_invite(now, &params),
            Request::ListJoinRequests(_) => self.on_list_join_requests(),
            Request::ListProposals(params) => self.on_list_proposals(&params),
            Request::GetProposal(params) => answer(Response::GetProposal(
                self.lookup_proposal(&params.proposal)?,
            )),
            Request::Propose(params) => self.on_propose(now, id, params),
            Request::Vote(params) => self.on_vote(now, id, &params),
            Request::Withdraw(params) => self.on_withdraw(now, id, &params),
            Request::Resign(_) => self.on_resign(now, id),
            Request::Leave(_) => self.on_leave(now, id),
            Request::GetProof(params) => self.on_get_proof(&params),
            Request::PrepareRecovery(params) => self.on_prepare_recovery(now, &params),
            Request::FetchCheckpoint(params) => self.on_fetch_checkpoint(now, id, &params),
            Request::ConfirmCheckpoint(params) => self.on_confirm_checkpoint(now, id, &params),
        }
    }
}
