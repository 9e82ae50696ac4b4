#![doc = "See quorra_fuzz::backup."]
#![no_main]
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quorra_fuzz::backup::run(bytes));
