//! JSON, base64, hexadecimal, hashes and compression.

use std::io::Read;

use aws_lc_rs::digest::{Algorithm, SHA1_FOR_LEGACY_USE_ONLY, SHA224, SHA256, SHA384, SHA512, digest};
use base64::Engine as _;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use flate2::Compression;
use flate2::read::{
    DeflateDecoder, DeflateEncoder, GzDecoder, GzEncoder, MultiGzDecoder, ZlibDecoder, ZlibEncoder,
};
use md5::{Digest as _, Md5};

use super::{Arguments, Function, function, of_null};
use crate::budget::{Budget, Buffer};
use crate::json;
use crate::val::Val;

/// The state of a compressor and of a decompressor, with their buffers.
const DEFLATE_BYTES: usize = 384 << 10;
const INFLATE_BYTES: usize = 96 << 10;
/// The work for each byte of their input.
const DEFLATE_WORK: usize = 100;
const INFLATE_WORK: usize = 200;
/// The work of building the decoding tables for a block.
const BLOCK_WORK: usize = 4000;

pub const FUNCTIONS: &[Function] = &[
    of_null("json_encode", 1, 1, |mut a| {
        let mut out = Buffer::new(a.budget);
        json::write_to(&mut out, &a.take(0))?;
        Ok(out.finish().into_document())
    }),
    function("json_decode", 1, 1, |mut a| {
        json::parse(&a.bytes(0)?, a.budget).map(Val::from).map_err(|error| format!("invalid JSON: {error}"))
    })
    .metered(),
    function("base64_encode", 1, 3, |mut a| Ok(base64(&mut a)?.encode(a.bytes(0)?).into())),
    function("base64_decode", 1, 3, |mut a| {
        let decoded = base64(&mut a)?.decode(a.bytes(0)?);
        decoded.map(Val::of_vec).map_err(|_| "invalid base64".to_owned())
    }),
    function("bin2hexstr", 1, 2, |mut a| {
        let prefix = a.text_or(1, "")?;
        Ok(hex(&prefix, &a.bytes(0)?, true).into())
    }),
    function("sqlserver_bin2hexstr", 1, 1, |mut a| Ok(hex("0x", &a.bytes(0)?, true).into())),
    function("hexstr2bin", 1, 2, |mut a| {
        let (text, prefix) = (a.text(0)?, a.text_or(1, "")?);
        let digits = text.strip_prefix(&*prefix).ok_or("the text does not begin with argument 2")?;
        from_hex(digits).map(Val::of_vec).ok_or_else(|| "the text is not hexadecimal".to_owned())
    }),
    function("md5", 1, 1, |mut a| Ok(md5(&a.bytes(0)?).into())),
    function("sha", 1, 1, |mut a| Ok(sha(&SHA1_FOR_LEGACY_USE_ONLY, &a.bytes(0)?).into())),
    function("sha256", 1, 1, |mut a| Ok(sha(&SHA256, &a.bytes(0)?).into())),
    function("hash", 2, 2, |mut a| {
        let algorithm = match &*a.text(0)? {
            "md5" => return Ok(md5(&a.bytes(1)?).into()),
            "sha" | "sha1" => &SHA1_FOR_LEGACY_USE_ONLY,
            "sha224" => &SHA224,
            "sha256" => &SHA256,
            "sha384" => &SHA384,
            "sha512" => &SHA512,
            _ => {
                return Err(
                    "argument 1 must be 'md5', 'sha', 'sha224', 'sha256', 'sha384' or 'sha512'".to_owned()
                );
            }
        };
        Ok(sha(algorithm, &a.bytes(1)?).into())
    }),
    function("gzip", 1, 1, |a| deflate(a, |data| Box::new(GzEncoder::new(data, Compression::default()))))
        .metered(),
    function("gunzip", 1, 1, |a| inflate(a, |data| Box::new(GzDecoder::new(data)))).metered(),
    function("zip", 1, 1, |a| deflate(a, |data| Box::new(DeflateEncoder::new(data, Compression::default()))))
        .metered(),
    function("unzip", 1, 1, |a| inflate(a, |data| Box::new(DeflateDecoder::new(data)))).metered(),
    function("zip_compress", 1, 1, |a| {
        deflate(a, |data| Box::new(ZlibEncoder::new(data, Compression::default())))
    })
    .metered(),
    function("zip_uncompress", 1, 1, |a| inflate(a, |data| Box::new(ZlibDecoder::new(data)))).metered(),
];

