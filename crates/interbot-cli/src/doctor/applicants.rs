//! Finds the applicants whose admission nobody has proposed yet.

use interbot::api::{JoinRequest, MemberRole, NamedBot, ProposalSubject};

use super::{Facts, Finding, mention};
use crate::output::{shell_word, views};

impl Facts {
    /// Reports each applicant that waits for something that this bot's owner can bring about.
    pub(super) fn waiting_applicants(&self) -> Vec<Finding> {
        let forwarded = self.requests.iter().filter_map(|one| self.forwarded(one));
        let invited = self.invitations.iter().filter_map(|invitation| {
            self.without_slot(invitation.applicant.as_ref()?, invitation.role)
        });
        forwarded.chain(invited).collect()
    }

    /// Reports an applicant that a learner has invited.
    fn forwarded(&self, request: &JoinRequest) -> Option<Finding> {
        let JoinRequest {
            applicant, sponsor, ..
        } = request;
        let command = format!("interbot propose admit {}", applicant.id);
        let advice = if views::is_voter(&self.status) {
            format!(
                "if you agree, run `{command}`. If this bot's slots for proposals are used, ask \
                 another voter to run it"
            )
        } else if sponsor.id == self.status.bot.id {
            format!("ask a voter to run ``{command}``")
        } else {
            return None;
        };
        let message = format!(
            "{} waits for a voter to propose its admission. It was invited by {}, which \
             has no vote.",
            quoted(applicant),
            mention(sponsor)
        );
        Some(Finding::warning(message).advise(advice))
    }

    /// Reports an applicant that this voter has invited, but cannot propose yet (M-49.5).
    fn without_slot(&self, applicant: &NamedBot, role: MemberRole) -> Option<Finding> {
        let is_applicant = |bot: &NamedBot| bot.id == applicant.id;
        let mut open = self.proposals.iter().filter(|one| one.outcome.is_none());
        let is_proposed = open.any(
            |one| matches!(&one.change, ProposalSubject::SetRole { bot, .. } if is_applicant(bot)),
        );
        let is_admitted = self.members.iter().any(|member| member.id == applicant.id);
        // The proposal may also be among the submissions that wait for their commit.
        let is_busy = self.health.as_ref()?.pending_submissions > 0;
        if is_proposed || is_admitted || is_busy || !views::is_voter(&self.status) {
            return None;
        }

        let message = format!(
            "{} waits for this bot to propose its admission. All of this bot's slots for proposals \
             are used.",
            quoted(applicant)
        );
        Some(Finding::warning(message).advise(format_args!(
            "wait until one of its proposals passes or its voting period ends; withdrawing one \
             frees no slot. Or ask another voter to run ``interbot propose admit {} --role {} \
             --name={}``",
            applicant.id,
            role.name(),
            shell_word(&applicant.name, "NAME")
        )))
    }
}

/// Names an applicant. It has chosen the name itself, which must not pass for a part of the advice.
fn quoted(applicant: &NamedBot) -> String {
    match applicant.name.as_str() {
        "" => applicant.id.short(),
        name => format!("{name:?} ({})", applicant.id.short()),
    }
}
