//! `rookery tls …`

mod authority;
mod csr;
mod directory;
mod files;
mod issue;
mod ledger;
mod listing;
mod revocation;
mod rotation;
mod status;

use util::env;

pub use self::listing::CertificateFile;
use self::listing::Columns;
pub use self::revocation::CrlFile;
use crate::args::{Format, TlsCommand};
use crate::backup::shown_time;
use crate::exit::Failure;
use crate::{out, units};

pub async fn run(command: TlsCommand, format: Format) -> Result<(), Failure> {
    let (files, columns) = match command {
        TlsCommand::Init { hosts, issue, ca_validity } => {
            (issue::init(&hosts, &issue, ca_validity)?, Columns::Basic)
        }
        TlsCommand::Node { hosts, name, issue } => (issue::node(&hosts, &name, &issue)?, Columns::Basic),
        TlsCommand::Device(args) => (issue::devices(&args)?, Columns::Basic),
        TlsCommand::Renew { names, dir, validity } => (issue::renew(&dir, &names, validity)?, Columns::Basic),
        TlsCommand::Confirm { names, dir } => (issue::confirm(&dir, &names)?, Columns::Status),
        TlsCommand::Revoke(args) => (revocation::revoke(&args)?, Columns::StatusAndSerial),
        TlsCommand::Crl { dir, validity } => return show_crl(format, &revocation::crl(&dir, validity)?),
        TlsCommand::RotateCa(args) if args.finish => (rotation::finish(&args)?, Columns::Basic),
        TlsCommand::RotateCa(args) => (rotation::start(&args)?, Columns::Basic),
        TlsCommand::Ls { names, dir, all: true } => {
            (listing::history(&dir, &names)?, Columns::StatusAndSerial)
        }
        TlsCommand::Ls { names, dir, all: false } => (listing::deployed(&dir, &names)?, Columns::Status),
        TlsCommand::Status { node, search, limit } => {
            return status::run(node, search.as_deref(), limit, format).await;
        }
    };
    listing::show(format, files, columns)
}

fn show_crl(format: Format, crl: &CrlFile) -> Result<(), Failure> {
    out::show(format, crl, |crl| {
        let (expires, left) = expiry(crl.expires_at_s);
        out::table(
            ["FILE", "EXPIRES", "LEFT", "REVOKED"],
            [[crl.file.clone(), expires, left, crl.revoked.to_string()]],
        )
    })
}

fn expiry(at_s: i64) -> (String, String) {
    let at_ms = u64::try_from(at_s).unwrap_or(0).saturating_mul(1_000);
    let left_ms = at_ms.checked_sub(env::wall_ms());
    (shown_time(at_ms), if left_ms.is_some() { units::age(left_ms) } else { "expired".to_owned() })
}
