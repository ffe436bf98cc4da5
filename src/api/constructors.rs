//! The constructors of requests, which are not exhaustive so that they can gain options.
//!
//! A new option gets a setter here, and never an argument of `new`.

use alloc::string::String;
use alloc::vec::Vec;

use super::*;
use crate::identity::BotId;
use crate::time::UnixMillis;

/// Generates `new`, which takes the required fields, and a setter for each option.
macro_rules! constructors {
    ($(
        $name:ident($($field:ident: $type:ty),*) { $($setter:ident($option:ident: $value:ty);)* }
    )*) => {$(
        #[allow(clippy::useless_conversion, reason = "only some arguments are generic")]
        impl $name {
            /// Creates a value from its required fields. Any others have their defaults.
            #[must_use]
            pub fn new($($field: $type),*) -> Self {
                Self {
                    $($field: $field.into(),)*
                    $($option: Default::default(),)*
                }
            }

            $(
                #[doc = concat!("Sets [`", stringify!($option), "`](Self::", stringify!($option), ").")]
                #[must_use]
                pub fn $setter(mut self, $option: $value) -> Self {
                    self.$option = $option.into();
                    self
                }
            )*
        }
    )*};
}

constructors! {
    Ready() {
        with_timeout_ms(timeout_ms: impl Into<Option<u64>>);
    }
    GetStatus() {}
    GetMetrics() {}
    ListPeers() {}
    Connect(member: impl Into<String>, address: impl Into<String>) {}
    Disconnect(member: impl Into<String>) {}
    SetAddresses(addresses: Vec<String>) {}
    Resume() {}
    GetTime() {}
    Sleep(duration_ms: u64) {}
    Stop() {}
    Events() {}
    ObserveEvents() {}
    Cancel(request: RequestId) {}

    Get(namespace: impl Into<String>, key: impl Into<String>) {
        with_kind(kind: MergeKind);
        with_author(author: impl Into<Option<BotId>>);
    }
    Put(namespace: impl Into<String>, key: impl Into<String>, value: Json) {
        with_kind(kind: MergeKind);
        with_ttl_ms(ttl_ms: impl Into<Option<u64>>);
        with_expires_at(expires_at: impl Into<Option<UnixMillis>>);
    }
    PutBatch(namespace: impl Into<String>, entries: Vec<BatchEntry>) {
        with_kind(kind: MergeKind);
        with_mode(mode: WriteMode);
        with_dry_run(dry_run: bool);
    }
    BatchEntry(key: impl Into<String>, value: Json) {
        with_expires_at(expires_at: impl Into<Option<UnixMillis>>);
        with_written_at(written_at: impl Into<Option<UnixMillis>>);
        with_sequence(sequence: impl Into<Option<u32>>);
    }
    Delete(namespace: impl Into<String>, key: impl Into<String>) {
        with_kind(kind: MergeKind);
    }
    Scan(namespace: impl Into<String>) {
        with_kind(kind: MergeKind);
        with_prefix(prefix: impl Into<String>);
        with_cursor(cursor: impl Into<Option<String>>);
        with_limit(limit: impl Into<Option<u32>>);
    }
    History(namespace: impl Into<String>, key: impl Into<String>) {
        with_kind(kind: MergeKind);
        with_author(author: impl Into<Option<BotId>>);
    }
    ScanPast(namespace: impl Into<String>, at: UnixMillis) {
        with_kind(kind: MergeKind);
        with_prefix(prefix: impl Into<String>);
        with_cursor(cursor: impl Into<Option<String>>);
    }
    PurgeHistory(member: impl Into<String>) {}
    Watch(namespace: impl Into<String>) {
        with_kind(kind: MergeKind);
        with_prefix(prefix: impl Into<String>);
    }
    Increment(namespace: impl Into<String>, key: impl Into<String>, amount: i64) {}
    GetCounter(namespace: impl Into<String>, key: impl Into<String>) {}
    ScanCounters(namespace: impl Into<String>) {
        with_prefix(prefix: impl Into<String>);
        with_cursor(cursor: impl Into<Option<String>>);
        with_limit(limit: impl Into<Option<u32>>);
    }
    GetEndorsed(namespace: impl Into<String>, key: impl Into<String>, threshold: u32) {}
    ScanEndorsed(namespace: impl Into<String>, threshold: u32) {
        with_prefix(prefix: impl Into<String>);
        with_cursor(cursor: impl Into<Option<String>>);
        with_limit(limit: impl Into<Option<u32>>);
    }
    WatchEndorsed(namespace: impl Into<String>, threshold: u32) {
        with_prefix(prefix: impl Into<String>);
    }
    ListNamespaces() {}
    CompareData() {}
    ReplicateData(timeout_ms: u64) {}

    Append(namespace: impl Into<String>, value: Json) {
        with_scope(scope: impl Into<String>);
        with_ttl_ms(ttl_ms: impl Into<Option<u64>>);
    }
    GetRecord(namespace: impl Into<String>, id: impl Into<String>) {
        with_scope(scope: impl Into<String>);
    }
    RemoveRecord(namespace: impl Into<String>, id: impl Into<String>) {
        with_scope(scope: impl Into<String>);
    }
    ScanRecords(namespace: impl Into<String>) {
        with_scope(scope: impl Into<String>);
        with_newest_first(newest_first: bool);
        with_cursor(cursor: impl Into<Option<String>>);
        with_limit(limit: impl Into<Option<u32>>);
    }
    RandomRecord(namespace: impl Into<String>) {
        with_scope(scope: impl Into<String>);
    }
    CountRecords(namespace: impl Into<String>) {
        with_scope(scope: impl Into<String>);
    }
    Count(namespace: impl Into<String>) {
        with_kind(kind: MergeKind);
        with_prefix(prefix: impl Into<String>);
    }
    TopCounters(namespace: impl Into<String>, limit: u32) {
        with_prefix(prefix: impl Into<String>);
        with_lowest(lowest: bool);
    }

    Publish(topic: impl Into<String>, body: Json) {}
    Subscribe(topic: impl Into<String>) {}
    SendMessage(to: impl Into<String>, body: Json) {
        with_ttl_ms(ttl_ms: impl Into<Option<u64>>);
    }
    Inbox() {}
    Acknowledge(message: impl Into<String>) {}
    RegisterCommand(name: impl Into<String>) {
        with_help(help: impl Into<String>);
        with_allow(allow: Allow);
    }
    UnregisterCommand(name: impl Into<String>) {}
    Respond(invocation: u64) {
        with_result(result: Json);
        with_error(error: impl Into<Option<String>>);
    }
    Call(command: impl Into<String>) {
        with_arguments(arguments: Json);
        with_member(member: impl Into<Option<String>>);
        with_timeout_ms(timeout_ms: impl Into<Option<u64>>);
    }
    CallAll(command: impl Into<String>) {
        with_arguments(arguments: Json);
        with_timeout_ms(timeout_ms: impl Into<Option<u64>>);
    }
    Claim(group: impl Into<String>, key: impl Into<String>, lease_ms: u64) {
        with_needs_renewal(needs_renewal: bool);
    }
    RenewClaim(group: impl Into<String>, key: impl Into<String>) {}
    CompleteClaim(group: impl Into<String>, key: impl Into<String>) {
        with_retention_ms(retention_ms: impl Into<Option<u64>>);
    }
    GetClaimWinner(group: impl Into<String>, key: impl Into<String>) {}

    ListMembers() {}
    GetMember(member: impl Into<String>) {}
    SetMembers(members: Vec<NamedBot>) {
        with_former_members(former_members: Vec<FormerBot>);
    }
    FormerBot(id: BotId) {
        with_cutoff_at(cutoff_at: impl Into<Option<UnixMillis>>);
    }
    GetHealth() {}
    GetRules() {}
    Invite() {
        with_role(role: InvitedRole);
        with_lifetime_ms(lifetime_ms: impl Into<Option<u64>>);
    }
    ListInvitations() {}
    RevokeInvitation(invitation: impl Into<String>) {}
    ListJoinRequests() {}
    ListProposals() {
        with_include_closed(include_closed: bool);
    }
    GetProposal(proposal: impl Into<String>) {}
    CheckProposal(change: ProposedChange) {}
    Propose(change: ProposedChange) {
        with_reason(reason: impl Into<String>);
    }
    Vote(proposal: impl Into<String>, choice: Choice) {}
    Withdraw(proposal: impl Into<String>) {}
    Resign() {}
    Leave() {
        with_force(force: bool);
        with_wait_only(wait_only: bool);
        with_stay_listed(stay_listed: bool);
    }
    GetProof(proposal: impl Into<String>) {}
    PrepareRecovery(voters: Vec<String>) {
        with_height(height: impl Into<Option<u64>>);
    }
    FetchCheckpoint(checkpoint: Checkpoint) {
        with_source(source: impl Into<Option<String>>);
    }
    ConfirmCheckpoint(checkpoint: Checkpoint) {}
}

