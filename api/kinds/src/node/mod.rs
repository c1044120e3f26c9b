//! node.k8s.io: what runs pods.

pub(crate) mod runtime_class;
