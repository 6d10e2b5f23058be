//! The two steps of an exchange.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use mqtt::{ReasonCode, Tenant};

use super::message::{ClientFinal, ClientFirst, MALFORMED};
use super::{Decoys, Verifier};
use crate::username::{AMBIGUOUS, local_name, stored_name};
use crate::{
    Basis, CredentialRevision, Exchange, Failure, Outcome, Principal, Reply, Users, prepare_username,
};

/// An unknown user and a wrong password get the same answer, so that neither is revealed.
const WRONG: Failure = Failure::new(ReasonCode::NotAuthorized, "invalid username or password");
const FOR_ANOTHER: Failure =
    Failure::new(ReasonCode::NotAuthorized, "SCRAM authorization identity differs from the username");

/// Waits for client-first-message.
pub(super) struct AwaitFirst {
    users: Arc<dyn Users>,
    decoys: Arc<Decoys>,
    /// The server's part of the nonce.
    nonce: String,
    /// Only its users count.
    tenant: Option<Tenant>,
    /// The client began without data and was asked for it.
    asked: bool,
}

impl AwaitFirst {
    pub fn new(users: Arc<dyn Users>, decoys: Arc<Decoys>, nonce: String, tenant: Option<Tenant>) -> Self {
        Self { users, decoys, nonce, tenant, asked: false }
    }

    fn challenge(self, data: &[u8]) -> Result<(String, AwaitFinal), Failure> {
        let first = ClientFirst::parse(data)?;
        let name = prepare_username(&first.username).map_err(|_| MALFORMED)?;
        if let Some(authzid) = &first.authzid
            && prepare_username(authzid).as_ref() != Ok(&name)
        {
            return Err(FOR_ANOTHER);
        }
        let name = stored_name(name, self.tenant.as_ref());
        let local = local_name(&name);
        // Derived for every name, so that the time does not tell whether the user exists.
        let decoy = self.decoys.verifier(local, &self.users.shapes());
        let mut candidates = self.users.candidates(&name);
        // An unknown global name gets the challenge of its local name, or comparing the two would reveal who exists.
        let namesakes = if local == name { Vec::new() } else { self.users.candidates(local) };
        let found = candidates.first().or(namesakes.first());
        let verifier = found.map_or_else(|| Arc::new(decoy), |(_, verifier)| verifier.clone());
        candidates.retain(|(_, other)| {
            (other.salt(), other.iterations()) == (verifier.salt(), verifier.iterations())
        });
        let nonce = format!("{}{}", first.nonce, self.nonce);
        let salt = BASE64.encode(verifier.salt());
        let challenge = format!("r={nonce},s={salt},i={}", verifier.iterations());
        let signed = format!("{},{challenge}", first.bare);
        let gs2_header = first.gs2_header.into();
        let assigns_tenant = candidates.iter().any(|(stored, _)| self.users.assigns_tenant(stored));
        Ok((
            challenge,
            AwaitFinal {
                users: self.users,
                identity: name.into(),
                assigns_tenant,
                candidates,
                verifier,
                nonce,
                gs2_header,
                signed,
            },
        ))
    }
}

impl Exchange for AwaitFirst {
    fn step(mut self: Box<Self>, data: &[u8], reply: Reply) {
        if data.is_empty() && !self.asked {
            // In SCRAM the client speaks first, but it may leave the data out of CONNECT.
            self.asked = true;
            return reply(Outcome::Continue { data: Vec::new(), exchange: self });
        }
        reply(match self.challenge(data) {
            Ok((challenge, next)) => {
                Outcome::Continue { data: challenge.into_bytes(), exchange: Box::new(next) }
            }
            Err(failure) => Outcome::Failure(failure),
        });
    }
}

/// Waits for client-final-message.
struct AwaitFinal {
    users: Arc<dyn Users>,
    identity: Arc<str>,
    /// See [`Users::assigns_tenant`].
    assigns_tenant: bool,
    /// The users that can answer the challenge.
    candidates: Vec<(Arc<str>, Arc<Verifier>)>,
    /// What the challenge was derived from.
    verifier: Arc<Verifier>,
    /// Both parts of the nonce.
    nonce: String,
    gs2_header: Box<str>,
    /// AuthMessage so far.
    signed: String,
}

