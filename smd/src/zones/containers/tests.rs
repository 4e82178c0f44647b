//! Tests of the service that answers the module's questions about containers' zones.

#[expect(dead_code, reason = "the tests of dsi-node use the rest")]
#[path = "../../../../lib/node/src/containers/tests/node.rs"]
mod node;

use std::os::unix::net::UnixListener;
use std::sync::{Arc, mpsc};
use std::time::Instant;

use dsi_api::v1::ZoneReport;
use dsi_api::zones::MAX_UNSELECTED;
use dsi_netlink::{ContainerQuestion, NetlinkError};
use dsi_node::containers::proxy::Proxy;
use dsi_node::containers::{Description, Host, Identifier};
use parking_lot::Mutex;

use self::node::{Node, Process, contained, id, policy, scope};
use crate::runtime::metrics::Metrics;
use crate::runtime::metrics::containers::ResultLabel;
use crate::runtime::service_link::ServiceLinks;
use crate::runtime::supervisor::Service;
use crate::wait::{DEADLINE, block_until};
use crate::zones::containers::classifier::{Classifier, Module, Questions, REFUSAL_SHOWN};
use crate::zones::containers::unselected::{CAPACITY, SHOWN};

const ZONES: &str = r#"<zone name="web" ScID="10"><workload container="web*"/></zone>
    <zone name="old" ScID="11"><workload container="*old"/></zone>
    <zone name="app" ScID="30"><workload cgroup="/app.slice" user="65534"/><workload user="70"/></zone>"#;

/// The built-in zone.
const UNSELECTED: u32 = u32::MAX - 1;

/// A question's id, the policy's version and the zone; or a proxy's pid, port and zone.
type Answer = (u64, u64, Option<u32>);

struct FakeModule {
    subscriptions: mpsc::Sender<mpsc::Sender<ContainerQuestion>>,
    answers: mpsc::Sender<Answer>,
}

impl Module for FakeModule {
    fn subscribe(&self) -> Result<Questions, NetlinkError> {
        let (sender, questions) = mpsc::channel();
        let _ = self.subscriptions.send(sender.clone());
        Ok(Box::new(move |timeout| {
            let _never_closed = &sender;
            Ok(questions.recv_timeout(timeout).ok())
        }))
    }

    fn answer(&self, id: u64, version: u64, zone: Option<u32>) -> Result<(), NetlinkError> {
        let _ = self.answers.send((id, version, zone));
        Ok(())
    }

    fn move_proxy(&self, proxy: Proxy, zone: u32) -> Result<(), NetlinkError> {
        self.answer(proxy.pid.into(), proxy.port.into(), Some(zone))
    }
}

struct Manager {
    node: Node,
    links: ServiceLinks,
    classifier: Arc<Classifier>,
    subscriptions: mpsc::Receiver<mpsc::Sender<ContainerQuestion>>,
    questions: Mutex<mpsc::Sender<ContainerQuestion>>,
    answers: mpsc::Receiver<Answer>,
}

impl Manager {
    fn start() -> Self {
        let (node, links) = (Node::new(), ServiceLinks::default());
        let policy = Some(policy(7, ZONES));
        links.state.send_modify(|state| state.policy = policy);
        let (subscribed, subscriptions) = mpsc::channel();
        let (answered, answers) = mpsc::channel();
        let metrics = Arc::<Metrics>::default();
        let classifier = Classifier {
            snid: 1,
            module: Arc::new(FakeModule {
                subscriptions: subscribed,
                answers: answered,
            }),
            identifier: node.identifier.clone(),
            unselected: Arc::default(),
            pods: Arc::default(),
            link: links.link("containers"),
            metrics: metrics.containers.clone(),
            service: Service::announce("containers", &metrics),
            state: Default::default(),
        };
        Self {
            classifier: classifier.start().unwrap(),
            questions: Mutex::new(subscriptions.recv_timeout(DEADLINE).unwrap()),
            node,
            links,
            subscriptions,
            answers,
        }
    }

    fn ask(&self, pid: u32, cgroup: &str) {
        let (id, cgroup) = (pid.into(), cgroup.to_owned());
        let question = ContainerQuestion { id, pid, cgroup };
        self.questions.lock().send(question).unwrap();
    }

    fn answer(&self) -> Answer {
        self.answers.recv_timeout(DEADLINE).unwrap()
    }

    /// Starts a Docker container whose process is `number + 100`.
    fn run(&self, number: u32, name: &str) -> Answer {
        let cgroup = scope("docker", number);
        self.node.docker(number, "/data", name, "nginx");
        self.node.spawn(number + 100, contained(number, &cgroup));
        self.ask(number + 100, &cgroup);
        self.answer()
    }

    fn report(&self, version: u64, now: Instant) -> ZoneReport {
        let mut report = ZoneReport {
            policy_version: version,
            ..Default::default()
        };
        self.classifier.unselected.fill(&mut report, now);
        report
    }

    fn error(&self) -> String {
        self.links.errors.borrow().values().cloned().collect()
    }
}

