//! Finds certificates, revocation lists and keys in PEM files [RFC 7468], however people saved or
//! concatenated them; rustls parses each block. A block of the requested kind that cannot be read is an
//! error, never skipped. Pure. Errors show nothing of a file's content.

use std::ops::Range;

use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer, SubjectPublicKeyInfoDer,
};
use zeroize::Zeroizing;

use crate::text::{self, NotText};

/// Longest label of a block, bytes.
const LABEL_MAX_BYTES: usize = 64;
/// `-`, and what editors replace it with.
const DASHES: [char; 6] = ['-', '\u{2010}', '\u{2011}', '\u{2013}', '\u{2014}', '\u{2212}'];

/// Why a file cannot be used. The messages follow the file's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadPem {
    #[error(transparent)]
    NotText(#[from] NotText),
    #[error(
        "is not PEM: its line breaks are missing or written as \\n; -----BEGIN …----- and -----END …----- \
         must be on separate lines"
    )]
    NoLineBreaks,
    #[error(
        "is not PEM: line {0} is malformed; expected -----BEGIN KIND----- or -----END KIND-----, with five \
         dashes on either side"
    )]
    Marker(usize),
    #[error("is not PEM: the block that begins on line {0} has no END line")]
    NoEnd(usize),
    #[error("is not PEM: the block that ends on line {0} has no BEGIN line")]
    NoBeginning(usize),
    #[error("is not PEM: the block that begins on line {0} is corrupt")]
    Damaged(usize),
    #[error(
        "is encrypted, and a node cannot prompt for the passphrase: decrypt it with `openssl pkey -in FILE \
         -out NEW_FILE`"
    )]
    Encrypted,
    #[error("has an unsupported -----BEGIN {label}----- block on line {line}: {remedy}")]
    Unread { line: usize, label: String, remedy: &'static str },
    #[error("contains no {what}: expected a block that begins with -----BEGIN {label}-----")]
    None { what: &'static str, label: &'static str },
}

/// A block between its markers.
struct Block<'a> {
    label: &'a str,
    line: usize,
    content: &'a str,
}

/// A requested kind of block.
struct Kind {
    what: &'static str,
    label: &'static str,
    /// Labels of blocks with the same content in a form that is not supported, each with a remedy.
    unread: &'static [(&'static str, &'static str)],
}

const CERTIFICATE: Kind = Kind {
    what: "certificate",
    label: "CERTIFICATE",
    unread: &[
        (
            "TRUSTED CERTIFICATE",
            "save it to a separate file and convert it with `openssl x509 -in FILE -out NEW_FILE`",
        ),
        ("X509 CERTIFICATE", "change the label to CERTIFICATE in its first and last lines"),
        ("PKCS7", "extract its certificates with `openssl pkcs7 -in FILE -print_certs -out NEW_FILE`"),
        (
            "PKCS #7 SIGNED DATA",
            "extract its certificates with `openssl pkcs7 -in FILE -print_certs -out NEW_FILE`",
        ),
        ("CMS", "extract its certificates with `openssl pkcs7 -in FILE -print_certs -out NEW_FILE`"),
    ],
};

const REVOCATION_LIST: Kind = Kind {
    what: "revocation list",
    label: "X509 CRL",
    unread: &[("CRL", "change the label to X509 CRL in its first and last lines")],
};

const PRIVATE_KEY: Kind = Kind {
    what: "private key",
    label: "PRIVATE KEY",
    unread: &[
        ("OPENSSH PRIVATE KEY", "convert it with `ssh-keygen -p -m PKCS8 -f FILE`"),
        ("DSA PRIVATE KEY", "TLS requires an RSA, EC or Ed25519 key"),
    ],
};

const PUBLIC_KEY: Kind = Kind {
    what: "public key",
    label: "PUBLIC KEY",
    unread: &[("RSA PUBLIC KEY", "convert it with `openssl rsa -RSAPublicKey_in -in FILE -pubout`")],
};

/// All certificates of a file, at least one.
///
/// # Errors
/// See [`BadPem`].
pub fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, BadPem> {
    some_of(file, &CERTIFICATE)
}

/// All revocation lists of a file, at least one.
///
/// # Errors
/// See [`BadPem`].
pub fn revocation_lists(file: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, BadPem> {
    some_of(file, &REVOCATION_LIST)
}

/// All public keys of a file, at least one.
///
/// # Errors
/// See [`BadPem`].
pub fn public_keys(file: &[u8]) -> Result<Vec<SubjectPublicKeyInfoDer<'static>>, BadPem> {
    some_of(file, &PUBLIC_KEY)
}

