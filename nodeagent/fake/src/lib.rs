//! A runtime that runs no process.
