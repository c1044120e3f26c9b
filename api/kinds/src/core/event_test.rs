//! Events by both doors.

use crate::check::testing::{each_change_is_refused, each_is_refused, each_prints};
use crate::strategy::Part;

const OLD: &str = "
apiVersion: v1
kind: Event
metadata: {name: a, namespace: b}
involvedObject: {kind: Pod, namespace: b, name: web}
reason: Pulled
message: ' Image is there '
type: Normal
source: {component: kubelet, host: nn}
firstTimestamp: 2023-11-14T22:00:00Z
lastTimestamp: 2023-11-14T22:10:00Z
count: 3
";
const NEW: &str = "
apiVersion: v1
kind: Event
metadata: {name: a, namespace: b}
involvedObject: {kind: Pod, namespace: b, name: web}
reason: Pulled
action: Pulling
type: Normal
eventTime: 2023-11-14T22:00:00.000000Z
reportingComponent: kubelet
reportingInstance: nn
";

#[test]
fn old_ones_may_be_less_than_whole() {
    let said = "does not match event.namespace";
    each_is_refused(
        "",
        "events",
        OLD,
        &[
            ("metadata.name = A:b", ""),
            ("metadata.name = a/b", "metadata.name: Invalid value: \"a/b\": may not contain '/'"),
            ("metadata.name -", "metadata.name: Required value: name or generateName is required"),
            ("metadata.namespace = c", &format!("involvedObject.namespace: Invalid value: \"b\": {said}")),
            ("involvedObject.namespace = c", &format!("involvedObject.namespace: Invalid value: \"c\": {said}")),
            ("involvedObject.namespace -", &format!("involvedObject.namespace: Invalid value: \"\": {said}")),
            (
                "eventTime = 2023-11-14T22:00:00.000000Z",
                "reportingComponent: Required value
                 reportingComponent: Invalid value: \"\": name part must be non-empty
                 reportingComponent: Invalid value: \"\": name part must consist of alphanumeric characters, '-', '_' or '.', and \
                 must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for \
                 validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')
                 reportingInstance: Required value
                 action: Required value",
            ),
            ("metadata.name = a%b", "metadata.name: Invalid value: \"a%b\": may not contain '%'"),
            ("metadata.name = '..'", "metadata.name: Invalid value: \"..\": may not be '..'"),
            (
                "involvedObject = {kind: Node, name: nn, namespace: default}",
                "involvedObject.namespace: Invalid value: \"default\": does not match event.namespace",
            ),
        ],
    );
    each_change_is_refused(
        "",
        "events",
        Part::Main,
        OLD,
        &[
            ("count = 4\nreason = Failed", ""),
            ("involvedObject.namespace = c", &format!("involvedObject.namespace: Invalid value: \"c\": {said}")),
        ],
    );
}

#[test]
fn those_with_a_time_are_whole_by_the_old_door_too() {
    let long = "a".repeat(129);
    each_is_refused(
        "",
        "events",
        NEW,
        &[
            ("type = Info\nseries = {count: 0}", ""),
            (
                "reportingComponent -",
                "reportingComponent: Required value
                 reportingComponent: Invalid value: \"\": name part must be non-empty
                 reportingComponent: Invalid value: \"\": <name part>",
            ),
            ("reportingComponent = '-'", "reportingComponent: Invalid value: \"-\": <name part>"),
            ("reportingComponent = a/b/c", "reportingComponent: Invalid value: \"a/b/c\": <label key>"),
            ("reportingComponent = A.b/c", "reportingComponent: Invalid value: \"A.b/c\": prefix part <subdomain>"),
            (
                "reportingComponent = aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
                "reportingComponent: Invalid value: \
                 \"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\": name part must be no more \
                 than 63 bytes",
            ),
            ("reportingInstance -", "reportingInstance: Required value"),
            ("action -", "action: Required value"),
            ("reason -", "reason: Required value"),
            (
                "involvedObject = {kind: Node, name: nn}",
                "involvedObject.namespace: Invalid value: \"\": does not match event.namespace",
            ),
            (
                &format!("reportingInstance = {long}\naction = {long}\nreason = {long}"),
                "reportingInstance: Invalid value: \"\": can have at most 128 characters
                 action: Invalid value: \"\": can have at most 128 characters
                 reason: Invalid value: \"\": can have at most 128 characters",
            ),
            (
                "involvedObject.namespace -
                 reportingComponent = kubelet/
                 action -",
                "involvedObject.namespace: Invalid value: \"\": does not match event.namespace
                 reportingComponent: Invalid value: \"kubelet/\": name part must be non-empty
                 reportingComponent: Invalid value: \"kubelet/\": <name part>
                 action: Required value",
            ),
            (
                "reason -
                 action -
                 reportingInstance -",
                "reportingInstance: Required value
                 action: Required value
                 reason: Required value",
            ),
        ],
    );
}

