//! Tests of the inputs that only a node passes to the state machine, and of the handover. The rest
//! is tested in `tests/it/membership`.

mod handover;

use alloc::boxed::Box;
use alloc::sync::Arc;

use bytes::Bytes;

use super::peer::PeerStatus;
use super::*;
use crate::crypto::{CryptoProvider, InsecureCrypto};
use crate::identity::Identity;
use crate::storage::RestoreError;
use crate::time::UnixMillis;
use crate::wire::Codec;

const NOW: Now = Now {
    instant: Instant::ZERO,
    wall: UnixMillis(1_800_000_000_000),
};
const LINK: LinkId = LinkId(1);

fn id(bot: u8) -> BotId {
    Identity::numbered(bot).id()
}

fn genesis() -> Genesis {
    let founders = [1, 2].map(|bot| (Identity::numbered(bot), ""));
    Genesis::create(Rules::default(), [0; 16], "", &founders, &InsecureCrypto).unwrap()
}

fn start(bot: u8, bootstrap: Bootstrap, items: BTreeMap<Bytes, Bytes>) -> Membership {
    let crypto: Arc<dyn CryptoProvider> = Arc::new(InsecureCrypto);
    let (membership, _) =
        Membership::start(NOW, bootstrap, Identity::numbered(bot), &crypto, items).unwrap();
    membership
}

/// Starts bot 1, which has a recent HEAD of the other founder, bot 2.
fn founder(items: BTreeMap<Bytes, Bytes>) -> Membership {
    let mut bot = start(1, Bootstrap::Genesis(Box::new(genesis())), items);
    bot.set_present(NOW, [id(2)].into());
    bot
}

/// Returns a first block that names bot 2 as its maker, and `voter` as the only voter.
fn recovery(voter: u8, signed_by: u8) -> Block {
    let parent = genesis().checkpoint();
    let signer = Identity::numbered(signed_by).signer(&InsecureCrypto);
    let recovery = Recovery::sign(parent, vec![id(voter)], id(2), &*signer);
    Block {
        parent,
        body: BlockBody::Recover(recovery),
    }
}

fn checkpoint_of(block: &Block) -> Checkpoint {
    Checkpoint {
        height: block.height(),
        id: block.id(),
    }
}

fn sent(bot: &mut Membership) -> Vec<MembershipMessage> {
    core::iter::from_fn(|| bot.next_message(LINK)).collect()
}

/// Returns bot 1 after it has asked bot 2 for the block `claimed`, which starts that bot's branch.
fn asking_for(claimed: &Block) -> Membership {
    let mut bot = founder(BTreeMap::new());
    let anchor = checkpoint_of(claimed);
    bot.handle_branch(NOW, id(2), anchor);
    bot.handle_link_up(NOW, LINK, id(2), LinkAccess::Restricted);

    let status = MembershipMessage::Status {
        tip: genesis().checkpoint(),
        round: 0,
        resend: false,
    };
    bot.handle_message(NOW, LINK, status).unwrap();
    assert_eq!(
        sent(&mut bot)[0],
        MembershipMessage::GetBlocks { from: 1, anchor }
    );
    bot
}

/// Supplies `block`, and returns the signer that the bot then reports for the other branch.
fn supply(bot: &mut Membership, block: Block) -> Result<Option<BotId>, MembershipViolation> {
    let certificate = None;
    let blocks = vec![CommittedBlock { block, certificate }.encoded().into()];
    bot.handle_message(NOW, LINK, MembershipMessage::Blocks(blocks))?;
    Ok(bot.other_branches()[0].signer)
}

/// M-39 and M-65
#[test]
fn other_branch_is_noted_only_for_a_member_and_reported_once() {
    let other = checkpoint_of(&recovery(2, 2));
    for (peer, branch, is_noted) in [
        (2, other, true),
        (3, other, false),
        (2, genesis().checkpoint(), false),
    ] {
        let mut bot = founder(BTreeMap::new());
        while bot.poll().is_some() {}

        bot.handle_branch(NOW, id(peer), branch);
        bot.handle_branch(NOW, id(peer), branch);

        let report = MembershipAction::Notify(MembershipEvent::OtherBranch(id(peer)));
        assert_eq!([bot.poll(), bot.poll()], [is_noted.then_some(report), None]);
        assert_eq!(bot.is_on_other_branch(&id(peer)), is_noted);
        assert_eq!(bot.has_quorum(), !is_noted);
    }
}

/// M-66
#[test]
fn signer_of_a_branch_is_taken_only_from_its_authentic_recovery_block() {
    use MembershipViolation::{InvalidSignature, Unexpected};
    let ordinary = Block {
        parent: genesis().checkpoint(),
        body: BlockBody::Transactions(Vec::new()),
    };

    for (claimed, supplied, expected) in [
        (recovery(2, 2), recovery(2, 2), Ok(Some(id(2)))),
        (recovery(2, 2), recovery(1, 2), Err(Unexpected)),
        (recovery(2, 3), recovery(2, 3), Err(InvalidSignature)),
        (ordinary.clone(), ordinary, Err(Unexpected)),
    ] {
        assert_eq!(supply(&mut asking_for(&claimed), supplied), expected);
    }
}

/// M-66
#[test]
fn recovery_block_is_requested_once_per_link_and_says_nothing_about_a_later_claim() {
    let mut bot = asking_for(&recovery(2, 2));
    bot.handle_branch(NOW, id(2), checkpoint_of(&recovery(1, 2)));

    assert_eq!(supply(&mut bot, recovery(2, 2)), Ok(None));
    assert_eq!(sent(&mut bot), []);
}

/// Returns the items that `bot` has written.
fn stored(bot: &mut Membership) -> BTreeMap<Bytes, Bytes> {
    let writes = core::iter::from_fn(|| bot.poll()).filter_map(|action| match action {
        MembershipAction::Persist { key, value, .. } => Some((key, value)),
        _ => None,
    });
    writes.collect()
}

fn invite(bot: &mut Membership, token: &Token) -> Invitation {
    bot.invite(NOW, token.clone(), &InvitationOptions::new("a:1"))
        .unwrap()
}

/// M-61
#[test]
fn revocation_survives_a_crash() {
    let [kept, revoked] = [1, 2].map(|byte| Token::from_bytes([byte; 16]));
    let mut bot = founder(BTreeMap::new());
    invite(&mut bot, &kept);
    invite(&mut bot, &revoked);
    bot.revoke(NOW, &revoked.hash());

    let bot = founder(stored(&mut bot));

    assert_eq!(
        Vec::from_iter(bot.unused_invitations(NOW.wall)),
        [kept.hash()]
    );
}

/// M-57
#[test]
fn applicant_shows_its_credentials_only_to_its_inviter() {
    let token = Token::from_bytes([1; 16]);
    let bootstrap = Bootstrap::Invitation {
        invitation: Box::new(invite(&mut founder(BTreeMap::new()), &token)),
        name: String::new(),
        reason: String::new(),
    };
    let applicant = start(3, bootstrap, BTreeMap::new());

    assert_eq!(applicant.credentials_for(&id(1)), token.hash().0[..]);
    assert_eq!(applicant.credentials_for(&id(2)), Bytes::new());
}

#[test]
fn storage_that_has_lost_its_genesis_does_not_pass_for_a_first_start() {
    let mut items = stored(&mut founder(BTreeMap::new()));
    items.remove(store::GENESIS_KEY);

    let result = StoredCommunity::read(&id(1), |key| items.get(key));
    assert_eq!(
        result.err(),
        Some(RestoreError::Missing("membership/genesis".into()))
    );
}
