//! Tests of issuing, reading and verifying certificates.

use std::time::Duration;

use jiff::Timestamp;

use crate::pki::{self, CertificateSpec, PemPair, PkiError, Usage};

const DAY: Duration = Duration::from_secs(86_400);
const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);

fn ca_and_node() -> (PemPair, PemPair) {
    let ca = pki::create_ca("test CA", NOW, 10 * DAY).unwrap();
    let spec = CertificateSpec::node(&["db.data.svc", "*.db-nodes.data.svc", "10.0.0.1", "::1"], NOW, DAY);
    let node = pki::issue(&ca, &spec).unwrap();
    (ca, node)
}

#[test]
fn an_issued_certificate_has_what_was_asked_for() {
    let (ca, node) = ca_and_node();
    let [leaf, root] = &pki::inspect(&format!("{}{}", node.certificate, ca.certificate)).unwrap()[..] else {
        panic!("two certificates are expected");
    };
    assert_eq!(leaf.names, ["db.data.svc", "*.db-nodes.data.svc", "10.0.0.1", "::1"]);
    assert_eq!((leaf.not_before, leaf.not_after), (NOW - Duration::from_secs(300), NOW + DAY));
    assert_eq!((&leaf.pem, leaf.fingerprint.len()), (&node.certificate, 64));
    assert_eq!(root.common_name.as_deref(), Some("test CA"));
    let uris = vec!["spiffe://example.org/billing".to_owned()];
    let spec =
        CertificateSpec { uris: uris.clone(), ..CertificateSpec::client("billing", NOW, Duration::MAX) };
    assert_eq!(pki::inspect(&pki::issue(&ca, &spec).unwrap().certificate).unwrap()[0].uris, uris);
    let bad_name = pki::issue(&ca, &CertificateSpec::node(&["a b"], NOW, DAY));
    assert_eq!(bad_name, Err(PkiError::Name("a b".to_owned())));
    assert!(!format!("{node:?}").contains("PRIVATE"));
    assert_eq!(pki::issue(&PemPair { key: node.key, ..ca }, &spec), Err(PkiError::KeyMismatch));
}

#[test]
fn verification_names_the_cause() {
    let (ca, node) = ca_and_node();
    let (other_ca, other) = ca_and_node();
    let both = format!("{}{}", other_ca.certificate, ca.certificate);
    for name in ["db.data.svc", "db-0.db-nodes.data.svc", "10.0.0.1"] {
        pki::verify_node(&node, &both, name, NOW).unwrap();
    }
    let spec = CertificateSpec { usage: Usage::Client, ..CertificateSpec::node(&["db.data.svc"], NOW, DAY) };
    let client = pki::issue(&ca, &spec).unwrap();
    let mixed = PemPair { key: other.key.clone(), ..node.clone() };
    for (pair, name, now, cause) in [
        (&other, "db.data.svc", NOW, "was not issued by a trusted CA"),
        (
            &node,
            "web.data.svc",
            NOW,
            "is not valid for the name \"web.data.svc\"; its alternative names are [\"db.",
        ),
        (&node, "db.data.svc", NOW + 2 * DAY, "expired at 2027-01-16T08:00:00Z"),
        (&node, "db.data.svc", NOW - DAY, "is not valid before 2027-01-15T07:55:00Z"),
        (&client, "db.data.svc", NOW, "lacks the extended key usage for server authentication"),
        (&mixed, "db.data.svc", NOW, "the private key does not match"),
    ] {
        let error = pki::verify_node(pair, &ca.certificate, name, now).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn pem_is_read_as_editors_and_tools_save_it() {
    let (ca, node) = ca_and_node();
    let styles: [fn(&str) -> String; 4] = [
        |pem| format!("\u{feff}{}", pem.replace('\n', "\r\n")),
        |pem| format!("# rotated in May\nBag Attributes\n  {}\n\n", pem.replace('\n', " \t\n  ")),
        |pem| pem.replacen('\n', "\n# a note\n\n", 2),
        |pem| pem.trim_end().repeat(2),
    ];
    for saved in styles {
        let pair = PemPair { certificate: saved(&node.certificate), key: saved(&node.key) };
        pki::verify_node(&pair, &saved(&ca.certificate), "db.data.svc", NOW).unwrap();
    }
    assert_eq!(pki::inspect(&node.key), Err(PkiError::NoCertificate));
    assert_eq!(pki::inspect(&node.certificate[..200]), Err(PkiError::Pem));
    assert_eq!(pki::private_key(&node.certificate), Err(PkiError::NoKey));
    assert_eq!(pki::private_key(&node.key.replace('\n', " ")), Err(PkiError::Pem));
    assert_eq!(
        pki::private_key(&node.key.replace("PRIVATE", "ENCRYPTED PRIVATE")),
        Err(PkiError::EncryptedKey)
    );
}
