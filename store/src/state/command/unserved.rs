//! Why a request got no result.

/// Why a request could not be served by the cluster now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unserved {
    /// No answer in etcd's budget (5 s + 2 × election timeout). A write may still happen.
    #[error("request timed out")]
    Timeout,
    /// No leader was known in all that time, so that nothing was proposed.
    #[error("context deadline exceeded")]
    DeadlineExceeded,
    /// No answer in time, and the leader changed meanwhile.
    #[error("request timed out, possibly due to previous leader failure")]
    TimeoutLeaderFailed,
    /// As above, and this member has lost the others.
    #[error("request timed out, possibly due to connection lost")]
    TimeoutConnectionLost,
    /// No leader was there to ask in all that time. Nothing was done.
    #[error("no leader")]
    NoLeader,
    /// The leader changed while a read waited.
    #[error("leader changed")]
    LeaderChanged,
    /// More is in flight than `proposals_inflight_bytes_max`, or apply is too far behind. Nothing was proposed.
    #[error("too many requests")]
    TooManyRequests,
    /// Larger than `request_bytes_max`. Nothing was proposed.
    #[error("request is too large")]
    TooLarge,
    /// This member is stopping. A write may still happen.
    #[error("server stopped")]
    Stopped,
    /// A leadership transfer to somebody who is no voter.
    #[error("bad leader transferee")]
    BadTransferee,
    /// Only the leader can do it, and it is another member.
    #[error("not leader")]
    NotLeader,
    /// A leadership transfer did not end in time.
    #[error("request timed out, leader transfer took too long")]
    TransferTimeout,
}
