//! A change of the auth state that needs no login, for a member that has just been restored.

use fairlead_proto::served::authpb;

use super::state::ROOT;
use super::{Settings, State, passwords};
use crate::storage::engine::{Batch, Snapshot};

/// The records that give root `password`. No request can do that for a user that was added without one.
pub(crate) fn with_root_password(state: &dyn Snapshot, password: &str, settings: &Settings) -> Result<Batch, String> {
    let (mut state, mut batch) = (State::load(state)?, Batch::default());
    if let Ok(root) = state.user(ROOT.as_bytes()) {
        let password = passwords::hash(password, settings.effective_cost(), rand::random()).into();
        let root = authpb::User { password, options: Some(authpb::UserAddOptions::default()), ..root.record.clone() };
        state.put_user(root, &mut batch);
        state.next_revision(&mut batch);
    }
    Ok(batch)
}
