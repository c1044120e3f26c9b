//! Contract 1.6: Txn.

use fairlead_proto::etcd::etcdserverpb::compare::{CompareResult, TargetUnion};
use fairlead_proto::etcd::etcdserverpb::request_op::Request;
use fairlead_proto::etcd::etcdserverpb::*;

use super::request::*;
use super::table::{Row, row, same};

const DUPLICATE: &str = "InvalidArgument: etcdserver: duplicate key given in txn request";
const TOO_MANY: &str = "InvalidArgument: etcdserver: too many operations in txn request";
const EMPTY_KEY: &str = "InvalidArgument: etcdserver: key is not provided";
const KEY_NOT_FOUND: &str = "InvalidArgument: etcdserver: key not found";

fn gets(count: usize) -> Vec<RequestOp> {
    (0..count).map(|number| op_get(&format!("k{number}"))).collect()
}

fn compares(count: usize) -> Vec<Compare> {
    (0..count).map(|number| version_is(&format!("k{number}"), 0)).collect()
}

/// A check of an answer that is too long to show.
fn kind(answer: &str) -> String {
    if answer.starts_with('r') { "accepted".to_owned() } else { answer.to_owned() }
}

pub(crate) fn rows() -> Vec<Row> {
    let mut rows = shape_rows();
    rows.extend(limit_rows());
    rows.extend(duplicate_rows());
    rows.extend(refusal_rows());
    rows
}

