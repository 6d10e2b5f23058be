//! Readers of the guarded topics, and an intruder who connects with their client IDs.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use super::{Known, draw_denial};
use crate::actors::cast::{GUARDED_FILTER, GUARDED_SESSIONS, INTRUDER, Source, Subscriber};
use crate::actors::receiver::Receiver;
use crate::actors::{Phase, Stage};
use crate::client::{Client, Parting};
use crate::history::{Event, MessageId, Receipt};
use crate::now_ms;
use crate::rights::{Denied, Login, User};
use cluster_tests::mqtt::{self, Ack, AckKind, Options, Packet, Props, Publish, Version};

/// Differs from the group's filter, so that a member has both subscriptions.
const OWN_FILTER: &str = "a/staff/+";
const SHARED_FILTER: &str = "$share/desk/a/staff/#";
/// The time after which a reader repeats a SUBSCRIBE that was refused.
const RETRY_MS: u64 = 300;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Clean,
    /// A persistent session that is owed nothing. It sometimes subscribes again, and ends with the faults.
    Persistent,
    /// A persistent session that subscribes once, at this QoS, and is owed every acknowledged message.
    Permanent(u8),
}

#[derive(Clone, Copy)]
pub struct Reader {
    name: &'static str,
    user: User,
    kind: Kind,
    /// `None`: it has only the subscription of its group.
    filter: Option<&'static str>,
}

const fn reader(name: &'static str, user: User, kind: Kind, filter: Option<&'static str>) -> Reader {
    Reader { name, user, kind, filter }
}

const fn permanent(session: Subscriber, user: User) -> Reader {
    let filter = if matches!(session.source, Source::Client) { Some(session.filter) } else { None };
    reader(session.client_id, user, Kind::Permanent(session.qos), filter)
}

pub const PERMANENT: [Reader; 3] = [
    permanent(GUARDED_SESSIONS[0], User::Ruled),
    permanent(GUARDED_SESSIONS[1], User::Staff),
    permanent(GUARDED_SESSIONS[2], User::Bearer),
];

pub const TRANSIENT: [Reader; 12] = [
    reader("ruled-clean", User::Ruled, Kind::Clean, Some(GUARDED_FILTER)),
    reader("ruled-persistent", User::Ruled, Kind::Persistent, Some(GUARDED_FILTER)),
    reader("ruled-shared-clean", User::Ruled, Kind::Clean, Some(SHARED_FILTER)),
    reader("ruled-shared-persistent", User::Ruled, Kind::Persistent, Some(SHARED_FILTER)),
    reader("staff-clean", User::Staff, Kind::Clean, None),
    reader("visitor-clean", User::Visitor, Kind::Clean, Some(OWN_FILTER)),
    reader("visitor-group", User::Visitor, Kind::Persistent, None),
    reader("visitor-persistent", User::Visitor, Kind::Persistent, Some(OWN_FILTER)),
    reader("reused-clean", User::Reused, Kind::Clean, Some(OWN_FILTER)),
    reader("reused-persistent", User::Reused, Kind::Persistent, Some(OWN_FILTER)),
    reader("bearer-clean", User::Bearer, Kind::Clean, Some(GUARDED_FILTER)),
    reader("bearer-shared", User::Bearer, Kind::Persistent, Some(SHARED_FILTER)),
];

/// What a reader remembers between connections.
#[derive(Default)]
struct Session {
    receiver: Receiver,
    is_subscribed: bool,
}

#[derive(Clone, Copy)]
struct Connection {
    login: Login,
    node: usize,
    asked_ms: u64,
}

impl Connection {
    fn new(login: Login, stage: &mut Stage) -> Self {
        Self { login, node: stage.any_node(), asked_ms: now_ms() }
    }

    async fn open(self, name: &'static str, options: Options, stage: &Stage) -> Option<Client> {
        Client::connect(name, self.node, &self.login.add_to(options), None, stage).await
    }
}

impl Reader {
    pub async fn run(self, known: Rc<Known>, mut stage: Stage) -> turmoil::Result {
        while !known.has_rules.get() {
            stage.pause(10, 50).await;
        }
        let mut session = Session::default();
        while self.is_permanent() || stage.phases.now() != Phase::Calm {
            let connection = Connection::new(self.login(&known, &mut stage), &mut stage);
            let clean = Options::v5(self.name);
            let options = if self.kind == Kind::Clean { clean } else { clean.persistent() };
            if let Some(mut client) = connection.open(self.name, options, &stage).await {
                let how = self.attend(&mut client, connection, &mut session, &mut stage).await;
                client.end(how).await;
            }
            stage.pause(10, 1_500).await;
        }
        if self.kind == Kind::Persistent {
            self.end_session(&known, &mut stage).await;
        }
        stage.finish();
        Ok(())
    }

