//! nginx.

use super::program;
use super::server::{Sandbox, Server, listens};

/// A reverse proxy for WebSocket.
pub struct Nginx {
    pub server: Server,
}

impl Nginx {
    /// Starts a proxy for the URL `upstream`, with more directives for its location; `None` if this machine has no nginx.
    pub fn start(upstream: &str, directives: &str) -> Option<Self> {
        let nginx = program("nginx")?;
        let mut sandbox = Sandbox::create();
        let (address, prefix) = (sandbox.address(), sandbox.folder("run"));
        let temp_paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|module| format!("{module}_temp_path {module};"))
            .concat();
        let config = format!(
            "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}\n\
             http {{ access_log off; {temp_paths} server {{ listen {address}; location / {{\n\
             proxy_pass {upstream}; proxy_http_version 1.1; proxy_set_header Host $http_host;\n\
             proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;\n\
             {directives} }} }} }}\n"
        );
        let file = sandbox.write("nginx.conf", &config);
        let mut command = sandbox.unprivileged(&nginx);
        command.arg("-p").arg(&prefix).arg("-c").arg(&file);
        Some(Nginx { server: Server::start("nginx", sandbox, address, command, listens) })
    }
}
