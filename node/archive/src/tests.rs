use bytes::Bytes;

use crate::envelope::Envelope;
use crate::*;

/// Segments 995 to 1,004, a second apart, with bases before 996 and 1,001.
async fn filled() -> (MemoryStore, Archive, Head) {
    let (store, mut head) = (MemoryStore::default(), Head { owner: "old".into(), ..Head::default() });
    let archive = Archive::in_memory(store.clone());
    for number in 995..1_005 {
        let base = Base { parts: 1, ..head.new_base(number, 0, head.until_ms) };
        (head.number, head.until_ms) = (number, number * 1_000);
        head.extend_current_base();
        if number % 5 == 1 {
            archive.write_part(&base, 0, b"state".into()).await.unwrap();
            head.add_base(&base);
        }
        assert!(Appender::default().append(&archive, &mut head, vec!["entry".into()]).await.unwrap());
    }
    (store, archive, head)
}

#[test]
fn any_change_of_an_object_is_damage_and_a_wrong_key_is_not() {
    let envelopes = [Envelope::default(), Envelope::encrypting(&[1; 32]), Envelope::encrypting(&[2; 32])];
    for (i, envelope) in envelopes.iter().enumerate() {
        let object = envelope.seal("a", 0, |to| to.extend(b"payload")).unwrap();
        assert_eq!(object.windows(7).any(|bytes| bytes == b"payload"), i == 0);
        assert_eq!(envelope.open("a", object.clone()).unwrap(), "payload");
        assert!(matches!(envelope.open("b", object.clone()), Err(Error::Gap(_))));
        assert!(matches!(envelopes[(i + 1) % 3].open("a", object.clone()), Err(Error::Refused(_))));
        for at in 0..object.len() {
            let mut flipped = object.to_vec();
            flipped[at] ^= 1;
            for changed in [flipped.into(), object.slice(..at)] {
                assert!(matches!(envelope.open("a", changed), Err(Error::Gap(_))), "{at}");
            }
        }
    }
}

#[tokio::test]
async fn verification_names_any_lost_object_and_shortens_the_restorable_period() {
    let (store, archive, head) = filled().await;
    archive.prune(&head).await.unwrap();
    let (all, mut verifier) = (store.0.lock().clone(), Verifier::new(&archive, 0, 0));
    assert!(verifier.pass(&head, 1).await.unwrap().is_empty());
    assert_eq!((all.len(), head.periods()), (11, vec![995_000..=1_004_000]));
    for (name, is_deleted) in all.keys().flat_map(|name| [(name, true), (name, false)]) {
        store.0.lock().clone_from(&all);
        store.0.lock().insert(name.clone(), Bytes::new());
        store.0.lock().retain(|_, object| !is_deleted || !object.is_empty());
        let mut noted = head.clone();
        verifier.pass(&head, 1).await.unwrap().iter().for_each(|damage| noted.note_damage(damage, 1));
        assert_ne!(noted.periods(), head.periods(), "{name}");
        assert!(noted.gap.unwrap().1.contains(name));
    }
}

#[tokio::test]
async fn retention_keeps_the_cutoff_restorable_and_spares_an_upload_in_progress() {
    let (store, archive, mut head) = filled().await;
    let uploading = head.new_base(7, 0, 0);
    archive.write_part(&uploading, 0, Vec::new()).await.unwrap();
    for (cutoff_ms, from_ms, objects) in [(999_000, 995_000, 12), (u64::MAX, 1_000_000, 6)] {
        head.expire(cutoff_ms);
        archive.prune(&head).await.unwrap();
        assert_eq!((head.periods(), store.0.lock().len()), (vec![from_ms..=1_004_000], objects));
        assert!(Verifier::new(&archive, 0, 0).pass(&head, 0).await.unwrap().is_empty());
    }
    archive.part(&uploading, 0).await.unwrap();
}

#[tokio::test]
async fn a_takeover_blocks_the_old_owner_despite_damage_and_retention() {
    let (store, archive, head) = filled().await;
    store.0.lock().last_entry().unwrap().insert(Bytes::new());
    archive.take_over("new").await.unwrap();
    archive.take_over("newer").await.unwrap();
    let newest = archive.tip().await.unwrap().head;
    assert!(newest.fences.values().eq(["old", "new"]));
    archive.prune(&Head { bases: vec![newest.new_base(1, 0, 0)], ..newest }).await.unwrap();
    let mut next = Head { number: head.number + 1, ..head };
    assert!(!Appender::default().append(&archive, &mut next, Vec::new()).await.unwrap());
}

/// Every read takes as long as a full segment does at 1 Mbit/s.
struct SlowLink(MemoryStore);

#[async_trait::async_trait]
impl store::Store for SlowLink {
    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        store::Store::create(&self.0, name, bytes).await
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        tokio::time::sleep(std::time::Duration::from_secs(OBJECT_BYTES as u64 / 125_000)).await;
        store::Store::get(&self.0, name).await
    }

    async fn list(&self, folder: &str) -> Result<store::Listing> {
        store::Store::list(&self.0, folder).await
    }

    async fn delete(&self, names: Vec<String>) -> Result<()> {
        store::Store::delete(&self.0, names).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_takeover_succeeds_over_a_slow_link() {
    let (store, mut archive, _) = filled().await;
    archive.store = std::sync::Arc::new(SlowLink(store));
    archive.take_over("new").await.unwrap();
    assert_eq!(archive.tip().await.unwrap().head.owner, "new");
}

#[cfg(feature = "object-store")]
#[test]
fn missing_credentials_are_an_error_rather_than_a_fallback() {
    let config = config::ArchiveConfig { url: "s3://b/p".parse().ok(), ..Default::default() };
    assert!(Archive::configured(&config).err().unwrap().what.contains("needs credentials"));
}
