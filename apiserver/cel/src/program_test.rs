//! Whole expressions: types, values, costs and complaints, each row a fact of upstream's.

use fairlead_api::json;
use fairlead_api::object::{Map, Value as Json};

use crate::{CALL_COST_MAX, Env, Error, Meter, Shape, Type, Value};

fn schema(text: &str) -> Map {
    match json::decode_value(text.as_bytes()) {
        Ok(Json::Map(schema)) => schema,
        other => panic!("no schema: {other:?}"),
    }
}

/// All rows that are wrong, and not the first alone.
fn none_differ<T: PartialEq + std::fmt::Debug>(rows: impl IntoIterator<Item = (&'static str, T, T)>) {
    let differ: Vec<_> = rows.into_iter().filter(|(_, found, expected)| found != expected).collect();
    assert!(differ.is_empty(), "text, found, expected: {differ:#?}");
}

fn run(text: &str) -> Result<String, String> {
    let program = Env::new().compile(text).map_err(|issues| issues.to_string())?;
    let mut meter = Meter::new(CALL_COST_MAX);
    program.run(&[], &mut meter).map(|value| value.shown()).map_err(|error| error.to_string())
}

#[test]
fn expressions_come_to_what_they_come_to() {
    let rows = [
        ("1 + 2 * 3 == 7", "true"),
        ("7 / 2 == 3 && -7 % 3 == -1 && 7.0 / 2.0 == 3.5", "true"),
        ("dyn(1) == 1.0 && dyn(1u) == 1 && dyn('1') != 1", "true"),
        ("[1, 2, 3].all(x, x > 0) && ![1, 2].exists(x, x > 2)", "true"),
        ("[1, 2, 2].exists_one(x, x == 1)", "true"),
        ("[1, 2, 3].map(x, x * 2)", "[2 4 6]"),
        ("[1, 2, 3, 4].map(x, x % 2 == 0, x * 2)", "[4 8]"),
        ("{'a': 1, 'b': 2}.filter(k, k != 'a')", "[b]"),
        ("[3, 4].transformList(i, v, i * v)", "[0 4]"),
        ("{'a': 1}.transformMap(k, v, v + 1)", "map[a:2]"),
        ("{'a': 'x'}.transformMapEntry(k, v, {v: k})", "map[x:a]"),
        ("['b', 'a'].sortBy(x, x) == ['a', 'b']", "true"),
        ("[[1, 2], [3]].flatten() + lists.range(2)", "[1 2 3 0 1]"),
        ("[1, 1, 2].distinct().reverse().slice(0, 1)", "[2]"),
        ("[2, 1].sort() == [1, 2] && [1, 2].sum() == 3 && [1, 2].max() == 2 && ![2, 1].isSorted()", "true"),
        ("sets.contains([1, 2], [2]) && sets.equivalent([1], [1, 1]) && sets.intersects([1], [1, 2])", "true"),
        ("'tacocat'.indexOf('c') + 'tacocat'.lastIndexOf('c') + 'tacocat'.lastIndexOf('t', 5)", "6"),
        ("'héllo'.substring(1, 3) + 'TacoCat'.lowerAscii() + '  x '.trim() + 'ab'.charAt(1)", "éltacocatxb"),
        ("'a,b,c'.split(',', 2).join('-') + 'aa'.replace('a', 'b', 1) + 'ab'.split('').join('.')", "a-b,cbaa.b"),
        (
            "'%s has %d, %.2f%% of %s'.format([dyn('x'), dyn(3), dyn(1234.5), dyn([dyn(1), dyn('a'), dyn({'k': 2.0})])])",
            "x has 3, 1,234.50% of [1, \"a\", {\"k\":2.000000}]",
        ),
        (
            "'%x %X %b %o %e'.format([dyn(255), dyn('hi'), dyn(5), dyn(8), dyn(1052.032911275)])",
            "ff 6869 101 10 1.052033\u{202f}×\u{202f}10⁰³",
        ),
        ("strings.quote('a\"b\\n')", "\"a\\\"b\\n\""),
        (
            "'foo-12-34'.find('[0-9]+') + 'a1b2'.findAll('[0-9]').join('') + 'a1b2'.findAll('[0-9]', 1).join('')",
            "12121",
        ),
        ("'abc'.matches('^[a-c]+$') && 'abc'.contains('b') && 'abc'.startsWith('a') && 'abc'.endsWith('c')", "true"),
        ("'%s has %d'.format(['x', 3])", "x has 3"),
        ("'aé世1'.findAll(r'\\pL{2,900}')[0] + 'aé世1'.find(r'\\pL{1,' + '900}1')", "aé世aé世1"),
        ("url('https://user@a.b:80/p q?x=1&x=2#f').getEscapedPath()", "/p%20q"),
        ("url('https://[::1]:80/').getHostname() + url('https://a.b:80/').getPort() + url('/a').getHost()", "::180"),
        ("url('https://a/?x=1&x=2').getQuery()['x'].join(',') == '1,2' && !isURL('a b')", "true"),
        ("ip('10.0.0.1').family() == 4 && !isIP('010.0.0.1') && cidr('10.0.0.0/8').containsIP('10.1.2.3')", "true"),
        (
            "cidr('10.0.0.0/8').containsCIDR(cidr('10.1.0.0/16')) && string(cidr('10.1.2.3/8').masked()) == '10.0.0.0/8'",
            "true",
        ),
        (
            "quantity('50k').add(20).isGreaterThan(quantity('50000')) && quantity('1.5Gi').asApproximateFloat() == 1610612736.0",
            "true",
        ),
        (
            "semver('1.2.3').isLessThan(semver('1.10.0')) && semver('v1.02', true).minor() == 2 && !isSemver('1.2')",
            "true",
        ),
        (
            "format.dns1123Label().validate('a_b').hasValue() && !format.named('date').value().validate('2021-01-01').hasValue()",
            "true",
        ),
        ("optional.of(1).optMap(x, x + 1).orValue(0) + optional.none().orValue(5)", "7"),
        ("{'a': {'b': 1}}.?a.?b.orValue(2) + {'a': 1}[?'x'].orValue(3) + [1, ?optional.none()].size()", "5"),
        (
            "timestamp('2024-03-01T10:20:30.5Z').getDayOfYear() == 60 && timestamp('2024-02-29T00:00:00Z').getDayOfWeek() == 4",
            "true",
        ),
        ("timestamp('2024-03-01T10:20:30Z') - duration('1h') < timestamp('2024-03-01T10:00:00Z')", "true"),
        (
            "timestamp('2024-07-01T00:30:00Z').getHours('America/New_York') + timestamp('2024-07-01T00:30:00Z').getMinutes('-01:15')",
            "35",
        ),
        (
            "string(duration('90m')) + string(timestamp('2024-03-01T10:20:30Z')) + string(1.5) + string(b'x')",
            "5400s2024-03-01T10:20:30Z1.5x",
        ),
        ("int('12') + int(3.9) + int(timestamp('1970-01-01T00:00:10Z'))", "25"),
        ("type(1) == int && type([1]) == list && type('a') == string && type(type(1)) == type", "true"),
        ("(1 / 0 > 1 || true) && !(false && 1 / 0 > 1)", "true"),
        ("[0, 1].exists(x, 1 / x == 1)", "true"),
        ("b'abc' == bytes('abc') && size('héé') == 3 && 'a' in {'a': 1} && !(4 in [1, 2])", "true"),
        ("jsonpatch.escapeKey('a/b~c')", "a~1b~0c"),
    ];
    none_differ(rows.map(|(text, value)| (text, run(text), Ok(value.to_owned()))));
}

#[test]
fn what_fails_says_why() {
    let rows = [
        ("1 / 0", "division by zero"),
        ("9223372036854775807 + 1", "integer overflow"),
        ("[1][3]", "index out of bounds: 3"),
        ("{'a': 1}['b']", "no such key: b"),
        ("{'a': 1}.b", "no such key: b"),
        ("dyn('a') + 1", "no such overload"),
        ("dyn(1).startsWith('a')", "no such overload: startsWith(int, string)"),
        (
            "'%d'.format(['a'])",
            "error during formatting: decimal clause can only be used on integers, was given string",
        ),
        ("[1, 2].transformMapEntry(i, v, {'a': v})", "insert failed: key a already exists"),
        ("lists.range(100000000).size()", "operation cancelled: actual cost limit exceeded"),
        (
            "lists.range(2000).all(x, lists.range(2000).all(y, x + y >= 0))",
            "operation cancelled: actual cost limit exceeded",
        ),
    ];
    none_differ(rows.map(|(text, said)| (text, run(text), Err(said.to_owned()))));
}

#[test]
fn wrong_types_are_told_in_upstreams_words() {
    let schema = schema(
        r#"{"type":"object","properties":{"replicas":{"type":"integer"},"name":{"type":"string"},"a-b":{"type":"boolean"},
            "tags":{"type":"array","items":{"type":"string"}},"any":{"x-kubernetes-preserve-unknown-fields":true},
            "port":{"x-kubernetes-int-or-string":true},"namespace":{"type":"string"}}}"#,
    );
    let shape = Shape::new(&schema, "self", false);
    let env = Env::new().with("self", shape.ty().unwrap().clone());
    let rows = [
        (
            "self.replicas <= 'a'",
            "1:15: found no matching overload for '_<=_' applied to '(int, string)'\n | self.replicas <= 'a'\n | ..............^",
        ),
        ("self.size > 1", "1:5: undefined field 'size'\n | self.size > 1\n | ....^"),
        ("self.any == 1", "1:5: undefined field 'any'\n | self.any == 1\n | ....^"),
        ("other.x", "1:1: undeclared reference to 'other' (in container '')\n | other.x\n | ^"),
        (
            "self.name.foo()",
            "1:14: undeclared reference to 'foo' (in container '')\n | self.name.foo()\n | .............^",
        ),
        ("self.name.x", "1:10: type 'string' does not support field selection\n | self.name.x\n | .........^"),
        (
            "self.name.contains(1)",
            "1:19: found no matching overload for 'contains' applied to 'string.(int)'\n | self.name.contains(1)\n | ..................^",
        ),
        (
            "self.tags.all(t, t)",
            "1:18: expected type 'bool' but found 'string'\n | self.tags.all(t, t)\n | .................^",
        ),
        (
            "self.replicas.all(t, t)",
            "1:5: expression of type 'int' cannot be range of a comprehension (must be list, map, or dynamic)\n | self.replicas.all(t, t)\n | ....^",
        ),
        ("[1, 'a'] == []", "1:5: expected type 'int' but found 'string'\n | [1, 'a'] == []\n | ....^"),
        ("self.name.matches('(')", "1:19: invalid matches argument\n | self.name.matches('(')\n | ..................^"),
        (
            "duration('x') > duration('1s')",
            "1:10: invalid duration argument\n | duration('x') > duration('1s')\n | .........^",
        ),
    ];
    let issues = |text: &str| env.compile(text).err().map(|issues| issues.to_string());
    none_differ(rows.map(|(text, said)| (text, issues(text), Some(format!("ERROR: <input>:{said}")))));
    for text in [
        "self.a__dash__b",
        "self.port == 1 || self.port == 'a'",
        "self.namespace == self.__namespace__",
        "self.tags.size() > 0",
    ] {
        assert_eq!(
            env.compile(text).map(|program| program.returns().clone()).map_err(|issues| issues.to_string()),
            Ok(Type::Bool),
            "{text}"
        );
    }
}

