//! A bad network link to a real server.

use std::time::Duration;

use test_servers::Redis;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy};
use tokio::net::{TcpListener, TcpStream};

/// Proxies to `redis`, and returns the URL. Replies pause after each 16 KiB. The first connection is cut after `cut_at`
/// bytes of replies.
pub async fn link(redis: &Redis, pause: Duration, cut_at: Option<u64>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("redis://{}", listener.local_addr().expect("an address"));
    let (address, mut cut_at) = (redis.server.address, cut_at);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut requests, mut to_client) = client.into_split();
            let (replies, mut to_server) = TcpStream::connect(address).await.expect("Redis").into_split();
            let mut replies = replies.take(cut_at.take().unwrap_or(u64::MAX));
            tokio::spawn(async move { copy(&mut requests, &mut to_server).await });
            tokio::spawn(async move {
                let mut buffer = vec![0; 16 << 10];
                while let Ok(count @ 1..) = replies.read(&mut buffer).await
                    && to_client.write_all(&buffer[..count]).await.is_ok()
                {
                    tokio::time::sleep(pause).await;
                }
            });
        }
    });
    url
}