/// The first private key of a file.
///
/// # Errors
/// See [`BadPem`].
pub fn private_key(file: &[u8]) -> Result<PrivateKeyDer<'static>, BadPem> {
    const LABELS: [&str; 3] = ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"];
    let text = Zeroizing::new(text::decode(file)?.into_owned());
    let blocks = blocks(&text)?;
    let is_encrypted =
        |block: &Block<'_>| block.label == "ENCRYPTED PRIVATE KEY" || block.content.contains(",ENCRYPTED");
    match blocks.iter().find(|block| LABELS.contains(&block.label)) {
        Some(block) if is_encrypted(block) => Err(BadPem::Encrypted),
        Some(block) => read(block),
        None if blocks.iter().any(is_encrypted) => Err(BadPem::Encrypted),
        None => Err(none_of(&blocks, &PRIVATE_KEY)),
    }
}

/// Whether a file has a private key, whatever else is wrong with it.
pub fn has_private_key(file: &[u8]) -> bool {
    text::decode(file).is_ok_and(|text| text.contains("PRIVATE KEY-----"))
}

fn some_of<T: PemObject>(file: &[u8], kind: &Kind) -> Result<Vec<T>, BadPem> {
    let text = text::decode(file)?;
    let blocks = blocks(&text)?;
    if let Some(unread) = unread(&blocks, kind) {
        return Err(unread);
    }
    let all: Vec<T> =
        blocks.iter().filter(|block| block.label == kind.label).map(read).collect::<Result<_, _>>()?;
    if all.is_empty() { Err(none_of(&blocks, kind)) } else { Ok(all) }
}

fn unread(blocks: &[Block<'_>], kind: &Kind) -> Option<BadPem> {
    blocks.iter().find_map(|Block { label, line, .. }| {
        let (_, remedy) = kind.unread.iter().find(|(unread, _)| unread == label)?;
        Some(BadPem::Unread { line: *line, label: (*label).to_owned(), remedy })
    })
}

fn none_of(blocks: &[Block<'_>], kind: &Kind) -> BadPem {
    unread(blocks, kind).unwrap_or(BadPem::None { what: kind.what, label: kind.label })
}

fn read<T: PemObject>(block: &Block<'_>) -> Result<T, BadPem> {
    let Block { label, line, content } = block;
    let mut text = Zeroizing::new(String::with_capacity(content.len() + 2 * LABEL_MAX_BYTES + 64));
    text.extend(["-----BEGIN ", label, "-----\n"]);
    // Remove blanks that a web page or a quotation added.
    text.extend(content.chars().filter(|c| !c.is_whitespace() && !matches!(c, '\u{feff}' | '\u{200b}')));
    text.extend(["\n-----END ", label, "-----\n"]);
    // The parser's error could show the content.
    T::from_pem_slice(text.as_bytes()).map_err(|_| BadPem::Damaged(*line))
}

/// A `BEGIN` or `END` line.
struct Marker<'a> {
    begins: bool,
    label: &'a str,
    /// From the first dash to the last.
    range: Range<usize>,
}

/// Whether the text before `BEGIN` or `END` shows that it is a marker, possibly a damaged one.
fn is_marker(before: &str) -> bool {
    let line = before.rsplit('\n').next().unwrap_or_default();
    line.ends_with("-----") || line.ends_with(DASHES) && line.trim_start().starts_with(DASHES)
}

fn line_at(text: &str, offset: usize) -> usize {
    1 + text[..offset].matches('\n').count()
}

/// The next marker at or after an offset.
fn marker(text: &str, from: usize) -> Result<Option<Marker<'_>>, BadPem> {
    const WORDS: [(&str, bool); 2] = [("BEGIN ", true), ("END ", false)];
    let found = WORDS.iter().filter_map(|(word, begins)| {
        let mut places = text[from..].match_indices(word).map(|(at, _)| from + at);
        let at = places.find(|at| is_marker(&text[..*at]))?;
        Some((at, at + word.len(), *begins))
    });
    let Some((word, label, begins)) = found.min() else { return Ok(None) };
    let damaged = || BadPem::Marker(line_at(text, word));
    let before = text[..word].strip_suffix("-----").ok_or_else(damaged)?;
    let rest = &text[label..];
    let is_label = |c: char| c.is_ascii_alphanumeric() || matches!(c, ' ' | '#' | '.' | '_' | '/');
    let length = rest.find(|c| !is_label(c)).unwrap_or(rest.len());
    if length > LABEL_MAX_BYTES || !rest[length..].starts_with("-----") {
        return Err(damaged());
    }
    Ok(Some(Marker { begins, label: &rest[..length], range: before.len()..label + length + 5 }))
}

