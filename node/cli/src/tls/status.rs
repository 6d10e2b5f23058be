//! `rookery tls status`

use api::expiries::{ClientCertificates, ExpiryList};

use super::expiry;
use crate::args::{Format, NodeArgs};
use crate::backup::shown_time;
use crate::client::{Api, escape};
use crate::exit::Failure;
use crate::listing::ensure_complete;
use crate::out;

pub async fn run(node: NodeArgs, search: Option<&str>, limit: u32, format: Format) -> Result<(), Failure> {
    let path = format!("/api/v1/expiries?limit={limit}&search={}", escape(search.unwrap_or_default()));
    let list: ExpiryList = Api::new(node).get(&path).await?;
    out::show(format, &list, |list| {
        let rows = list.expiries.iter().map(|item| {
            let (expires, left) = expiry(item.expires_at_s);
            [expires, left, item.kind.clone(), item.source.clone(), item.nodes.join(","), item.name.clone()]
        });
        let files = out::table(["EXPIRES", "LEFT", "KIND", "SOURCE", "NODES", "NAME"], rows);
        files + &clients(&list.client_certificates)
    })?;
    ensure_complete(&list.unanswered)
}

fn time(at_s: i64) -> String {
    shown_time(u64::try_from(at_s).unwrap_or(0).saturating_mul(1_000))
}

fn clients(known: &ClientCertificates) -> String {
    let ClientCertificates { total, expired, due, expiring, truncated_from_s, matching, earliest } = known;
    if *total == 0 {
        return String::new();
    }
    let periods: Vec<_> =
        expiring.iter().map(|period| format!("{} within {}d", period.count, period.within_days)).collect();
    let mut text = format!(
        "\nClient certificates: {total} seen, {due} due for renewal, {expired} expired\nExpiring: {}\n",
        periods.join(", ")
    );
    if let Some(from_s) = truncated_from_s {
        text +=
            &format!("The list is full: certificates that expire from {} on may be missing\n", time(*from_s));
    }
    let rows = earliest.iter().map(|item| {
        let (expires, left) = expiry(item.expires_at_s);
        let name = match &item.tenant {
            Some(tenant) => format!("{} (tenant {tenant})", item.name),
            None => item.name.clone(),
        };
        [expires, left, time(item.last_seen_at_s), name, item.issuer.clone()]
    });
    text += "\n";
    text += &out::table(["EXPIRES", "LEFT", "LAST SEEN", "CLIENT", "ISSUER"], rows);
    let more = matching.saturating_sub(earliest.len() as u64);
    if more > 0 {
        text += &format!("{more} more: use --limit or --search\n");
    }
    text
}
