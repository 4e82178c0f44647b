//! Policy versions, and confirm-or-roll-back.

use uuid::Uuid;

use super::{apply, confirm, policy, run, state, take_back, try_out};
use crate::state::{Outcome, Rejection, Standing, State};

/// A state in which policy 2 awaits confirmation, and would roll back to the content of policy 1.
fn waiting() -> State {
    let mut state = state();
    run(&mut state, apply(1, 1)).unwrap();
    run(&mut state, try_out(2, 2, (3, 1))).unwrap();
    state
}

#[test]
fn pending_policy_is_active_and_its_rollback_policy_is_not() {
    let state = waiting();
    assert_eq!((state.newest_policy(), state.highest_policy()), (2, 3));
    assert_eq!(state.pending().map(|pending| pending.way_back), Some(3));
    assert_eq!(state.policies()[&2].standing, Standing::Trial);
    let untaken = Standing::WayBack {
        of: 2,
        taken: false,
    };
    assert_eq!(state.policies()[&3].standing, untaken);
    assert_eq!(
        (state.taken_back_by(2), state.confirmed_by(2)),
        (None, None)
    );
}

#[test]
fn confirmed_policy_stays_under_its_third_version() {
    let mut state = waiting();
    // A confirmation needs a version above the rollback policy's, and the pending policy's source.
    for (command, refused) in [
        (
            confirm(3, 2, Some(2)),
            Rejection::VersionNotRising {
                offered: 3,
                newest: 3,
            },
        ),
        (
            confirm(4, 1, Some(2)),
            Rejection::ConfirmsOther { version: 2 },
        ),
        (confirm(4, 2, Some(1)), Rejection::NotPending { version: 1 }),
        (confirm(4, 2, Some(3)), Rejection::NotPending { version: 3 }),
    ] {
        assert_eq!(run(&mut state, command), Err(refused));
    }
    let confirmed = run(&mut state, confirm(4, 2, Some(2)));
    assert_eq!(confirmed, Ok(Outcome::PolicyAdded));
    assert_eq!((state.newest_policy(), state.pending()), (4, None));
    assert_eq!(state.confirmed_by(2), Some(4));
    // After the confirmation, there is nothing left to confirm or roll back.
    for command in [
        confirm(5, 2, Some(2)),
        take_back(2, None),
        take_back(2, Some("anna")),
    ] {
        let refused = Err(Rejection::NotPending { version: 2 });
        assert_eq!(run(&mut state, command), refused);
    }
    assert_eq!(run(&mut state, apply(5, 5)), Ok(Outcome::PolicyAdded));
}

#[test]
fn rolled_back_policy_cannot_be_confirmed() {
    for by in [None, Some("berta")] {
        let mut state = waiting();
        let taken = run(&mut state, take_back(2, by));
        assert_eq!(taken, Ok(Outcome::PolicyTakenBack { way_back: 3 }));
        assert_eq!((state.newest_policy(), state.pending()), (3, None));
        assert_eq!(state.taken_back_by(2), Some(3));
        let record = &state.policies()[&3];
        assert_eq!(record.applied_by, by.unwrap_or("anna"));
        assert_eq!(
            record.comment.contains("not confirmed in time"),
            by.is_none()
        );
        assert!(record.comment.starts_with("the way back from 2 to 1"));
        let late = Rejection::TakenBack {
            version: 2,
            way_back: 3,
        };
        assert_eq!(run(&mut state, confirm(4, 2, Some(2))), Err(late.clone()));
        assert_eq!(run(&mut state, take_back(2, None)), Err(late));
        assert_eq!(run(&mut state, apply(4, 2)), Ok(Outcome::PolicyAdded));
    }
}

#[test]
fn nothing_else_is_applied_while_a_policy_is_pending() {
    let mut state = waiting();
    let refused = Err(Rejection::Unconfirmed { version: 2 });
    for command in [apply(4, 4), try_out(4, 4, (5, 2)), apply(3, 1)] {
        assert_eq!(run(&mut state, command), refused);
    }
    assert_eq!(state, waiting());
}

#[test]
fn rollback_policy_must_match_the_active_one_and_have_the_next_version() {
    let mut state = state();
    assert_eq!(
        run(&mut state, try_out(1, 1, (2, 1))),
        Err(Rejection::NoWayBack)
    );
    run(&mut state, apply(1, 1)).unwrap();
    for (way_back, refused) in [
        (
            (4, 1),
            Rejection::WayBackVersion {
                version: 2,
                found: 4,
            },
        ),
        (
            (2, 1),
            Rejection::WayBackVersion {
                version: 2,
                found: 2,
            },
        ),
        ((3, 2), Rejection::WayBackElsewhere { in_force: 1 }),
    ] {
        let refused = Err(refused);
        assert_eq!(run(&mut state, try_out(2, 2, way_back)), refused);
    }
    assert_eq!((state.highest_policy(), state.pending()), (1, None));
    let last = try_out(u64::MAX, 2, (0, 1));
    assert!(run(&mut state, last).is_err(), "there is no version after");
    run(&mut state, try_out(2, 2, (3, 1))).unwrap();
}

#[test]
fn policy_version_only_rises_and_only_for_this_cluster() {
    let mut state = state();
    assert_eq!(
        run(&mut state, policy(0, 7)),
        Err(Rejection::VersionNotRising {
            offered: 0,
            newest: 0
        })
    );
    assert_eq!(run(&mut state, policy(3, 7)), Ok(Outcome::PolicyAdded));
    for offered in [1, 3] {
        assert_eq!(
            run(&mut state, policy(offered, 7)),
            Err(Rejection::VersionNotRising { offered, newest: 3 })
        );
    }
    let foreign = Rejection::ForeignCluster {
        offered: Uuid::from_u128(8),
        own: Uuid::from_u128(7),
    };
    assert_eq!(run(&mut state, policy(4, 8)), Err(foreign));
    assert_eq!(run(&mut state, policy(4, 7)), Ok(Outcome::PolicyAdded));
    assert_eq!(state.newest_policy(), 4);
}
