//! An operator who changes or rotates the passwords of replicated users, removes them and bans them, and clients that log in with
//! the current password or the previous one, on any node.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use auth::GeneratedPassword;
use axum::http::Method;
use futures_util::future::{FutureExt, LocalBoxFuture};
use serde_json::json;

use super::{Phase, Stage};
use crate::client::{Client, Parting};
use crate::credentials::REPLICATED_USER_PREFIX;
use crate::history::{Credential, Event, Usage};
use crate::http::Call;
use crate::now_ms;
use cluster_tests::mqtt::{Options, Publish};

const BAD_USER_NAME_OR_PASSWORD: u8 = 0x86;

#[derive(Clone, Copy)]
struct Password {
    user: u64,
    version: u64,
}

impl Password {
    fn credential(self) -> Credential {
        Credential::Password { user: self.user, version: self.version }
    }

    fn user_name(self) -> String {
        format!("{REPLICATED_USER_PREFIX}{}", self.user)
    }

    /// In the format of a generated password, whose hash is fast.
    fn secret(self) -> GeneratedPassword {
        let text = format!("rkp_{:013}{:013}", self.user, self.version);
        GeneratedPassword::restore(&text).expect("a well-formed password")
    }

    fn set(self, grace_s: Option<u64>) -> Call {
        let body = json!({ "password_hash": self.secret().hash().expose(), "grace_s": grace_s });
        Call::new(Method::PUT, &format!("users/{}", self.user_name())).json(body)
    }
}

/// What the operator has told the clients.
#[derive(Default)]
struct Known {
    current: Cell<Option<Password>>,
    revoked: Cell<Option<Password>>,
}

pub fn clients(mut stage: impl FnMut() -> Stage) -> Vec<LocalBoxFuture<'static, turmoil::Result>> {
    let known = Rc::new(Known::default());
    vec![operate(known.clone(), stage()).boxed_local(), arrive(known, stage()).boxed_local()]
}

/// A failed change may still be applied later, and undo the next one. So its user is never changed again.
async fn operate(known: Rc<Known>, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let mut user = 0;
    while stage.phases.now() == Phase::Faults {
        user += 1;
        let first = Password { user, version: 0 };
        let mut next = stage.administer(first.set(None)).await.map(|_| first);
        while let Some(password) = next {
            stage.history.world(Event::Granted(password.credential()));
            known.current.set(Some(password));
            stage.pause_during_faults(300, 2_000).await;
            next = revoke(password, &known, &mut stage).await;
        }
    }
    Ok(())
}

/// Returns the password that has replaced this one, if any.
async fn revoke(password: Password, known: &Known, stage: &mut Stage) -> Option<Password> {
    let name = password.user_name();
    let changed = Password { version: password.version + 1, ..password };
    let (call, next) = match stage.rng.between(0, 5) {
        0 => (Call::new(Method::DELETE, &format!("users/{name}")), None),
        1 => (Call::new(Method::PUT, &format!("bans/user/{name}")).json(json!({})), None),
        2 => {
            // Clients keep using the old password, which stays granted until the grace period is cut short.
            stage.administer(changed.set(Some(30 * 86_400))).await?;
            stage.pause_during_faults(300, 2_000).await;
            (changed.set(Some(0)), Some(changed))
        }
        _ => (changed.set(None), Some(changed)),
    };
    stage.history.world(Event::Revoking(password.credential()));
    stage.administer(call).await?;
    stage.history.world(Event::Revoked(password.credential()));
    known.revoked.set(Some(password));
    next
}

/// Clients arrive independently of each other, so that a stopped node does not hold them all up.
async fn arrive(known: Rc<Known>, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let mut number = 0;
    while stage.phases.now() == Phase::Faults {
        let password = if stage.rng.chance(60) { known.current.get() } else { known.revoked.get() };
        if let Some(password) = password {
            number += 1;
            tokio::task::spawn_local(visit(format!("login-{number}").leak(), password, stage.fork()));
        }
        stage.pause(20, 250).await;
    }
    Ok(())
}

async fn visit(name: &'static str, password: Password, mut stage: Stage) {
    let credential = password.credential();
    let options = Options::v5(name).user(&password.user_name(), password.secret().expose());
    let node = stage.any_node();
    let sent_ms = now_ms();
    match Client::log_in(name, node, &options, None, &stage).await {
        Ok(mut client) => {
            client.note(Event::Accepted { credential, usage: Usage::Connect, node, sent_ms });
            let how = publish(&mut client, credential, node, &mut stage).await;
            client.end(how).await;
        }
        Err(Some(BAD_USER_NAME_OR_PASSWORD)) => {
            stage.history.without_connection(name, Event::Rejected { credential, node, sent_ms });
        }
        Err(_) => {}
    }
}

async fn publish(
    client: &mut Client,
    credential: Credential,
    node: usize,
    stage: &mut Stage,
) -> io::Result<Parting> {
    for _ in 0..stage.rng.between(1, 5) {
        stage.pause(50, 400).await;
        let sent_ms = now_ms();
        client.publish(Publish { topic: "login/probe".into(), ..Publish::default() }).await?;
        client.note(Event::Accepted { credential, usage: Usage::Publish, node, sent_ms });
    }
    Ok(Parting::Polite)
}
