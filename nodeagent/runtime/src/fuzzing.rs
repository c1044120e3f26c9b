//! Entry points for the fuzz targets. Each panics if a parser does, or if its result breaks a guarantee.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use fairlead_cri::v1;

use crate::spec::{security, user};

/// Parses a mount table.
pub fn mountinfo(bytes: &[u8]) {
    assert!(crate::mount::parse_table(bytes).len() <= bytes.split(|byte| *byte == b'\n').count());
}

/// Resolves an image's user. The input is that user, `/etc/passwd` and `/etc/group`, separated by null bytes.
pub fn passwd(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let mut parts = text.splitn(3, '\0');
    let [name, passwd, group] = std::array::from_fn(|_| parts.next().unwrap_or_default());
    if let Ok(user) = user::resolve(&v1::LinuxContainerSecurityContext::default(), name, passwd, group) {
        assert_eq!(user.groups.first(), Some(&user.gid));
        assert!(user.groups.iter().chain([&user.uid]).all(|id| i32::try_from(*id).is_ok()));
    }
}

/// Turns a sysctl's name into a path, which must stay inside `/proc/sys` and a namespace of the pod.
pub fn sysctl(bytes: &[u8]) {
    let requested = BTreeMap::from([(String::from_utf8_lossy(bytes).into_owned(), String::new())]);
    assert!(security::sysctls(&requested, false, false).is_err());
    for path in security::sysctls(&requested, true, true).unwrap_or_default().keys() {
        assert!(Path::new(path).components().all(|part| matches!(part, Component::Normal(_))), "{path}");
        assert!(["net/", "kernel/", "fs/mqueue/"].iter().any(|prefix| path.starts_with(prefix)), "{path}");
    }
}
