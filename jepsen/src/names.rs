//! The names of nodes, and enums whose variants have names on the command line.

/// Nodes are numbered from 0 in the code and from 1 in their names.
pub(crate) fn name(at: usize) -> String {
    format!("n{}", at + 1)
}

/// Declares an enum with a name for each variant, by which it is shown and parsed.
macro_rules! named {
    (
        $(#[$about:meta])*
        $visibility:vis enum $kind:ident { $($(#[$doc:meta])* $variant:ident = $name:literal,)* }
    ) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        $visibility enum $kind { $($(#[$doc])* $variant,)* }

        impl $kind {
            const ALL: &[$kind] = &[$($kind::$variant),*];
        }

        impl std::fmt::Display for $kind {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(match self { $($kind::$variant => $name,)* })
            }
        }

        impl std::str::FromStr for $kind {
            type Err = String;

            fn from_str(text: &str) -> Result<$kind, String> {
                let found = $kind::ALL.iter().find(|variant| variant.to_string() == text);
                found.copied().ok_or_else(|| format!("{text:?}: one of {:?}", [$($name),*]))
            }
        }
    };
}
pub(crate) use named;
