//! Discovery, `member replace` and `doctor`.

crate::flags::scenarios! {}