#[test]
fn objects_are_seen_as_their_schema_says() {
    let schema = schema(
        r#"{"type":"object","properties":{
            "set":{"type":"array","x-kubernetes-list-type":"set","items":{"type":"string"}},
            "map":{"type":"array","x-kubernetes-list-type":"map","x-kubernetes-list-map-keys":["k"],
                "items":{"type":"object","properties":{"k":{"type":"string"},"v":{"type":"integer"}}}},
            "at":{"type":"string","format":"date-time"},"for":{"type":"string","format":"duration"},
            "null":{"type":"string","nullable":true},"number":{"type":"number"},"wrong":{"type":"integer"}}}"#,
    );
    let shape = Shape::new(&schema, "self", true);
    let object = json::decode_value(
        br#"{"set":["a","b"],"map":[{"k":"a","v":1},{"k":"b","v":2}],"at":"2024-03-01T10:20:30Z","for":"90m","null":null,"number":1,
            "wrong":"x","metadata":{"name":"n"}}"#,
    )
    .unwrap();
    let env = Env::new().with("self", shape.ty().unwrap().clone());
    let run = |text: &str| {
        let program = env.compile(text).map_err(|issues| issues.to_string())?;
        let object = Value::read(&object, &shape).unwrap();
        program
            .run(&[object], &mut Meter::new(CALL_COST_MAX))
            .map(|value| value.shown())
            .map_err(|error| error.to_string())
    };
    let rows = [
        ("self.set == ['b', 'a']", Ok("true")),
        ("self.set + ['a', 'c']", Ok("[a b c]")),
        ("(self.map + self.map).size()", Ok("2")),
        ("self.at.getHours() == 10 && self.__for__ == duration('1h30m')", Ok("true")),
        ("has(self.__null__)", Ok("false")),
        ("self.number < 1.5 && self.metadata.name == 'n' && !has(self.kind)", Ok("true")),
        ("self.wrong == 1", Err("invalid data, expected int, got string")),
        ("has(self.wrong)", Ok("true")),
    ];
    none_differ(rows.map(|(text, value)| (text, run(text), value.map(str::to_owned).map_err(str::to_owned))));
}

