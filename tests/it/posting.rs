//! Helpers for the tests of posts in a simulated network.

use interbot::Options;
use interbot::api::{self, Json, RequestId};
use interbot::sim::{BotRef, Network};

/// Makes a bot advertise no address, so that it has only the links that a test dials.
pub(crate) fn unadvertised(options: &mut Options) {
    options.addresses.clear();
}

/// Asks `bot` to publish `body`, without waiting for the response.
pub(crate) fn publish(net: &mut Network, bot: BotRef, body: &[u8]) -> RequestId {
    let (topic, body) = (String::new(), Json::from_raw(body.to_vec()));
    net.request(bot, api::Publish { topic, body })
}
