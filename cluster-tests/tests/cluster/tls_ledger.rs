//! The ledger of `rookery tls`: renewal, revocation, CSRs and CA rotation, with OpenSSL as the verifier.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use cluster_tests::cluster::binary;
use serde_json::Value;
use tempfile::TempDir;

use super::tls_authority::run;

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// A CA's directory. The copies that devices hold are `*.held`, which the commands do not read.
struct Ca(TempDir);

impl Ca {
    fn new() -> Self {
        let ca = Self(tempfile::tempdir().expect("a directory"));
        ca.tls("init localhost", 0);
        ca
    }

    fn dir(&self) -> &Path {
        self.0.path()
    }

    #[track_caller]
    fn tls(&self, line: &str, code: i32) -> String {
        run(self.dir(), &format!("rookery tls {line}"), code)
    }

    #[track_caller]
    fn openssl(&self, line: &str) -> String {
        run(self.dir(), &format!("openssl {line}"), 0)
    }

    fn ls(&self, args: &str) -> Value {
        let mut command = Command::new(binary());
        command.args(["tls", "ls", "-o", "json"]).args(args.split(' ')).current_dir(self.dir());
        serde_json::from_slice(&command.output().expect("it starts").stdout).expect("JSON")
    }

    fn copy(&self, from: &str, to: &str) {
        fs::copy(self.dir().join(from), self.dir().join(to)).expect("copied");
    }

    fn remove(&self, file: &str) {
        fs::remove_file(self.dir().join(file)).expect("removed");
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir().join(file)).expect("it exists")
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.dir().join(file), text).expect("written");
    }

    #[track_caller]
    fn verify(&self, file: &str, code: i32) -> String {
        run(
            self.dir(),
            &format!("openssl verify -x509_strict -crl_check -CAfile ca.pem -CRLfile crl.pem {file}"),
            code,
        )
    }

    #[track_caller]
    fn assert_revoked(&self, file: &str) {
        let printed = self.verify(file, 2);
        assert!(printed.contains("certificate revoked"), "{printed}");
    }
}

#[test]
fn a_renewed_device_is_listed_as_deployed_and_revoked_whole() {
    let ca = Ca::new();
    ca.tls("device stolen honest", 0);
    ca.copy("stolen.pem", "first.held");
    let deployed = ca.ls("stolen")[0]["expires_at_s"].clone();
    ca.tls("renew stolen --for 400d", 0);
    ca.copy("stolen.pem", "second.held");
    ca.tls("renew stolen --for 500d", 0);
    let row = ca.ls("stolen")[0].clone();
    assert_eq!(row["expires_at_s"], deployed);
    assert_eq!(row["status"], "unconfirmed");
    ca.tls("revoke stolen --superseded", 5);
    ca.tls("confirm stolen", 0);
    assert_eq!(ca.ls("stolen")[0]["expires_at_s"], row["renewal_expires_at_s"]);

    ca.tls("revoke honest typo", 3);
    ca.tls("revoke --serial 1234", 3);
    ca.tls("revoke ca", 2);
    ca.copy("stolen.pem", "third.held");
    ca.remove("stolen.pem");
    ca.tls("revoke stolen", 0);
    // The name is reused, and the daily renewal restores a lost CRL.
    ca.tls("device stolen --replace", 0);
    ca.remove("crl.pem");
    ca.tls("renew", 0);
    for held in ["first.held", "second.held", "third.held"] {
        ca.assert_revoked(held);
    }
    ca.verify("honest.pem", 0);
    ca.verify("stolen.pem", 0);

    ca.copy("honest.pem", "honest.held");
    ca.tls("device honest --replace", 0);
    ca.tls("confirm honest", 0);
    ca.tls("revoke honest --superseded", 0);
    ca.assert_revoked("honest.held");
    ca.verify("honest.pem", 0);
}

#[test]
fn a_device_whose_files_were_moved_away_keeps_its_certificate_until_confirmed() {
    let ca = Ca::new();
    ca.tls("device meter --for 10d", 0);
    let deployed = ca.ls("meter")[0]["serial"].clone();
    ca.tls("rotate-ca", 0);
    for command in ["device meter", "device meter --replace"] {
        ca.remove("meter.pem");
        ca.remove("meter.key");
        ca.tls(command, 0);
        assert_eq!(ca.ls("meter")[0]["serial"], deployed);
        ca.tls("revoke meter --superseded", 5);
        ca.tls("rotate-ca --finish", 5);
    }
}