fn shape_rows() -> Vec<Row> {
    vec![
        row("1.6 an empty transaction succeeds", same("r+0 then {}"), |env| async move {
            Ok(env.ask_txn(then(vec![])).await)
        }),
        row(
            "1.6 the failure branch runs when a compare fails",
            same("r+1 else {put r+1}, r+1 count=1 [b=2(c+1,m+1,v1)]"),
            |env| async move {
                let answer =
                    env.ask_txn(txn(vec![version_is("a", 1)], vec![op_put("a", "1")], vec![op_put("b", "2")])).await;
                Ok(format!("{answer}, {}", env.ask_range(all()).await))
            },
        ),
        row("1.6 compares are a conjunction", same("r+1 else {}"), |env| async move {
            env.put("a", "1").await?;
            Ok(env.ask_txn(txn(vec![version_is("a", 1), version_is("b", 1)], vec![op_put("c", "1")], vec![])).await)
        }),
        row(
            "1.6 a read sees the transaction's earlier writes",
            same("r+1 then {put r+1; range r+1 count=1 [a=1(c+1,m+1,v1)]}"),
            |env| async move { Ok(env.ask_txn(then(vec![op_put("a", "1"), op_get("a")])).await) },
        ),
        row(
            "1.6 a read does not see later writes",
            same("r+1 then {range r+0 count=0 []; put r+1}"),
            |env| async move { Ok(env.ask_txn(then(vec![op_get("a"), op_put("a", "1")])).await) },
        ),
        row(
            "1.6 a read sees the transaction's earlier delete",
            same("r+2 then {delete r+2 deleted=1; range r+2 count=0 []}"),
            |env| async move {
                env.put("a", "1").await?;
                Ok(env.ask_txn(then(vec![op_delete("a", ""), op_get("a")])).await)
            },
        ),
        row(
            "1.6 a count sees the transaction's earlier writes",
            same("r+3 then {put r+3; delete r+3 deleted=1; range r+3 count=2 []}"),
            |env| async move {
                env.puts("a=1 b=2").await?;
                let count = RangeRequest { count_only: true, ..all() };
                Ok(env.ask_txn(then(vec![op_put("c", "3"), op_delete("a", ""), op_range(count)])).await)
            },
        ),
        row(
            "1.6 a range with limit sees the transaction's earlier writes",
            same("r+3 then {put r+3; delete r+3 deleted=1; range r+3 count=3 more [aa=4(c+3,m+3,v1)]}"),
            |env| async move {
                env.ask_txn(then(vec![op_put("a", "1"), op_put("b", "2")])).await;
                env.put("c", "3").await?;
                let limited = RangeRequest { limit: 1, ..all() };
                Ok(env.ask_txn(then(vec![op_put("aa", "4"), op_delete("a", ""), op_range(limited)])).await)
            },
        ),
        row(
            "1.6 answers pair with requests by position",
            same(
                "r+2 then {delete r+1 deleted=0; put r+2; range r+2 count=1 [a=1(c+1,m+1,v1)]; delete r+2 deleted=1 prev [a=1(c+1,m+1,v1)]}",
            ),
            |env| async move {
                env.put("a", "1").await?;
                let with_previous = DeleteRangeRequest { prev_kv: true, ..delete_range("a", "") };
                let delete = op(Request::RequestDeleteRange(with_previous));
                Ok(env.ask_txn(then(vec![op_delete("z", ""), op_put("b", "2"), op_get("a"), delete])).await)
            },
        ),
        row(
            "1.6 a put in a transaction returns the previous record",
            same("r+2 then {put r+2 prev a=1(c+1,m+1,v1)}"),
            |env| async move {
                env.put("a", "1").await?;
                let put = PutRequest { prev_kv: true, ..put("a", "2") };
                Ok(env.ask_txn(then(vec![op(Request::RequestPut(put))])).await)
            },
        ),
        row(
            "1.6 deletes may overlap",
            same("r+3 then {delete r+3 deleted=1; delete r+3 deleted=1}"),
            |env| async move {
                env.puts("a=1 b=2").await?;
                Ok(env.ask_txn(then(vec![op_delete("a", ""), op_delete("a", "c")])).await)
            },
        ),
        row(
            "1.6 an old revision can be read beside a write",
            same("r+3 then {put r+3; range r+3 count=1 [a=1(c+1,m+1,v1)]}"),
            |env| async move {
                env.puts("a=1 a=2").await?;
                let old = RangeRequest { revision: env.at_revision(1), ..get("a") };
                Ok(env.ask_txn(then(vec![op_put("b", "1"), op_range(old)])).await)
            },
        ),
        row(
            "1.6 a nested transaction takes its own branch",
            same(
                "r+2 then {txn r0 else {put r+2}; put r+2}, r+2 count=3 [a=1(c+1,m+1,v1) c=3(c+2,m+2,v1) d=4(c+2,m+2,v1)]",
            ),
            |env| async move {
                env.put("a", "1").await?;
                let inner = txn(vec![value_is("a", "2")], vec![op_put("b", "2")], vec![op_put("c", "3")]);
                let answer = env.ask_txn(then(vec![op_txn(inner), op_put("d", "4")])).await;
                Ok(format!("{answer}, {}", env.ask_range(all()).await))
            },
        ),
        row(
            "1.6 nested compares see the state before the transaction",
            same("r+1 then {put r+1; txn r0 else {range r+1 count=1 [a=1(c+1,m+1,v1)]}}"),
            |env| async move {
                let inner = txn(vec![version_is("a", 1)], vec![], vec![op_get("a")]);
                Ok(env.ask_txn(then(vec![op_put("a", "1"), op_txn(inner)])).await)
            },
        ),
        row(
            "1.6 a read-only transaction is not a change",
            same("r+1 then {range r+1 count=1 [a=1(c+1,m+1,v1)]; range r+1 count=0 []}"),
            |env| async move {
                env.put("a", "1").await?;
                Ok(env.ask_txn(then(vec![op_get("a"), op_get("b")])).await)
            },
        ),
        row(
            "1.6 a read-only nested transaction answers",
            same("r+1 then {txn r0 then {range r+1 count=1 [a=1(c+1,m+1,v1)]}}"),
            |env| async move {
                env.put("a", "1").await?;
                Ok(env.ask_txn(then(vec![op_txn(then(vec![op_get("a")]))])).await)
            },
        ),
        row(
            "1.6 a read-only transaction sees a write made elsewhere",
            same("r+1 then {range r+1 count=1 [a=1(c+1,m+1,v1)]}"),
            |env| async move {
                env.elsewhere().await?.put("a", "1").await?;
                Ok(env.ask_txn(then(vec![op_get("a")])).await)
            },
        ),
        row(
            "1.6 a compare and swap at the wrong revision reads instead",
            same("r+1 else {range r+1 count=1 [a=1(c+1,m+1,v1)]}"),
            |env| async move {
                env.put("a", "1").await?;
                let guard = compare("a", CompareResult::Equal, TargetUnion::ModRevision(env.at_revision(7)));
                Ok(env.ask_txn(txn(vec![guard], vec![op_put("a", "2")], vec![op_get("a")])).await)
            },
        ),
    ]
}

