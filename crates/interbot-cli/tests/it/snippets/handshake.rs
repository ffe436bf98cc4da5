use interbot::link::{ChallengeCache, ChannelBinding, Link, LinkAction, LinkConfig, LinkInput};
use interbot::{CommunityId, Identity, Instant, Output, UsageError};

const NOW: Instant = Instant::ZERO;

/// Passes the bytes that `from` sends to `to`, as a socket would.
fn deliver(from: &mut Link, to: &mut Link) -> Result<(), UsageError> {
    while let Output::Do(action) = from.poll() {
        if let LinkAction::Send(bytes) = action {
            to.handle(NOW, LinkInput::Bytes(&bytes))?;
        }
    }
    Ok(())
}

fn main() -> Result<(), UsageError> {
    // The host supplies keys, time and randomness. Real seeds must be random.
    let ann_key = Identity::from_seed([1; 32]);
    let bob_key = Identity::from_seed([2; 32]);
    let community = CommunityId::from_name("tea");
    let config = LinkConfig::new(&ann_key, community);
    let mut ann = Link::dial(config, NOW, [3; 32], ChannelBinding::None, bob_key.id());
    let config = LinkConfig::new(&bob_key, community);
    let mut bob = Link::accept(config, NOW, [4; 32], ChannelBinding::None);

    deliver(&mut ann, &mut bob)?; // Ann starts the key exchange.
    deliver(&mut bob, &mut ann)?; // Bob proves his identity.
    deliver(&mut ann, &mut bob)?; // Ann proves hers, and sends an encrypted string.

    // The host decides whom to admit. One cache for all its links detects repeated strings.
    assert_eq!(bob.peer().map(|link| link.peer), Some(ann_key.id()));
    bob.admit(NOW, &mut ChallengeCache::new())?;
    deliver(&mut bob, &mut ann)?; // Bob returns the string reversed.

    let peer = ann.peer().expect("the link is open");
    assert!(peer.reply.chars().eq(peer.challenge.chars().rev()));
    println!("Ann sent {}, and got {}", peer.challenge, peer.reply);
    Ok(())
}
