//! Tests of whole clusters and of `fairlead chaos`, linked as one binary. The store's process tests are in `process`.

mod bench;
mod chaos;
mod chaos_controller;
mod dashboard;
mod demo;
mod dev;
mod differential;
mod envtest;
mod kubectl;
mod proof;
mod swap;
mod upstream;