fn limit_rows() -> Vec<Row> {
    vec![
        row("1.6 128 operations are accepted", same("accepted"), |env| async move {
            Ok(kind(&env.ask_txn(then(gets(128))).await))
        }),
        row("1.6 129 operations are refused", same(TOO_MANY), |env| async move {
            Ok(kind(&env.ask_txn(then(gets(129))).await))
        }),
        row("1.6 129 operations in the branch not taken are refused", same(TOO_MANY), |env| async move {
            Ok(kind(&env.ask_txn(txn(vec![], vec![], gets(129))).await))
        }),
        row("1.6 129 compares are refused", same(TOO_MANY), |env| async move {
            Ok(kind(&env.ask_txn(txn(compares(129), vec![], vec![])).await))
        }),
        row("1.6 compares and branches are not added up", same("accepted"), |env| async move {
            Ok(kind(&env.ask_txn(txn(compares(128), gets(128), gets(128))).await))
        }),
        row(
            "1.6 a nested transaction has what its parent leaves",
            same(format!("accepted, {TOO_MANY}")),
            |env| async move {
                let nested = |inner: usize| then(vec![op_txn(then(gets(inner)))]);
                let fits = kind(&env.ask_txn(nested(127)).await);
                Ok(format!("{fits}, {}", kind(&env.ask_txn(nested(128)).await)))
            },
        ),
    ]
}

fn duplicate_rows() -> Vec<Row> {
    vec![
        row("1.6 two puts of one key are refused", same(DUPLICATE), |env| async move {
            Ok(env.ask_txn(then(vec![op_put("a", "1"), op_put("a", "2")])).await)
        }),
        row("1.6 two puts of one key in the branch not taken are refused", same(DUPLICATE), |env| async move {
            Ok(env.ask_txn(txn(vec![], vec![], vec![op_put("a", "1"), op_put("a", "2")])).await)
        }),
        row("1.6 a put inside a delete range is refused", same(DUPLICATE), |env| async move {
            Ok(env.ask_txn(then(vec![op_delete("a", "c"), op_put("b", "1")])).await)
        }),
        row("1.6 a put before a delete of its range is refused", same(DUPLICATE), |env| async move {
            Ok(env.ask_txn(then(vec![op_put("b", "1"), op_delete("a", "c")])).await)
        }),
        row(
            "1.6 a put at the end of a delete range is accepted",
            same("r+1 then {delete r+0 deleted=0; put r+1}"),
            |env| async move { Ok(env.ask_txn(then(vec![op_delete("a", "b"), op_put("b", "1")])).await) },
        ),
        // etcd: v3rpc/key.go takes `\0` as an ordinary end in this check, so an open range holds nothing.
        row(
            "1.6 a put inside an open delete range is accepted",
            same("r+1 then {delete r+0 deleted=0; put r+1}"),
            |env| async move { Ok(env.ask_txn(then(vec![op_delete("a", "\0"), op_put("b", "1")])).await) },
        ),
        row("1.6 a nested put of this level's key is refused", same(DUPLICATE), |env| async move {
            Ok(env.ask_txn(then(vec![op_put("a", "1"), op_txn(then(vec![op_put("a", "2")]))])).await)
        }),
        row("1.6 a nested put inside this level's delete is refused", same(DUPLICATE), |env| async move {
            Ok(env.ask_txn(then(vec![op_delete("a", "c"), op_txn(then(vec![op_put("b", "2")]))])).await)
        }),
        row("1.6 a put inside a nested delete is refused", same(DUPLICATE), |env| async move {
            Ok(env.ask_txn(then(vec![op_put("a", "1"), op_txn(then(vec![op_delete("a", "b")]))])).await)
        }),
        row("1.6 puts of one key in two nested transactions are refused", same(DUPLICATE), |env| async move {
            let nested = |value| op_txn(then(vec![op_put("a", value)]));
            Ok(env.ask_txn(then(vec![nested("1"), nested("2")])).await)
        }),
        row(
            "1.6 the branches of one nested transaction may put the same key",
            same("r+1 then {txn r0 then {put r+1}}"),
            |env| async move {
                let inner = txn(vec![], vec![op_put("a", "1")], vec![op_put("a", "2")]);
                Ok(env.ask_txn(then(vec![op_txn(inner)])).await)
            },
        ),
        row("1.6 both branches may put the same key", same("r+1 then {put r+1}"), |env| async move {
            Ok(env.ask_txn(txn(vec![], vec![op_put("a", "1")], vec![op_put("a", "2")])).await)
        }),
    ]
}

