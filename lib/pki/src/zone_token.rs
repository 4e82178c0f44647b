//! JWT-SVIDs, signed with a zone's token key (ES256).

use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, UnparsedPublicKey,
};
use serde_json::{Map, Value, json};

use crate::error::PkiError;
use crate::key::PrivateKey;
use crate::roots::short;
use crate::zone::trust_domain_of;

/// Why a token could not be signed or is not valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The key is not PKCS #8 for P-256, or signing failed.
    #[error("the token key cannot sign")]
    Key,
    /// The text is not a JWT-SVID.
    #[error("the token is malformed: {0}")]
    Malformed(&'static str),
    /// Another key signed the token, or the token was modified.
    #[error("the token's signature is not valid")]
    Signature,
    /// The time is after `exp` or before `nbf`.
    #[error("the token has expired or is not yet valid")]
    Time,
    /// `aud` does not name the verifier.
    #[error("the token is for a different audience")]
    Audience,
}

/// The key that signs a zone's tokens.
#[derive(Clone, Debug)]
pub struct TokenKey {
    key: PrivateKey,
    public_key: Vec<u8>,
}

impl TokenKey {
    /// Generates a new token key.
    pub fn generate() -> Result<Self, PkiError> {
        Self::from_pkcs8(PrivateKey::generate()?.secret())
    }

    /// Reads a token key from the PKCS #8 bytes that [`secret`](Self::secret) returned.
    pub fn from_pkcs8(der: &[u8]) -> Result<Self, PkiError> {
        let key = PrivateKey::from_pkcs8(der)?;
        let public_key = key.pair()?.public_key_raw().to_vec();
        Ok(Self { key, public_key })
    }

    /// The private key, PKCS #8.
    pub fn secret(&self) -> &[u8] {
        self.key.secret()
    }

    /// The public key, as an uncompressed point.
    pub fn public_key(&self) -> &[u8] {
        &self.public_key
    }

    /// The key ID (`kid`) in the tokens that this key signs, derived from the public key.
    pub fn id(&self) -> String {
        format!("{:016x}", u64::from_be_bytes(short(&self.public_key)))
    }

    /// Issues a JWT-SVID. Its issuer is `https://TRUST_DOMAIN`, because OpenID Connect verifiers require such a URL and
    /// keep one key set for each.
    pub fn sign(
        &self,
        spiffe_id: &str,
        audience: &[String],
        now: SystemTime,
        valid_for: Duration,
    ) -> Result<String, TokenError> {
        let header = json!({"alg": "ES256", "kid": self.id(), "typ": "JWT"});
        let (iat, exp) = (seconds(now), seconds(now + valid_for));
        let mut claims = json!({"sub": spiffe_id, "aud": audience, "iat": iat, "exp": exp});
        if let Some(domain) = trust_domain_of(spiffe_id) {
            claims["iss"] = format!("https://{domain}").into();
        }
        let [header, claims] = [header, claims].map(|part| BASE64.encode(part.to_string()));
        let (signed, random) = (format!("{header}.{claims}"), SystemRandom::new());
        let pair =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, self.secret(), &random);
        let pair = pair.map_err(|_| TokenError::Key)?;
        let signature = pair.sign(&random, signed.as_bytes());
        let signature = BASE64.encode(signature.map_err(|_| TokenError::Key)?);
        Ok(format!("{signed}.{signature}"))
    }
}

/// A token that is parsed but not yet verified. Its subject and key ID say which key must verify it.
#[derive(Debug)]
pub struct Token<'a> {
    signed: &'a str,
    signature: Vec<u8>,
    header: Map<String, Value>,
    claims: Map<String, Value>,
}

impl<'a> Token<'a> {
    /// Parses the compact form of an ES256 token.
    pub fn parse(text: &'a str) -> Result<Self, TokenError> {
        let parts = TokenError::Malformed("expected three parts in base64url, separated by dots");
        let (signed, signature) = text.rsplit_once('.').ok_or(parts)?;
        let (header, claims) = signed.split_once('.').ok_or(parts)?;
        let object = |part| -> Result<Map<String, Value>, TokenError> {
            serde_json::from_slice(&BASE64.decode(part).map_err(|_| parts)?)
                .map_err(|_| TokenError::Malformed("header and claims must be JSON objects"))
        };
        let header = object(header)?;
        if header.get("alg").is_none_or(|alg| alg != "ES256") {
            return Err(TokenError::Malformed("the algorithm must be ES256"));
        }
        let other_type = |typ: &Value| typ != "JWT" && typ != "JOSE";
        if header.contains_key("crit") || header.get("typ").is_some_and(other_type) {
            return Err(TokenError::Malformed("unsupported `typ` or `crit` header"));
        }
        Ok(Self {
            signed,
            signature: BASE64.decode(signature).map_err(|_| parts)?,
            header,
            claims: object(claims)?,
        })
    }

