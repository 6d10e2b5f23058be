use mqtt::{Packet, Version, decode_from_server, encode};
use proptest::prelude::*;

use crate::seal::{Content, Seal, Sealer};
use crate::*;

const CONTENT: Content<'static> = Content { topic: "sites/oslo/oven", payload: b"180" };

fn delegate(user: &str) -> Sealer {
    Sealer::delegate("site".into(), b"center", "oslo", Some(user))
}

#[test]
fn a_delegate_seals_only_with_its_own_certificate() {
    let site = Sealer::new("site".into(), b"secret");
    let certificate = site.certify(&delegate("oslo").public_key.0);
    let is_authentic = |user, certificate: &[u8]| {
        let mut sealer = delegate(user);
        sealer.set_certificate(certificate);
        Seal::last(&sealer.seal(CONTENT, &[]), "site").expect("a seal").is_signed_by(&site.public_key)
    };
    assert!(is_authentic("oslo", &certificate));
    assert!(!is_authentic("bergen", &certificate));
    assert!(!is_authentic("oslo", &[]));
}

#[test]
fn only_an_exact_report_is_packed() {
    let json = r#"{"time":1,"waiting":2,"waiting_bytes":3,"oldest_ms":4,"dropped":5,"dead_letters":6,"paused":true}"#;
    assert_eq!(BacklogReport::pack(json.as_bytes()), Some(vec![1, 2, 3, 4, 5, 6, 1]));
    assert_eq!(BacklogReport::pack(json.replace('}', r#","more":1}"#).as_bytes()), None);
}

#[test]
fn the_clock_ignores_a_stall_and_follows_a_step() {
    let mut clock = RemoteClock::sample(0, 1_000_100, 200);
    clock.refine(RemoteClock::sample(1_000, 1_001_100, 16_000));
    assert_eq!((clock.to_remote(20_000), clock.error_ms(20_000)), (1_019_999, 100));
    clock.refine(RemoteClock::sample(30_000, 2_030_100, 30_200));
    assert_eq!(clock.to_remote(40_000), 2_040_000);
}

fn number() -> impl Strategy<Value = u64> {
    prop_oneof![0..3u64, 16_000..17_000u64, any::<u64>()]
}

proptest! {
    #[test]
    fn the_center_restores_the_marks_of_a_plain_bridge(
        messages in prop::collection::vec((0..2u64, number(), number(), 0..2u32, number()), 1..8),
    ) {
        let mut encoder = Encoder::default();
        let mut decoder = Decoder::new(delegate("oslo"));
        let mut own = Vec::new();
        encode::user_property(&mut own, "", "not a tag").expect("short");
        for (sequence, index, time_ms, attempt, deadline_ms) in messages {
            let id = format!("{sequence:x}-{time_ms:x}-{index:x}");
            let (position, _) = Position::from_row_id(&id).expect("a row ID");
            let context = Context { origin: Origin::Local { time_ms }, position, attempt, deadline_ms };
            let mut control = Vec::new();
            let tagged = encoder.encode(context, &own, &mut control);
            if !control.is_empty()
                && let Ok(Packet::Publish(publish)) = decode_from_server(&control, Version::V5)
                && let Ok(Request::Base { position, time_ms }) = Request::from_bytes(publish.payload)
            {
                decoder.rebase(position, time_ms);
            }
            let mut plain = Vec::new();
            add_marks(&mut plain, Some((&id, time_ms)), &own, "site");
            let decoded = decoder.decode(CONTENT, &tagged).expect("a tag");
            prop_assert_eq!((decoded.context, decoded.properties), (context, decoder.sealer.seal(CONTENT, &plain)));
        }
    }
}
