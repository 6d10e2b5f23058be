//! The encodings of commands, at each release's level.

use std::collections::BTreeSet;

use util::fixture::{self, Item, pinned};

use super::fields::FieldError;
use super::samples::{acl_samples, samples, samples_since_0_3, samples_since_0_4, samples_since_0_5};
use super::v1;
use crate::{Command, PackError, release};

fn sample(name: &str) -> Command {
    let mut all = samples()
        .into_iter()
        .chain(samples_since_0_3())
        .chain(samples_since_0_4())
        .chain(samples_since_0_5());
    all.find(|(other, _)| *other == name).expect("a sample").1
}

fn encoded_samples(level: u32) -> Vec<Item> {
    let encode = |(name, command): (&str, Command)| (name.to_owned(), command.encode_for(level).expect(name));
    let newer = samples_since_0_3().into_iter().filter(|_| level >= release::V0_3);
    let newest = samples_since_0_4().into_iter().filter(|_| level >= release::V0_4);
    let current = samples_since_0_5().into_iter().chain(acl_samples()).filter(|_| level >= release::V0_5);
    samples().into_iter().chain(newer).chain(newest).chain(current).map(encode).collect()
}

fn take_whole(mut bytes: &[u8]) -> Result<Command, PackError> {
    let command = Command::take(&mut bytes)?;
    assert!(bytes.is_empty(), "{command:?}");
    Ok(command)
}

/// The samples as release 0.2 wrote them.
fn format_1() -> Vec<Item> {
    fixture::read("format-1/commands.hex")
}

fn is_sibling(bytes: &[u8]) -> bool {
    v1::commands::DECODERS.iter().any(|(kind, _)| bytes.starts_with(kind))
}

#[test]
fn every_kind_of_format_1_is_read_and_only_the_siblings_are_written_differently() {
    let released = format_1();
    for (name, bytes) in &released {
        assert_eq!(take_whole(bytes), Ok(sample(name)), "{name}");
        assert_eq!(sample(name).encode() != *bytes, is_sibling(bytes), "{name}");
    }
    for (kind, _) in v1::commands::DECODERS {
        assert!(released.iter().any(|(_, bytes)| bytes.starts_with(kind)), "no sample of kind {kind:?}");
        assert!(!Command::KINDS.contains(&kind), "kind {kind:?} is reused");
    }
}

#[test]
fn every_kind_in_the_table_has_a_sample() {
    let encoded = encoded_samples(crate::FEATURE_LEVEL);
    for kind in Command::KINDS {
        assert!(encoded.iter().any(|(_, bytes)| bytes.starts_with(kind)), "no sample of kind {kind:?}");
    }
}

#[test]
fn fields_replace_the_sibling_kinds_from_release_0_3() {
    let before: BTreeSet<Item> = format_1().into_iter().collect();
    let mut changed = encoded_samples(release::V0_3);
    changed.retain(|item| !before.contains(item));
    for (name, bytes) in pinned("format-2/commands.hex", &changed) {
        assert_eq!(take_whole(&bytes), Ok(sample(&name)), "{name}");
    }
}

#[test]
fn a_kind_or_field_of_a_later_release_is_not_encoded() {
    for (name, level, needed) in [
        ("Removed", 0, release::V0_1_SECOND),
        ("LogIn", release::V0_1_FIRST, release::V0_1_SECOND),
        ("FencedLogIn", release::V0_1_SECOND, release::V0_1_THIRD),
        ("UserPublish", release::V0_1_THIRD, release::V0_2),
        ("SetTenant", release::V0_1_THIRD, release::V0_2),
        ("SetTenantMemory", release::V0_2, release::V0_3),
        ("ClaimWithCredential", release::V0_2, release::V0_3),
        ("AuthorizedWithoutKeys", release::V0_2, release::V0_3),
        ("Credit", release::V0_3, release::V0_4),
        ("FlowWithId", release::V0_3, release::V0_4),
        ("AdvanceArchive", release::V0_3, release::V0_4),
        ("PublishInRun", release::V0_3, release::V0_4),
        ("FlowMove", release::V0_3, release::V0_4),
        ("ConditionalAppend", release::V0_3, release::V0_4),
        ("SiteHold", release::V0_3, release::V0_4),
        ("LinkedPublish", release::V0_3, release::V0_4),
        ("RestoreTenant", release::V0_4, release::V0_5),
        ("ApplyLock", release::V0_3, release::V0_4),
        ("ReviewerKey", release::V0_3, release::V0_4),
        ("FlushOfClient", release::V0_3, release::V0_4),
        ("CloseApi", release::V0_4, release::V0_5),
        ("AuthorizedWhileUnprotected", release::V0_4, release::V0_5),
    ] {
        let command = sample(name);
        assert_eq!(command.encode_for(level).map_err(|error| error.needed), Err(needed), "{name}");
        assert!(command.encode_for(needed).is_ok(), "{name}");
    }
    assert!(sample("Raise").encode_for(0).is_ok());
}

#[test]
fn unknown_and_malformed_fields_are_errors() {
    let with_fields = |fields: &[u8]| [&[127], &sample("Publish").encode()[..], fields].concat();
    let corrupt_list = FieldError::CorruptList { record: "a command" };
    for (fields, error) in [
        (&[1, 99, 1, 0][..], FieldError::Unknown { record: "Publish", number: 99 }),
        (&[1, 1, 3, 1, 7, 0], FieldError::Corrupt { record: "Publish", number: 1 }),
        (&[2, 1, 2, 1, 7, 1, 2, 1, 7], corrupt_list.clone()),
        (&[1, 1, 3, 1, 7], corrupt_list),
    ] {
        assert_eq!(take_whole(&with_fields(fields)), Err(error.into()), "{fields:?}");
    }
    assert!(take_whole(&with_fields(&[1, 1, 2, 1, 7])).is_ok());
}

#[test]
fn a_truncated_command_is_an_error() {
    for (name, bytes) in format_1().into_iter().chain(encoded_samples(crate::FEATURE_LEVEL)) {
        for len in 0..bytes.len() {
            assert!(Command::take(&mut &bytes[..len]).is_err(), "{name}, {len} bytes");
        }
    }
}

#[test]
fn credentials_do_not_nest() {
    let command = Box::new(sample("AuthorizedWithoutKeys"));
    let twice = Command::Authorized { credential: crate::ApiCredential::NoKeys, command };
    assert!(take_whole(&twice.encode()).is_err());
}

#[test]
fn rules_that_release_0_4_would_misread_are_not_encoded_for_it() {
    for (name, command) in acl_samples() {
        assert_eq!(
            command.encode_for(release::V0_4).map_err(|error| error.needed),
            Err(release::V0_5),
            "{name}"
        );
        assert_eq!(take_whole(&command.encode()), Ok(command), "{name}");
    }
}