#[test]
fn new_ones_are_whole() {
    let long = "a".repeat(129);
    each_is_refused(
        "events.k8s.io",
        "events",
        NEW,
        &[
            ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
            ("eventTime -", "eventTime: Required value"),
            ("action -", "action: Required value"),
            ("reason -", "reason: Required value"),
            ("reportingInstance -", "reportingInstance: Required value"),
            (
                "reportingComponent -",
                "reportingController: Required value\nreportingController: Invalid value: \"\": name part must be non-empty\nreportingController: Invalid value: \"\": <name part>",
            ),
            ("reportingComponent = '-'", "reportingController: Invalid value: \"-\": <name part>"),
            ("type = Info", "type: Invalid value: \"\": has invalid value: Info"),
            ("type -", "type: Invalid value: \"\": has invalid value: "),
            (
                "series = {lastObservedTime: 2023-11-14T22:00:00.000000Z}",
                "series.count: Invalid value: \"\": should be at least 2",
            ),
            ("series = {count: 2}", "series.lastObservedTime: Required value"),
            ("lastTimestamp = 2023-11-14T22:00:00Z", "lastTimestamp: Invalid value: \"\": needs to be unset"),
            ("count = 2", "count: Invalid value: \"\": needs to be unset"),
            ("source = {host: a}", "source: Invalid value: \"\": needs to be unset"),
            (
                "involvedObject.namespace -",
                "involvedObject.namespace: Invalid value: \"\": does not match event.namespace",
            ),
            ("involvedObject = {kind: Node, name: nn}\nmetadata.namespace = default", ""),
            (
                "eventTime -\ntype = Info\nsource = {component: a}\ncount = 1\nfirstTimestamp = 2023-11-14T22:00:00Z",
                "eventTime: Required value
                 type: Invalid value: \"\": has invalid value: Info
                 firstTimestamp: Invalid value: \"\": needs to be unset
                 count: Invalid value: \"\": needs to be unset
                 source: Invalid value: \"\": needs to be unset",
            ),
            (
                "series = {count: 1}",
                "series.count: Invalid value: \"\": should be at least 2
                 series.lastObservedTime: Required value",
            ),
            (
                &format!("reason = {long}\naction = {long}\nreportingInstance = {long}\nmessage = {}", long.repeat(8)),
                "reportingInstance: Invalid value: \"\": can have at most 128 characters
                 action: Invalid value: \"\": can have at most 128 characters
                 reason: Invalid value: \"\": can have at most 128 characters
                 message: Invalid value: \"\": can have at most 1024 characters",
            ),
            (
                "reportingComponent = a/b/c",
                "reportingController: Invalid value: \"a/b/c\": a valid label key must consist of alphanumeric characters, '-', '_' \
                 or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex \
                 used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') with an optional DNS subdomain prefix and '/' \
                 (e.g. 'example.com/MyName')",
            ),
            ("metadata.name = 'a:b'", "metadata.name: Invalid value: \"a:b\": <subdomain>"),
            (
                "series = {count: -1, lastObservedTime: 2023-11-14T22:00:01.000000Z}",
                "series.count: Invalid value: \"\": should be at least 2",
            ),
            ("reportingComponent = a_/b", "reportingController: Invalid value: \"a_/b\": prefix part <subdomain>"),
            (
                "type = normal\nreason -",
                "reason: Required value
                     type: Invalid value: \"\": has invalid value: normal",
            ),
        ],
    );
}

#[test]
fn of_new_ones_the_series_changes_alone() {
    each_change_is_refused(
        "events.k8s.io",
        "events",
        Part::Main,
        NEW,
        &[
            ("series = {count: 2, lastObservedTime: 2023-11-14T22:00:01.000000Z}", ""),
            (
                "involvedObject.name = x\ntype = Warning\ncount = 2\nrelated = {kind: Node}\nreportingComponent = x",
                "involvedObject: Invalid value: {\"Kind\":\"Pod\",\"Namespace\":\"b\",\"Name\":\"x\",\"UID\":\"\",\"APIVersion\":\"\",\
                 \"ResourceVersion\":\"\",\"FieldPath\":\"\"}: field is immutable
                 count: Invalid value: 2: field is immutable
                 type: Invalid value: \"Warning\": field is immutable
                 related: Invalid value: {\"Kind\":\"Node\",\"Namespace\":\"\",\"Name\":\"\",\"UID\":\"\",\"APIVersion\":\"\",\
                 \"ResourceVersion\":\"\",\"FieldPath\":\"\"}: field is immutable
                 reportingController: Invalid value: \"x\": field is immutable",
            ),
            (
                "involvedObject -",
                "involvedObject.namespace: Invalid value: \"\": does not match event.namespace
                 involvedObject: Invalid value: \
                 {\"Kind\":\"\",\"Namespace\":\"\",\"Name\":\"\",\"UID\":\"\",\"APIVersion\":\"\",\"ResourceVersion\":\"\",\"FieldPath\":\"\"}: field is immutable",
            ),
            (
                "eventTime = 2023-11-14T22:00:00.000001Z",
                "eventTime: Invalid value: \"2023-11-14T22:00:00.000001Z\": field is immutable",
            ),
        ],
    );
}

#[test]
fn rows_are_those_of_upstreams_printer() {
    let row = "Normal | Pulled | pod/web";
    each_prints("", "events", OLD, &[("", &format!("3m20s | {row} |  | kubelet, nn | Image is there | 13m | 3 | a"))]);
    each_prints(
        "",
        "events",
        NEW,
        &[
            ("", &format!("13m | {row} |  | kubelet, nn |  | 13m | 1 | a")),
            (
                "series = {count: 7, lastObservedTime: 2023-11-14T22:13:00.000000Z}\ninvolvedObject.fieldPath = x",
                &format!("20s | {row} | x | kubelet, nn |  | 13m | 7 | a"),
            ),
        ],
    );
}
