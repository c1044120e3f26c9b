//! admissionregistration.k8s.io: who else judges or changes what is written.

pub(crate) mod binding;
mod expressions;
pub(crate) mod policy;
mod rules;
pub(crate) mod webhooks;

pub use expressions::{Expression, Returns, expressions};
