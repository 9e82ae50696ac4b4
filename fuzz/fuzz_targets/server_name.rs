#![doc = "See quorra_fuzz::server_name."]
#![no_main]
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quorra_fuzz::server_name::run(bytes));
