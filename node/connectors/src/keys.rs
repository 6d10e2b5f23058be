//! The secrets of one connection.

use std::collections::BTreeMap;

use zeroize::Zeroizing;

use super::Secrets;
use super::redact::Redactor;

/// The secrets that a target names, as read when its connection was made. It has no `Debug`: nothing may print them.
#[derive(Default)]
pub struct Keys {
    /// `None`: only their names are known.
    values: Option<BTreeMap<String, Zeroizing<String>>>,
    /// Removes them from what the receiver answers.
    pub redactor: Redactor,
}

impl Keys {
    /// Reads secrets. Blocks.
    ///
    /// # Errors
    /// This node does not have one of them.
    pub fn read<'a>(names: impl IntoIterator<Item = &'a str>, secrets: &Secrets) -> Result<Self, String> {
        let mut values = BTreeMap::new();
        for name in names {
            values.insert(name.to_owned(), secrets.read(name)?);
        }
        let mut keys = Self::default();
        values.values().for_each(|value| keys.redactor.add(value));
        keys.values = Some(values);
        Ok(keys)
    }

    /// The value of a secret; `None`: only its name is known, for a preview.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.as_ref()?.get(name).map(|value| value.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receiver_that_repeats_a_secret_does_not_tell_it() {
        let folder = tempfile::tempdir().expect("a folder");
        for (name, value) in [("a", "p\"w d"), ("b", "p")] {
            std::fs::write(folder.path().join(name), value).expect("written");
        }
        let secrets = Secrets::new(Some(folder.path().to_owned()));
        let mut keys = Keys::read(["a", "b", "a"], &secrets).expect("there");
        keys.redactor.add("cDp3");
        assert_eq!(keys.get("a"), Some("p\"w d"));
        for (told, shown) in [
            ("no p\"w d", "no ***"),
            (r#"{"no":"p\"w d"}"#, r#"{"no":"***"}"#),
            ("/p%22w%20d/x", "/***/x"),
            ("Basic cDp3", "Basic ***"),
            ("fine", "fine"),
        ] {
            assert_eq!(keys.redactor.redact(told), shown);
        }
        let error = Keys::read(["c"], &secrets).err().expect("there is no such secret");
        assert!(error.contains("ROOKERY_SECRET_C"), "{error}");
    }
}