    /// The unverified `kid`; empty if there is none.
    pub fn key_id(&self) -> &str {
        let id = self.header.get("kid");
        id.and_then(Value::as_str).unwrap_or_default()
    }

    /// The unverified `sub`, a SPIFFE ID; empty if there is none.
    pub fn subject(&self) -> &str {
        let subject = self.claims.get("sub");
        subject.and_then(Value::as_str).unwrap_or_default()
    }

    /// Verifies signature, time and audience, and returns the claims. The key must belong to the subject's trust domain.
    pub fn verify(
        &self,
        public_key: &[u8],
        audience: &str,
        now: SystemTime,
    ) -> Result<&Map<String, Value>, TokenError> {
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, public_key)
            .verify(self.signed.as_bytes(), &self.signature)
            .map_err(|_| TokenError::Signature)?;
        let time = |name: &str| self.claims.get(name).and_then(Value::as_u64);
        let expires = time("exp").ok_or(TokenError::Malformed("it has no expiry"))?;
        if !(time("nbf").unwrap_or(0)..expires).contains(&seconds(now)) {
            return Err(TokenError::Time);
        }
        match self.claims.get("aud") {
            Some(Value::Array(all)) if all.iter().any(|one| one == audience) => Ok(&self.claims),
            Some(one) if one == audience => Ok(&self.claims),
            _ => Err(TokenError::Audience),
        }
    }
}

/// The JWK Set (RFC 7517) of token keys, each given by its ID and public key. Malformed keys are left out.
pub fn jwks<'a>(keys: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> String {
    let jwk = |(id, point): (&str, &[u8])| {
        let (x, y) = point.get(1..)?.split_at_checked(32)?;
        let [x, y] = [x, y].map(|coordinate| BASE64.encode(coordinate));
        Some(json!({"kty": "EC", "crv": "P-256", "kid": id, "x": x, "y": y}))
    };
    json!({"keys": keys.into_iter().filter_map(jwk).collect::<Vec<_>>()}).to_string()
}

fn seconds(time: SystemTime) -> u64 {
    dsi_time::since_epoch(time).as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_valid_only_unchanged_for_its_key_audience_and_time() {
        let [key, other] = [(); 2].map(|()| TokenKey::generate().unwrap());
        let (now, life) = (SystemTime::now(), Duration::from_secs(300));
        let sign = |id| key.sign(id, &["db".into()], now, life).unwrap();
        let (text, second) = (sign("spiffe://a/a"), sign("spiffe://b/b"));
        let token = Token::parse(&text).unwrap();
        assert_eq!(token.key_id(), key.id());
        let claims = token.verify(key.public_key(), "db", now).unwrap();
        assert_eq!(claims["sub"], "spiffe://a/a");
        assert_eq!(claims["iss"], "https://a");
        for (key, audience, at, error) in [
            (&other, "db", now, TokenError::Signature),
            (&key, "web", now, TokenError::Audience),
            (&key, "db", now + life, TokenError::Time),
        ] {
            assert_eq!(token.verify(key.public_key(), audience, at), Err(error));
        }
        let [own, second] = [&text, &second].map(|text| text.split('.').collect::<Vec<_>>());
        let changed = [own[0], second[1], own[2]].join(".");
        let changed = Token::parse(&changed).unwrap();
        let refused = changed.verify(key.public_key(), "db", now);
        assert_eq!(refused, Err(TokenError::Signature));
        let unsigned = format!("{}.{}.", BASE64.encode(r#"{"alg":"none"}"#), own[1]);
        for bad in ["", "a.b", "a.b.c.d", &unsigned] {
            assert!(matches!(Token::parse(bad), Err(TokenError::Malformed(_))));
        }
    }
}
