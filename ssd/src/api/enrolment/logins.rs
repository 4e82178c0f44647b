//! Gives a person or a job a short-lived certificate for a provider's token.

use std::time::Duration;

use dsi_api::journal::Act;
use dsi_api::roles::named;
use dsi_api::v1::{self, BeginLoginResponse, FinishLoginRequest, FinishLoginResponse};
use dsi_pki::Identity;
use dsi_signin::provider::{is_for_people, lifetime};
use tonic::Status;

use super::nodes::Refused;
use super::service::EnrolmentService;
use crate::api::logins::describe;
use crate::api::status::invalid;
use crate::state::Rejection;
use crate::state::logins::{Login, LoginCommand, LoginRejection, basis, certified_name, login_id};
use crate::store::ProposeError;

impl EnrolmentService {
    /// The provider with this name. Without a name, the only one for people or for jobs.
    fn provider(&self, name: &str, for_people: bool) -> Result<(String, v1::Provider), Refused> {
        let state = self.context.store.state();
        let all = state.logins().providers.iter();
        let fitting = Vec::from_iter(all.filter(|(_, it)| is_for_people(it) == for_people));
        let named = fitting
            .iter()
            .find(|(it, _)| *it == name || name.is_empty() && fitting.len() == 1);
        if let Some((name, provider)) = named {
            return Ok(((*name).clone(), (*provider).clone()));
        }
        let whom = if for_people { "people" } else { "jobs" };
        let message = match Vec::from_iter(fitting.iter().map(|(name, _)| name.as_str())).join(", ")
        {
            names if names.is_empty() => {
                format!(
                    "the cluster has no provider for {whom}; a security officer adds one with `dsictl provider set`"
                )
            }
            names => format!("the providers for {whom} are {names}; choose one with --provider"),
        };
        Err(Refused(Status::not_found(message), "provider"))
    }

    pub(super) fn offer_login(&self, name: &str) -> Result<BeginLoginResponse, Refused> {
        let (now, mut response) = (self.leader_time()?, BeginLoginResponse::default());
        let (name, mut provider) = self.provider(name, true)?;
        provider.grant.clear();
        (response.name, response.provider) = (name, Some(provider));
        response.challenge = self.challenger().issue(now);
        Ok(response)
    }

    pub(super) async fn admit_login(
        &self,
        request: &FinishLoginRequest,
        from: &str,
    ) -> Result<FinishLoginResponse, Refused> {
        let (now, store) = (self.leader_time()?, &self.context.store);
        let for_people = store
            .state()
            .logins()
            .providers
            .get(&request.provider)
            .is_some_and(is_for_people);
        let (name, provider) = self.provider(&request.provider, for_people)?;
        let key = dsi_pki::requested_key_sha256(&request.csr_der);
        let key = hex::encode(key.map_err(|error| Refused(invalid(error), "invalid"))?);
        let challenge = Some(&request.challenge).filter(|it| !it.is_empty());
        let nonce = challenge
            .map(|it| self.challenger().check(it, &request.csr_der, now))
            .transpose()?;
        let person = self
            .verifier
            .login(&provider, request, nonce.as_deref(), now)
            .await?;

        let (token, token_expires) = person.token();
        let login = Login {
            name: format!("{name}:{}", person.name()),
            subject: person.subject().to_owned(),
            grants: person.grants().to_vec(),
            since_unix_ms: now * 1000,
            expires_unix_ms: (now + lifetime(&provider)?.as_secs().cast_signed()) * 1000,
            from: from.to_owned(),
            token: (token.to_owned(), token_expires * 1000),
            is_revoked: false,
        };
        let act = Act {
            unix_ms: now * 1000,
            by: login.name.clone(),
            key: key.clone(),
            from: from.to_owned(),
            does: "Login".to_owned(),
            ..Act::default()
        };
        let act = act
            .with_argument("id", login_id(&key))
            .with_argument("subject", &login.subject)
            .with_argument("roles", named(&login.roles()));
        let command = LoginCommand::Add(login, basis(&provider)).by(act, None);
        // A spent token must not cause a write each time that it is presented.
        let mut rejection = store.state().decide(&command).err();
        if rejection.is_none() {
            match store.propose(command, None).await {
                Ok(_) => {}
                Err(ProposeError::Rejected(found)) => rejection = Some(found),
                Err(error) => return Err(error.into()),
            }
        }
        // A client that has lost the response repeats its request, perhaps to the next leader.
        let stored = store.state().logins().by_key.get(&key).cloned();
        match stored.filter(|it| it.token.0 == token && it.is_active(now * 1000)) {
            Some(login) => self.certify_login(&key, &login, &request.csr_der),
            None => Err(rejection
                .unwrap_or(Rejection::Login(LoginRejection::Overtaken))
                .into()),
        }
    }

    fn certify_login(
        &self,
        key: &str,
        login: &Login,
        csr_der: &[u8],
    ) -> Result<FinishLoginResponse, Refused> {
        let name = certified_name(key);
        let identity = Identity {
            cluster: self.context.store.state().cluster().uuid,
            role: dsi_pki::Role::Administrator { name: name.clone() },
        };
        let since = dsi_time::from_millis(login.since_unix_ms);
        let lasts = Duration::from_millis(login.expires_unix_ms.abs_diff(login.since_unix_ms));
        let ca = self.ca.borrow().clone();
        let issued = ca
            .issuer()
            .issue_client_by_request(&identity, &name, csr_der, since, lasts);
        let response = FinishLoginResponse {
            certificate_der: issued
                .map_err(|error| Refused(Status::internal(error.to_string()), "other"))?,
            ca_der: ca.credentials.roots_der.clone(),
            login: Some(describe(key, login)),
        };
        tracing::info!(administrator = login.name, id = login_id(key), "logged in");
        Ok(response)
    }
}
