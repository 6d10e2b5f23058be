//! Tests each normative statement of the MQTT standards. Uses its own harness, because the cases share their clusters and
//! run once per version and transport:
//!
//!     scripts/test conformance               everything
//!     scripts/test conformance cluster/v5    cases with this in their name
//!     scripts/test conformance --write       writes the reference page

mod authentication;
mod connect;
mod disconnect;
mod flow;
mod format;
mod keep_alive;
mod messages;
mod order;
mod properties;
mod publish;
mod qos;
mod retained;
mod sessions;
mod shared;
mod subscribe;
mod topics;
mod websocket;
mod wills;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, mpsc};

use cluster_tests::conformance::{Ground, Grounds, Standard, Suite, coverage, page};
use cluster_tests::mqtt::Version;
use cluster_tests::tools::repository;
use libtest_mimic::{Arguments, Failed, Trial};

const SUITES: &[Suite] = &[
    Suite { name: "authentication", cases: authentication::CASES },
    Suite { name: "connect", cases: connect::CASES },
    Suite { name: "disconnect", cases: disconnect::CASES },
    Suite { name: "flow", cases: flow::CASES },
    Suite { name: "format", cases: format::CASES },
    Suite { name: "keep_alive", cases: keep_alive::CASES },
    Suite { name: "order", cases: order::CASES },
    Suite { name: "properties", cases: properties::CASES },
    Suite { name: "publish", cases: publish::CASES },
    Suite { name: "qos", cases: qos::CASES },
    Suite { name: "retained", cases: retained::CASES },
    Suite { name: "sessions", cases: sessions::CASES },
    Suite { name: "shared", cases: shared::CASES },
    Suite { name: "subscribe", cases: subscribe::CASES },
    Suite { name: "topics", cases: topics::CASES },
    Suite { name: "websocket", cases: websocket::CASES },
    Suite { name: "wills", cases: wills::CASES },
];

/// Most cases spend most of their time waiting.
const THREADS: usize = 16;

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(THREADS);
    let grounds = Arc::new(Grounds::new().expect("a temporary file"));
    let (failures, failed) = mpsc::channel();
    let mut trials = Vec::new();
    for ground in Ground::ALL {
        for suite in SUITES {
            for case in suite.cases {
                for version in case.versions_at(ground) {
                    let name = format!("{}/{}/{}: {}", ground.name(), label(version), suite.name, case.title);
                    let grounds = Arc::clone(&grounds);
                    trials.push(trial(name, &failures, move || grounds.run(case, ground, version)));
                }
            }
        }
    }
    for standard in Standard::ALL {
        trials.push(trial(format!("coverage of {}", standard.name()), &failures, move || covered(standard)));
    }
    trials.push(trial("page".into(), &failures, page_is_current));
    let conclusion = libtest_mimic::run(&arguments, trials);
    for standard in Standard::ALL {
        if let Ok((proven, asked)) = coverage(SUITES, standard) {
            println!("{}: {proven} of {asked} statements that bind a server are proven", standard.name());
        }
    }
    if conclusion.has_failed() {
        Arc::into_inner(grounds).expect("all trials have ended").keep_logs();
        let command = std::env::var("ROOKERY_TEST_COMMAND").unwrap_or_else(|_| "scripts/test".into());
        eprintln!("To rerun a case alone:");
        for name in failed.try_iter() {
            eprintln!("    {command} conformance --exact '{}'", name.replace('\'', r"'\''"));
        }
    }
    conclusion.exit_code()
}

/// A trial that sends its name to `failures` if it fails or panics.
fn trial(
    name: String,
    failures: &mpsc::Sender<String>,
    run: impl FnOnce() -> Result<(), Failed> + Send + 'static,
) -> Trial {
    let failures = failures.clone();
    Trial::test(name.clone(), move || {
        let outcome = catch_unwind(AssertUnwindSafe(run));
        if !matches!(outcome, Ok(Ok(()))) {
            failures.send(name).expect("main keeps the receiver");
        }
        outcome.unwrap_or_else(|panic| resume_unwind(panic))
    })
}

fn label(version: Version) -> &'static str {
    match version {
        Version::V31 => "v3.1",
        Version::V311 => "v3.1.1",
        Version::V5 => "v5",
    }
}

fn covered(standard: Standard) -> Result<(), Failed> {
    coverage(SUITES, standard)?;
    Ok(())
}

fn page_is_current() -> Result<(), Failed> {
    let path: PathBuf = repository().join("docs/reference/conformance.md");
    let expected = page(SUITES);
    if std::env::var_os("WRITE_PAGE").is_some() {
        std::fs::write(&path, &expected)?;
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    if found != expected {
        return Err(
            "docs/reference/conformance.md is out of date; run scripts/test conformance --write".into()
        );
    }
    Ok(())
}
