//! Changes of the members, and the checks between them.

crate::flags::scenarios! {}
