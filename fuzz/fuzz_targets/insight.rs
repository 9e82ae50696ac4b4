#![doc = "See quorra_fuzz::insight."]
#![no_main]
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quorra_fuzz::insight::run(bytes));
