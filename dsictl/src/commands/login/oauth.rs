// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Gets a person's ID token: by the code flow with PKCE (RFC 8252), or by the device flow (RFC 8628). The server verifies it.

use std::fmt::Display;

use dsi_api::v1::Provider;
use dsi_engine::text::escape_unprintable;
use dsi_signin::{Refusal, challenge, discovery::Endpoints, provider, web::Web};
use oauth2::{
    AuthType, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken,
    DeviceAuthorizationUrl, EndpointNotSet, EndpointSet, ErrorResponse, ExtraTokenFields,
    PkceCodeChallenge, RedirectUrl, RequestTokenError, Scope, StandardDeviceAuthorizationResponse,
    StandardRevocableToken, StandardTokenResponse, TokenResponse as _, TokenUrl,
    basic::{
        BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse,
        BasicTokenType,
    },
};
use serde::{Deserialize, Serialize};

use super::browser::{self, Callback};
use crate::failure::Failure;

#[derive(Clone, Debug, Deserialize, Serialize)]
struct IdToken {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdToken {}

type Reply = StandardTokenResponse<IdToken, BasicTokenType>;

type OAuth<Token> = oauth2::Client<
    BasicErrorResponse,
    Reply,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    Token,
>;

pub struct Tokens {
    pub id: String,
    pub access: String,
}

/// The client of one provider.
pub struct Client<'a> {
    provider: &'a Provider,
    web: Web,
    endpoints: Endpoints,
    oauth: OAuth<EndpointSet>,
}

fn failed(error: impl Display) -> Failure {
    Failure::Provider(error.to_string())
}

/// The error of a request to the provider. It never quotes a reply, which may hold a token.
fn refused<T: ErrorResponse>(error: RequestTokenError<Refusal, T>) -> Failure {
    match error {
        RequestTokenError::ServerResponse(error) => {
            failed(format!("it has refused the login: {error}"))
        }
        RequestTokenError::Request(error) => failed(error),
        RequestTokenError::Parse(error, _) => failed(format!(
            "its reply is not valid OAuth, at `{}`",
            error.path()
        )),
        RequestTokenError::Other(text) => failed(text),
    }
}

impl<'a> Client<'a> {
    pub async fn discover(provider: &'a Provider) -> Result<Self, Failure> {
        let web = Web::from_environment().trusting(&provider.ca);
        let endpoints = Endpoints::of(&web, &provider.issuer)
            .await
            .map_err(failed)?;
        let token = TokenUrl::new(endpoints.token().map_err(failed)?).map_err(failed)?;
        let mut oauth = OAuth::new(ClientId::new(provider.client_id.clone())).set_token_uri(token);
        if !provider.client_secret.is_empty() {
            oauth = oauth.set_client_secret(ClientSecret::new(provider.client_secret.clone()));
        }
        if !endpoints.takes_basic_authentication() {
            oauth = oauth.set_auth_type(AuthType::RequestBody);
        }
        Ok(Self {
            provider,
            web,
            endpoints,
            oauth,
        })
    }

    fn scopes(&self) -> impl Iterator<Item = Scope> {
        let mut names = Vec::from_iter(self.provider.scopes.iter().map(String::as_str));
        if names.is_empty() {
            names = vec!["email", "profile"];
        }
        names.retain(|it| *it != "openid");
        ["openid"]
            .into_iter()
            .chain(names)
            .map(|it| Scope::new(it.to_owned()))
    }

    pub async fn by_browser(&self, nonce: &str, opens: bool) -> Result<Tokens, Failure> {
        let callback = Callback::listen(provider::redirect(self.provider).map_err(failed)?).await?;
        let redirect = RedirectUrl::new(callback.url.clone()).map_err(failed)?;
        let page = AuthUrl::new(self.endpoints.authorization().map_err(failed)?).map_err(failed)?;
        let oauth = self
            .oauth
            .clone()
            .set_auth_uri(page)
            .set_redirect_uri(redirect);
        let (pkce, verifier) = PkceCodeChallenge::new_random_sha256();
        let request = oauth
            .authorize_url(CsrfToken::new_random)
            .add_scopes(self.scopes());
        let (url, state) = request
            .add_extra_param("nonce", nonce)
            .set_pkce_challenge(pkce)
            .url();
        eprintln!("Log in with a browser on this machine:\n{url}");
        if opens {
            browser::open(url.as_str());
        }
        let code = callback.code(state.secret(), &self.provider.issuer).await?;
        let exchange = oauth
            .exchange_code(AuthorizationCode::new(code))
            .set_pkce_verifier(verifier);
        tokens(
            exchange
                .request_async(&|request| self.web.send(request))
                .await
                .map_err(refused)?,
        )
    }

    pub async fn by_device(&self) -> Result<Tokens, Failure> {
        let start = DeviceAuthorizationUrl::new(self.endpoints.device().map_err(failed)?)
            .map_err(failed)?;
        let (oauth, http) = (
            self.oauth.clone().set_device_authorization_url(start),
            |it| self.web.send(it),
        );
        // Keycloak can require PKCE here too. Other providers ignore it.
        let (pkce, verifier) = PkceCodeChallenge::new_random_sha256();
        let begun = oauth
            .exchange_device_code()
            .add_scopes(self.scopes())
            .add_extra_param("code_challenge", pkce.as_str())
            .add_extra_param("code_challenge_method", "S256")
            .request_async(&http)
            .await;
        let begun: StandardDeviceAuthorizationResponse = begun.map_err(refused)?;
        eprintln!(
            "Open {} on any machine, and enter the code {}",
            escape_unprintable(begun.verification_uri()),
            escape_unprintable(begun.user_code().secret())
        );
        let patience = begun.expires_in().min(challenge::LIFETIME);
        let polled = oauth
            .exchange_device_access_token(&begun)
            .add_extra_param("code_verifier", verifier.secret())
            .request_async(&http, tokio::time::sleep, Some(patience))
            .await;
        tokens(polled.map_err(refused)?)
    }
}

fn tokens(reply: Reply) -> Result<Tokens, Failure> {
    let id = reply.extra_fields().id_token.clone();
    Ok(Tokens {
        id: id.ok_or_else(|| {
            failed("it has sent no ID token; allow the scope `openid` for the client")
        })?,
        access: reply.access_token().secret().clone(),
    })
}
