//! Requests from one member to another, when an operator asks the first about the whole cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use rookery_proto::inquiry::inquiry_client::InquiryClient;
use rookery_proto::inquiry::inquiry_server::{Inquiry, InquiryServer};
use rookery_proto::inquiry::{Answer, Question};
use serde::Serialize;
use state::NodeId;
use tonic::{Request, Response, Status};

use super::{Channels, MAX_MESSAGE_BYTES};

/// A node that takes longer is reported as not answering.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Answers JSON with JSON.
pub type Answerer = Arc<dyn Fn(Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, Status>> + Send + Sync>;

/// The service of a member. Mount it for members only.
pub fn inquiry_server(answerer: Answerer) -> InquiryServer<impl Inquiry> {
    InquiryServer::new(Handler(answerer))
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

struct Handler(Answerer);

#[tonic::async_trait]
impl Inquiry for Handler {
    async fn ask(&self, request: Request<Question>) -> Result<Response<Answer>, Status> {
        let json = (self.0)(request.into_inner().json.to_vec()).await?;
        Ok(Response::new(Answer { json: json.into() }))
    }
}

impl Channels {
    /// Asks another member, and returns its answer as JSON.
    ///
    /// # Errors
    /// There is no answer.
    pub async fn inquire(&self, node: NodeId, question: &impl Serialize) -> Result<Bytes, Status> {
        self.inquire_within(node, question, ANSWER_TIMEOUT).await
    }

    /// As [`Self::inquire`], for a question that may take longer.
    ///
    /// # Errors
    /// As [`Self::inquire`].
    pub async fn inquire_within(
        &self,
        node: NodeId,
        question: &impl Serialize,
        timeout: Duration,
    ) -> Result<Bytes, Status> {
        let json = serde_json::to_vec(question).map_err(|error| Status::internal(error.to_string()))?;
        let channel = self.bulk(node).ok_or_else(|| Status::unavailable("its address is unknown"))?;
        let mut client = InquiryClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let asked = client.ask(Question { json: json.into() });
        let answer = tokio::time::timeout(timeout, asked).await;
        let answer = answer.map_err(|_| Status::deadline_exceeded("timed out"))??;
        Ok(answer.into_inner().json)
    }
}
