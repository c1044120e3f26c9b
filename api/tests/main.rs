//! Comparisons with upstream's recorded output, linked as one binary.

mod kinds;
mod openapi;
mod patches;
mod yaml;
