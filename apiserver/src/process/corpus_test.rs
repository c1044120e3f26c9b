//! What a real server answered, request by request, and what the whole handler answers: the same, but for times, uids and revisions.
//!
//! The resource is a custom one, of which the server is told at run time. Where ours differs, [`DIFFERENT`] names the sentence of the
//! documentation that says so; a difference that has gone fails as one that has come.

use std::time::Duration;

use axum::body::Body;
use futures::StreamExt as _;
use tokio::time::timeout;

use super::whole::Whole;
use crate::authn::Peer;

const CORPUS: &str = include_str!("../../tests/fixtures/corpus-1.36.txt");
const DEFINITION: &str = include_str!("../../tests/fixtures/crd-foos.json");
const COMPATIBILITY: &str = include_str!("../../../docs/reference/kubernetes-compatibility.md");

/// How many answers the corpus has: none may fall out of it unseen.
const ANSWERS: usize = 34;
/// Cases that ours answers in another way, each with the words of `docs/reference/kubernetes-compatibility.md` that give the reason.
const DIFFERENT: &[(&str, &str)] = &[("openapi3", "the hashes in `/openapi/v3` differ")];

/// How long a client waits that does not say it.
const WAIT: &str = "60";

/// A request as it was given to curl.
#[derive(Debug)]
struct Case<'c> {
    name: &'c str,
    method: &'c str,
    url: &'c str,
    headers: Vec<String>,
    body: &'c str,
    /// For how many seconds it takes what comes.
    wait: &'c str,
    /// Whether what came was written down.
    is_shown: bool,
    /// Text, and behind it status and content type; none for requests that only prepare.
    answer: Option<(&'c str, &'c str)>,
}

fn case(block: &'static str) -> Case<'static> {
    let (line, answer) = block.split_once('\n').unwrap();
    let (name, request) = line.split_once(" :: ").unwrap();
    let (options, mut body) = request.split_once(" --data ").unwrap_or((request, ""));
    let (mut method, mut url, mut headers) = ("GET", "", Vec::new());
    let (mut wait, mut is_shown) = (WAIT, true);
    let mut words = options.split(' ').peekable();
    while let Some(word) = words.next() {
        match word {
            "-X" => method = words.next().unwrap(),
            "-m" => wait = words.next().unwrap(),
            "--output" => (_, is_shown) = (words.next(), false),
            "-H" => {
                let mut header = words.next().unwrap().to_owned();
                while let Some(word) = words.next_if(|word| !word.starts_with(['-', '/'])) {
                    header = format!("{header} {word}");
                }
                headers.push(header);
            }
            path => url = path,
        }
    }
    if url.is_empty() {
        // Here the body stood before the path.
        let at = body.rfind(" /apis").unwrap();
        (url, body) = (&body[at + 1..], &body[..at]);
    }
    let answer = answer.trim_end();
    let answer = answer.rfind("[http ").map(|at| (answer[..at].trim_end(), &answer[at..]));
    Case { name, method, url, headers, body, wait, is_shown, answer }
}

fn cases() -> Vec<Case<'static>> {
    CORPUS.split("\n### ").skip(1).map(case).collect()
}

/// Without what differs from run to run.
fn vague(text: &str) -> String {
    const BEFORE: [&str; 8] = [
        "\"uid\":",
        "in record (",
        "Timestamp\":",
        "\"time\":",
        "\"resourceVersion\":",
        "current: ",
        "version: 1 (",
        "\"g-",
    ];
    let mut text = text.to_owned();
    for before in BEFORE {
        let mut parts = text.split(before);
        let mut out = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let varies = |letter: char| letter.is_ascii_alphanumeric() || " \"-:".contains(letter);
            out.push_str(before);
            out.push('~');
            out.push_str(part.trim_start_matches(varies));
        }
        text = out;
    }
    text
}

/// All that comes of a body while the client waits.
async fn received(body: Body, seconds: &str) -> String {
    let (mut stream, mut bytes) = (body.into_data_stream(), Vec::new());
    let all = async {
        while let Some(more) = stream.next().await {
            bytes.extend_from_slice(&more.unwrap());
        }
    };
    // A watch ends with its client.
    let _ = timeout(Duration::from_secs(seconds.parse().unwrap()), all).await;
    String::from_utf8_lossy(&bytes).into_owned()
}

/// What ours answers, as the corpus would have it: text, and status with content type.
async fn answer(whole: &Whole, case: &Case<'_>) -> (String, String) {
    let mut headers: Vec<&str> = case.headers.iter().map(String::as_str).collect();
    headers.push("user-agent: curl/8");
    if case.name != "anonymous" && !case.headers.iter().any(|header| header.starts_with("Authorization:")) {
        headers.push("authorization: Bearer admin");
    }
    let request = format!("{} {}", case.method, case.url);
    let response = whole.respond(&request, &headers, case.body.to_owned(), Peer::default()).await;
    let kind = response.headers().get("content-type").map_or("", |kind| kind.to_str().unwrap());
    let status = format!("[http {}] [{kind}]", response.status().as_u16());
    (received(response.into_body(), case.wait).await, status)
}

#[tokio::test(start_paused = true)]
async fn a_real_servers_answers_are_ours() {
    let whole = Whole::new(&[], "{apiVersion: v1, kind: Namespace, metadata: {name: default}}").await;
    whole.define(DEFINITION).await;
    // As on a server that has run for a while.
    whole.compact().await;
    let (mut wrong, mut answered) = (Vec::new(), 0);
    for case in cases() {
        let (text, status) = answer(&whole, &case).await;
        let Some((expected_text, expected_status)) = case.answer else {
            assert!(status.starts_with("[http 2"), "{}: {status} {text}", case.name);
            continue;
        };
        answered += 1;
        let is_same =
            status.starts_with(expected_status) && (!case.is_shown || vague(text.trim_end()) == vague(expected_text));
        let differs_as_told = DIFFERENT.iter().any(|(name, _)| *name == case.name);
        if is_same == differs_as_told {
            let what = if is_same { "no longer differs" } else { "differs" };
            let answers = format!("expected {expected_status}\n{expected_text}\nfound {status}\n{text}");
            wrong.push(format!("### {} {what}\n{answers}", case.name));
        }
    }
    assert!(wrong.is_empty(), "{} are not as told:\n{}", wrong.len(), wrong.join("\n"));
    assert_eq!(answered, ANSWERS);
}

#[test]
fn every_answer_of_the_corpus_has_a_case_and_every_difference_a_reason() {
    let cases = cases();
    assert_eq!(cases.iter().filter(|case| case.answer.is_some()).count(), ANSWERS);
    assert_eq!(CORPUS.matches("\n[http ").count(), ANSWERS, "an answer stands in another one's block");
    // Lines are broken anywhere.
    let page = COMPATIBILITY.split_whitespace().collect::<Vec<_>>().join(" ");
    for (name, reason) in DIFFERENT {
        assert!(cases.iter().any(|case| case.name == *name), "there is no case {name}");
        assert!(page.contains(reason), "docs/reference/kubernetes-compatibility.md does not say that {reason}");
    }
}

#[test]
fn vague_texts_differ_only_in_what_matters() {
    assert_eq!(vague("{\"uid\":\"a-1\",\"x\":1}"), vague("{\"uid\":\"b-2\",\"x\":1}"));
    assert_ne!(vague("{\"uid\":\"a\",\"x\":1}"), vague("{\"uid\":\"a\",\"x\":2}"));
}
