//! The timestamp of a point. InfluxDB keeps one point per series and timestamp, and silently overwrites the other.

use sql::Value;

use crate::Item;
use crate::table::instant;

pub const NANOS_PER_MS: u64 = 1_000_000;
/// Integers from here on count microseconds or nanoseconds.
const FINE_UNITS_FROM: i128 = 10_000_000_000_000;
/// Close to [`NANOS_PER_MS`] ÷ φ², as in Fibonacci hashing: any `n` consecutive messages start at least 250,000 ÷ `n` apart,
/// which leaves room for their rows whatever their size. The two numbers are coprime, so the offsets of messages with one
/// row repeat only after a million of them.
const MESSAGE_STRIDE: u64 = 381_903;

/// Nanoseconds since 1970. `time`: the row's time column. Unless `is_exact`, a time without sub-millisecond digits gets
/// them from `place`, which is given that time and the offset of the row ID.
///
/// # Errors
/// Returns the end of a sentence that says why the value is not a timestamp.
pub fn of(
    item: &Item,
    time: &Value,
    is_exact: bool,
    place: impl FnOnce(i128, u32) -> u32,
) -> Result<i64, &'static str> {
    let nanos = match time {
        Value::Null => i128::from(item.at_ms) * i128::from(NANOS_PER_MS),
        time => match instant(time) {
            Ok(Some(at)) => at.unix_timestamp_nanos(),
            Ok(None) => return Err(": it has no UTC offset; convert it to RFC 3339 in the SELECT"),
            Err(misfit) => return Err(misfit.hint()),
        },
    };
    let is_fine = nanos % i128::from(NANOS_PER_MS) != 0 || matches!(time, Value::Int(FINE_UNITS_FROM..));
    let offset = if is_exact || is_fine { 0 } else { place(nanos, offset(&item.id) as u32) };
    i64::try_from(nanos + i128::from(offset)).map_err(|_| ": InfluxDB stores only the years 1678 to 2261")
}

/// Nanoseconds within the millisecond. IDs look like `ORIGIN-INDEX[.ROW]`. A plain hash would collide among a thousand
/// rows; with the counters, neighbouring rows never do. In nested arrays, that holds within each innermost array.
fn offset(id: &str) -> u64 {
    let (message, row) =
        id.rsplit_once('.').and_then(|(id, row)| Some((id, row.parse().ok()?))).unwrap_or((id, 0));
    let counted = message.rsplit_once('-');
    let counted = counted.and_then(|(origin, index)| Some((origin, u64::from_str_radix(index, 16).ok()?)));
    let (origin, index) = counted.unwrap_or((message, 0));
    let [origin, index, row] = [crate::fnv1a(origin.bytes()), index, row].map(|part| part % NANOS_PER_MS);
    (origin + index * MESSAGE_STRIDE + row) % NANOS_PER_MS
}
