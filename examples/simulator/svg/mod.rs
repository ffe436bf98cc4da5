//! Renders simulation runs as self-contained HTML pages and SVG images.
//!
//! Rendering is deterministic and escapes all text. Items that do not fit are omitted and counted.

mod axis;
mod layout;
mod layout_builder;
mod link_map;
mod plot;
mod sequence;
mod shapes;
mod style;
#[cfg(test)]
mod tests;
mod text;

pub(crate) use link_map::{LinkSpan, Outage, link_map};
pub(crate) use plot::{Series, convergence};
pub(crate) use sequence::html;
