//! The names in a verified client certificate.

/// The names in a certificate, which the caller has verified. They are safe to use: none is empty, longer
/// than [`Certificate::NAME_MAX_BYTES`] or has a control character. Such a name is left out, not repaired:
/// any other form of it might be somebody else's name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificate {
    /// The Common Name of the subject. `None` also if there is more than one.
    pub common_name: Option<Box<str>>,
    /// From the Subject Alternative Name, like the fields below; at most [`Certificate::NAMES_MAX`].
    pub dns_names: Box<[Box<str>]>,
    pub emails: Box<[Box<str>]>,
    pub uris: Box<[Box<str>]>,
    /// O of the subject.
    pub organization: SubjectAttribute,
    /// OU of the subject.
    pub organizational_unit: SubjectAttribute,
    /// The earliest Unix time at which it can have been issued. `None`: a proxy has verified it.
    pub issued_at_ms: Option<u64>,
}

/// An attribute of a certificate's subject. One that cannot be used must not pass for an absent one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SubjectAttribute {
    #[default]
    Absent,
    Value(Box<str>),
    /// It is repeated, or its value is not a usable name.
    Unusable,
}

impl SubjectAttribute {
    /// `values`: all occurrences; `None` for one that is not text.
    pub fn new<'a>(mut values: impl Iterator<Item = Option<&'a str>>) -> Self {
        match (values.next(), values.next()) {
            (None, _) => Self::Absent,
            (Some(only), None) => only.and_then(name).map_or(Self::Unusable, Self::Value),
            (Some(_), Some(_)) => Self::Unusable,
        }
    }
}

impl Certificate {
    /// Names of one kind; further ones are left out.
    pub const NAMES_MAX: usize = 32;
    pub const NAME_MAX_BYTES: usize = 1024;

    /// Keeps the usable names and drops the rest.
    pub fn new<'a>(
        common_name: Option<&str>,
        dns_names: impl Iterator<Item = &'a str>,
        emails: impl Iterator<Item = &'a str>,
        uris: impl Iterator<Item = &'a str>,
    ) -> Self {
        Self {
            common_name: common_name.and_then(name),
            dns_names: names(dns_names),
            emails: names(emails),
            uris: names(uris),
            ..Self::default()
        }
    }

    /// A verified certificate that cannot be parsed. Its holder must not pass for a client without one.
    pub fn unreadable() -> Self {
        Self {
            organization: SubjectAttribute::Unusable,
            organizational_unit: SubjectAttribute::Unusable,
            issued_at_ms: Some(0),
            ..Self::default()
        }
    }

    /// A certificate with a Common Name and nothing else; `None` if that name cannot be used.
    pub fn named(common_name: &str) -> Option<Self> {
        Some(Self { common_name: Some(name(common_name)?), ..Self::default() })
    }
}

fn names<'a>(all: impl Iterator<Item = &'a str>) -> Box<[Box<str>]> {
    all.filter_map(name).take(Certificate::NAMES_MAX).collect()
}

fn name(text: &str) -> Option<Box<str>> {
    let fits = (1..=Certificate::NAME_MAX_BYTES).contains(&text.len());
    (fits && !text.contains(char::is_control)).then(|| text.into())
}
