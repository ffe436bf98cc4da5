//! Short `Debug` output for state machines, without keys.

/// Shows a type by some of its fields, or by what methods of it say.
macro_rules! brief_debug {
    ($name:ident: $($shown:ident $(($($none:tt)*))?),+) => {
        impl core::fmt::Debug for $name {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                let mut shown = f.debug_struct(stringify!($name));
                $(shown.field(stringify!($shown), &self.$shown $(($($none)*))?);)+
                shown.finish_non_exhaustive()
            }
        }
    };
}

pub(crate) use brief_debug;
