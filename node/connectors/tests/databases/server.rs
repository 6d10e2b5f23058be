//! A PostgreSQL or MariaDB server with asynchronous queries, so that a test can query while a connector sends.

use mysql_async::prelude::Queryable as _;
use test_servers::{MariaDb, PASSWORD, Postgres};
use tokio_postgres::{NoTls, SimpleQueryMessage};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Product {
    PostgreSql,
    MariaDb,
}

pub struct Server {
    pub product: Product,
    pub port: u16,
    /// Those of a node that knows the password.
    pub secrets: tempfile::TempDir,
    pub process: test_servers::Server,
}

impl Server {
    /// Starts a server with a database `iot`; `None`: it is not installed here.
    pub async fn start(product: Product) -> Option<Self> {
        let process = match product {
            Product::PostgreSql => Postgres::start()?.server,
            Product::MariaDb => MariaDb::start()?.server,
        };
        let secrets = tempfile::tempdir().expect("a folder");
        std::fs::write(secrets.path().join("db"), PASSWORD).expect("written");
        let server = Self { product, port: process.address.port(), secrets, process };
        server.query("CREATE DATABASE iot").await;
        Some(server)
    }

    /// The rows of an answer, their values joined by `|`.
    pub async fn query(&self, sql: &str) -> Vec<String> {
        self.try_query(sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    pub async fn try_query(&self, sql: &str) -> Result<Vec<String>, String> {
        match self.product {
            Product::PostgreSql => {
                let mut config = tokio_postgres::Config::new();
                config.host("127.0.0.1").port(self.port).user("rookery").password(PASSWORD);
                config.dbname(if sql.contains("DATABASE") { "postgres" } else { "iot" });
                let (client, connection) =
                    config.connect(NoTls).await.map_err(|error| format!("{error:?}"))?;
                let ask = async move {
                    let answer = client.simple_query(sql).await.map_err(|error| format!("{error:?}"))?;
                    let rows = answer.into_iter().filter_map(|message| match message {
                        SimpleQueryMessage::Row(row) => {
                            let values = (0..row.len()).map(|at| row.get(at).unwrap_or("NULL"));
                            Some(values.collect::<Vec<_>>().join("|"))
                        }
                        _ => None,
                    });
                    Ok(rows.collect())
                };
                let (rows, _) = tokio::join!(ask, connection);
                rows
            }
            Product::MariaDb => {
                let options = mysql_async::OptsBuilder::default()
                    .ip_or_hostname("127.0.0.1")
                    .tcp_port(self.port)
                    .user(Some("root"))
                    .prefer_socket(false);
                let mut conn = mysql_async::Conn::new(options).await.map_err(|error| error.to_string())?;
                if !sql.contains("DATABASE") {
                    conn.query_drop("USE iot").await.map_err(|error| error.to_string())?;
                }
                let rows: Vec<mysql_async::Row> = conn.query(sql).await.map_err(|error| error.to_string())?;
                conn.disconnect().await.map_err(|error| error.to_string())?;
                let text = |value: &mysql_async::Value| match value {
                    mysql_async::Value::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
                    other => other.as_sql(true),
                };
                let line =
                    |row: mysql_async::Row| row.unwrap().iter().map(text).collect::<Vec<_>>().join("|");
                Ok(rows.into_iter().map(line).collect())
            }
        }
    }
}
