// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Parses `pkcs11:` URIs (RFC 7512), which name a key, its token, the module and the source of the PIN. Nothing is opened
//! here.

use std::{fmt, path::PathBuf};

use percent_encoding::percent_decode_str;
use zeroize::Zeroizing;

/// The prefix of a PKCS #11 URI.
const SCHEME: &str = "pkcs11:";

/// The name of the URI attribute whose value is the PIN.
const PIN_VALUE: &str = "pin-value";

/// The source of the PIN, if the URI names one.
pub enum Pin {
    /// The PIN is in the URI.
    Value(Zeroizing<String>),
    /// The PIN is in a file.
    File(PathBuf),
}

/// A URI that selects a key in a token. An absent attribute matches anything.
#[derive(Default)]
pub struct TokenUri {
    /// The URI as it was written, without the PIN.
    shown: String,
    /// The token's label.
    pub token: Option<String>,
    /// The token's manufacturer.
    pub manufacturer: Option<String>,
    /// The token's model.
    pub model: Option<String>,
    /// The token's serial number.
    pub serial: Option<String>,
    /// The slot that holds the token.
    pub slot: Option<u64>,
    /// The key's label.
    pub object: Option<String>,
    /// The key's id.
    pub id: Option<Vec<u8>>,
    /// The path of the PKCS #11 module for the token.
    pub module: Option<PathBuf>,
    /// Where the PIN is.
    pub pin: Option<Pin>,
}

/// Shows the URI without the PIN.
impl fmt::Display for TokenUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

/// Whether a text is a `pkcs11:` URI, and not a file name.
pub fn is_token(text: &str) -> bool {
    text.get(..SCHEME.len())
        .is_some_and(|scheme| scheme.eq_ignore_ascii_case(SCHEME))
}

impl TokenUri {
    /// Parses a URI. The error message never contains the PIN.
    pub fn parse(text: &str) -> Result<Self, String> {
        let rest = text.get(SCHEME.len()..).unwrap_or_default();
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        // Refuses a misplaced `pin-value`, which would otherwise be shown as part of the URI.
        let attributes = query.split('&').filter(|text| !text.is_empty());
        let mut others = attributes.clone().filter(|text| !holds_pin(text));
        if others.any(names_pin) || names_pin(path) || query.contains(';') {
            return Err(
                "pin-value belongs after the ?, where attributes are separated by & instead of ;, as in \
                 ?module-path=FILE&pin-value=PIN"
                    .to_owned(),
            );
        }
        let mut uri = Self::default();
        for attribute in path.split(';').filter(|text| !text.is_empty()) {
            let (name, value) = pair(attribute)?;
            let text = || decoded(name, value);
            match name {
                "token" => uri.token = Some(text()?),
                "manufacturer" => uri.manufacturer = Some(text()?),
                "model" => uri.model = Some(text()?),
                "serial" => uri.serial = Some(text()?),
                "object" => uri.object = Some(text()?),
                "id" => uri.id = Some(percent_decode_str(value).collect()),
                "slot-id" => {
                    let slot = text()?.parse();
                    uri.slot = Some(slot.map_err(|_| "slot-id is not a number".to_owned())?);
                }
                "type" if value == "private" => {}
                "type" => return Err(format!("type is `{value}`, but signing needs type=private")),
                _ => return Err(format!("unsupported attribute `{name}`")),
            }
        }
        let mut kept = Vec::new();
        for attribute in attributes {
            let (name, value) = pair(attribute)?;
            match name {
                "module-path" => {
                    uri.module = Some(decoded(name, value)?.into());
                    kept.push(attribute);
                }
                "module-name" => {
                    return Err(
                        "module-name is not supported; specify the module's file with module-path"
                            .to_owned(),
                    );
                }
                PIN_VALUE => uri.pin = Some(Pin::Value(Zeroizing::new(decoded(name, value)?))),
                "pin-source" => {
                    let path = decoded(name, value)?;
                    // Only the path of a `file:` URI is used.
                    let path = path.strip_prefix("file:").unwrap_or(&path);
                    let path = path.strip_prefix("//").unwrap_or(path);
                    if path.starts_with('|') {
                        return Err("pin-source must be a file, not a command".to_owned());
                    }
                    uri.pin = Some(Pin::File(path.into()));
                    kept.push(attribute);
                }
                // An unknown query attribute is ignored. It is not shown either, because it may be the rest of a PIN
                // that contains an &.
                _ => {}
            }
        }
        let mark = if kept.is_empty() { "" } else { "?" };
        uri.shown = format!("{SCHEME}{path}{mark}{}", kept.join("&"));
        Ok(uri)
    }
}

