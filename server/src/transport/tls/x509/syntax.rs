//! The grammar of a certificate (RFC 5280, 4.1 and 4.2).
//!
//! x509-parser ignores the class of many tags, and silently ends a list at an element that it cannot
//! read. A certificate could then mean one thing here and another to its CA. So whatever the
//! verifier uses must be well-formed DER. Extensions that it does not use are checked as far as Go
//! checks them.

use x509_parser::prelude::X509Certificate;

use super::der::{
    BIT_STRING, BOOLEAN, CONSTRUCTED, Der, GENERALIZED_TIME, INTEGER, NULL, OCTET_STRING, OID,
    PRIMITIVE, SEQUENCE, SET, UTC_TIME, require,
};

const RSA_PSS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10];
const AUTHORITY_INFORMATION_ACCESS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 1];
const URI: u8 = PRIMITIVE + 6;

/// Checks `der`, and that `parsed` has omitted nothing of it. The error names the malformed part.
pub(super) fn check(der: &[u8], parsed: &X509Certificate<'_>) -> Result<(), String> {
    let (_, mut fields) = split_serial(der).ok_or("version or serial number")?;
    let mut next = || fields.take(SEQUENCE);
    next().and_then(algorithm).ok_or("signature algorithm")?;
    let attributes = parsed.issuer().iter_attributes().count();
    next().and_then(|it| name(it, attributes)).ok_or("issuer")?;
    next().and_then(validity).ok_or("validity period")?;
    let attributes = parsed.subject().iter_attributes().count();
    next().and_then(|it| name(it, attributes)).ok_or("subject")?;
    next().and_then(public_key).ok_or("public key")?;
    let mut list = extension_list(fields).ok_or("list of extensions")?;
    for known in parsed.extensions() {
        list.take(SEQUENCE)
            .and_then(extension)
            .ok_or_else(|| format!("extension {}", known.oid))?;
    }
    Ok(list.end().ok_or("list of extensions")?)
}

/// The serial number of a certificate without a leading zero. The rest is not parsed.
pub(crate) fn serial(der: &[u8]) -> Option<&[u8]> {
    split_serial(der).map(|(serial, _)| match serial.0 {
        [0, digits @ ..] if !digits.is_empty() => digits,
        digits => digits,
    })
}

/// The serial number, and the signed fields after it.
fn split_serial(der: &[u8]) -> Option<(Der<'_>, Der<'_>)> {
    let mut fields = Der(der).last(SEQUENCE)?.take(SEQUENCE)?;
    fields.optional(CONSTRUCTED, explicit_number)?;
    Some((fields.take(INTEGER)?, fields))
}

fn explicit_number(content: Der<'_>) -> Option<()> {
    content.last(INTEGER)?.natural()
}

fn algorithm(mut fields: Der<'_>) -> Option<()> {
    let oid = fields.take(OID)?;
    oid.oid()?;
    if !fields.0.is_empty() {
        match fields.any()? {
            (NULL, content) => content.end()?,
            (OID, curve) => curve.oid()?,
            (SEQUENCE, parameters) if oid.0 == RSA_PSS => pss_parameters(parameters)?,
            (tag, _) => require(tag == SEQUENCE)?,
        }
    }
    fields.end()
}

/// RFC 4055, 3.1.
fn pss_parameters(mut fields: Der<'_>) -> Option<()> {
    fn hash(element: Der<'_>) -> Option<()> {
        let mut fields = element.last(SEQUENCE)?;
        fields.take(OID)?.oid()?;
        fields.optional(NULL, Der::end)?;
        fields.end()
    }
    fields.optional(CONSTRUCTED, hash)?;
    fields.optional(CONSTRUCTED + 1, |mask| {
        let mut mask = mask.last(SEQUENCE)?;
        mask.take(OID)?.oid()?;
        hash(mask)
    })?;
    fields.optional(CONSTRUCTED + 2, explicit_number)?;
    fields.optional(CONSTRUCTED + 3, explicit_number)?;
    fields.end()
}

/// A subject or issuer that must have exactly `attributes` attributes.
fn name(sets: Der<'_>, attributes: usize) -> Option<()> {
    let mut found = 0;
    sets.each(SET, |set| {
        set.each(SEQUENCE, |mut attribute| {
            found += 1;
            attribute.take(OID)?.oid()?;
            let is_universal_and_primitive = attribute.any()?.0 < 0x20;
            require(is_universal_and_primitive)?;
            attribute.end()
        })
    })?;
    require(found == attributes)
}

