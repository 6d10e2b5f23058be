//! All sections of the configuration together.

/// Declares all sections: their names, in the order of the example file, and their fields.
macro_rules! sections {
    ($( $name:literal = $($field:ident).+ ),+ $(,)?) => {
        /// Every section but those of named listeners, in the order of the example file.
        const SECTIONS: &[&str] = &[$($name),+];

        impl Config {
            fn section(&self, name: &str) -> Option<&dyn Section> {
                Some(match name {
                    $( $name => &self.$($field).+, )+
                    _ => return self.listeners.named.section(name),
                })
            }

            fn section_mut(&mut self, name: &str) -> Option<&mut dyn Section> {
                Some(match name {
                    $( $name => &mut self.$($field).+, )+
                    _ => return self.listeners.named.section_mut(name),
                })
            }

            /// The dotted paths of the keys whose values differ in `new`.
            pub fn changed(&self, new: &Self) -> Vec<String> {
                let mut paths = Vec::new();
                $( paths.extend(
                    self.$($field).+.changed(&new.$($field).+).into_iter().map(|key| format!("{}.{key}", $name)),
                ); )+
                paths.extend(self.listeners.named.changed(&new.listeners.named));
                paths
            }

            /// The configuration after a reload of `new`: keys that need a restart keep their values.
            pub fn reloaded(&self, new: &Self) -> Self {
                let mut next = self.clone();
                $( next.$($field).+ = self.$($field).+.reloaded(&new.$($field).+); )+
                next.listeners.named = self.listeners.named.reloaded(&new.listeners.named);
                next
            }
        }
    };
}
pub(super) use sections;