#[test]
fn a_key_with_a_revoked_certificate_is_reported_and_not_renewed_unless_superseded() {
    let ca = Ca::new();
    ca.tls("device meter", 0);
    let held = ca.ls("meter")[0]["serial"].as_str().expect("a serial number").to_owned();
    ca.tls("renew meter", 0);
    assert!(ca.tls(&format!("revoke --serial {held}"), 0).contains("valid for the same key"));
    ca.tls("renew meter", 2);
    ca.tls("confirm meter", 0);
    ca.tls("revoke meter --superseded", 0);
    assert!(!ca.tls("renew meter", 0).contains("valid for the same key"));
}

#[test]
fn revoking_a_name_spares_the_same_name_in_another_tenant() {
    let ca = Ca::new();
    ca.tls("device pump --organization acme", 0);
    ca.copy("pump.pem", "acme.held");
    ca.tls("device pump --replace", 2);
    ca.remove("pump.pem");
    ca.remove("pump.key");
    ca.tls("device pump --organization globex", 0);
    assert!(ca.tls("revoke pump", 0).contains("O=acme, CN=pump has another subject"));
    ca.assert_revoked("pump.pem");
    ca.verify("acme.held", 0);
    ca.remove("pump.pem");
    assert!(ca.tls("revoke pump", 2).contains("ambiguous"));
}

#[test]
fn a_directory_without_a_ledger_is_adopted_with_its_openssl_crl() {
    let ca = Ca::new();
    ca.tls("device lost stolen renewed", 0);
    ca.remove("ledger.jsonl");
    let key = File::open(ca.dir().join("renewed.key")).expect("it exists");
    key.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 30)).expect("backdated");
    ca.write(
        "ca.cnf",
        "[ca]\ndefault_ca = own\n[own]\ndatabase = index\ncrlnumber = number\ndefault_md = sha256\n",
    );
    ca.write("index", "");
    ca.write("number", "7000000000000000FF\n");
    for action in ["-revoke lost.pem", "-gencrl -crldays 1 -out crl.pem"] {
        ca.openssl(&format!("ca -config ca.cnf -cert ca.pem -keyfile ca.key {action}"));
    }
    for (name, status) in [("lost", "revoked"), ("stolen", "valid"), ("renewed", "unknown")] {
        assert_eq!(ca.ls(name)[0]["status"], status);
    }
    assert!(!ca.dir().join("ledger.jsonl").exists(), "ls writes nothing");

    let by_openssl = ca.read("crl.pem");
    ca.copy("stolen.pem", "stolen.held");
    ca.tls("renew stolen", 0);
    assert_eq!(ca.read("crl.pem"), by_openssl, "only revoke and crl take over the file");

    let other = Ca::new();
    ca.write("crl.pem", &format!("{by_openssl}{}", other.read("crl.pem")));
    assert!(ca.tls("revoke stolen", 0).contains("predates the ledger"));
    assert!(ca.read("crl.pem").ends_with(&other.read("crl.pem")));
    assert!(ca.openssl("crl -in crl.pem -noout -crlnumber").contains("700000000000000100"));
    // A forgotten cron job overwrites the file.
    ca.write("crl.pem", &by_openssl);
    ca.tls("renew", 0);
    ca.assert_revoked("lost.pem");
    ca.assert_revoked("stolen.held");
    ca.verify("renewed.pem", 0);
}