impl AwaitFinal {
    fn verify(&self, data: &[u8]) -> Result<Outcome, Failure> {
        let last = ClientFinal::parse(data)?;
        let auth_message = format!("{},{}", self.signed, last.without_proof);
        let verifies = |verifier: &Verifier| verifier.verifies(&last.proof, auth_message.as_bytes());
        let mut proven = self.candidates.iter().filter(|(_, verifier)| verifies(verifier));
        if self.candidates.is_empty() {
            // An unknown user takes as long as a known one.
            std::hint::black_box(verifies(&self.verifier));
        }
        let bound = last.channel_binding == self.gs2_header.as_bytes() && last.nonce == self.nonce;
        let (name, verifier) = proven.next().filter(|_| bound).ok_or(WRONG)?;
        let former = self.users.former_credentials(&self.identity);
        let others = former.iter().filter(|former| !former.is_of(name));
        let mut former_verifiers =
            others.filter_map(|former| former.user.scram.as_ref()?.parse::<Verifier>().ok());
        if proven.any(|(other, _)| other != name) || former_verifiers.any(|former| verifies(&former)) {
            return Err(AMBIGUOUS);
        }
        let signature = BASE64.encode(verifier.sign(auth_message.as_bytes()));
        // The verifier is as old as the challenge, and the client decides how old that is.
        let (key, is_replicated) =
            (CredentialRevision::of_verifier(verifier), self.users.is_replicated(name));
        let mut principal =
            Principal::of_user(name, super::NAME, self.assigns_tenant, is_replicated.then_some(key));
        if !is_replicated {
            Arc::make_mut(&mut principal).basis = Basis::Key(key);
        }
        Ok(Outcome::success(format!("v={signature}").into_bytes(), principal))
    }
}

impl Exchange for AwaitFinal {
    fn step(self: Box<Self>, data: &[u8], reply: Reply) {
        reply(self.verify(data).unwrap_or_else(Outcome::Failure));
    }

