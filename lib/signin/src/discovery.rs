//! An issuer's endpoints (OpenID Connect Discovery 1.0).

use serde::Deserialize;

use crate::refusal::{Refusal, quoted};
use crate::web::{Request, Web};

/// The endpoints that DSI uses. All are HTTPS URLs.
#[derive(Clone, Debug, Deserialize)]
pub struct Endpoints {
    issuer: String,
    pub(crate) jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    device_authorization_endpoint: Option<String>,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Endpoints {
    /// Asks an issuer for its endpoints.
    ///
    /// # Errors
    /// It does not answer, or calls itself by another name.
    pub async fn of(web: &Web, issuer: &str) -> Result<Self, Refusal> {
        let base = issuer.trim_end_matches('/');
        let url = format!("{base}/.well-known/openid-configuration");
        let found: Self = web.json(Request::get(url)).await?;
        if found.issuer != issuer {
            let fix = match found.issuer.contains("{tenantid}") {
                true => "it serves all of Microsoft's customers, so name your own tenant's issuer",
                false => "the provider's `issuer` must be exactly that",
            };
            let (issuer, own) = (quoted(issuer), quoted(&found.issuer));
            return Err(Refusal::unavailable(format!(
                "{issuer} calls itself {own}; {fix}"
            )));
        }
        secure("jwks_uri", Some(&found.jwks_uri))?;
        Ok(found)
    }

    /// Where a browser logs in.
    ///
    /// # Errors
    /// The issuer has no such endpoint. The same holds for the following.
    pub fn authorization(&self) -> Result<String, Refusal> {
        secure(
            "authorization_endpoint",
            self.authorization_endpoint.as_ref(),
        )
    }

    /// Where a client gets tokens.
    pub fn token(&self) -> Result<String, Refusal> {
        secure("token_endpoint", self.token_endpoint.as_ref())
    }

    /// Where the device flow begins.
    pub fn device(&self) -> Result<String, Refusal> {
        let url = self.device_authorization_endpoint.as_ref();
        secure("device_authorization_endpoint", url)
    }

    pub(crate) fn userinfo(&self) -> Result<String, Refusal> {
        secure("userinfo_endpoint", self.userinfo_endpoint.as_ref())
    }

    /// Whether a client's secret goes into the Authorization header, and not into the request's body.
    pub fn takes_basic_authentication(&self) -> bool {
        let methods = self.token_endpoint_auth_methods_supported.as_ref();
        // Google's device flow needs the client's id in the body.
        self.issuer != "https://accounts.google.com"
            && methods.is_none_or(|all| all.iter().any(|it| it == "client_secret_basic"))
    }
}

fn secure(name: &str, url: Option<&String>) -> Result<String, Refusal> {
    let url = url.filter(|it| it.starts_with("https://")).cloned();
    url.ok_or_else(|| Refusal::unavailable(format!("the issuer publishes no `{name}` with HTTPS")))
}
