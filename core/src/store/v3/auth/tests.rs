use alloc::format;
use alloc::string::ToString;

use super::*;
use crate::codec::Reader;
use crate::store::v3::Interval;
use bytes::Bytes;

fn hash(text: &str) -> Option<PasswordHash> {
    Some(PasswordHash(text.into()))
}

fn add_user(name: &str) -> Change {
    Change::AddUser { name: name.into(), hash: hash("h") }
}

fn grant(role: &str, access: Access, key: &'static str, end: &'static str) -> Change {
    let permission = Permission::new(access, Bytes::from(key), Bytes::from(end));
    Change::Grant { role: role.into(), permission: permission.expect("it is an interval") }
}

fn give(user: &str, role: &str) -> Change {
    Change::GrantRole { user: user.into(), role: role.into() }
}

fn after(changes: impl IntoIterator<Item = Change>) -> Auth {
    let mut auth = Auth::default();
    for change in changes {
        auth.apply(&change).unwrap_or_else(|refusal| panic!("{change:?}: {refusal:?}"));
        auth.check();
    }
    auth
}

/// Enables authentication with the users `root` and `u`. The latter has the role `r` with the given grants.
pub(in crate::store) fn enabled_with(grants: impl IntoIterator<Item = Change>) -> Auth {
    let front =
        [add_user("root"), give("root", "root"), add_user("u"), Change::AddRole("r".into())];
    after(front.into_iter().chain(grants).chain([give("u", "r"), Change::Enable]))
}

fn user(auth: &Auth) -> Caller {
    Caller::User { name: "u".into(), revision: auth.revision() }
}

#[test]
fn changes_are_refused_in_etcds_order_and_counted() {
    let mut auth = Auth::default();
    let role = |name: &str| Change::AddRole(name.into());
    let revoke =
        |user: &str, role: &str| Change::RevokeRole { user: user.into(), role: role.into() };
    let revoke_key = |role: &str, key: &'static str| Change::Revoke {
        role: role.into(),
        key: key.into(),
        end: Bytes::new(),
    };
    let rows = [
        (Change::Enable, Err(Refusal::NoRootUser), 1),
        (add_user(""), Err(Refusal::Nameless), 1),
        (add_user("root"), Ok(()), 2),
        (add_user("root"), Err(Refusal::UserExists), 2),
        (Change::Enable, Err(Refusal::NoRootRole), 2),
        (give("root", "root"), Ok(()), 3),
        (give("root", "root"), Ok(()), 3),
        (give("root", "x"), Err(Refusal::NoSuchRole), 3),
        (give("x", "x"), Err(Refusal::NoSuchUser), 3),
        (role(""), Err(Refusal::NamelessRole), 3),
        (role("r"), Ok(()), 4),
        (role("r"), Err(Refusal::RoleExists), 4),
        (grant("r", Access::Read, "b", ""), Ok(()), 5),
        (grant("x", Access::Read, "b", ""), Err(Refusal::NoSuchRole), 5),
        (grant("r", Access::ReadWrite, "a", "c"), Ok(()), 6),
        (grant("r", Access::Write, "b", ""), Ok(()), 7),
        (revoke_key("r", "a"), Err(Refusal::PermissionNotGranted), 7),
        (revoke_key("r", "b"), Ok(()), 8),
        (Change::Enable, Ok(()), 8),
        (Change::DeleteUser("root".into()), Err(Refusal::InvalidManagement), 8),
        (Change::DeleteRole("root".into()), Err(Refusal::InvalidManagement), 8),
        (revoke("root", "root"), Err(Refusal::InvalidManagement), 8),
        (revoke("root", "r"), Err(Refusal::RoleNotGranted), 8),
        (give("root", "r"), Ok(()), 9),
        (Change::DeleteRole("r".into()), Ok(()), 10),
        (revoke("root", "r"), Err(Refusal::RoleNotGranted), 10),
        (Change::Disable, Ok(()), 11),
        (Change::Disable, Ok(()), 11),
        (Change::DeleteUser("root".into()), Ok(()), 12),
    ];
    for (change, expected, revision) in rows {
        assert_eq!(auth.apply(&change), expected, "{change:?}");
        assert_eq!(auth.revision(), revision, "{change:?}");
        auth.check();
    }
    assert_eq!(auth.bytes, 0, "nothing is left");
}

/// Changing the password of a certificate-only user does not give that user a password.
#[test]
fn a_user_without_a_password_stays_without() {
    let no_password = Change::AddUser { name: "cert".into(), hash: None };
    let change = Change::ChangePassword { name: "cert".into(), hash: hash("x") };
    let auth = after([no_password, change]);
    assert_eq!(auth.user("cert").expect("he was added").hash, None);
    assert_eq!(auth.revision(), 3);
}

