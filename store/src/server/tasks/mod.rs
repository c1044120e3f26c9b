//! A member's background tasks that need its whole [`Context`](crate::rpc::Context).

pub(crate) mod announce;
pub(crate) mod backup;
pub(crate) mod corruption;
pub(crate) mod settle;
