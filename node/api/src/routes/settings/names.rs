//! Pages of users and groups.
//!
//! They are sorted by name, so any name serves as a cursor. That scans the table for every page, so a full listing of
//! a large table proceeds in storage order instead, with marked cursors.

use std::sync::Arc;

use server::Member;
use state::{Settings, SettingsTable, Span, Walked, sorted_settings, walk_settings};
use util::env;

use crate::request::{Paging, page_limit};
use crate::tenancy::View;

const SORTED_MAX: usize = 100_000;
const STORAGE_ORDER: &str = "\u{1}";

/// Returns the items, and the next cursor.
pub async fn page<T: Clone>(
    member: &Member,
    view: &View,
    Paging { cursor, limit }: Paging,
    table: SettingsTable,
    count: fn(&Settings) -> usize,
    find: for<'a> fn(&'a Settings, &str) -> Option<&'a T>,
) -> (Vec<(Arc<str>, T)>, Option<String>) {
    let (broker, view, limit) = (member.broker.clone(), view.clone(), page_limit(limit));
    let is_sorted = match &cursor {
        Some(cursor) => !cursor.starts_with(STORAGE_ORDER),
        None => count(broker.state().settings()) <= SORTED_MAX,
    };
    let names = env::blocking(move || {
        let (state, is_visible) = (|| broker.state(), |name: &str| view.has_name(name));
        if is_sorted {
            let after = cursor.map(|name| if is_visible(&name) { name } else { view.name(name) });
            return sorted_settings(state, table, &after.unwrap_or_default(), limit, &is_visible);
        }
        let (mut names, mut after) =
            (Vec::new(), cursor.map(|cursor| cursor[STORAGE_ORDER.len()..].to_owned()));
        let mut keep = |name: &str| {
            names.push(name.to_owned());
            names.len() < limit
        };
        while let Walked::Paused(at) =
            walk_settings(state, table, &Span::after(after.take()), &is_visible, &mut keep)
        {
            after = Some(at);
        }
        names
    })
    .await;
    let mark = if is_sorted { "" } else { STORAGE_ORDER };
    let next = names.last().filter(|_| names.len() == limit).map(|last| format!("{mark}{last}"));
    let item =
        |name: String| find(member.broker.state().settings(), &name).cloned().map(|item| (name.into(), item));
    (names.into_iter().filter_map(item).collect(), next)
}
