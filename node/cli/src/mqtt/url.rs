//! The broker that the options of a command name.

use client::{PORTS, Url};
use util::settings::HostPort;

use super::super::args::{MqttArgs, host};
use super::super::exit::{Exit, Failure};

/// The broker that `args` name: with `--host` and `--port`, or else with `--url`.
///
/// # Errors
/// Both are given, or the address is invalid.
pub fn url(args: &MqttArgs) -> Result<Url, Failure> {
    let wrong = |what: String| Err(Failure::new(Exit::Usage, what));
    if args.host.is_none() && args.port.is_none() {
        return Ok(args.url.parse()?);
    }
    if args.has_url() {
        let what = "--url or ROOKERY_URL cannot be combined with --host or --port";
        return wrong(what.to_owned());
    }
    let typed = args.host.as_deref().unwrap_or("127.0.0.1");
    let Some(host) = host(typed) else {
        return wrong(format!(
            "invalid --host {typed:?}: use a hostname or IP address with --port, or use --url"
        ));
    };
    let [usual, usual_tls] = PORTS;
    let is_encrypted = args.tls.given().is_some() || args.port == Some(usual_tls);
    let port = args.port.unwrap_or(if is_encrypted { usual_tls } else { usual });
    Ok(Url { address: HostPort { host, port }.to_string(), is_encrypted, path: None })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::super::super::args::{Cli, Command, MqttCommand};
    use super::*;

    fn typed(line: &str) -> MqttArgs {
        let words = ["rookery", "mqtt", "pub", "-t", "a"].into_iter().chain(line.split_whitespace());
        match Cli::try_parse_from(words).expect("parses").command {
            Command::Mqtt(MqttCommand::Pub { connection, .. }) => connection,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn host_and_port_are_those_of_mosquitto_pub() {
        for (line, address, is_encrypted) in [
            ("-h n1", "n1:1883", false),
            ("-h n1 -p 1884", "n1:1884", false),
            ("-p 1884", "127.0.0.1:1884", false),
            ("-h ::1", "[::1]:1883", false),
            ("-h [::1] -p 7", "[::1]:7", false),
            ("-h n1 -p 8883", "n1:8883", true),
            ("-h n1 --cafile f", "n1:8883", true),
            ("-h n1 -p 1884 --cafile f", "n1:1884", true),
        ] {
            let expected = Url { address: address.to_owned(), is_encrypted, path: None };
            assert_eq!(url(&typed(line)).expect(line), expected, "{line}");
        }
        for line in ["-h 1884", "-h n1:1884", "-h mqtt://n1", "-h n1 --url mqtt://n2", "--url n2 -p 1884"] {
            assert_eq!(url(&typed(line)).expect_err(line).exit, Exit::Usage, "{line}");
        }
    }
}