    fn user(&self) -> Option<&str> {
        Some(&self.identity)
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;
    use std::sync::mpsc;

    use super::*;
    use crate::UserTable;
    use crate::scram::{Key, hash, mac};

    const FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    const NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const CHALLENGE: &str =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    const FINAL: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
        p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    const LAST_WORD: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

    fn verifier(password: &str) -> Verifier {
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        Verifier::derive(password, &salt, NonZeroU32::new(4096).unwrap()).unwrap()
    }

    fn begin(users: &[(&str, &str)]) -> Box<dyn Exchange> {
        let lines: Vec<String> =
            users.iter().map(|(name, password)| format!("{name}:{}\n", verifier(password))).collect();
        let table = UserTable::parse(&lines.concat()).unwrap();
        Box::new(AwaitFirst::new(Arc::new(table), Arc::new(Decoys::new(b"secret")), NONCE.to_owned(), None))
    }

    fn step(exchange: Box<dyn Exchange>, data: &str) -> Outcome {
        let (sender, outcome) = mpsc::channel();
        exchange.step(data.as_bytes(), Box::new(move |outcome| sender.send(outcome).unwrap()));
        outcome.recv().unwrap()
    }

    fn challenged(exchange: Box<dyn Exchange>, data: &str) -> (String, Box<dyn Exchange>) {
        match step(exchange, data) {
            Outcome::Continue { data, exchange } => (String::from_utf8(data).unwrap(), exchange),
            other => panic!("{data}: {other:?}"),
        }
    }

    fn failed(exchange: Box<dyn Exchange>, data: &str) -> Failure {
        match step(exchange, data) {
            Outcome::Failure(failure) => failure,
            other => panic!("{data}: {other:?}"),
        }
    }

    /// What a client with that password answers.
    fn answer(password: &str, first_bare: &str, challenge: &str, header: &str) -> String {
        let nonce = challenge.split(',').next().unwrap();
        let without_proof = format!("c={},{nonce}", BASE64.encode(header));
        let auth_message = format!("{first_bare},{challenge},{without_proof}");
        let mut salted = [0; 32];
        let salt = challenge.split(',').nth(1).unwrap().strip_prefix("s=").unwrap();
        aws_lc_rs::pbkdf2::derive(
            aws_lc_rs::pbkdf2::PBKDF2_HMAC_SHA256,
            NonZeroU32::new(4096).unwrap(),
            &BASE64.decode(salt).unwrap(),
            password.as_bytes(),
            &mut salted,
        );
        let mut proof: Key = mac(&salted, b"Client Key");
        let signature = mac(&hash(&proof), auth_message.as_bytes());
        proof.iter_mut().zip(signature).for_each(|(byte, other)| *byte ^= other);
        format!("{without_proof},p={}", BASE64.encode(proof))
    }

    /// RFC 7677, section 3.
    #[test]
    fn the_example_of_the_standard() {
        let (challenge, exchange) = challenged(begin(&[("user", "pencil")]), FIRST);
        assert_eq!(challenge, CHALLENGE);
        let Outcome::Success { data, principal: Some(who), .. } = step(exchange, FINAL) else {
            panic!("refused")
        };
        assert_eq!((data.as_slice(), &*who.name), (LAST_WORD.as_bytes(), "user"));
        assert_eq!(answer("pencil", &FIRST[3..], CHALLENGE, "n,,"), FINAL, "the client of the other tests");
    }

    #[test]
    fn a_client_may_begin_without_data() {
        let (question, exchange) = challenged(begin(&[("user", "pencil")]), "");
        assert_eq!(question, "");
        let (challenge, exchange) = challenged(exchange, FIRST);
        assert_eq!(challenge, CHALLENGE);
        assert!(matches!(step(exchange, FINAL), Outcome::Success { .. }));
        let (_, exchange) = challenged(begin(&[]), "");
        assert_eq!(failed(exchange, ""), MALFORMED);
    }

    #[test]
    fn failures_do_not_tell_what_was_wrong() {
        let cases = [
            // Another password.
            (FIRST, "user", "pencils", FINAL.to_owned()),
            // Another nonce.
            (FIRST, "user", "pencil", FINAL.replace("rOpr", "rOps")),
            // Not the header of the first message.
            (FIRST, "user", "pencil", FINAL.replace("biws", "eSws")),
            // An unknown user, with the password of another one.
            (FIRST, "other", "pencil", FINAL.to_owned()),
        ];
        for (first, name, password, last) in cases {
            let (_, exchange) = challenged(begin(&[(name, password)]), first);
            assert_eq!(failed(exchange, &last), WRONG, "{name} {password} {last}");
        }
        // A valid proof with another header than in the first message.
        let (challenge, exchange) = challenged(begin(&[("user", "pencil")]), FIRST);
        assert_eq!(failed(exchange, &answer("pencil", &FIRST[3..], &challenge, "y,,")), WRONG);
    }

    #[test]
    fn an_unknown_user_is_challenged_like_a_known_one() {
        let users = [("user", "pencil")];
        let (known, _) = challenged(begin(&users), FIRST);
        let (unknown, exchange) = challenged(begin(&users), "n,,n=nobody,r=rOprNGfwEbeRWgbNEkqO");
        assert_eq!(unknown.len(), known.len());
        assert!(unknown.ends_with(",i=4096"));
        let last = answer("pencil", "n=nobody,r=rOprNGfwEbeRWgbNEkqO", &unknown, "n,,");
        assert_eq!(failed(exchange, &last), WRONG);
        let (again, _) = challenged(begin(&users), "n,,n=nobody,r=rOprNGfwEbeRWgbNEkqO");
        assert_eq!(again, unknown, "the salt is always the same");
        let (another, _) = challenged(begin(&users), "n,,n=noboda,r=rOprNGfwEbeRWgbNEkqO");
        assert_ne!(another, unknown);
    }

    #[test]
    fn names_and_passwords_are_prepared() {
        // U+2168 is the Roman numeral nine.
        let (name, password) = ("I\u{AD}X", "\u{2168}");
        let bare = "n=\u{2168},r=abc";
        let (challenge, exchange) = challenged(begin(&[(name, password)]), &format!("n,,{bare}"));
        let Outcome::Success { principal: Some(who), .. } =
            step(exchange, &answer("IX", bare, &challenge, "n,,"))
        else {
            panic!("refused");
        };
        assert_eq!(&*who.name, "IX");
        assert_eq!(failed(begin(&[]), "n,,n=a\u{7},r=abc"), MALFORMED);
        assert_eq!(failed(begin(&[]), "n,,n=\u{AD},r=abc"), MALFORMED);
    }

    #[test]
    fn channel_binding_and_authorization() {
        let users = [("a,b", "pencil")];
        for header in ["n,,", "y,,", "n,a=a=2Cb,"] {
            let bare = "n=a=2Cb,r=abc";
            let (challenge, exchange) = challenged(begin(&users), &format!("{header}{bare}"));
            let last = answer("pencil", bare, &challenge, header);
            assert!(matches!(step(exchange, &last), Outcome::Success { .. }), "{header}");
        }
        assert_eq!(failed(begin(&users), "n,a=admin,n=a=2Cb,r=abc"), FOR_ANOTHER);
        let refused = failed(begin(&users), "p=tls-exporter,,n=a=2Cb,r=abc");
        assert_eq!(refused.reason, ReasonCode::ImplementationSpecificError);
    }
}
