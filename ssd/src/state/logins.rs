//! OpenID Connect providers, and the logins that they have vouched for (docs/internals/sign-in.md).
//!
//! The leader verifies a token, and only the result is replicated. A login is separate from the administrators: it expires, and
//! never counts as the last security officer.

use std::collections::{BTreeMap, BTreeSet};

use dsi_api::journal::Act;
use dsi_api::roles::Role;
use dsi_api::v1::{Grant, Provider};
use serde::{Deserialize, Serialize};

use super::administrators::NotAllowed;
use super::pools::PoolToken;
use super::restore::Credential;
use super::{Change, Command, Rejection, State};

const MAX_PROVIDERS: usize = 32;

/// The most logins of one provider, including ended ones whose tokens are still valid. So jobs cannot lock people out.
const MAX_LOGINS: usize = 4096;

/// The same for one subject.
const MAX_OF_SUBJECT: usize = 1024;

/// How long the record of an ended login outlasts its token. A verification that has begun before then is over by now.
const MARGIN_MS: i64 = 10 * 60 * 1000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Login {
    /// `PROVIDER:PERSON`. No administrator's name has a colon.
    pub(crate) name: String,
    pub(crate) subject: String,
    /// The grants that its token has matched.
    pub(crate) grants: Vec<Grant>,
    pub(crate) since_unix_ms: i64,
    pub(crate) expires_unix_ms: i64,
    pub(crate) from: String,
    /// The hash of its token, and when that expires. The record is kept until then, so that the token works once.
    pub(crate) token: (String, i64),
    pub(crate) is_revoked: bool,
}

impl Login {
    pub(crate) fn is_active(&self, now_unix_ms: i64) -> bool {
        !self.is_revoked && now_unix_ms < self.expires_unix_ms
    }

    pub(crate) fn roles(&self) -> BTreeSet<Role> {
        dsi_signin::provider::roles(&self.grants)
    }

    /// The zones in which it has a role; empty: all.
    fn zones(&self, role: Role) -> Vec<String> {
        let gives = |grant: &&Grant| {
            role == Role::Read || grant.roles.iter().any(|name| name == role.name())
        };
        let grants = self.grants.iter().filter(gives);
        if grants.clone().any(|grant| grant.zones.is_empty()) {
            return Vec::new();
        }
        let zones = BTreeSet::from_iter(grants.flat_map(|grant| &grant.zones));
        zones.into_iter().cloned().collect()
    }

    fn is_of(&self, provider: &str) -> bool {
        provider_of(&self.name) == Some(provider)
    }
}

/// The provider in a login's name; none for an administrator's.
pub(super) fn provider_of(name: &str) -> Option<&str> {
    Some(name.split_once(':')?.0)
}

/// The id of the login with this key's hash.
pub(crate) fn login_id(key: &str) -> &str {
    key.get(..16).unwrap_or(key)
}

/// The name in the certificate of a login with this key's hash.
pub(crate) fn certified_name(key: &str) -> String {
    format!("login-{}", login_id(key))
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Logins {
    pub(crate) providers: BTreeMap<String, Provider>,
    /// By the SHA-256 of their public keys, hexadecimal.
    pub(crate) by_key: BTreeMap<String, Login>,
}

/// A request to change the providers or the logins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginRequest {
    /// The journal entry.
    pub(crate) act: Act,
    /// The role that its author needs.
    pub(crate) takes: Option<Role>,
    pub(crate) command: LoginCommand,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LoginCommand {
    /// Adds, replaces or removes a provider.
    SetProvider(String, Option<Provider>),
    /// Adds a login for the key in the journal entry. Its token was verified for this issuer and these audiences.
    Add(Login, [String; 3]),
    /// Ends the login with this id, or all logins and tokens of the person with this name.
    Revoke(String),
}

impl LoginCommand {
    /// Whether it has a grant that is limited to zones.
    pub(super) fn has_zones(&self) -> bool {
        let grants = match self {
            Self::SetProvider(_, Some(provider)) => &provider.grant,
            Self::Add(login, _) => &login.grants,
            Self::SetProvider(_, None) | Self::Revoke(_) => return false,
        };
        grants.iter().any(|grant| !grant.zones.is_empty())
    }

    /// The command that makes this change on behalf of the author of `act`, who needs the role `takes`.
    pub(crate) fn by(self, act: Act, takes: Option<Role>) -> Command {
        let command = self;
        Command::Logins(Box::new(LoginRequest {
            act,
            takes,
            command,
        }))
    }
}

/// What a token's verification depends on, besides the grants.
pub(crate) fn basis(provider: &Provider) -> [String; 3] {
    [&provider.issuer, &provider.client_id, &provider.audience].map(String::clone)
}

/// Why the state machine rejects a [`LoginRequest`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginRejection {
    /// There is no provider of this name.
    #[error("provider `{}` not found; see `dsictl provider list`", .0.escape_debug())]
    NoSuchProvider(String),
    /// Nothing has this id or name.
    #[error("no login or token belongs to `{}`; see `dsictl logins list`", .0.escape_debug())]
    NoSuchLogin(String),
    /// There would be too many providers or logins.
    #[error(
        "a cluster can have {MAX_PROVIDERS} providers, each with {MAX_LOGINS} logins at a time, and {MAX_OF_SUBJECT} of one subject"
    )]
    TooMany,
    /// The token or the key has had a login.
    #[error("the token or the key was already used for a login; get a new token")]
    Replayed,
    /// The provider of this name is suspended.
    #[error("provider `{0}` is suspended since a restore; run `ssd confirm {0}` on a server")]
    Suspended(String),
    /// The provider has changed since the token was verified.
    #[error("the provider's settings were changed during the login; try again")]
    Overtaken,
}