#[test]
fn intervals_add_up_over_roles_and_a_gap_is_refused() {
    let auth = enabled_with([
        grant("r", Access::Read, "a", "c"),
        grant("r", Access::Read, "g", "h"),
        grant("r", Access::ReadWrite, "x", "\0"),
        grant("r", Access::Write, "k", ""),
        Change::AddRole("s".into()),
        grant("s", Access::Read, "c", "e"),
        give("u", "s"),
    ]);
    let rows = [
        ("a", "e", true),
        ("b", "d", true),
        ("a", "f", false),
        ("d", "", true),
        ("e", "", false),
        ("d", "h", false),
        ("g", "h", true),
        ("x", "\0", true),
        ("y", "z", true),
        ("w", "\0", false),
        ("\0", "\0", false),
        ("zz", "a", false),
        ("d", "a", true),
        ("k", "", false),
    ];
    for (start, end, permitted) in rows {
        let interval = match end {
            "" => Interval::Key(start.into()),
            "\0" => Interval::From(start.into()),
            _ => Interval::Between(start.into(), end.into()),
        };
        let judged = auth.check_keys(&user(&auth), &interval, Access::Read);
        assert_eq!(judged.is_ok(), permitted, "{start:?} to {end:?}");
    }
    let key = |key: &'static str| Interval::Key(key.into());
    let writes = |key| auth.check_keys(&user(&auth), &key, Access::Write).is_ok();
    assert!(writes(key("k")) && writes(key("xx")) && !writes(key("a")) && !writes(key("k\0")));
}

#[test]
fn a_change_of_any_of_many_roles_takes_effect_at_once() {
    let mut auth = enabled_with([]);
    let key = |number: usize| Bytes::from(format!("{number:03}"));
    for number in 0..200 {
        let role = number.to_string();
        let permission = Permission::new(Access::Read, key(number), key(number + 1));
        let permission = permission.expect("it is an interval");
        let granted = Change::Grant { role: role.clone(), permission };
        for change in [Change::AddRole(role.clone()), granted, give("u", &role)] {
            auth.apply(&change).expect("it is valid");
        }
    }
    let reads = |auth: &Auth, start, end| {
        let interval = Interval::Between(key(start), key(end));
        auth.check_keys(&user(auth), &interval, Access::Read).is_ok()
    };
    assert!(reads(&auth, 0, 200) && !reads(&auth, 0, 201));
    let changes = [
        (150, Change::Revoke { role: "150".into(), key: key(150), end: key(151) }),
        (100, Change::RevokeRole { user: "u".into(), role: "100".into() }),
        (50, Change::DeleteRole("50".into())),
    ];
    for (gap, change) in changes {
        auth.apply(&change).expect("it is valid");
        assert!(reads(&auth, 0, gap) && !reads(&auth, 0, gap + 1), "{change:?}");
    }
}

#[test]
fn the_first_refusal_counts() {
    let auth = enabled_with([grant("r", Access::Read, "a", "")]);
    let caller = |name: &str, revision| Caller::User { name: name.to_string().into(), revision };
    let (now, interval) = (auth.revision(), Interval::Key("a".into()));
    let rows = [
        (Caller::Member, Ok(()), Ok(())),
        (Caller::Nobody, Err(Refusal::Nameless), Err(Refusal::Nameless)),
        (caller("u", now), Ok(()), Err(Refusal::NotPermitted)),
        (caller("u", now - 1), Err(Refusal::OldRevision), Err(Refusal::NotPermitted)),
        (caller("gone", now), Err(Refusal::NotPermitted), Err(Refusal::NoSuchUser)),
        (caller("root", now), Ok(()), Ok(())),
        (caller("root", now - 1), Err(Refusal::OldRevision), Ok(())),
    ];
    for (caller, reads, administers) in rows {
        assert_eq!(auth.check_keys(&caller, &interval, Access::Read), reads, "{caller:?}");
        assert_eq!(auth.check_root(&caller), administers, "{caller:?}");
        assert_eq!(Caller::decode(&caller.encode()), caller);
    }
}

#[test]
fn what_is_written_is_read() {
    let auth = enabled_with([
        grant("r", Access::Write, "a", "b"),
        grant("r", Access::Read, "a", ""),
        Change::AddUser { name: "cert".into(), hash: None },
    ]);
    let mut out = Vec::new();
    record::put_all(&mut out, &auth);
    let read = record::read_all(&mut Reader::new(out.clone().into())).expect("it was written");
    read.check();
    assert_eq!((read.hash(), format!("{read:?}")), (auth.hash(), format!("{auth:?}")));
    for cut in 0..out.len() {
        let cut = Bytes::copy_from_slice(&out[..cut]);
        assert!(record::read_all(&mut Reader::new(cut)).is_err());
    }
}

#[test]
fn users_and_roles_have_a_bound() {
    let mut auth = Auth::default();
    // The limit also applies to the first record. An oversized one would block all later changes.
    let huge = Change::AddRole("x".repeat(limits::V3_AUTH_BYTES_MAX));
    assert_eq!(auth.apply(&huge), Err(Refusal::TooLarge));
    let name = |number: usize| format!("{number}{}", "x".repeat(60_000));
    let refusal = (0..).find_map(|number| auth.apply(&Change::AddRole(name(number))).err());
    assert_eq!(refusal, Some(Refusal::TooLarge));
    assert!(auth.bytes <= limits::V3_AUTH_BYTES_MAX);
    assert_eq!(auth.apply(&Change::DeleteRole(name(0))), Ok(()), "what shrinks is taken");
}
