#![doc = "See quorra_fuzz::etcd_wal."]
#![no_main]
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quorra_fuzz::etcd_wal::run(bytes));
