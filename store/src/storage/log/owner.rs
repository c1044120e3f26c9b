//! The name of the file that says whose log a directory holds. `data_dir` writes and reads it.

pub(crate) const OWNER: &str = "OWNER";

pub(crate) fn is_owner_file(name: &str) -> bool {
    name.trim_suffix(".part") == OWNER
}
