//! Records the answers that clients get while servers fail, and checks with todc-utils that they are linearizable: one
//! server that never fails could have given them.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::Action::{self, Call, Response};
use todc_utils::linearizability::history::History;
use todc_utils::specifications::register::RegisterOperation::{self, Read, Write};
use todc_utils::specifications::register::RegisterSpecification;
use tokio::task::JoinSet;

use tokio::time::sleep;

/// The number of concurrent clients.
const CLIENTS: usize = 3;

/// What became of a request.
pub enum RequestOutcome<T> {
    /// The request was carried out.
    Done(T),
    /// The request was not carried out, and never will be.
    Refused,
    /// The outcome is unknown.
    Nothing,
}

/// A register: servers that store one value.
#[tonic::async_trait]
pub trait Register: Clone + Send + Sync + 'static {
    /// Replaces the register's value.
    async fn write(&self, value: u64) -> RequestOutcome<()>;

    /// Reads the register's value; 0 before the first write.
    async fn read(&self) -> RequestOutcome<u64>;
}

type Entry = (usize, Action<RegisterOperation<u64>>);

#[derive(Default)]
struct Record {
    entries: Vec<Option<Entry>>,
    /// The number of client ids used so far. After a request without a response, a client continues under a new id.
    clients: usize,
    values: u64,
}

impl Record {
    fn client(&mut self) -> usize {
        self.clients += 1;
        self.clients - 1
    }
}

/// Running clients, and the record of their requests.
pub struct Clients {
    record: Arc<Mutex<Record>>,
    tasks: JoinSet<()>,
}

impl Clients {
    /// Starts the clients against this register.
    pub fn of(register: &impl Register) -> Self {
        let record = Arc::new(Mutex::new(Record::default()));
        let mut tasks = JoinSet::new();
        for _ in 0..CLIENTS {
            tasks.spawn(ask(register.clone(), record.clone()));
        }
        Self { record, tasks }
    }

    /// Stops the clients. Returns whether their history is linearizable, and the number of responses in it.
    pub async fn agree(mut self) -> (bool, usize) {
        self.tasks.shutdown().await;
        let entries = self.record.lock().entries.clone();
        let answers = entries.iter().flatten();
        let answers = answers.filter(|(_, action)| matches!(action, Response(_)));
        let count = answers.count();
        let actions = complete(entries.into_iter().flatten().collect());
        let agree = actions.is_empty()
            || WGLChecker::<RegisterSpecification<u64>>::is_linearizable(History::from_actions(
                actions,
            ));
        (agree, count)
    }
}

/// Resolves the requests without a response in the clients' history. A write without a response may have taken effect
/// at any later time. If no client read its value, it may as well have come last, and is left out, as are reads without
/// a response.
fn complete(entries: Vec<Entry>) -> Vec<Entry> {
    let answered = |client: usize, after: usize| {
        entries[after..]
            .iter()
            .any(|(by, action)| *by == client && matches!(action, Response(_)))
    };
    let was_read = |value: u64| {
        entries
            .iter()
            .any(|(_, action)| matches!(action, Response(Read(Some(read))) if *read == value))
    };
    let mut actions = Vec::new();
    let mut late = Vec::new();
    for (at, (client, action)) in entries.iter().enumerate() {
        match action {
            Call(asked) if !answered(*client, at) => match asked {
                Write(value) if was_read(*value) => late.push((*client, Response(Write(*value)))),
                _ => continue,
            },
            _ => {}
        }
        actions.push((*client, action.clone()));
    }
    actions.extend(late);
    actions
}

async fn ask(register: impl Register, record: Arc<Mutex<Record>>) {
    let mut client = record.lock().client();
    loop {
        sleep(Duration::from_millis(fastrand::u64(..300))).await;
        let (call, asks) = {
            let mut record = record.lock();
            record.values += 1;
            let asks = match fastrand::bool() {
                true => Write(record.values),
                false => Read(None),
            };
            record.entries.push(Some((client, Call(asks))));
            (record.entries.len() - 1, asks)
        };
        let outcome = match asks {
            Write(value) => match register.write(value).await {
                RequestOutcome::Done(()) => RequestOutcome::Done(Write(value)),
                RequestOutcome::Refused => RequestOutcome::Refused,
                RequestOutcome::Nothing => RequestOutcome::Nothing,
            },
            Read(_) => match register.read().await {
                RequestOutcome::Done(value) => RequestOutcome::Done(Read(Some(value))),
                RequestOutcome::Refused | RequestOutcome::Nothing => RequestOutcome::Refused,
            },
        };
        let mut record = record.lock();
        match outcome {
            RequestOutcome::Done(answer) => record.entries.push(Some((client, Response(answer)))),
            RequestOutcome::Refused => record.entries[call] = None,
            RequestOutcome::Nothing => client = record.client(),
        }
    }
}

#[test]
fn non_linearizable_history_is_detected() {
    let is_linearizable = |entries: Vec<Entry>| {
        WGLChecker::<RegisterSpecification<u64>>::is_linearizable(History::from_actions(complete(
            entries,
        )))
    };
    let written = [
        (0, Call(Write(1))),
        (0, Response(Write(1))),
        (1, Call(Write(2))),
    ];
    let read = |value| [(2, Call(Read(None))), (2, Response(Read(Some(value))))];
    // The second write got no response.
    for values in [[1, 1], [1, 2], [2, 2]] {
        let entries = written
            .iter()
            .cloned()
            .chain(values.into_iter().flat_map(read));
        assert!(is_linearizable(entries.collect()), "{values:?}");
    }
    for values in [[0, 1], [2, 1]] {
        let entries = written
            .iter()
            .cloned()
            .chain(values.into_iter().flat_map(read));
        assert!(!is_linearizable(entries.collect()), "{values:?}");
    }
}
