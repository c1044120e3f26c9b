//! The controllers' metrics, under upstream's names and labels.

pub use fairlead_component::Metrics;