/// The kind of base64 that the arguments after the first ask for.
fn base64(arguments: &mut Arguments<'_, '_>) -> Result<GeneralPurpose, String> {
    let (mut alphabet, mut pads) = (&STANDARD, true);
    for at in 1..arguments.count() {
        match &*arguments.text(at)? {
            "urlsafe" => alphabet = &URL_SAFE,
            "no_padding" => pads = false,
            _ => return Err(format!("argument {} must be 'urlsafe' or 'no_padding'", at + 1)),
        }
    }
    let config = GeneralPurposeConfig::new().with_encode_padding(pads);
    Ok(GeneralPurpose::new(alphabet, config.with_decode_padding_mode(DecodePaddingMode::Indifferent)))
}

fn hex(prefix: &str, bytes: &[u8], upper: bool) -> String {
    let mut out = String::with_capacity(prefix.len() + 2 * bytes.len());
    out.push_str(prefix);
    let digits = if upper { b"0123456789ABCDEF" } else { b"0123456789abcdef" };
    for byte in bytes {
        out.extend([byte >> 4, byte & 15].map(|digit| char::from(digits[usize::from(digit)])));
    }
    out
}

/// An odd number of digits begins with a zero that is left out.
fn from_hex(digits: &str) -> Option<Vec<u8>> {
    let value = |digit: &u8| char::from(*digit).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    let digits: Vec<u8> = digits.as_bytes().iter().map(value).collect::<Option<_>>()?;
    let (first, pairs) = digits.split_at(digits.len() % 2);
    Some(first.iter().copied().chain(pairs.as_chunks().0.iter().map(|[high, low]| high << 4 | low)).collect())
}

fn md5(bytes: &[u8]) -> String {
    hex("", &Md5::digest(bytes), false)
}

fn sha(algorithm: &'static Algorithm, bytes: &[u8]) -> String {
    hex("", digest(algorithm, bytes).as_ref(), false)
}

type Codec = for<'d> fn(&'d [u8]) -> Box<dyn Read + 'd>;

fn deflate<'s>(mut arguments: Arguments<'_, 's>, codec: Codec) -> Result<Val<'s>, String> {
    let (data, budget) = (arguments.bytes(0)?, arguments.budget);
    budget.hold(DEFLATE_BYTES)?;
    budget.spend(data.len().saturating_mul(DEFLATE_WORK).saturating_add(DEFLATE_BYTES / 16))?;
    read(codec(&data), budget)
}

fn inflate<'s>(mut arguments: Arguments<'_, 's>, codec: Codec) -> Result<Val<'s>, String> {
    decompress(&arguments.bytes(0)?, codec, arguments.budget)
}

/// Decompresses gzip, zlib or raw DEFLATE, by its header.
pub fn decompress_any(data: &[u8], budget: &Budget) -> Result<Val<'static>, String> {
    let codec: Codec = match *data {
        [0x1f, 0x8b, ..] => |data| Box::new(MultiGzDecoder::new(data)),
        // [RFC 1950, 2.2]
        [method, flags, ..] if method & 15 == 8 && u16::from_be_bytes([method, flags]).is_multiple_of(31) => {
            |data| Box::new(ZlibDecoder::new(data))
        }
        _ => |data| Box::new(DeflateDecoder::new(data)),
    };
    decompress(data, codec, budget)
}

fn decompress<'s>(data: &[u8], codec: Codec, budget: &Budget) -> Result<Val<'s>, String> {
    budget.hold(INFLATE_BYTES)?;
    budget.spend(data.len().saturating_mul(INFLATE_WORK).saturating_add(INFLATE_BYTES / 16))?;
    budget.spend(fixed_blocks_max(data).saturating_mul(BLOCK_WORK))?;
    read(codec(data), budget)
}

/// An upper bound on the non-final fixed-Huffman blocks, which can be as short as ten bits and produce no output to charge
/// for. Each ends in a run of eight zero bits: the end-of-block code and the next header's BFINAL [RFC 1951, 3.2.6].
/// [`INFLATE_WORK`] covers the other kinds, whose headers are longer.
fn fixed_blocks_max(data: &[u8]) -> usize {
    let (mut runs, mut zeros) = (0, 0);
    for byte in data {
        if *byte == 0 {
            zeros = 8;
        } else {
            runs += usize::from(zeros + byte.trailing_zeros() >= 8);
            zeros = byte.leading_zeros();
        }
    }
    runs
}

/// Reads in chunks, since a few bytes can inflate to any size.
fn read<'s>(mut from: impl Read, budget: &Budget) -> Result<Val<'s>, String> {
    let (mut out, mut chunk) = (Buffer::new(budget), [0; 4096]);
    loop {
        let count = from
            .read(&mut chunk)
            .map_err(|_| "the data is corrupt or uses a different compression format")?;
        if count == 0 {
            return Ok(out.finish());
        }
        budget.spend(2 * count)?;
        out.push(&chunk[..count])?;
    }
}
