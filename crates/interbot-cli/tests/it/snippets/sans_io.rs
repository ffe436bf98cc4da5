use std::collections::BTreeMap;

use interbot::{
    Action, Identity, Input, Instant, Node, Now, Options, Output, Start, UnixMillis, api,
};

fn main() -> Result<(), api::Error> {
    // The host supplies the key, randomness, clocks and stored state. Real seeds must be random.
    let (identity, seed, mut disk) = (Identity::from_seed([1; 32]), [2; 32], BTreeMap::new());
    let now = Now {
        instant: Instant::ZERO,
        wall: UnixMillis(1_800_000_000_000),
    };
    let mut options = Options::default();
    options.start = Start::Create {
        rules: api::Rules::default(),
        description: "tea".into(),
    };
    let mut node = Node::open(options, &identity, seed, now, disk.values().cloned())?;

    node.request(now, api::Increment::new("karma", "rust", 1));
    while let Output::Do(action) = node.poll() {
        match action {
            Action::Persist { id, item } => {
                if item.value.is_empty() {
                    disk.remove(&item.key);
                } else {
                    disk.insert(item.key.clone(), item);
                }
                node.handle(now, Input::Persisted(id))?;
            }
            Action::Respond { result, .. } => println!("durable: {:?}", result?),
            _ => {} // A real host also dials, sends and loads, and then waits for input.
        }
    }
    Ok(())
}
