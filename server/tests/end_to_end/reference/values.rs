//! The values of limits as the reference prints them.

use std::fs;

use super::in_repository;

/// A size in the largest binary unit that gives a multiple of one half.
pub(super) fn size(bytes: impl TryInto<u64>) -> String {
    let bytes = bytes.try_into().ok().expect("a size is not negative");
    let units = [(1_u64 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match units.into_iter().find(|(unit, _)| bytes >= *unit && bytes.is_multiple_of(unit / 2)) {
        Some((unit, name)) => format!("{} {name}", bytes as f64 / unit as f64),
        None => format!("{} bytes", count(bytes)),
    }
}

/// A number with thousands separators.
pub(super) fn count(number: impl TryInto<u64>) -> String {
    let mut number = number.try_into().ok().expect("a count is not negative");
    let mut groups = String::new();
    while number >= 1_000 {
        groups.insert_str(0, &format!(",{:03}", number % 1_000));
        number /= 1_000;
    }
    format!("{number}{groups}")
}

/// The value of a private integer constant, which is written as `N`, `N << M` or `CONSTANT / N`.
pub(super) fn integer(file: &str, name: &str) -> u64 {
    let expression = expression(file, name);
    let number = |text: &str| text.replace('_', "").parse::<u64>().expect(name);
    if let Some((constant, divisor)) = expression.split_once(" / ") {
        return integer(file, constant) / number(divisor);
    }
    let (base, shift) = expression.split_once(" << ").unwrap_or((&expression, "0"));
    number(base) << number(shift)
}

/// The value of a private `Duration` constant, with its unit.
pub(super) fn duration(file: &str, name: &str) -> String {
    let expression = expression(file, name);
    match expression.trim_end_matches(')').split_once('(') {
        Some(("Duration::from_secs", seconds)) => format!("{seconds} s"),
        Some(("Duration::from_millis", milliseconds)) => format!("{milliseconds} ms"),
        _ => panic!("{name} in {file} is not a literal duration: {expression}"),
    }
}

/// A constant's definition. Reading the source lets a limit stay private to the module that
/// enforces it.
fn expression(file: &str, name: &str) -> String {
    let source = fs::read_to_string(in_repository(file)).expect(file);
    let definition = source.split_once(&format!("const {name}: "));
    let expression = definition.and_then(|(_, rest)| rest.split_once(';')?.0.split_once('='));
    let expression = expression.unwrap_or_else(|| panic!("{file} has no constant {name}")).1.trim();
    let outside_tests = expression.strip_prefix("if cfg!(test)").and_then(|it| it.rsplit_once('{'));
    outside_tests.map_or(expression, |(_, it)| it.trim_matches([' ', '}'])).to_string()
}
