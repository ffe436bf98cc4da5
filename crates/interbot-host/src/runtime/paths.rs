//! Watches the routes of the connections whose transports report them.

use std::collections::BTreeMap;

use interbot::{Input, LinkId, LinkPath};

use crate::transport::PathSource;

/// The route that the node has last been given for each link whose route can change.
#[derive(Default)]
pub(super) struct Paths(BTreeMap<LinkId, (LinkPath, PathSource)>);

impl Paths {
    /// Starts to watch `source`, if there is one. Returns the first report for `link`.
    pub(super) fn insert(
        &mut self,
        link: LinkId,
        mut path: LinkPath,
        source: Option<PathSource>,
    ) -> Input {
        if let Some(source) = source {
            source().update(&mut path);
            self.0.insert(link, (path.clone(), source));
        }
        Input::Path(link, path)
    }

    pub(super) fn remove(&mut self, link: LinkId) {
        self.0.remove(&link);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends a report to `inputs` for each route that has changed.
    pub(super) fn refresh(&mut self, inputs: &mut Vec<Input>) {
        for (link, (path, source)) in &mut self.0 {
            if source().update(path) {
                inputs.push(Input::Path(*link, path.clone()));
            }
        }
    }
}
