//! Keeps the `sslmode` of a remote database explicit. The default was `prefer` until release 0.4, and is `verify-full` now.
//! Every definition is saved with its mode, so a stored one that has none is from an older release, wherever it comes from.

use connectors::Target;

use crate::Definition;

impl Definition {
    /// Reads a definition as the cluster stores it.
    ///
    /// # Errors
    /// A newer release has written it.
    pub fn from_text(text: &str) -> serde_json::Result<Self> {
        let mut definition: Self = serde_json::from_str(text)?;
        definition.default_sslmode("prefer");
        Ok(definition)
    }

    /// Gives a definition that a user has written the form in which it is stored.
    pub fn canonicalize(&mut self) {
        self.default_sslmode("verify-full");
    }

    pub(crate) fn target(&self) -> Target {
        Target { url: self.to.clone(), options: self.with.clone() }
    }

    fn default_sslmode(&mut self, mode: &str) {
        if self.target().lacks_sslmode() {
            let end = self.to.find('#').unwrap_or(self.to.len());
            let separator = if self.to[..end].contains('?') { '&' } else { '?' };
            self.to.insert_str(end, &format!("{separator}sslmode={mode}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_flow_keeps_its_mode_and_a_new_one_is_verified() {
        for (to, ca, pinned) in [
            ("postgres://u:${secret.pg}@db/d", None, "postgres://u:${secret.pg}@db/d?sslmode=MODE"),
            ("postgres://u@db/d?port=1#x", None, "postgres://u@db/d?port=1&sslmode=MODE#x"),
            ("mariadb://u@db/d", None, "mariadb://u@db/d?sslmode=MODE"),
            ("postgres://u@db/d", Some("ca"), "postgres://u@db/d"),
            ("mysql://u@db/d?ssl-mode=DISABLED", None, "mysql://u@db/d?ssl-mode=DISABLED"),
            ("postgres://u@localhost/d", None, "postgres://u@localhost/d"),
            ("redis://db", None, "redis://db"),
        ] {
            let with = ca.map(|name: &str| ("ca".to_owned(), name.to_owned())).into_iter().collect();
            let mut flow = Definition { to: to.to_owned(), with, ..Definition::default() };
            let read = |flow: &Definition| Definition::from_text(&flow.to_text()).expect("a definition").to;
            assert_eq!(read(&flow), pinned.replace("MODE", "prefer"));
            flow.canonicalize();
            assert_eq!(read(&flow), pinned.replace("MODE", "verify-full"));
        }
    }
}
