//! When a certificate was issued. `rookery tls` backdates its certificates, and marks them by their serial number.

use std::time::Duration;

use x509_parser::prelude::X509Certificate;

/// For devices whose clocks are behind.
pub const BACKDATE: Duration = Duration::from_secs(3_600);
/// A serial number is this byte, which keeps it positive, and 16 random ones.
pub const SERIAL_PREFIX: u8 = 0x40;
pub const SERIAL_BYTES: usize = 17;

/// When a certificate was signed. `None` if another tool signed it, which may have backdated it by any amount.
pub fn issued_at_s(certificate: &X509Certificate<'_>) -> Option<i64> {
    let serial = certificate.raw_serial();
    let is_ours = serial.len() == SERIAL_BYTES && serial[0] == SERIAL_PREFIX;
    is_ours.then(|| certificate.validity().not_before.timestamp().saturating_add_unsigned(BACKDATE.as_secs()))
}

/// The earliest Unix time at which it can have been signed.
pub(super) fn earliest_ms(certificate: &X509Certificate<'_>) -> u64 {
    let at_s = issued_at_s(certificate).unwrap_or_else(|| certificate.validity().not_before.timestamp());
    u64::try_from(at_s).unwrap_or(0).saturating_mul(1_000)
}