fn blocks(text: &str) -> Result<Vec<Block<'_>>, BadPem> {
    let mut blocks = Vec::new();
    let mut at = 0;
    while let Some(first) = marker(text, at)? {
        let line = line_at(text, first.range.start);
        if !first.begins {
            return Err(BadPem::NoBeginning(line));
        }
        let rest = &text[first.range.end..];
        let rest_of_line = rest.split('\n').next().unwrap_or_default();
        if !rest_of_line.trim_matches(|c: char| c == '-' || c.is_whitespace()).is_empty() {
            return Err(BadPem::NoLineBreaks);
        }
        let end = marker(text, first.range.end)?.filter(|end| !end.begins && end.label == first.label);
        let end = end.ok_or(BadPem::NoEnd(line))?;
        blocks.push(Block { label: first.label, line, content: &text[first.range.end..end.range.start] });
        at = end.range.end;
    }
    Ok(blocks)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two certificates, as PEM and as DER.
    fn two() -> ([String; 2], [CertificateDer<'static>; 2]) {
        let own =
            ["a", "b"].map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).expect("made").cert);
        (own.each_ref().map(rcgen::Certificate::pem), own.each_ref().map(|own| own.der().clone()))
    }

    #[test]
    fn every_certificate_is_found_however_the_file_was_saved() {
        let ([a, b], both) = two();
        let indented = |text: &str| text.lines().map(|line| format!("  {line} \n")).collect::<String>();
        for file in [
            format!("{a}{b}"),
            format!("{}{b}", a.trim_end()),
            format!("\u{feff}{a}\u{feff}{b}"),
            format!("{}\u{feff}{b}", a.trim_end()),
            format!("{a}{}", indented(&b)),
            format!("{a}{b}").replace('\n', "\r\n"),
            format!("{a}{b}").replace('\n', "\r"),
            format!("{a}{b}").replace('\n', "\n\n"),
            format!("{a}\nsubject=CN = b, -END of a\n{b}"),
            format!("{}{b}", a.replace("\n-----END", "-----END")),
            format!("-----BEGIN DH PARAMETERS-----\n!\n-----END DH PARAMETERS-----\n{a}{b}"),
        ] {
            assert_eq!(certificates(file.as_bytes()).as_deref(), Ok(&both[..]), "{file}");
        }
        let utf16: Vec<u8> = format!("\u{feff}{a}{b}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(certificates(&utf16).as_deref(), Ok(&both[..]));
    }

    #[test]
    fn an_unreadable_certificate_is_reported_by_line() {
        let ([a, b], _) = two();
        let second = a.lines().count() + 1;
        let end = second + b.lines().count() - 1;
        for (b, error) in [
            (b.replace("-----BEGIN", "----BEGIN"), BadPem::Marker(second)),
            (b.replace("-----BEGIN", "\u{2014}BEGIN"), BadPem::Marker(second)),
            (b.replace("CERTIFICATE-----", "CERTIFICATE----"), BadPem::Marker(second)),
            (b.replace("-----END", "- END"), BadPem::NoEnd(second)),
            (b.replace("-----END CERTIFICATE-----", ""), BadPem::NoEnd(second)),
            (b.replace("-----BEGIN CERTIFICATE-----", ""), BadPem::NoBeginning(end)),
            (b.replace("-----\nM", "-----\n!M"), BadPem::Damaged(second)),
            (b.replace('\n', " "), BadPem::NoLineBreaks),
            (b.replace('\n', "\\n"), BadPem::NoLineBreaks),
        ] {
            assert_eq!(certificates(format!("{a}{b}").as_bytes()), Err(error), "{b}");
        }
        let trusted = b.replace("CERTIFICATE", "TRUSTED CERTIFICATE");
        let error = certificates(format!("{a}{trusted}").as_bytes()).expect_err("not read").to_string();
        assert!(error.contains(&format!("on line {second}")) && error.contains("openssl x509"), "{error}");
        let error = revocation_lists(a.as_bytes()).expect_err("not found").to_string();
        assert!(error.ends_with("-----BEGIN X509 CRL-----"), "{error}");
    }

    #[test]
    fn errors_about_a_key_do_not_show_it() {
        let own = rcgen::generate_simple_self_signed(["a".to_owned()]).expect("made");
        let key = own.signing_key.serialize_pem();
        assert_eq!(private_key(format!("{}{key}", own.cert.pem()).as_bytes()).map(|_| ()), Ok(()));
        let encrypted = "-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,5B\n\n9A+W\n\
                         -----END EC PRIVATE KEY-----\n";
        let pkcs8 = key.replace("PRIVATE", "ENCRYPTED PRIVATE");
        for (file, error) in [
            (key.replace('\n', " "), BadPem::NoLineBreaks),
            (key.replace('\n', ""), BadPem::NoLineBreaks),
            (key.replace('\n', "\\n"), BadPem::NoLineBreaks),
            (key.replace("-----\n", "-----"), BadPem::NoLineBreaks),
            (key.replace("\n-----END", "*\n-----END"), BadPem::Damaged(1)),
            (encrypted.to_owned(), BadPem::Encrypted),
            (pkcs8, BadPem::Encrypted),
        ] {
            let found = private_key(file.as_bytes()).expect_err(&file);
            assert_eq!(found, error);
            let secret = key.lines().nth(1).expect("a line of it");
            assert!(
                !found.to_string().contains(&secret[..8]) && !found.to_string().contains("77, 73"),
                "{found}"
            );
        }
    }
}
