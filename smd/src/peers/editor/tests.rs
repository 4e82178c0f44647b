use prost::Message as _;

use super::*;

const OWN: u32 = 1;

/// A node with random addresses. The smaller `pool` is, the more often two nodes claim the same address.
fn node(snid: u32, pool: u8, random: &mut fastrand::Rng) -> v1::Node {
    let mut address = || format!("192.0.{}.{}", random.u8(..pool), random.u8(..pool));
    let (addresses, unlisted) = (vec![address()], vec![address()]);
    v1::Node {
        snid,
        addresses,
        unlisted: unlisted.into_iter().filter(|_| random.bool()).collect(),
        networks: Vec::from_iter(random.bool().then(|| format!("10.{snid}.0.0/16"))),
        tunnel: random.bool().then(v1::Tunnel::default),
        ..v1::Node::default()
    }
}

fn update(step: u8, nodes: Vec<v1::Node>, gone: Vec<u32>) -> v1::Peers {
    let key = |node: &v1::Node| v1::PairKey {
        snid: node.snid,
        key: vec![step; 16],
    };
    let keys = v1::Keys {
        epoch: 1,
        receive_secret: vec![1; 16],
        send: nodes
            .iter()
            .filter(|it| it.snid % 2 == 0)
            .map(key)
            .collect(),
        active: true,
        tunnel_epoch: 0,
    };
    let map = v1::NodeMap {
        version: step.into(),
        nodes,
        ..v1::NodeMap::default()
    };
    v1::Peers {
        tag: vec![step],
        base: Vec::from_iter(step.checked_sub(1)),
        nodes: map.encode_to_vec().into(),
        gone,
        keys: vec![keys],
        self_snid: OWN,
        phase: ["installation", "execution"][usize::from(step % 2)].into(),
        on_demand: true,
        ..v1::Peers::default()
    }
}

#[test]
fn updates_give_what_reading_everything_gives() {
    let (mut edited, mut replaced) = (0, 0);
    for seed in 0..200 {
        let random = &mut fastrand::Rng::with_seed(seed);
        let pool = random.u8(4..40);
        let (mut editor, mut expected) = (Editor::default(), StoredPeers::default());
        // Simulates a slow service that holds on to old maps.
        let mut readers = Vec::new();
        for step in 0..30 {
            let named: BTreeSet<u32> = (0..3).map(|_| random.u32(1..12)).collect();
            let (nodes, gone): (Vec<u32>, _) = named.into_iter().partition(|_| random.u8(..4) > 0);
            let nodes = nodes.into_iter().map(|snid| node(snid, pool, random));
            let update = update(step, nodes.collect(), gone);
            expected.take(update.clone()).unwrap();
            let before = editor.current().cloned().filter(|_| random.bool());
            readers = Vec::from_iter(before.map(|it| (Peers::clone(&it), it)))
                .into_iter()
                .chain(readers.pop().filter(|_| random.bool()))
                .collect();
            if editor.update(&update, OWN) {
                edited += 1;
            } else {
                replaced += 1;
                let mut stored = editor.stored.clone();
                stored.take(update).unwrap();
                editor.replace(stored, OWN).unwrap();
            }
            let mut found = Peers::clone(editor.current().unwrap());
            (found.map.revision, found.map.changed) = (0, None);
            assert_eq!(found, expected.read(OWN).unwrap().unwrap(), "seed {seed}");
            assert_eq!(Some(found), editor.stored.read(OWN).unwrap(), "seed {seed}");
            assert!(readers.iter().all(|(copy, shared)| *copy == **shared));
        }
    }
    assert!(edited > 2000 && replaced > 1000, "{edited} {replaced}");
}

#[test]
fn a_join_reuses_the_previous_map_and_names_only_the_new_node() {
    let random = &mut fastrand::Rng::with_seed(1);
    let mut stored = StoredPeers::default();
    let first = update(0, vec![node(OWN, 250, random)], vec![]);
    stored.take(first).unwrap();
    let mut editor = Editor::default();
    editor.replace(stored, OWN).unwrap();
    let mut places = BTreeSet::new();
    for step in 1..10 {
        let snid = OWN + u32::from(step);
        assert!(editor.update(&update(step, vec![node(snid, 250, random)], vec![]), OWN));
        let current = editor.current().unwrap();
        assert_eq!(current.map.changed, Some([snid].into()));
        places.insert(Arc::as_ptr(current));
    }
    assert_eq!(places.len(), 2);
    let other_base = update(20, vec![], vec![]);
    assert!(!editor.update(&other_base, OWN));
}
