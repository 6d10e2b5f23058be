//! A PostgreSQL, MariaDB or MySQL server with asynchronous queries, so that a test can query while a connector sends.

use std::ffi::OsStr;

use mysql_async::prelude::Queryable as _;
use test_servers::{MariaDb, MySql, PASSWORD, Postgres};
use tokio_postgres::{NoTls, SimpleQueryMessage};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Product {
    PostgreSql,
    MariaDb,
    MySql,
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
            Product::MySql => MySql::start()?.server,
        };
        let server = Self::of(product, process);
        server.query("CREATE DATABASE iot").await;
        Some(server)
    }

    pub fn of(product: Product, process: test_servers::Server) -> Self {
        let secrets = tempfile::tempdir().expect("a folder");
        std::fs::write(secrets.path().join("db"), PASSWORD).expect("written");
        Self { product, port: process.address.port(), secrets, process }
    }

    /// Restarts the server with a certificate and its key, in PEM.
    pub fn certify(&mut self, certificate: &str, key: &str) {
        let certificate = self.process.sandbox.write("certificate", certificate).display().to_string();
        let key = self.process.sandbox.write("key", key).display().to_string();
        self.restart_with(&match self.product {
            Product::PostgreSql => vec![
                "--ssl=on".to_owned(),
                format!("--ssl_cert_file={certificate}"),
                format!("--ssl_key_file={key}"),
            ],
            Product::MariaDb | Product::MySql => {
                vec![format!("--ssl-cert={certificate}"), format!("--ssl-key={key}")]
            }
        });
    }

    pub fn restart_with(&mut self, options: &[impl AsRef<OsStr>]) {
        self.process.kill();
        self.process.command.args(options);
        self.process.restart();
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
            Product::MariaDb | Product::MySql => {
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
