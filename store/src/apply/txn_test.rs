//! Tests of nested Txns.
