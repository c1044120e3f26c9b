//! I-16: writes, linearizable reads and logins are decided by the auth state of some moment between their start and their end.
//!
//! So no request succeeds that began after its permission's revocation was acknowledged, and none is denied that was permitted
//! throughout. A rejected token is no denial: members may forget tokens.

use super::evidence::{Evidence, Op};
use super::verdict::{Findings, Verdict};
use crate::history::admin::{ANONYMOUS_KEY, AUTH_ENABLED, AUTH_GRANT, AUTH_PERMISSION, FOREIGN_KEY, OWN_KEY, register};
use crate::history::{Answer, Request, Target};

pub(super) fn check(evidence: &Evidence<'_>) -> Verdict {
    let mut findings = Findings::default();
    evidence.ops.iter().for_each(|op| check_request(evidence, op, &mut findings));
    evidence.registers.ops.iter().for_each(|op| check_login(evidence, op, &mut findings));
    findings.verdict()
}

fn check_request(evidence: &Evidence<'_>, op: &Op<'_>, findings: &mut Findings) {
    let (key, needed) = match op.request {
        Request::Put(put) => (&put.key, "WRITE"),
        Request::Range(range) if op.is_linearizable_read() => (&range.key, "READ"),
        _ => return,
    };
    let (user, denial) = match key.strip_prefix(OWN_KEY) {
        Some(user) => (Some(user), "permission denied"),
        None if key.starts_with(FOREIGN_KEY) => (None, "permission denied"),
        None if key.starts_with(ANONYMOUS_KEY) => (None, "user name is empty"),
        None => return,
    };
    let succeeded = op.ok().is_some();
    if !succeeded && !op.refused().is_some_and(|(_, failure)| failure.message.contains(denial)) {
        return;
    }
    findings.judged();
    let registers = &evidence.registers;
    // Whether each register allows the request, in each state that it may have been in.
    let allows = |key: &str, test: &dyn Fn(Option<&str>) -> bool| {
        let possible = registers.possible(key, op);
        if succeeded { possible.into_iter().any(test) } else { possible.into_iter().all(test) }
    };
    let keys = user.map(|user| [register(AUTH_GRANT, user), register(AUTH_PERMISSION, user)]);
    let is_permitted = allows(AUTH_ENABLED, &|enabled| enabled.is_none())
        || keys.as_ref().is_some_and(|[grant, permission]| {
            allows(grant, &|role| role.is_some())
                && allows(permission, &|kind| kind.is_some_and(|it| it.contains(needed)))
        });
    if is_permitted != succeeded {
        let lines = registers.lines(keys.iter().flatten().map(String::as_str).chain([AUTH_ENABLED]), op);
        findings.broken(op.shown_at(), &lines, || {
            let how =
                if succeeded { "served, although it was not permitted" } else { "denied, although it was permitted" };
            format!("a {needed} of {key:?} at member {} was {how} from its start to its end", op.member)
        });
    }
}

fn check_login(evidence: &Evidence<'_>, op: &Op<'_>, findings: &mut Findings) {
    let (Request::Txn(txn), Some((mark, answered))) = (op.request, op.ok()) else { return };
    let (Some(compare), Answer::Txn(done)) = (txn.compares.first(), &answered.answer) else { return };
    let Target::Value(password) = &compare.to else { return };
    findings.judged();
    let possible = evidence.registers.possible(&compare.key, op);
    if !possible.iter().any(|held| (*held == Some(password.as_str())) == done.succeeded) {
        findings.broken(mark, &evidence.registers.lines([compare.key.as_str()], op), || {
            let how = if done.succeeded { "accepted" } else { "rejected" };
            format!("member {} {how} a login with {password:?} while {} was {possible:?}", op.member, compare.key)
        });
    }
}