fn refusal_rows() -> Vec<Row> {
    vec![
        row("1.6 an empty compare key is refused", same(EMPTY_KEY), |env| async move {
            Ok(env.ask_txn(txn(vec![version_is("", 0)], vec![], vec![])).await)
        }),
        row("1.6 an empty put key is refused", same(EMPTY_KEY), |env| async move {
            Ok(env.ask_txn(then(vec![op_put("", "1")])).await)
        }),
        row("1.6 an empty delete key is refused", same(EMPTY_KEY), |env| async move {
            Ok(env.ask_txn(then(vec![op_delete("", "")])).await)
        }),
        row("1.6 an empty range key is refused", same(EMPTY_KEY), |env| async move {
            Ok(env.ask_txn(then(vec![op_get("")])).await)
        }),
        row("1.6 an operation without a request is refused as key not found", same(KEY_NOT_FOUND), |env| async move {
            Ok(env.ask_txn(then(vec![RequestOp { request: None }])).await)
        }),
        row(
            "1.6 a value beside ignore_value is refused",
            same("InvalidArgument: etcdserver: value is provided"),
            |env| async move {
                let put = PutRequest { ignore_value: true, ..put("a", "1") };
                Ok(env.ask_txn(then(vec![op(Request::RequestPut(put))])).await)
            },
        ),
        row(
            "1.6 a lease beside ignore_lease is refused",
            same("InvalidArgument: etcdserver: lease is provided"),
            |env| async move {
                let put = PutRequest { ignore_lease: true, lease: 5, ..put("a", "1") };
                Ok(env.ask_txn(then(vec![op(Request::RequestPut(put))])).await)
            },
        ),
        row(
            "1.6 an unknown lease leaves no effect of earlier operations",
            same("NotFound: etcdserver: requested lease not found, r+0 count=0 []"),
            |env| async move {
                let put = PutRequest { lease: env.lease_id(9), ..put("b", "1") };
                let answer = env.ask_txn(then(vec![op_put("a", "1"), op(Request::RequestPut(put))])).await;
                Ok(format!("{answer}, {}", env.ask_range(all()).await))
            },
        ),
        row(
            "1.6 ignore_value of a missing key leaves no effect of earlier operations",
            same(format!("{KEY_NOT_FOUND}, r+0 count=0 []")),
            |env| async move {
                let put = PutRequest { ignore_value: true, ..put("b", "") };
                let answer = env.ask_txn(then(vec![op_put("a", "1"), op(Request::RequestPut(put))])).await;
                Ok(format!("{answer}, {}", env.ask_range(all()).await))
            },
        ),
        row(
            "1.6 an unknown lease in the branch not taken does no harm",
            same("r+1 then {put r+1}"),
            |env| async move {
                let bad = PutRequest { lease: env.lease_id(9), ..put("b", "1") };
                Ok(env.ask_txn(txn(vec![], vec![op_put("a", "1")], vec![op(Request::RequestPut(bad))])).await)
            },
        ),
        row(
            "1.6 a negative revision in a transaction is refused as compacted",
            same("OutOfRange: etcdserver: mvcc: required revision has been compacted"),
            |env| async move {
                env.put("a", "1").await?;
                let negative = RangeRequest { revision: -1, ..get("a") };
                Ok(env.ask_txn(then(vec![op_range(negative)])).await)
            },
        ),
    ]
}

/// Transactions refused when they are applied. The members of an etcd that has the defect (3.4.23 does) diverge over them
/// (etcd#18667: the refusal does not undo the other members' writes), so there it has only one.
pub(crate) fn refused_at_apply_rows() -> Vec<Row> {
    vec![
        row(
            "1.6 a future revision leaves no effect of earlier operations",
            same("OutOfRange: etcdserver: mvcc: required revision is a future revision, r+0 count=0 []"),
            |env| async move {
                let future = RangeRequest { revision: env.at_revision(9), ..get("a") };
                let answer = env.ask_txn(then(vec![op_put("a", "1"), op_range(future)])).await;
                Ok(format!("{answer}, {}", env.ask_range(all()).await))
            },
        ),
        row(
            "1.6 a compacted revision leaves no effect of earlier operations",
            same("OutOfRange: etcdserver: mvcc: required revision has been compacted, r+3 count=1 [a=3(c+1,m+3,v3)]"),
            |env| async move {
                env.puts("a=1 a=2 a=3").await?;
                env.compact(2).await?;
                let old = RangeRequest { revision: env.at_revision(1), ..get("a") };
                let answer = env.ask_txn(then(vec![op_put("b", "1"), op_range(old)])).await;
                Ok(format!("{answer}, {}", env.ask_range(all()).await))
            },
        ),
    ]
}

