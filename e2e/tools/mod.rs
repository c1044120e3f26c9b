//! The store's commands and names in `fairlead`, its reference texts, and the alert rules.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

mod dispatch;
mod monitoring;
mod reference;
mod server_settings;
