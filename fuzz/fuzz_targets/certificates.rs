#![doc = "See quorra_fuzz::certificates."]
#![no_main]
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quorra_fuzz::certificates::run(bytes));