#[test]
fn a_csr_contributes_only_its_key() {
    let ca = Ca::new();
    ca.openssl(&format!(
        "req -new {NEW_KEY} -keyout own.held -out a.csr -subj /O=root/CN=admin -addext basicConstraints=CA:TRUE \
         -addext subjectAltName=DNS:admin.example.org -addext extendedKeyUsage=serverAuth"
    ));
    ca.tls("device meter --csr a.csr", 0);
    let text = ca.openssl("x509 -in meter.pem -noout -text");
    for requested in ["admin", "root", "CA:TRUE", "Server Authentication"] {
        assert!(!text.contains(requested), "{requested}: {text}");
    }
    assert_eq!(ca.openssl("x509 -in meter.pem -noout -pubkey"), ca.openssl("pkey -in own.held -pubout"));
    assert!(!ca.dir().join("meter.key").exists());

    ca.openssl("req -in a.csr -outform der -out der.csr");
    ca.write(
        "windows.csr",
        &ca.read("a.csr").replace("CERTIFICATE", "NEW CERTIFICATE").replace('\n', "\r\n"),
    );
    for file in ["der.csr", "windows.csr"] {
        ca.tls(&format!("device meter --replace --csr {file}"), 0);
    }
    let mut forged = fs::read(ca.dir().join("der.csr")).expect("it exists");
    *forged.last_mut().expect("a signature") ^= 1;
    fs::write(ca.dir().join("forged.csr"), forged).expect("written");
    ca.write("two.csr", &ca.read("a.csr").repeat(2));
    ca.openssl("req -new -newkey rsa:1024 -sha1 -nodes -keyout weak.held -out weak.csr -subj /CN=x");
    for (args, error) in [
        ("x --csr forged.csr", "signature is invalid"),
        ("x --csr weak.csr", "too short"),
        ("x --csr two.csr", "several CSRs"),
        ("x --csr ca.pem", "no readable CSR"),
        ("x --csr a.csr", "belongs to CN=meter"),
        ("x y --csr a.csr", "one NAME"),
        ("meter --csr a.csr", "already exists"),
        ("server --replace", "not a device certificate"),
        ("ca --replace", "not a device certificate"),
    ] {
        let printed = ca.tls(&format!("device {args}"), 2);
        assert!(printed.contains(error), "{args}: {printed}");
    }
    ca.tls("revoke meter", 0);
    assert!(ca.tls("device meter --replace --csr a.csr", 2).contains("has been revoked"));
}

#[test]
fn a_rotation_keeps_devices_valid_and_revocations_in_force() {
    let ca = Ca::new();
    ca.tls("device meter lost stolen", 0);
    ca.tls("revoke lost", 0);
    for file in ["ca.pem", "ca.key", "crl.pem", "meter.pem", "stolen.pem"] {
        ca.copy(file, &format!("{file}.held"));
    }
    ca.tls("rotate-ca --finish", 2);
    ca.tls("rotate-ca", 0);
    // As if the command had been killed just after it wrote ca.pem.
    ca.copy("ca.key", "rotation/next.key");
    ca.copy("ca.key.held", "ca.key");
    ca.copy("crl.pem.held", "crl.pem");
    ca.tls("rotate-ca", 0);
    assert_eq!(ca.read("ca.pem").matches("BEGIN").count(), 2);

    assert!(ca.tls("renew", 0).contains("renewed: 2"));
    ca.tls("renew server", 0);
    ca.openssl("verify -CAfile ca.pem.held server.pem");
    ca.tls("revoke stolen", 0);
    for file in ["lost.pem", "stolen.pem", "stolen.pem.held"] {
        ca.assert_revoked(file);
    }
    ca.verify("meter.pem.held", 0);
    assert!(ca.tls("rotate-ca --finish", 5).contains("previous CA: meter;"));

    ca.tls("confirm meter", 0);
    ca.tls("rotate-ca --finish", 0);
    ca.verify("meter.pem", 0);
    ca.verify("server.pem", 0);
    ca.verify("meter.pem.held", 2);
    ca.assert_revoked("stolen.pem");
    assert_eq!(ca.read("crl.pem").matches("BEGIN").count(), 1);
    assert!(ca.tls("renew", 0).contains("renewed: 0"));
}

#[test]
fn concurrent_commands_lose_no_record() {
    const NAMES: [&str; 4] = ["a", "b", "c", "d"];
    let ca = Ca::new();
    std::thread::scope(|scope| {
        for name in NAMES {
            let ca = &ca;
            scope.spawn(move || {
                for verb in ["device", "renew", "revoke"] {
                    ca.tls(&format!("{verb} {name}"), 0);
                }
            });
        }
    });
    let listed = ca.openssl("crl -in crl.pem -noout -text");
    assert_eq!(listed.matches("Serial Number:").count(), 2 * NAMES.len());
}
