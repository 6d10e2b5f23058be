//! The `section!` macro: one table declares a configuration section's fields, their defaults and bounds, when
//! a change takes effect, and the text of the example file and the reference.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Input, SettingError, Values};

/// When a change to a key takes effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Applies {
    /// On restart.
    #[default]
    Restart,
    /// On reload, for new connections.
    NewConnections,
    /// On reload, for all connections.
    Reload,
}

/// A configuration key as the example file shows it.
pub struct Key {
    pub name: &'static str,
    /// Lines of explanation, each with its leading space.
    pub doc: &'static [&'static str],
    /// The current value as TOML.
    pub value: String,
    /// It must not be shown, or given as an argument.
    pub secret: bool,
    pub values: Values,
    pub applies: Applies,
}

impl Key {
    /// The explanation as one line.
    pub fn text(&self) -> String {
        self.doc.iter().map(|line| line.trim()).collect::<Vec<_>>().join(" ")
    }
}

pub trait Section {
    fn keys(&self) -> Vec<Key>;

    /// Sets `key`; `None`: the section has no such key.
    fn set(&mut self, key: &str, input: &Input<'_>) -> Option<Result<(), SettingError>>;
}

/// Declares a section: `field: type = default, rule;`, with `#[applies(…)]` before it if a change needs no
/// restart.
#[macro_export]
macro_rules! section {
    (
        $(#[$meta:meta])*
        $name:ident { $(
            $(#[doc = $doc:literal])+
            $(#[applies($applies:ident)])?
            $field:ident : $ty:ty = $default:expr $(, $rule:expr)? ;
        )+ }
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name { $( $(#[doc = $doc])+ pub $field: $ty, )+ }

        impl Default for $name {
            fn default() -> Self {
                Self { $( $field: $default, )+ }
            }
        }

        impl $name {
            /// The names of the keys whose values differ in `new`.
            pub fn changed(&self, new: &Self) -> Vec<&'static str> {
                let names = [$( (self.$field != new.$field).then_some(stringify!($field)) ),+];
                names.into_iter().flatten().collect()
            }

            /// This section with the values of `new` for all keys that need no restart.
            pub fn reloaded(&self, new: &Self) -> Self {
                Self { $( $field: $crate::section!(@ self.$field, new.$field $(, $applies)?).clone(), )+ }
            }
        }

        impl $crate::settings::Section for $name {
            fn keys(&self) -> Vec<$crate::settings::Key> {
                vec![$( {
                    let values = <$ty as $crate::settings::Setting>::values();
                    $( let values = {
                        let rule = $rule;
                        debug_assert!(rule.check(&self.$field).is_ok());
                        rule.narrow(values)
                    }; )?
                    $crate::settings::Key {
                        name: stringify!($field),
                        doc: &[$($doc),+],
                        value: $crate::settings::Setting::show(&self.$field),
                        secret: <$ty as $crate::settings::Setting>::SECRET,
                        values,
                        applies: $crate::section!(@ $($applies)?),
                    }
                } ),+]
            }

            fn set(
                &mut self,
                key: &str,
                input: &$crate::settings::Input<'_>,
            ) -> Option<Result<(), $crate::settings::SettingError>> {
                match key {
                    $( stringify!($field) => Some(
                        <$ty as $crate::settings::Setting>::read(input).and_then(|value| {
                            $( ($rule).check(&value)?; )?
                            self.$field = value;
                            Ok(())
                        }),
                    ), )+
                    _ => None,
                }
            }
        }
    };
    (@) => { $crate::settings::Applies::Restart };
    (@ $applies:ident) => { $crate::settings::Applies::$applies };
    (@ $old:expr, $new:expr) => {{ let _ = &$new; &$old }};
    (@ $old:expr, $new:expr, $applies:ident) => { &$new };
}
