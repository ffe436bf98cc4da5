//! The kinds of namespaces, as arguments and files name them.

use std::fmt;

use clap::ValueEnum;
use interbot::api::{self, MergeKind};
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::session::Session;

/// A [`MergeKind`], named after the client's handle for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// The last writer wins
    Map,
    /// Each member has its own value
    PerAuthor,
    /// The increments of all members add up
    Counter,
}

impl From<Kind> for MergeKind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Map => Self::LastWriterWins,
            Kind::PerAuthor => Self::PerAuthor,
            Kind::Counter => Self::Counter,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Map => "map",
            Self::PerAuthor => "per-author",
            Self::Counter => "counter",
        })
    }
}

impl Kind {
    /// Returns the kind that stands for `kind`.
    pub(crate) fn of(kind: MergeKind) -> Option<Self> {
        let mut all = Self::value_variants().iter().copied();
        all.find(|candidate| kind == (*candidate).into())
    }

    /// Returns the kinds of the namespaces with this name that have values, starting with a map.
    pub(crate) async fn existing(session: &Session, namespace: &str) -> Result<Vec<Self>> {
        let all = session.request(api::ListNamespaces::new()).await?;
        let matching = all.iter().filter(|info| info.namespace == namespace);
        Ok(matching.filter_map(|info| Self::of(info.kind)).collect())
    }

    /// Returns the `chosen` kind, or else that of an existing namespace with this name, preferring
    /// a map. Only reads use this: any member can create a namespace, and must not redirect writes.
    pub(crate) async fn resolve(
        chosen: Option<Self>,
        session: &Session,
        namespace: &str,
    ) -> Result<MergeKind> {
        if let Some(kind) = chosen {
            return Ok(kind.into());
        }
        let existing = Self::existing(session, namespace).await?;
        Ok(existing.first().copied().unwrap_or(Self::Map).into())
    }
}