impl ProposedChange {
    /// Creates the [change](Self::Admit) that admits `bot`. `name` may be empty.
    #[must_use]
    pub fn admit(bot: BotId, role: Option<MemberRole>, name: impl Into<String>) -> Self {
        Self::Admit {
            bot,
            role,
            name: name.into(),
        }
    }

    /// Creates the [change](Self::SetRole) that gives `member` another role.
    #[must_use]
    pub fn set_role(
        member: impl Into<String>,
        role: MemberRole,
        cutoff_at: Option<UnixMillis>,
    ) -> Self {
        Self::SetRole {
            member: member.into(),
            role,
            cutoff_at,
        }
    }

    /// Creates the [change](Self::Rename) that renames `member`.
    #[must_use]
    pub fn rename(member: impl Into<String>, name: impl Into<String>) -> Self {
        Self::Rename {
            member: member.into(),
            name: name.into(),
        }
    }

    /// Creates the [change](Self::Remove) that removes `member`.
    #[must_use]
    pub fn remove(member: impl Into<String>, cutoff_at: Option<UnixMillis>) -> Self {
        Self::Remove {
            member: member.into(),
            cutoff_at,
        }
    }

    /// Creates the [change](Self::Amend) that replaces the rules.
    #[must_use]
    pub fn amend(rules: Rules) -> Self {
        Self::Amend { rules }
    }
}
