//! Evaluates decoders once per message. Otherwise every column of every row would decode the payload again.

use super::names::Names;
use super::portable::is_volatile;
use crate::plan::Expr;

/// The functions that are worth caching when a message has many rows.
pub const DECODERS: [&str; 6] =
    ["base64_decode", "gunzip", "hexstr2bin", "json_decode", "unzip", "zip_uncompress"];

impl Names {
    /// Caches a call unless it depends on the row. Calls of one `decoder` with equal arguments share their result.
    pub fn decode_once(&mut self, decoder: &str, call: Expr) -> Expr {
        if !is_invariant(&call) {
            return call;
        }
        let mut arguments = Vec::new();
        call.each(&mut |argument| arguments.push(argument));
        if !arguments.iter().all(|argument| argument.is_cheap()) {
            return self.cached(call);
        }
        // Cheap expressions have no spans, so equal ones print alike.
        let key = format!("{decoder}{arguments:?}");
        if let Some(known) = self.decoded.get(&key) {
            return known.clone();
        }
        let cached = self.cached(call);
        self.decoded.insert(key, cached.clone());
        cached
    }
}

fn is_invariant(expr: &Expr) -> bool {
    let mut is = match expr {
        Expr::Element(_) | Expr::Column(_) | Expr::Columns(..) => false,
        Expr::Call(call) => !is_volatile(call),
        _ => true,
    };
    expr.each(&mut |part| is = is && is_invariant(part));
    is
}
