//! Checks a state machine exhaustively with `stateright`, with or without a planted bug.

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker as _, HasDiscoveries, Model, Property};

use crate::base::planted::{self, Bug};

/// A state of a model. Its transitions call the product's rules.
pub(crate) trait Machine: Clone + Debug + Hash + PartialEq + Send + Sync + 'static {
    type Action: Clone + Debug + PartialEq + Send + Sync + 'static;

    /// What holds in every state.
    const ALWAYS: &[&'static str];
    /// What holds in some state. These show that the model does more than stand still.
    const SOMETIMES: &[&'static str];

    fn actions(&self) -> Vec<Self::Action>;
    /// `None` if the action is not possible here.
    fn after(self, action: Self::Action) -> Option<Self>;
    /// The entry of `ALWAYS` that this state violates.
    fn violated(&self) -> Option<&'static str>;
    fn shows(&self, sometimes: &str) -> bool;
}

struct Planted<M> {
    start: M,
    bug: Option<Bug>,
}

fn always<M: Machine, const N: usize>() -> Option<Property<Planted<M>>> {
    Some(Property::always(M::ALWAYS.get(N)?, |_, state: &M| state.violated() != Some(M::ALWAYS[N])))
}

fn sometimes<M: Machine, const N: usize>() -> Option<Property<Planted<M>>> {
    Some(Property::sometimes(M::SOMETIMES.get(N)?, |_, state: &M| state.shows(M::SOMETIMES[N])))
}

impl<M: Machine> Model for Planted<M> {
    type State = M;
    type Action = M::Action;

    fn init_states(&self) -> Vec<M> {
        vec![self.start.clone()]
    }

    fn actions(&self, state: &M, actions: &mut Vec<M::Action>) {
        // The checker has its own thread.
        planted::on_this_thread(self.bug);
        actions.extend(state.actions());
    }

    fn next_state(&self, state: &M, action: M::Action) -> Option<M> {
        planted::on_this_thread(self.bug);
        state.clone().after(action)
    }

    /// A property is a plain function, so each position has its own instance.
    fn properties(&self) -> Vec<Property<Self>> {
        assert!(M::ALWAYS.len() <= 3 && M::SOMETIMES.len() <= 3);
        let (safety, reach) = (
            [always::<M, 0>(), always::<M, 1>(), always::<M, 2>()],
            [sometimes::<M, 0>(), sometimes::<M, 1>(), sometimes::<M, 2>()],
        );
        safety.into_iter().chain(reach).flatten().collect()
    }
}

/// The properties that a state was found for, each with the actions that lead there.
fn search<M: Machine>(start: M, bug: Option<Bug>) -> Vec<(&'static str, Vec<M::Action>)> {
    let checker = Planted { start, bug }.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("model with bug {bug:?}: {} states", checker.unique_state_count());
    let found = checker.discoveries().into_iter().map(|(name, path)| (name, path.into_actions())).collect();
    planted::on_this_thread(None);
    found
}

/// No reachable state violates a property.
#[track_caller]
pub(crate) fn assert_safe<M: Machine>(start: M, bug: Option<Bug>) -> Vec<&'static str> {
    let found = search(start, bug);
    let violations: Vec<_> = found.iter().filter(|(name, _)| M::ALWAYS.contains(name)).collect();
    assert!(violations.is_empty(), "with bug {bug:?}: {violations:?}");
    found.into_iter().map(|(name, _)| name).collect()
}

/// As [`assert_safe`], and each of `SOMETIMES` is reached.
#[track_caller]
pub(crate) fn assert_holds<M: Machine>(start: M) {
    let shown = assert_safe(start, None);
    assert!(M::SOMETIMES.iter().all(|name| shown.contains(name)), "only {shown:?} were reached");
}

/// With `bug`, some state violates `property`.
#[track_caller]
pub(crate) fn assert_finds<M: Machine>(start: M, bug: Bug, property: &str) {
    let found = search(start, Some(bug));
    assert!(found.iter().any(|(name, _)| *name == property), "{bug:?} does not violate {property:?}: {found:?}");
}
