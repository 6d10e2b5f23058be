//! `rookery mqtt sub`: prints messages, and reconnects when the connection is lost.

use std::time::Duration;

use client::{Kind, Session};
use mqtt::QoS;

use super::super::args::{Format, MqttArgs};
use super::super::exit::{Exit, Failure};
use super::super::out;
use super::super::serve::stop_signal;

/// Pause before an attempt to reconnect.
const RECONNECT_AFTER: Duration = Duration::from_secs(1);

pub async fn run(
    connection: &MqttArgs,
    filters: &[String],
    count: Option<u64>,
    within: Option<Duration>,
    format: Format,
) -> Result<(), Failure> {
    let stop = stop_signal()?;
    let qos = super::qos(connection);
    let mut session = super::connect(connection).await?;
    session.subscribe(filters, qos).await?;
    out::say("subscribed");
    let print = async {
        let mut left = count;
        while left != Some(0) {
            let delivery = match session.next_message().await {
                Err(error) if is_transient(&error) => {
                    out::say(&format!("{error}; reconnecting"));
                    resubscribe(&mut session, filters, qos).await?;
                    out::say("subscribed again");
                    continue;
                }
                delivery => delivery?,
            };
            if super::print(&delivery, format)?.is_break() {
                return Ok(());
            }
            left = left.map(|left| left - 1);
        }
        Ok(())
    };
    let result = tokio::select! {
        result = print => result,
        () = stop => {
            // A broken connection does not matter now.
            let _ = session.disconnect().await;
            return Ok(());
        }
        () = after(within) => Err(Failure::new(Exit::Timeout, "timed out waiting for messages")),
    };
    // An earlier failure takes precedence.
    let goodbye = session.disconnect().await;
    result.and(goodbye.map_err(Failure::from))
}

async fn after(time: Option<Duration>) {
    match time {
        Some(time) => tokio::time::sleep(time).await,
        None => std::future::pending().await,
    }
}

/// Whether another attempt may succeed, as after the death of a node, but not after a refused log-in.
fn is_transient(error: &client::Error) -> bool {
    matches!(error.kind, Kind::Unreachable | Kind::TimedOut)
}

/// Reconnects until the broker has the session with its subscriptions.
async fn resubscribe(session: &mut Session, filters: &[String], qos: QoS) -> Result<(), client::Error> {
    let mut is_subscribed = true;
    let mut told = String::new();
    loop {
        tokio::time::sleep(RECONNECT_AFTER).await;
        let attempt = async {
            is_subscribed &= session.reconnect().await?;
            if !is_subscribed {
                session.subscribe(filters, qos).await?;
                is_subscribed = true;
            }
            Ok(())
        };
        match attempt.await {
            Err(error) if is_transient(&error) => {
                if error.message != told {
                    out::say(&error.message);
                    told = error.message;
                }
            }
            done => return done,
        }
    }
}
