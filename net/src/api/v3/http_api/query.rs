//! The parameters of a URL. As in the path, a `+` is literal, and does not stand for a space.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use bytes::Bytes;
use quorra_core::time::Duration;

use super::error::{Error, shown};
use crate::go::http::decoded;
use crate::http::Request;

/// Decoded parameters, each of which is known and given once.
pub(super) struct Query<'a>(Vec<(&'static str, Cow<'a, [u8]>)>);

fn pairs(request: &Request) -> impl Iterator<Item = (&[u8], &[u8])> {
    let parts = request.query.as_deref().unwrap_or_default().split(|byte| *byte == b'&');
    parts.filter(|part| !part.is_empty()).map(|part| match memchr::memchr(b'=', part) {
        Some(at) => (&part[..at], &part[at + 1..]),
        None => (part, &[][..]),
    })
}

pub(super) fn has(request: &Request, name: &str) -> bool {
    request.query.is_some() && pairs(request).any(|(given, _)| given == name.as_bytes())
}

/// Digits only, without a sign.
pub(super) fn decimal(text: &[u8]) -> Option<i64> {
    str::from_utf8(text).ok().filter(|_| text.iter().all(u8::is_ascii_digit))?.parse().ok()
}

impl<'a> Query<'a> {
    pub(super) fn parse(request: &'a Request, known: &[&'static str]) -> Result<Self, Error> {
        let mut query = Self(Vec::new());
        for (name, value) in pairs(request) {
            let Some(name) = known.iter().find(|it| it.as_bytes() == name) else {
                let known = if known.is_empty() { "none".into() } else { known.join(", ") };
                return Err(Error::UnknownParameter { name: shown(name), known });
            };
            if query.get(name).is_some() {
                return Err(Error::RepeatedParameter(name));
            }
            query.0.push((name, decoded(value).ok_or(Error::Escape)?));
        }
        Ok(query)
    }

    fn get(&self, name: &str) -> Option<&[u8]> {
        self.0.iter().find(|(given, _)| *given == name).map(|(_, value)| &**value)
    }

    pub(super) fn bytes(&self, name: &str) -> Option<Bytes> {
        self.get(name).map(Bytes::copy_from_slice)
    }

    /// Converts a parameter if it is given. `expected` describes what `convert` accepts.
    pub(super) fn value<T>(
        &self,
        name: &'static str,
        expected: &'static str,
        convert: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let Some(given) = self.get(name) else { return Ok(None) };
        match str::from_utf8(given).ok().and_then(convert) {
            None => Err(Error::Value { name, given: shown(given), expected }),
            value => Ok(value),
        }
    }

    pub(super) fn flag(&self, name: &'static str) -> Result<bool, Error> {
        let flag = self.value(name, "true, false, or without a value", |text| match text {
            "" | "true" | "True" | "1" => Some(true),
            "false" | "False" | "0" => Some(false),
            _ => None,
        });
        Ok(flag?.unwrap_or(false))
    }

    /// Zero if it is not given. As in the v3 API, zero selects the default.
    pub(super) fn number(&self, name: &'static str) -> Result<i64, Error> {
        Ok(self.value(name, "a whole number, such as 7", |it| decimal(it.as_bytes()))?.unwrap_or(0))
    }

    /// A number without a unit is in seconds.
    pub(super) fn duration(
        &self,
        name: &'static str,
        expected: &'static str,
        allowed: RangeInclusive<Duration>,
    ) -> Result<Option<Duration>, Error> {
        self.value(name, expected, |text| {
            let seconds = decimal(text.as_bytes()).map(|it| Duration::from_secs(it.unsigned_abs()));
            seconds.or_else(|| crate::duration::parse(text)).filter(|it| allowed.contains(it))
        })
    }
}