/// Whether a URI attribute holds the PIN.
fn holds_pin(attribute: &str) -> bool {
    attribute
        .split_once('=')
        .is_some_and(|(name, _)| name == PIN_VALUE)
}

/// Whether a text contains the name of the PIN attribute.
fn names_pin(text: &str) -> bool {
    text.to_ascii_lowercase().contains(PIN_VALUE)
}

fn pair(attribute: &str) -> Result<(&str, &str), String> {
    attribute
        .split_once('=')
        .ok_or_else(|| "an attribute has no value".to_owned())
}

fn decoded(name: &str, value: &str) -> Result<String, String> {
    percent_decode_str(value)
        .decode_utf8()
        .map(|text| text.into_owned())
        .map_err(|_| format!("{name} is not UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uri_says_which_key_and_never_shows_its_pin() {
        let text = "pkcs11:token=Policy%20signers;object=anna;id=%01%ff?pin-value=12%2034&module-path=/opt/a%26b.so&x=1";
        assert!(is_token(text) && is_token("PKCS11:") && !is_token("signer.key"));
        let uri = TokenUri::parse(text).unwrap();
        assert_eq!(uri.token.as_deref(), Some("Policy signers"));
        assert_eq!(uri.object.as_deref(), Some("anna"));
        assert_eq!(uri.id, Some(vec![1, 255]));
        assert_eq!(uri.module, Some("/opt/a&b.so".into()));
        assert!(matches!(&uri.pin, Some(Pin::Value(pin)) if **pin == "12 34"));
        let shown = uri.to_string();
        assert_eq!(
            shown,
            "pkcs11:token=Policy%20signers;object=anna;id=%01%ff?module-path=/opt/a%26b.so"
        );
        // The displayed URI names the same key.
        assert_eq!(TokenUri::parse(&shown).unwrap().to_string(), shown);
        for source in ["/run/pin", "file:/run/pin", "file:///run/pin"] {
            let uri = TokenUri::parse(&format!("pkcs11:?pin-source={source}")).unwrap();
            assert!(
                matches!(&uri.pin, Some(Pin::File(path)) if path == std::path::Path::new("/run/pin"))
            );
        }
    }

    #[test]
    fn a_pin_in_the_wrong_place_is_not_shown() {
        for text in [
            "pkcs11:object=a?module-path=/m.so;pin-value=1234",
            "pkcs11:object=a?module-path=/m.so,pin-value=1234",
            "pkcs11:object=a?module-path=/m.so&PIN-VALUE=1234",
            "pkcs11:object=a?pin-value=99;1234",
            "pkcs11:object=a;pin-value=1234",
            "pkcs11:type=private&pin-value=1234",
        ] {
            let fault = TokenUri::parse(text).err().expect(text);
            assert!(fault.contains("&pin-value=PIN"), "{text}: {fault}");
            assert!(!fault.contains("1234"), "{text}: {fault}");
        }
        let uri = TokenUri::parse("pkcs11:object=a?pin-value=12&34=5").unwrap();
        assert_eq!(uri.to_string(), "pkcs11:object=a");
    }

    #[test]
    fn a_uri_that_names_no_key_is_refused() {
        for (text, word) in [
            ("pkcs11:object", "no value"),
            ("pkcs11:type=cert", "private"),
            ("pkcs11:colour=red", "colour"),
            ("pkcs11:slot-id=one", "number"),
            ("pkcs11:object=%ff", "UTF-8"),
            ("pkcs11:?module-name=soft", "module-path"),
            ("pkcs11:?pin-source=%7Cpinentry", "command"),
        ] {
            let fault = TokenUri::parse(text).err().expect(text);
            assert!(fault.contains(word), "{text}: {fault}");
        }
    }
}
