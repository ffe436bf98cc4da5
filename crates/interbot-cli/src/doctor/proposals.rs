//! Reads a bot's proposals, at a cost that need not grow with its ledger.

use interbot::api::{self, Proposal};
use interbot_host::control::Client;

/// Returns the open and closed proposals, ordered by number. A bot without a ledger has none.
///
/// If the latest proposals are `known` from an earlier call, those before them may be left out.
pub(super) async fn read(client: &Client, known: Option<Vec<Proposal>>) -> Vec<Proposal> {
    let known = match known {
        Some(known) if is_in_ledger(client, &known).await => Some(known),
        _ => None,
    };

    let list = api::ListProposals::new().with_include_closed(known.is_none());
    let mut proposals = client.request(list).await.unwrap_or_default();
    if let Some(known) = known {
        add_decisions(client, &mut proposals, known).await;
    }
    proposals.sort_by_key(|proposal| proposal.number);
    proposals
}

/// Returns `false` if a recovery or a restore has discarded the latest decision among `known`.
async fn is_in_ledger(client: &Client, known: &[Proposal]) -> bool {
    let closed = known.iter().filter(|one| one.outcome.is_some());
    let Some(latest) = closed.max_by_key(|one| one.height) else {
        return true;
    };
    let request = api::GetProposal::new(latest.id.to_string());
    let present = client.request(request).await;
    present.is_ok_and(|one| one.outcome == latest.outcome && one.height == latest.height)
}

/// Adds to the open `proposals` the closed ones among `known`, and those that have closed since.
async fn add_decisions(client: &Client, proposals: &mut Vec<Proposal>, known: Vec<Proposal>) {
    // Proposals are numbered from 1 without gaps (M-10).
    let latest = known.iter().map(|one| one.number).max().unwrap_or(0);
    let (were_open, closed): (Vec<_>, Vec<_>) =
        known.into_iter().partition(|one| one.outcome.is_none());
    let open: Vec<u64> = proposals.iter().map(|one| one.number).collect();
    proposals.extend(closed);

    let numbers = were_open.iter().map(|one| one.number).chain(latest + 1..);
    for number in numbers.filter(|number| !open.contains(number)) {
        let request = api::GetProposal::new(number.to_string());
        if let Ok(proposal) = client.request(request).await {
            proposals.push(proposal);
        } else if number > latest {
            break;
        }
    }
}
