//! The subject of a certificate in the form of RFC 2253, as Java writes it. ZooKeeper compares these names as text.

use x509_parser::asn1_rs::ToDer as _;
use x509_parser::x509::AttributeTypeAndValue;

use super::{CertificateInfo, certificates};

/// The attributes that have a keyword. Any other is written as its OID and its encoded value.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

impl CertificateInfo {
    /// Returns the distinguished name of the subject, such as `CN=solr,O=Example`, unless that is empty.
    pub fn distinguished_name(&self) -> Option<String> {
        let der = certificates(&self.pem).ok()?.swap_remove(0);
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
        let mut parts = Vec::new();
        for part in certificate.subject().iter() {
            parts.push(part.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"));
        }
        parts.reverse();
        Some(parts.join(",")).filter(|name| !name.is_empty())
    }
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let (Some(keyword), Ok(value)) = (keyword, attribute.as_str()) {
        return Some(format!("{keyword}={}", escape(value)));
    }
    let encoded = attribute.attr_value().to_der_vec().ok()?;
    Some(format!("{}=#{}", keyword.unwrap_or(&oid), hex::encode(encoded)))
}

fn escape(value: &str) -> String {
    let inner = value.len() - value.trim_start_matches(' ').len()..value.trim_end_matches(' ').len();
    let mut escaped = String::new();
    for (at, character) in value.char_indices() {
        if ",=+<>#;\"\\".contains(character) || !inner.contains(&at) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