/// Every compare target with every result, on a key that is there, on one that is not, and over ranges.
pub(crate) fn compare_rows() -> Vec<Row> {
    use CompareResult::{Equal, Greater, Less, NotEqual};
    let mut rows = Vec::new();
    for (name, result, holds) in [
        ("1.6 compare equal", Equal, "-=+"),
        ("1.6 compare greater", Greater, "<"),
        ("1.6 compare less", Less, ">"),
        ("1.6 compare not equal", NotEqual, "<>"),
    ] {
        let expected: String = ["version", "create", "mod", "value", "lease"]
            .map(|target| {
                let of = |mark: char| if holds.contains(mark) { "then" } else { "else" };
                format!("{target} {} {} {}", of('<'), of('='), of('>'))
            })
            .join(", ");
        rows.push(row(name, same(expected), move |env| async move {
            let lease = env.grant(5, 60).await?;
            env.put("k", "m").await?;
            env.kv.clone().put(PutRequest { lease, ..put("k", "n") }).await?;
            let (created, modified) = (env.at_revision(1), env.at_revision(2));
            let targets = [
                ("version", [1, 2, 3].map(TargetUnion::Version)),
                ("create", [created - 1, created, created + 1].map(TargetUnion::CreateRevision)),
                ("mod", [modified - 1, modified, modified + 1].map(TargetUnion::ModRevision)),
                ("value", ["m", "n", "o"].map(|value| TargetUnion::Value(bytes(value)))),
                ("lease", [lease - 1, lease, lease + 1].map(TargetUnion::Lease)),
            ];
            let mut shown = Vec::new();
            for (name, below_same_above) in targets {
                let mut taken = Vec::new();
                for target in below_same_above {
                    let answer = env.kv.clone().txn(txn(vec![compare("k", result, target)], vec![], vec![])).await?;
                    taken.push(if answer.into_inner().succeeded { "then" } else { "else" });
                }
                shown.push(format!("{name} {}", taken.join(" ")));
            }
            Ok(shown.join(", "))
        }));
    }
    rows.extend(special_compare_rows());
    rows
}

fn special_compare_rows() -> Vec<Row> {
    vec![
        row(
            "1.6 a missing key compares as 0",
            same("version then, create then, mod then, lease then"),
            |env| async move {
                let targets = [
                    ("version", TargetUnion::Version(0)),
                    ("create", TargetUnion::CreateRevision(0)),
                    ("mod", TargetUnion::ModRevision(0)),
                    ("lease", TargetUnion::Lease(0)),
                ];
                let mut shown = Vec::new();
                for (name, target) in targets {
                    let guard = compare("none", CompareResult::Equal, target);
                    let answer = env.kv.clone().txn(txn(vec![guard], vec![], vec![])).await?.into_inner();
                    shown.push(format!("{name} {}", if answer.succeeded { "then" } else { "else" }));
                }
                Ok(shown.join(", "))
            },
        ),
        row("1.6 a missing key's value compares as false", same("r+0 else {}, r+0 else {}"), |env| async move {
            let guard = |result| compare("none", result, TargetUnion::Value(bytes("")));
            let equal = env.ask_txn(txn(vec![guard(CompareResult::Equal)], vec![], vec![])).await;
            let unequal = env.ask_txn(txn(vec![guard(CompareResult::NotEqual)], vec![], vec![])).await;
            Ok(format!("{equal}, {unequal}"))
        }),
        row("1.6 a compare over a range must hold for every key", same("r+2 then {}, r+3 else {}"), |env| async move {
            let guard = || Compare { range_end: bytes("z"), ..version_is("a", 1) };
            env.puts("a=1 b=2").await?;
            let before = env.ask_txn(txn(vec![guard()], vec![], vec![])).await;
            env.put("b", "3").await?;
            Ok(format!("{before}, {}", env.ask_txn(txn(vec![guard()], vec![], vec![])).await))
        }),
        row(
            "1.6 a compare over an empty range compares as a missing key",
            same("r+0 else {}, r+0 then {}"),
            |env| async move {
                let one = Compare { range_end: bytes("z"), ..version_is("a", 1) };
                let none = Compare { range_end: bytes("z"), ..version_is("a", 0) };
                let first = env.ask_txn(txn(vec![one], vec![], vec![])).await;
                Ok(format!("{first}, {}", env.ask_txn(txn(vec![none], vec![], vec![])).await))
            },
        ),
        row("1.6 a compare over an open range", same("r+2 then {}"), |env| async move {
            env.puts("a=1 b=1").await?;
            let guard = Compare { range_end: bytes("\0"), ..value_is("a", "1") };
            Ok(env.ask_txn(txn(vec![guard], vec![], vec![])).await)
        }),
        row("1.6 a compare without a target compares with 0", same("r+1 else {}"), |env| async move {
            env.put("a", "1").await?;
            let guard = Compare { target_union: None, ..version_is("a", 1) };
            Ok(env.ask_txn(txn(vec![guard], vec![], vec![])).await)
        }),
    ]
}