#[test]
fn costs_are_upstreams() {
    let schema = schema(
        r#"{"type":"object","properties":{"n":{"type":"integer"},"s":{"type":"string","maxLength":10},"t":{"type":"string"},
            "l":{"type":"array","maxItems":10,"items":{"type":"integer"}},
            "u":{"type":"array","items":{"type":"string"}}}}"#,
    );
    let shape = Shape::new(&schema, "self", false);
    let env = Env::new().with("self", shape.ty().unwrap().clone());
    // Strings of 10 letters have 40 bytes; a request has 3 MiB.
    let rows = [
        ("self.n <= 5", 3),
        ("has(self.n)", 1),
        ("self.s == 'abc'", 3),
        ("self.s.startsWith('abc')", 3),
        ("self.s.contains('abc')", 6),
        ("self.l.all(x, x > 0)", 2 + 10 * 5 + 1),
        ("self.t.matches('abcd')", 2 + 314_573),
        ("self.u.all(x, x == 'a')", 2 + 1_048_575 * 5 + 1),
    ];
    none_differ(rows.map(|(text, most)| (text, env.compile(text).unwrap().cost_max(&shape), most)));
    let object = json::decode_value(br#"{"n":1,"s":"abc","l":[1,2,3]}"#).unwrap();
    for (text, cost) in
        [("self.n <= 5", 3), ("has(self.n)", 1), ("self.s == 'abc'", 3), ("self.l.all(x, x > 0)", 2 + 3 * 5 + 1)]
    {
        let (program, mut meter) = (env.compile(text).unwrap(), Meter::new(CALL_COST_MAX));
        program.run(&[Value::read(&object, &shape).unwrap()], &mut meter).unwrap();
        assert_eq!(meter.spent(), cost, "{text}");
    }
}

