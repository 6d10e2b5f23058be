//! Authenticates clients by their certificate, which the TLS handshake has verified.

use std::sync::Arc;

use mqtt::{ReasonCode, Tenant};

use super::assignment::{INVALID_TENANT, assign};
use super::{Authenticator, Certificate, Failure, Judge, Login, Principal, SubjectAttribute, Verdict};

const NAMELESS: Failure =
    Failure::new(ReasonCode::NotAuthorized, "the certificate names a tenant, but no user");

/// Which name in a certificate is the name of its user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CertificateName {
    /// The Common Name of its subject.
    #[default]
    CommonName,
    /// The first of its alternative names of that kind, like the variants below.
    DnsName,
    Email,
    Uri,
}

impl CertificateName {
    fn of(self, certificate: &Certificate) -> Option<&str> {
        match self {
            Self::CommonName => certificate.common_name.as_deref(),
            Self::DnsName => certificate.dns_names.first().map(|name| &**name),
            Self::Email => certificate.emails.first().map(|name| &**name),
            Self::Uri => certificate.uris.first().map(|name| &**name),
        }
    }
}

/// Which attribute of a certificate's subject names the client's tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CertificateTenant {
    #[default]
    None,
    Organization,
    OrganizationalUnit,
}

/// Authenticates a client as the user that its certificate names. A client without a certificate, or without
/// such a name in it, is left to other authenticators.
#[derive(Clone, Copy, Debug)]
pub struct CertificateAuthenticator {
    pub name: CertificateName,
    pub tenant: CertificateTenant,
    /// False: a client whose certificate lacks that attribute is outside all tenants.
    pub is_tenant_required: bool,
}

impl CertificateAuthenticator {
    /// As [`Principal::method`].
    pub const NAME: &'static str = "certificate";

    fn tenant_of(self, certificate: &Certificate, login: &Login) -> Result<Option<Tenant>, Failure> {
        let attribute = match self.tenant {
            CertificateTenant::None => return Ok(None),
            CertificateTenant::Organization => &certificate.organization,
            CertificateTenant::OrganizationalUnit => &certificate.organizational_unit,
        };
        match attribute {
            SubjectAttribute::Absent => assign(None, self.is_tenant_required, login),
            SubjectAttribute::Value(name) => assign(Some(name), self.is_tenant_required, login),
            SubjectAttribute::Unusable => Err(INVALID_TENANT),
        }
    }
}

impl Authenticator for CertificateAuthenticator {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn judge(&self, login: &Arc<Login>, judge: Judge) {
        let Some(certificate) = login.certificate.as_deref() else { return judge(Verdict::Pass) };
        let (name, tenant) = match (self.name.of(certificate), self.tenant_of(certificate, login)) {
            (_, Err(failure)) => return judge(Verdict::Deny(failure)),
            (Some(name), Ok(tenant)) => (name, tenant),
            // It could otherwise get in as an anonymous client, outside its tenant.
            (None, Ok(Some(tenant))) if login.fixed_tenant() != Some(&tenant) => {
                return judge(Verdict::Deny(NAMELESS));
            }
            (None, Ok(_)) => return judge(Verdict::Pass),
        };
        let common_name = login.common_name().map(Into::into);
        judge(Verdict::Allow(Arc::new(Principal {
            name: name.into(),
            method: Self::NAME,
            common_name,
            tenant,
            ..Principal::default()
        })));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn the_configured_name_is_used() {
        let certificate = Certificate {
            common_name: Some("device 7".into()),
            dns_names: ["d7.example".into(), "d8.example".into()].into(),
            ..Certificate::default()
        };
        let of = |which, certificate: Option<&Certificate>| {
            let login = Login { certificate: certificate.cloned().map(Arc::new), ..Login::default() };
            let (sender, verdicts) = mpsc::channel();
            CertificateAuthenticator {
                name: which,
                tenant: CertificateTenant::None,
                is_tenant_required: true,
            }
            .judge(&Arc::new(login), Box::new(move |verdict| drop(sender.send(verdict))));
            match verdicts.recv().expect("a verdict") {
                Verdict::Allow(principal) => {
                    Some((principal.name.to_string(), principal.common_name.clone()))
                }
                _ => None,
            }
        };
        let common_name: Option<Arc<str>> = Some("device 7".into());
        let some = |name: &str| Some((name.to_owned(), common_name.clone()));
        assert_eq!(of(CertificateName::CommonName, Some(&certificate)), some("device 7"));
        assert_eq!(of(CertificateName::DnsName, Some(&certificate)), some("d7.example"));
        assert_eq!(of(CertificateName::Email, Some(&certificate)), None);
        assert_eq!(of(CertificateName::CommonName, None), None);
    }

    #[test]
    fn the_configured_attribute_names_the_tenant() {
        let of = |tenant, is_tenant_required, common_name: Option<&str>, units: &[&str]| {
            let certificate = Certificate {
                common_name: common_name.map(Into::into),
                organization: SubjectAttribute::Value("acme".into()),
                organizational_unit: SubjectAttribute::new(units.iter().copied().map(Some)),
                ..Certificate::default()
            };
            let login = Login { certificate: Some(Arc::new(certificate)), ..Login::default() };
            let (sender, verdicts) = mpsc::channel();
            CertificateAuthenticator { name: CertificateName::CommonName, tenant, is_tenant_required }
                .judge(&Arc::new(login), Box::new(move |verdict| drop(sender.send(verdict))));
            match verdicts.recv().expect("a verdict") {
                Verdict::Allow(principal) => Ok(principal.tenant.as_ref().map(Tenant::to_string)),
                Verdict::Deny(failure) => Err(failure),
                Verdict::Pass => panic!("left to the next authenticator"),
            }
        };
        let (unit, device) = (CertificateTenant::OrganizationalUnit, Some("device"));
        assert_eq!(of(CertificateTenant::None, true, device, &["a", "b"]), Ok(None));
        assert_eq!(of(CertificateTenant::Organization, true, device, &["a"]), Ok(Some("acme".into())));
        assert_eq!(of(unit, true, device, &["a"]), Ok(Some("a".into())));
        assert_eq!(of(unit, true, device, &[]), Err(crate::NO_TENANT));
        assert_eq!(of(unit, false, device, &[]), Ok(None));
        assert_eq!(of(unit, false, None, &["a"]), Err(NAMELESS));
        for invalid in [&["a", "b"][..], &["a\n"], &["a b"], &[""]] {
            assert_eq!(of(unit, false, device, invalid), Err(INVALID_TENANT), "{invalid:?}");
        }
    }
}
