//! `~/.aws/credentials` and `~/.aws/config`. No bytes cause a panic, a value is one line, and a line that is commented
//! out gives none.

#![no_main]

use fairlead_destination::parse_profile;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let lines: Vec<&[u8]> = bytes.split(|byte| b"\r\n".contains(byte)).collect();
    let comments = [b"[default]\n#".as_slice(), &lines.join(b"\n#".as_slice())].concat();
    for is_config in [false, true] {
        let values = parse_profile(bytes, "default", is_config);
        assert!(values.values().all(|value| !value.is_empty() && !value.contains(['\r', '\n'])));
        assert!(parse_profile(&comments, "default", is_config).is_empty());
    }
});
