//! The cloud controller manager's address pools and inventories: any text is parsed or rejected, and a pool survives printing.

#![no_main]

use fairlead_cloud::{Inventory, Pool};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(pool) = String::from_utf8_lossy(bytes).parse::<Pool>() {
        assert_eq!(pool.to_string().parse(), Ok(pool));
    }
    drop(Inventory::parse(bytes));
});
