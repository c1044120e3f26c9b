//! The conditions of a [`Txn`](crate::Txn), such as `compare::mod_revision("a").equals(7)`.
//!
//! An absent key has 0 as its version, revisions and lease. Every comparison of its value fails.

use bytes::Bytes;

use super::pb;
use super::pb::compare::{CompareResult, CompareTarget, TargetUnion};

/// A field of a key, to be compared with a `T`.
#[derive(Clone, Debug)]
#[must_use]
pub struct Field<T> {
    key: Bytes,
    target: CompareTarget,
    operand: fn(T) -> TargetUnion,
}

/// How often the key has been put since its creation.
pub fn version(key: impl Into<Bytes>) -> Field<i64> {
    Field { key: key.into(), target: CompareTarget::Version, operand: TargetUnion::Version }
}

/// The revision that created the key.
pub fn create_revision(key: impl Into<Bytes>) -> Field<i64> {
    Field { key: key.into(), target: CompareTarget::Create, operand: TargetUnion::CreateRevision }
}

/// The revision of the key's last put.
pub fn mod_revision(key: impl Into<Bytes>) -> Field<i64> {
    Field { key: key.into(), target: CompareTarget::Mod, operand: TargetUnion::ModRevision }
}

/// The ID of the key's lease.
pub fn lease(key: impl Into<Bytes>) -> Field<i64> {
    Field { key: key.into(), target: CompareTarget::Lease, operand: TargetUnion::Lease }
}

/// The key's value, in the order of bytes.
pub fn value(key: impl Into<Bytes>) -> Field<Bytes> {
    Field { key: key.into(), target: CompareTarget::Value, operand: TargetUnion::Value }
}

/// Holds if the key does not exist.
pub fn absent(key: impl Into<Bytes>) -> pb::Compare {
    create_revision(key).equals(0)
}

/// Holds if the key exists.
pub fn exists(key: impl Into<Bytes>) -> pb::Compare {
    create_revision(key).greater_than(0)
}

impl<T> Field<T> {
    /// Holds if the field is `operand`.
    pub fn equals(self, operand: impl Into<T>) -> pb::Compare {
        self.compare(CompareResult::Equal, operand.into())
    }

    /// Holds if the field is not `operand`.
    pub fn differs_from(self, operand: impl Into<T>) -> pb::Compare {
        self.compare(CompareResult::NotEqual, operand.into())
    }

    /// Holds if the field is greater than `operand`.
    pub fn greater_than(self, operand: impl Into<T>) -> pb::Compare {
        self.compare(CompareResult::Greater, operand.into())
    }

    /// Holds if the field is less than `operand`.
    pub fn less_than(self, operand: impl Into<T>) -> pb::Compare {
        self.compare(CompareResult::Less, operand.into())
    }

    fn compare(self, result: CompareResult, operand: T) -> pb::Compare {
        pb::Compare {
            result: result as i32,
            target: self.target as i32,
            key: self.key,
            target_union: Some((self.operand)(operand)),
            range_end: Bytes::new(),
        }
    }
}
