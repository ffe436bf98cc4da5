//! Macros that the packages of this workspace share. They are not part of the public API.

/// Implements `Debug` with only the listed fields or getters, so that secrets stay out of logs.
#[doc(hidden)]
#[macro_export]
macro_rules! __redacted_debug {
    ($name:ident: $($shown:ident $(($($none:tt)*))?),+) => {
        impl ::core::fmt::Debug for $name {
            fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                let mut shown = f.debug_struct(stringify!($name));
                $(shown.field(stringify!($shown), &self.$shown $(($($none)*))?);)+
                shown.finish_non_exhaustive()
            }
        }
    };
}

pub use __redacted_debug as redacted_debug;

#[cfg(feature = "tracing")]
pub use tracing::{debug, info, trace, warn};
#[cfg(not(feature = "tracing"))]
pub use {
    crate::__no_log as debug, crate::__no_log as info, crate::__no_log as trace,
    crate::__no_log as warn,
};

/// Stands in for the `tracing` macros if that feature is off.
///
/// Accepts fields followed by a literal message. The fields count as used but are not evaluated.
#[doc(hidden)]
#[macro_export]
macro_rules! __no_log {
    ($message:literal $(,)?) => {{}};
    ($name:ident = ?$value:expr, $($rest:tt)*) => { $crate::__no_log!(@field $value, $($rest)*) };
    ($name:ident = %$value:expr, $($rest:tt)*) => { $crate::__no_log!(@field $value, $($rest)*) };
    ($name:ident = $value:expr, $($rest:tt)*) => { $crate::__no_log!(@field $value, $($rest)*) };
    (?$value:expr, $($rest:tt)*) => { $crate::__no_log!(@field $value, $($rest)*) };
    (%$value:expr, $($rest:tt)*) => { $crate::__no_log!(@field $value, $($rest)*) };
    (@field $value:expr, $($rest:tt)*) => {{
        if false {
            let _ = &$value;
        }
        $crate::__no_log!($($rest)*)
    }};
    ($value:expr, $($rest:tt)*) => { $crate::__no_log!(@field $value, $($rest)*) };
}
