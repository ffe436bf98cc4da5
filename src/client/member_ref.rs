//! The argument type with which an application names a member.

use crate::api::{Member, NamedBot};
use crate::identity::BotId;

/// A member's id, name or id prefix. Methods accept anything that converts into it.
///
/// A [`NamedBot`] or [`Member`] converts into its id, because names need not be unique.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRef(pub(super) String);

macro_rules! member_ref_from {
    ($($source:ty => |$member:ident| $text:expr;)*) => {$(
        impl From<$source> for MemberRef {
            fn from($member: $source) -> Self {
                Self($text)
            }
        }
    )*};
}

member_ref_from! {
    String => |text| text;
    &String => |text| text.clone();
    &str => |text| text.into();
    BotId => |id| id.to_string();
    &BotId => |id| id.to_string();
    &NamedBot => |bot| bot.id.to_string();
    &Member => |member| member.id.to_string();
}
