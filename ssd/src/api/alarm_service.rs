//! The gRPC service `Alarms`: lists and acknowledges alarms, and accepts those of external detectors.

use std::collections::BTreeSet;
use std::net::IpAddr;

use dsi_api::v1::{self, Alarm, Severity, alarms_server};
use dsi_engine::text::is_unprintable;
use tonic::{Request, Response, Status};

use super::authz::AdminAction;
use super::status::invalid;
use crate::context::Context;
use crate::detection::{AlarmError, AlarmStore};
use crate::scope::{Limit, Redact as _};
use crate::state::Command;

/// The maximum size of an `Alarms` request in bytes: enough to acknowledge every alarm at once.
pub const MAX_REQUEST: usize = 128 << 10;

/// The maximum length of an alarm's kind, in bytes.
const MAX_KIND: usize = 64;

/// The maximum length of an alarm's summary or of an acknowledgement's comment, in bytes.
const MAX_TEXT: usize = 512;

/// Implements `Alarms`.
pub struct AlarmService {
    pub context: Context,
    pub alarms: AlarmStore,
}

impl From<AlarmError> for Status {
    fn from(error: AlarmError) -> Self {
        let message = error.to_string();
        match error {
            AlarmError::NotFound(_) => Self::not_found(message),
            AlarmError::Full => Self::resource_exhausted(message),
            AlarmError::History(_) => Self::internal(message),
            AlarmError::Stopped => Self::unavailable(message),
        }
    }
}

#[tonic::async_trait]
impl alarms_server::Alarms for AlarmService {
    async fn list_alarms(
        &self,
        request: Request<v1::ListAlarmsRequest>,
    ) -> Result<Response<v1::ListAlarmsResponse>, Status> {
        let mut alarms = self.alarms.list(request.get_ref().acknowledged_too).await?;
        if let Some(limit) = Limit::of(&request) {
            for alarm in std::mem::take(&mut alarms) {
                // An open alarm can outlast its zone, and go on for the next one with that ScID.
                let was_own = limit.at(alarm.first_unix_ms).await.owns(alarm.scid);
                let scope = limit.at(alarm.last_unix_ms).await;
                alarms.extend(alarm.redact(&scope).filter(|_| was_own));
            }
        }
        Ok(Response::new(v1::ListAlarmsResponse { alarms }))
    }

    async fn acknowledge_alarms(
        &self,
        request: Request<v1::AcknowledgeAlarmsRequest>,
    ) -> Result<Response<v1::ListAlarmsResponse>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let request = request.into_inner();
        let act = act
            .with_argument("ids", request.ids.join(", "))
            .with_argument("comment", &request.comment);
        if request.ids.is_empty() {
            return Err(invalid("`ids` is empty; name at least one alarm"));
        }
        let comment = text("comment", &request.comment)?;
        let ids: BTreeSet<String> = request.ids.into_iter().collect();
        self.alarms.check(ids.clone()).await?;
        // Alarms are stored in the history, outside the Raft log. Write the journal entry first, so that no
        // acknowledgement is missing from the journal.
        let command = act.command(Command::Nothing);
        self.context.store.propose(command, None).await?;
        let alarms = self.alarms.acknowledge(ids, administrator, comment).await?;
        Ok(Response::new(v1::ListAlarmsResponse { alarms }))
    }

    /// A submitted alarm is not journalled, because a busy detector would push the administrators' actions out of the
    /// journal.
    async fn submit_alarm(&self, request: Request<Alarm>) -> Result<Response<Alarm>, Status> {
        let (submitted_by, _) = AdminAction::of(&request)?;
        let alarm = submission(request.into_inner(), submitted_by)?;
        let snid = alarm.snid;
        if snid != 0 && !self.context.store.state().nodes().contains_key(&snid) {
            return Err(invalid(format!("`snid`: no node has the SnID {snid}")));
        }
        Ok(Response::new(self.alarms.submit(alarm).await?))
    }
}

/// Checks the fields of an alarm that an external detector may set, and drops the others.
fn submission(alarm: Alarm, submitted_by: String) -> Result<Alarm, Status> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_.".contains(c);
    if !(1..=MAX_KIND).contains(&alarm.kind.len()) || !alarm.kind.chars().all(is_allowed) {
        return Err(invalid(format!(
            "`kind` must have 1 to {MAX_KIND} lower-case letters, digits, `-`, `_` or `.`, such as `sql-injection`"
        )));
    }
    if alarm.severity() == Severity::Unspecified {
        return Err(invalid("`severity` must be low, medium, high or critical"));
    }
    if alarm.summary.trim().is_empty() {
        return Err(invalid("`summary` is empty; say what was detected"));
    }
    let address = match alarm.address.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().to_string(),
        Err(_) if alarm.address.is_empty() => String::new(),
        Err(_) => return Err(invalid("`address` must be an IPv4 or IPv6 address")),
    };
    Ok(Alarm {
        summary: text("summary", &alarm.summary)?,
        kind: alarm.kind,
        severity: alarm.severity,
        snid: alarm.snid,
        scid: alarm.scid,
        address,
        submitted_by,
        ..Alarm::default()
    })
}

/// Checks the length of a client's text, and makes it one printable line.
fn text(field: &str, text: &str) -> Result<String, Status> {
    match text.len() {
        ..=MAX_TEXT => Ok(text.replace(is_unprintable, " ")),
        length => Err(invalid(format!(
            "`{field}` has {length} bytes, and the limit is {MAX_TEXT}"
        ))),
    }
}
