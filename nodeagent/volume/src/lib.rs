//! Pod volumes.