    fn is_permanent(self) -> bool {
        matches!(self.kind, Kind::Permanent(_))
    }

    fn login(self, known: &Known, stage: &mut Stage) -> Login {
        match self.user {
            User::Reused => Login::Generation(known.generation.get()),
            User::Bearer if stage.phases.now() == Phase::Faults && stage.rng.chance(50) => {
                Login::Token(draw_denial(&mut stage.rng))
            }
            User::Bearer => Login::Token(Denied::Nothing),
            user => Login::Plain(user),
        }
    }

    /// Discards the session, so that the message stores end up empty.
    async fn end_session(self, known: &Known, stage: &mut Stage) {
        loop {
            let connection = Connection::new(self.login(known, stage), stage);
            if let Some(client) = connection.open(self.name, Options::v5(self.name), stage).await {
                return client.end(Ok(Parting::Polite)).await;
            }
            stage.pause(50, 500).await;
        }
    }

    async fn attend(
        self,
        client: &mut Client,
        connection: Connection,
        session: &mut Session,
        stage: &mut Stage,
    ) -> io::Result<Parting> {
        if !client.session_present {
            *session = Session::default();
        }
        if self.kind == Kind::Persistent && stage.rng.chance(30) {
            session.is_subscribed = false;
        }
        if self.is_permanent() && self.filter.is_none() {
            client.note(Event::Subscribed { filter: GUARDED_FILTER });
        }
        let qos = if let Kind::Permanent(qos) = self.kind { qos } else { stage.rng.pick(&[0, 1, 2]) };
        let has_weak_token = matches!(connection.login, Login::Token(denied) if denied != Denied::Nothing);
        let leave_ms = now_ms() + stage.rng.between(50, 5_000);
        let mut subscribe_ms = Some(now_ms());
        loop {
            let is_leaving = match stage.phases.now() {
                Phase::Forming => false,
                Phase::Faults => now_ms() >= leave_ms,
                Phase::Calm => !self.is_permanent() || has_weak_token,
            };
            if is_leaving {
                return Ok(stage.rng.pick(&[Parting::Abrupt, Parting::Polite]));
            }
            if let Some(filter) = self.filter
                && !session.is_subscribed
                && subscribe_ms.take_if(|due_ms| *due_ms <= now_ms()).is_some()
            {
                client.send(&mqtt::subscribe(Version::V5, 1, &[(filter, qos)], &Props::default())).await?;
            }
            match client.packet(Duration::from_millis(50)).await? {
                None => {}
                Some(Packet::SubAck { codes, .. }) if codes == [qos] => {
                    session.is_subscribed = true;
                    client.note(Event::Subscribed { filter: self.filter.unwrap_or_default() });
                }
                Some(Packet::SubAck { .. }) => subscribe_ms = Some(now_ms() + RETRY_MS),
                Some(Packet::Publish(publish)) => self.receive(client, connection, session, publish).await?,
                Some(Packet::Ack(Ack { kind: AckKind::PubRel, id, .. })) => {
                    session.receiver.release(client, id).await?;
                }
                Some(other) => return Err(client.unexpected(&other)),
            }
        }
    }

    async fn receive(
        self,
        client: &mut Client,
        Connection { login, node, asked_ms }: Connection,
        session: &mut Session,
        publish: Publish,
    ) -> io::Result<()> {
        let message = MessageId::parse(&publish.payload).map_err(io::Error::other)?;
        let (qos, is_retained, written_ms) = (publish.qos, publish.retain, client.written_ms());
        client.note(Event::Received(Receipt {
            message,
            qos,
            is_retained,
            login,
            node,
            asked_ms,
            written_ms,
        }));
        let new = session.receiver.is_new(&publish);
        if self.is_permanent() && !is_retained {
            client.note_delivered(message, qos, publish.dup, new);
        }
        Receiver::acknowledge(client, &publish).await
    }
}

/// Tries to resume or to discard the permanent sessions, as another user or anonymously.
pub async fn intrude(mut stage: Stage) -> turmoil::Result {
    let me = reader(INTRUDER, User::Intruder, Kind::Clean, None);
    stage.begin().await;
    while stage.phases.now() == Phase::Faults {
        let clean = Options::v5(stage.rng.pick(&PERMANENT).name);
        let options = if stage.rng.chance(30) { clean } else { clean.persistent() };
        let login = stage.rng.pick(&[Login::Plain(me.user), Login::Anonymous]);
        let connection = Connection::new(login, &mut stage);
        if let Some(mut client) = connection.open(me.name, options, &stage).await {
            let how = me.attend(&mut client, connection, &mut Session::default(), &mut stage).await;
            client.end(how).await;
        }
        stage.pause_during_faults(200, 2_000).await;
    }
    stage.finish();
    Ok(())
}
