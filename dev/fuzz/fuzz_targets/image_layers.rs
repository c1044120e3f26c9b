//! Layers with links, whiteouts and replaced entries. Unpacking them changes nothing outside their directories.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    _ = fairlead_image::fuzzing::unpack_layers(bytes);
});
