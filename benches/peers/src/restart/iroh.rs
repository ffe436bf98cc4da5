//! Measures the restart of an iroh-docs node that has the values of [`MANY_VALUES`].

use std::path::Path;
use std::time::Instant;

use super::{MANY_VALUES, block_on, measure_restarts, print_costs};
use crate::Result;
use crate::store::IrohNode;

/// The argument with which the benchmark runs itself to measure one restart.
pub(crate) const CHILD_ARGUMENT: &str = "restart-iroh-child";

#[tokio::main]
async fn populate(dir: &Path) -> Result {
    let node = IrohNode::start(dir).await?;
    let entries = (0..MANY_VALUES.entries).map(|index| MANY_VALUES.entry(index, 0));
    node.write(entries).await?;
    node.stop().await
}

/// Starts the node in `dir` and reads one value, and prints what that has cost.
pub(crate) fn child(dir: &str) -> Result {
    let (key, expected) = MANY_VALUES.entry(0, 0);
    block_on(async {
        let started = Instant::now();
        let node = IrohNode::start(Path::new(dir)).await?;
        let doc = node.open().await?;
        let value = node.read(&doc, &key).await?;
        print_costs(started)?;

        assert_eq!(value, expected.as_bytes());
        node.stop().await
    })
}

/// Returns the time of a restart in seconds, and its memory in megabytes.
pub(super) fn measure() -> Result<(f64, f64)> {
    let dir = tempfile::tempdir()?;
    populate(dir.path())?;
    let name = format!("{}_iroh_docs", MANY_VALUES.name);
    measure_restarts(&name, CHILD_ARGUMENT, dir.path())
}
