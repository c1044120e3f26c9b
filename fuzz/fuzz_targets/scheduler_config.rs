//! A `KubeSchedulerConfiguration` file: rejected with a reason, or accepted, but never a panic.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    drop(fairlead_scheduler::config::Config::from_yaml(data));
});