#[test]
fn container_gets_its_zone_or_the_built_in_one_and_a_tie_is_refused_and_reported() {
    let manager = Manager::start();
    assert_eq!(manager.run(10, "web-1"), (110, 7, Some(10)));
    assert_eq!(manager.run(11, "db"), (111, 7, Some(UNSELECTED)));
    assert_eq!(manager.error(), "");
    assert_eq!(manager.run(12, "web-old"), (112, 7, None));
    block_until("the error", || !manager.error().is_empty());
    let error = manager.error();
    assert!(error.contains("\"web-old\": rules "), "{error}");
    let answers = &manager.classifier.metrics.answers;
    let count = |result| answers.get_or_create(&ResultLabel { result }).get();
    block_until("the counters", || {
        ["zone", "unselected", "refused"].map(count) == [1; 3]
    });
    manager.classifier.expire(Instant::now() + REFUSAL_SHOWN);
    assert_eq!(manager.error(), "");
}

#[test]
fn answers_follow_a_new_policy_and_a_reloaded_module() {
    let manager = Manager::start();
    manager.links.state.send_modify(|state| {
        state.policy = Some(policy(8, &ZONES.replace("10", "12")));
        state.module = Some(2);
    });
    *manager.questions.lock() = manager.subscriptions.recv_timeout(DEADLINE).unwrap();
    assert_eq!(manager.run(10, "web"), (110, 8, Some(12)));
}

#[test]
fn engine_that_hangs_is_asked_once_and_delays_no_other() {
    let manager = Manager::start();
    let hanging = UnixListener::bind(manager.node.path("hanging.sock")).unwrap();
    manager.node.shim(10, "default", "web", "hanging.sock");
    manager.node.spawn(20, contained(10, "/default/web"));
    (0..5).for_each(|_| manager.ask(20, "/default/web"));
    let connection = hanging.accept().unwrap();
    assert_eq!(manager.run(11, "web"), (111, 7, Some(10)));
    hanging.set_nonblocking(true).unwrap();
    assert!(hanging.accept().is_err());
    drop((connection, hanging));
    assert_eq!(manager.answer(), (20, 7, None));
}

#[test]
fn proxy_enters_the_zone_before_its_container_starts() {
    let manager = Manager::start();
    manager.node.spawn(20, node::PROXY);
    for number in [10, 11] {
        node::connect(&manager.node, number + 100);
        node::publish(&manager.node, number);
    }
    assert_eq!(manager.run(11, "other"), (20, 80, Some(UNSELECTED)));
    assert_eq!(manager.answer(), (111, 7, Some(UNSELECTED)));
    assert_eq!(manager.run(10, "web-1"), (20, 80, Some(10)));
    assert_eq!(manager.answer(), (110, 7, Some(10)));
}

#[test]
fn container_that_nothing_selects_is_reported_once_and_for_a_while() {
    let manager = Manager::start();
    let (node, start) = (&manager.node, Instant::now());
    for (number, name) in [(10, "web"), (11, "job"), (12, "job")] {
        manager.run(number, name);
    }
    node.docker(13, "/data", "by-cgroup", "nginx");
    node.docker(14, "/data", "by-user", "nginx");
    node.shim(15, "plugins.moby", &id(15), "absent.sock");
    let in_slice = scope("docker", 13).replace("system", "app");
    let [by_user, plugin] = [14, 15].map(|it| scope("docker", it));
    let processes = [
        Process {
            user: 65534,
            ..contained(13, &in_slice)
        },
        Process {
            user: 70,
            ..contained(14, &by_user)
        },
        contained(15, &plugin),
        Process {
            own_pids: false,
            ..contained(1, "/system.slice/snap.a.service")
        },
        contained(1, "/machine.slice/machine-a.scope/payload"),
        contained(1, "/machine.slice/machine-a.scope/payload/init.scope"),
    ];
    // A plugin and a snap are no containers.
    let zones = [UNSELECTED, UNSELECTED, 2, 2, UNSELECTED, UNSELECTED];
    for ((pid, process), zone) in (20..).zip(processes).zip(zones) {
        node.spawn(pid, process);
        manager.ask(pid, process.cgroup);
        assert_eq!(manager.answer(), (pid.into(), 7, Some(zone)));
    }
    let expected = [
        "a container of an unsupported engine in the cgroup /machine.slice/machine-a.scope",
        "container by-user, image nginx:latest",
        "container job, image nginx:latest",
    ];
    let listed = manager.report(7, start + SHOWN).unselected;
    assert_eq!(
        Vec::from_iter(listed.iter().map(|it| it.message())),
        expected.map(|it| format!("no workload selects {it}, so it was started in dsi/unselected"))
    );
    assert_eq!(manager.report(8, start).unselected, []);
    assert_eq!(manager.report(7, Instant::now() + SHOWN).unselected, []);
}

#[test]
fn unselected_containers_are_bounded() {
    let manager = Manager::start();
    for number in 0..2 * CAPACITY {
        let unselected = &manager.classifier.unselected;
        unselected.record(7, &format!("/{number}.scope"), None, true);
    }
    let report = manager.report(7, Instant::now());
    let counts = (report.unselected.len(), report.more_unselected as usize);
    assert_eq!(counts, (MAX_UNSELECTED, CAPACITY - MAX_UNSELECTED));
}