/// What an accepted request changes.
type Decided = Result<Vec<Change>, Rejection>;

impl State {
    pub(crate) fn logins(&self) -> &Logins {
        &self.logins
    }

    /// Checks that the administrator or the login with this name and key has this role.
    pub(crate) fn check_role(
        &self,
        (name, key): (&str, &str),
        role: Role,
        now_unix_ms: i64,
    ) -> Result<(), NotAllowed> {
        let Some(login) = self.logins.by_key.get(key).filter(|it| it.name == name) else {
            self.administrators.check(name, key, role)?;
            if self.is_suspended(Credential::of_administrator(name, key)) {
                let name = name.to_owned();
                return Err(NotAllowed::Suspended { name });
            }
            return Ok(());
        };
        let (name, roles) = (name.to_owned(), login.roles());
        if login.is_revoked {
            Err(NotAllowed::Stranger { name })
        } else if !login.is_active(now_unix_ms) {
            Err(NotAllowed::Ended { name })
        } else if role != Role::Read && !roles.contains(&role) {
            Err(NotAllowed::Lacks { name, role, roles })
        } else {
            Ok(())
        }
    }

    /// The zones to which a role is limited that [`Self::check_role`] has confirmed; empty: all.
    pub(crate) fn zones_of_role(&self, (name, key): (&str, &str), role: Role) -> Vec<String> {
        if let Some(login) = self
            .logins
            .by_key
            .get(key)
            .filter(|login| login.name == name)
        {
            return login.zones(role);
        }
        let administrator = self.administrators.members().get(name);
        administrator
            .map(|found| found.zones.clone())
            .unwrap_or_default()
    }

    pub(super) fn decide_logins(&self, request: &LoginRequest) -> Decided {
        let act = &request.act;
        let entry = self.authorize(act, request.takes)?;
        let mut changes = match &request.command {
            LoginCommand::SetProvider(name, provider) => self.set_provider(name, provider.as_ref()),
            LoginCommand::Add(login, verified) => self.add_login(&act.key, login, verified),
            LoginCommand::Revoke(who) => self.revoke_logins(who),
        }?;
        changes.push(entry);
        let all = self.logins.by_key.iter();
        let over =
            all.filter(|(_, it)| it.token.1.max(it.expires_unix_ms) + MARGIN_MS < act.unix_ms);
        changes.extend(over.map(|(key, _)| Change::Login(key.clone(), None)));
        Ok(changes)
    }

    pub(super) fn end_logins(&self, is_meant: impl Fn(&str, &Login) -> bool) -> Vec<Change> {
        let meant = self
            .logins
            .by_key
            .iter()
            .filter(|(key, it)| is_meant(key, it));
        let revoked = |it: &Login| Login {
            is_revoked: true,
            ..it.clone()
        };
        meant
            .map(|(key, it)| Change::Login(key.clone(), Some(revoked(it))))
            .collect()
    }

