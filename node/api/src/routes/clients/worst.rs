//! The clients of the whole cluster that keep up worst. Each node knows its own; any knows the sessions whose clients are
//! away.

use std::cmp::Reverse;
use std::sync::Arc;

use server::{Lag, Member, Node};

use super::{Connected, client_info, connected_info};
use crate::clients::{ClientInfo, ClientPage};
use crate::error::ApiError;
use crate::inquiry::{Question, ask};
use crate::members::{Names, member_of};

/// The worst clients that are connected to this node, the worst first.
pub async fn here(node: &Arc<Node>, member: &Arc<Member>, lag: Lag, limit: usize) -> Vec<Connected> {
    let survey = node.prompt_survey(member).await;
    let broker = &member.broker;
    let worst = survey.worst(lag).iter().filter(|laggard| laggard.is_here).take(limit);
    let connections =
        worst.filter_map(|laggard| broker.clients().owner(&laggard.client, laggard.incarnation));
    connections.filter_map(|conn| connected_info(broker, &conn)).collect()
}

/// One page: the worst of all.
pub async fn page(node: &Arc<Node>, lag: Lag, limit: usize) -> Result<ClientPage, ApiError> {
    let member = member_of(node)?;
    let names = Names::new(&member);
    let question = Question::Worst { lag, limit };
    let (answers, unanswered) =
        ask::<Vec<Connected>>(node, &member, names.0.keys().copied(), &question).await;
    let survey = node.prompt_survey(&member).await;
    let away = survey.worst(lag).iter().filter(|laggard| !laggard.is_here).take(limit);
    let away = away.map(|laggard| (laggard.client.to_string(), laggard.incarnation, None));
    let connected = answers.into_iter().flat_map(|(_, clients)| clients);
    let connected = connected.map(|client| (client.id.clone(), client.incarnation, Some(client)));
    let now_ms = member.broker.node.session_clock_ms();
    let mut clients: Vec<ClientInfo> = connected
        .chain(away)
        .filter_map(|(id, incarnation, connected)| {
            let known = member.broker.state().sessions().client(&id)?;
            // It may have moved meanwhile, or come back.
            let is_same = known.incarnation == incarnation && known.owner.is_some() == connected.is_some();
            let on = known.owner.map(|(node, _)| names.of(node));
            is_same.then(|| client_info(known, on, connected, now_ms))
        })
        .filter(|client| rank(client, lag) > 0)
        .collect();
    clients.sort_by(|one, other| {
        (Reverse(rank(one, lag)), &one.id).cmp(&(Reverse(rank(other, lag)), &other.id))
    });
    clients.truncate(limit);
    Ok(ClientPage { clients, next: None, unanswered: names.of_all(unanswered), total: None })
}

fn rank(client: &ClientInfo, lag: Lag) -> u64 {
    match lag {
        Lag::Waiting => client.queued,
        Lag::Dropped => client.dropped,
        Lag::Slow => client.connection.slow_ms.unwrap_or(0),
    }
}