fn validity(mut times: Der<'_>) -> Option<()> {
    for _ in 0..2 {
        let (tag, time) = times.any()?;
        let digits = time.0.strip_suffix(b"Z")?;
        require(matches!((tag, digits.len()), (UTC_TIME, 10 | 12) | (GENERALIZED_TIME, 14)))?;
        require(digits.iter().all(u8::is_ascii_digit))?;
    }
    times.end()
}

fn public_key(mut fields: Der<'_>) -> Option<()> {
    algorithm(fields.take(SEQUENCE)?)?;
    let unused_bits = *fields.last(BIT_STRING)?.0.first()?;
    require(unused_bits == 0)
}

/// Skips the unique IDs of the issuer and the subject, and returns the extensions.
fn extension_list(mut fields: Der<'_>) -> Option<Der<'_>> {
    fields.optional(PRIMITIVE + 1, Der::opaque)?;
    fields.optional(PRIMITIVE + 2, Der::opaque)?;
    if fields.0.is_empty() { Some(fields) } else { fields.last(CONSTRUCTED + 3)?.last(SEQUENCE) }
}

fn extension(mut fields: Der<'_>) -> Option<()> {
    let oid = fields.take(OID)?;
    oid.oid()?;
    fields.optional(BOOLEAN, Der::boolean)?;
    let mut value = fields.last(OCTET_STRING)?;
    if oid.0 == AUTHORITY_INFORMATION_ACCESS {
        return value.take(SEQUENCE)?.each(SEQUENCE, access_description);
    }
    // The standard extensions are 2.5.29.N.
    let [0x55, 0x1d, number] = oid.0 else { return Some(()) };
    match number {
        14 => value.take(OCTET_STRING)?.opaque(), // Subject key identifier
        15 => value.take(BIT_STRING)?.bits(),     // Key usage
        17 => general_names(value.take(SEQUENCE)?),
        19 => basic_constraints(value.take(SEQUENCE)?),
        30 => name_constraints(value.last(SEQUENCE)?),
        31 => value.take(SEQUENCE)?.each(SEQUENCE, distribution_point),
        32 => value.take(SEQUENCE)?.each(SEQUENCE, |mut policy| policy.take(OID)?.long_oid()),
        33 => value.take(SEQUENCE)?.each(SEQUENCE, policy_mapping),
        35 => value.take(SEQUENCE)?.optional(PRIMITIVE, Der::opaque), // Authority key identifier
        36 => policy_constraints(value.take(SEQUENCE)?),
        37 => value.take(SEQUENCE)?.each(OID, Der::oid), // Extended key usage
        54 => value.take(INTEGER)?.natural(),            // Inhibit anyPolicy
        _ => Some(()),
    }
}

fn general_names(mut names: Der<'_>) -> Option<()> {
    while !names.0.is_empty() {
        general_name(&mut names)?;
    }
    Some(())
}

/// Email addresses, DNS names, URIs and IP addresses must be primitive.
fn general_name(names: &mut Der<'_>) -> Option<()> {
    let (tag, _) = names.any()?;
    let (form, number) = (tag & 0xe0, tag & 0x1f);
    require(form == PRIMITIVE || form == CONSTRUCTED && !matches!(number, 1 | 2 | 6 | 7))
}

fn basic_constraints(mut fields: Der<'_>) -> Option<()> {
    fields.optional(BOOLEAN, Der::boolean)?;
    fields.optional(INTEGER, Der::natural)?;
    fields.end()
}

fn name_constraints(mut lists: Der<'_>) -> Option<()> {
    for tag in [CONSTRUCTED, CONSTRUCTED + 1] {
        lists
            .optional(tag, |list| list.each(SEQUENCE, |mut subtree| general_name(&mut subtree)))?;
    }
    lists.end()
}

fn distribution_point(mut fields: Der<'_>) -> Option<()> {
    fields.optional(CONSTRUCTED, |mut point| {
        let mut names = point.take(CONSTRUCTED)?;
        while names.0.first() == Some(&URI) {
            names.take(URI)?;
        }
        Some(())
    })
}

fn access_description(mut fields: Der<'_>) -> Option<()> {
    fields.take(OID)?.oid()?;
    fields.optional(URI, Der::opaque)
}

fn policy_mapping(mut policies: Der<'_>) -> Option<()> {
    policies.take(OID)?.long_oid()?;
    policies.last(OID)?.long_oid()
}

fn policy_constraints(mut fields: Der<'_>) -> Option<()> {
    fields.optional(PRIMITIVE, Der::natural)?;
    fields.optional(PRIMITIVE + 1, Der::natural)?;
    fields.end()
}