    fn set_provider(&self, name: &str, provider: Option<&Provider>) -> Decided {
        let providers = &self.logins.providers;
        let former = providers.get(name);
        match (former, provider) {
            (None, None) => return Err(LoginRejection::NoSuchProvider(name.to_owned()).into()),
            (None, _) if providers.len() >= MAX_PROVIDERS => {
                return Err(LoginRejection::TooMany.into());
            }
            _ => {}
        }
        let mut changes = self.end_logins(|_, login| {
            let holds = provider
                .zip(former)
                .is_some_and(|(new, old)| admits(new, login, &basis(old)));
            login.is_of(name) && !login.is_revoked && !holds
        });
        changes.push(Change::Provider(name.to_owned(), provider.cloned()));
        let is_gone = former.map(|it| &it.issuer) != provider.map(|it| &it.issuer);
        changes
            .extend(self.revoke_tokens(&|creator| is_gone && provider_of(creator) == Some(name)));
        Ok(changes)
    }

    fn add_login(&self, key: &str, login: &Login, verified: &[String; 3]) -> Decided {
        let name = provider_of(&login.name).unwrap_or_default();
        let (provider, all) = (self.logins.providers.get(name), &self.logins.by_key);
        if !provider.is_some_and(|it| admits(it, login, verified)) {
            return Err(LoginRejection::Overtaken.into());
        }
        if self.is_suspended(Credential::of_provider(name)) {
            return Err(LoginRejection::Suspended(name.to_owned()).into());
        }
        if all.contains_key(key) || all.values().any(|it| it.token.0 == login.token.0) {
            return Err(LoginRejection::Replayed.into());
        }
        let counts = |it: &&Login| {
            it.is_of(name)
                && (it.is_active(login.since_unix_ms) || it.token.1 >= login.since_unix_ms)
        };
        let counted = all.values().filter(counts);
        if counted
            .clone()
            .filter(|it| it.subject == login.subject)
            .count()
            >= MAX_OF_SUBJECT
            || counted.count() >= MAX_LOGINS
        {
            return Err(LoginRejection::TooMany.into());
        }
        Ok(vec![Change::Login(key.to_owned(), Some(login.clone()))])
    }

    fn revoke_logins(&self, who: &str) -> Decided {
        // Some providers let people change their names.
        let (all, provider) = (self.logins.by_key.values(), provider_of(who));
        let subjects = BTreeSet::from_iter(
            all.clone()
                .filter(|it| it.name == who)
                .map(|it| &it.subject),
        );
        let aliases =
            all.filter(|it| provider_of(&it.name) == provider && subjects.contains(&it.subject));
        let names = BTreeSet::from_iter(
            aliases
                .map(|it| it.name.as_str())
                .chain(provider.and(Some(who))),
        );
        let mut changes = self
            .end_logins(|key, login| login_id(key) == who || names.contains(login.name.as_str()));
        changes.extend(self.revoke_tokens(&|creator| names.contains(creator)));
        if changes.is_empty() {
            return Err(LoginRejection::NoSuchLogin(who.to_owned()).into());
        }
        Ok(changes)
    }

    /// Revokes the tokens of every kind whose creators are meant.
    fn revoke_tokens(&self, is_meant: &dyn Fn(&str) -> bool) -> Vec<Change> {
        let tokens = self
            .pools
            .tokens
            .iter()
            .filter(|(_, it)| is_meant(&it.created_by.0));
        let revoked = |it: &PoolToken| PoolToken {
            is_revoked: true,
            ..it.clone()
        };
        let mut changes = self.drop_tokens_of(is_meant);
        changes
            .extend(tokens.map(|(id, token)| Change::PoolToken(id.clone(), Some(revoked(token)))));
        changes.retain(|it| !matches!(it, Change::Servers(servers) if *servers == self.servers));
        changes.extend(self.released_snids(&changes));
        let administrators = self.administrators.without_tokens_of(is_meant);
        changes.extend(
            (administrators != self.administrators)
                .then_some(Change::Administrators(administrators)),
        );
        changes
    }
}

/// Whether a provider still admits a login whose token was verified on this [`basis`].
fn admits(provider: &Provider, login: &Login, verified: &[String; 3]) -> bool {
    basis(provider) == *verified && login.grants.iter().all(|it| provider.grant.contains(it))
}
