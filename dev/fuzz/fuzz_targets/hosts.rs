//! A name, a zero byte and `/etc/hosts`. No bytes cause a panic, and a line that is commented out gives no address.

#![no_main]

use fairlead_http::resolve::find_in_hosts;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let Some(split) = bytes.iter().position(|&byte| byte == 0) else { return };
    let (name, hosts) = (String::from_utf8_lossy(&bytes[..split]), &bytes[split + 1..]);
    let lines: Vec<&[u8]> = hosts.split(|&byte| byte == b'\n').collect();
    assert!(find_in_hosts(hosts, &name).len() <= lines.len());
    let comments = [b"#".as_slice(), &lines.join(b"\n#".as_slice())].concat();
    assert!(find_in_hosts(&comments, &name).is_empty());
});