#[test]
fn a_question_about_access_can_wait_for_its_answer() {
    #[derive(Debug)]
    struct Known(Option<crate::Decision>);
    impl crate::Authorizer for Known {
        fn decide(&self, check: &crate::AccessCheck) -> Option<crate::Decision> {
            assert_eq!(
                (check.verb.as_str(), check.resource.as_str(), check.namespace.as_str()),
                ("create", "pods", "a")
            );
            self.0.clone()
        }
    }
    let env = Env::new().with("authorizer", Type::Special(crate::AUTHORIZER, None));
    let program =
        env.compile("authorizer.group('').resource('pods').namespace('a').check('create').allowed()").unwrap();
    let run = |known: &Known| {
        let answer = program.run(&[Value::authorizer(known)], &mut Meter::new(CALL_COST_MAX));
        answer.map(|value| value.as_bool())
    };
    assert!(matches!(run(&Known(None)), Err(Error::Undecided(check)) if check.resource == "pods"));
    assert_eq!(run(&Known(Some(crate::Decision { is_allowed: true, ..Default::default() }))), Ok(Some(true)));
}

#[test]
fn the_deepest_expression_still_runs() {
    for (open, close) in [
        ("(1 + ", ")"),
        ("[", "][0]"),
        ("[1].map(x, ", ")"),
        ("true ? 1 : ", ""),
        ("dyn(", ")"),
        ("optional.of(1).optMap(y, ", ").value()"),
    ] {
        let deep = |count: usize| format!("{}1{}", open.repeat(count), close.repeat(count));
        let deepest = (1..260).rev().find(|count| Env::new().compile(&deep(*count)).is_ok()).unwrap();
        assert!(deepest > 20, "{open} {deepest}");
        assert!(run(&deep(deepest)).is_ok() || open.starts_with('['), "{open}");
    }
}

#[test]
fn what_a_program_reads_is_found_wherever_it_stands() {
    let env = Env::new().with("claims", Type::map(Type::String, Type::Dyn));
    for (text, expected) in [
        ("claims.email", true),
        ("has(claims.email) ? [claims.a] : []", true),
        ("claims.?email.orValue('x')", true),
        ("[1].map(x, {'a': claims.email + string(x)})", true),
        ("claims.a.email", false),
        ("claims['email']", false),
        ("'email'", false),
    ] {
        assert_eq!(env.compile(text).unwrap().reads("claims", "email"), expected, "{text}");
    }
}
