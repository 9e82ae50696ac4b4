#![doc = "See quorra_fuzz::http_api."]
#![no_main]
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quorra_fuzz::http_api::run(bytes));
