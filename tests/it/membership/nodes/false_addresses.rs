//! A malicious member that reports false addresses for an offline validator (N-9).

use std::sync::Mutex;

use interbot::internal::protocol::overlay::{Contact, OverlayMessage};
use interbot::{Action, DialAddress, Output};

use super::*;

const ATTACKER: usize = 0;
const OFFLINE: usize = 4;

/// Collects the addresses in each dial to the offline validator.
#[derive(Debug, Default)]
struct Dials(Mutex<Vec<Vec<DialAddress>>>);

impl Monitor for Dials {
    fn on_output(&self, output: &Output) {
        if let Output::Do(Action::Dial {
            peer, addresses, ..
        }) = output
            && *peer == id(OFFLINE)
        {
            self.0
                .lock()
                .expect("no test has panicked")
                .push(addresses.clone());
        }
    }
}

#[test]
fn false_addresses_of_an_offline_validator_are_never_dialled() {
    let dials = Arc::new(Dials::default());
    let mut community = Community::with(OFFLINE + 1, Some(ATTACKER), Some(dials.clone()));
    community.net.stop(bot(OFFLINE));
    dials.0.lock().expect("no test has panicked").clear();
    for round in 0..300 {
        if round == 150 {
            // No HEAD survives this, so only the stored address books know the true address.
            let honest = community.running();
            for &index in &honest {
                community.net.stop(bot(index));
            }
            for &index in &honest {
                community.restart(index);
            }
        }
        let contact = Contact {
            id: id(OFFLINE),
            addresses: format!("false{round} {ATTACKER}").as_str().into(),
            free_slots: u8::MAX,
        };
        let mut bytes = BytesMut::new();
        OverlayMessage::Contacts(vec![contact]).encode(&mut bytes);
        community
            .net
            .with_adversary(bot(ATTACKER), |adversary, now| {
                for (link, _) in adversary.links().collect::<Vec<_>>() {
                    adversary.send_raw(now, link, &bytes);
                }
            });
        community.run(SECOND);
    }
    let dials = dials.0.lock().expect("no test has panicked");
    // Three bots dial with backoff. Without it, each would dial once per report.
    assert!((6..100).contains(&dials.len()), "{} dials", dials.len());
    for addresses in dials.iter() {
        let addresses: Vec<_> = addresses.iter().map(|one| &one.address).collect();
        assert_eq!(addresses, [&OFFLINE.to_string()]);
    }
}
