//! What decides about the objects of each built-in kind: defaults, what clients may set, validation, immutability, cells.
//!
//! One file or folder a kind, grouped as the API groups them; each implements [`Strategy`], and [`strategy()`] finds it. All of
//! it is pure: objects in, complaints out; time and the asking user are arguments.
//! Does not: read other objects (that is admission), allocate addresses, store or serve anything.
//! Source: k8s.io/kubernetes `pkg/apis/*/{v*/defaults.go,validation}`, `pkg/registry/*/*/strategy.go`,
//! `pkg/printers/internalversion/printers.go`.

mod admissionregistration;
mod apiextensions;
mod apiregistration;
mod apps;
mod autoscaling;
mod batch;
mod certificates;
pub mod check;
mod convert;
mod coordination;
mod core;
mod diff;
mod discovery;
mod edit;
mod errors;
mod flowcontrol;
mod generic;
mod judged;
mod networking;
mod node;
mod overlay;
mod policy;
mod previews;
mod rbac;
mod registry;
mod resource;
mod rule_table;
mod scheduling;
mod storage;
mod storagemigration;
mod strategy;

pub use admissionregistration::{Expression, Returns, expressions};
pub use apiextensions::definition_schemas;
pub use convert::convert;
pub use core::{pod_class, pod_needs, service_addresses};
pub use errors::Errors;
pub use judged::{Judge, Judged};
pub use registry::strategy;
pub use resource::device_selectors;
pub use strategy::{Cell, Context, Finalizers, Generation, Grace, Part, Propagation, Strategy, Writes};
