//! Tests of the query's parameters and of merging.

use tokio::sync::mpsc::channel;

use crate::merge::merge;
use crate::{Item, Line, Query};

#[test]
fn parameters_round_trip_and_cannot_change_the_namespace_or_the_pod() {
    let query = Query {
        pod: "web".into(),
        owner: "Job/a".into(),
        selector: "a in (b, c)".into(),
        container: "main".into(),
        grep: "x&y=+".into(),
        since: Some(-1),
        until: Some(i64::MAX),
        tail: Some(0),
        follow: true,
        ..Query::new("shop")
    };
    assert_eq!(Query::from_request("shop", "web", &(query.parameters("n") + "&namespace=b&pod=*")), Ok(query));
}

#[test]
fn invalid_queries_are_rejected() {
    for parameters in
        ["grep=(", "grep=\\w{999}{999}", "labelSelector=a+b", "tailLines=100001", "since=2&until=1", "since=x"]
    {
        assert!(Query::from_request("a", "*", parameters).and_then(|query| query.compile()).is_err(), "{parameters}");
    }
}

#[tokio::test]
async fn merge_orders_by_time_and_the_tail_keeps_warnings() {
    let item = |time: &i64| match time {
        0 => Item::Warning { node: "n".into(), message: "down".into() },
        _ => Item::Line(Line { time: *time, ..Line::default() }),
    };
    for (tail, expected) in [(None, &[1, 2, 0, 3, 4, 5][..]), (Some(2), &[0, 4, 5]), (Some(0), &[0])] {
        let inputs = [&[1, 4][..], &[], &[2, 0], &[3, 5]].map(|times| {
            let (sender, receiver) = channel(9);
            times.iter().for_each(|time| sender.try_send(item(time)).unwrap());
            receiver
        });
        let ((output, mut merged), mut items) = (channel(9), Vec::new());
        merge(inputs.into(), tail, &output).await.unwrap();
        merged.recv_many(&mut items, 9).await;
        assert_eq!(items, expected.iter().map(item).collect::<Vec<_>>());
    }
}
