//! What a bucket's operations do when its server throttles, hangs, loses a response or cuts a listing.

use std::cell::RefCell;
use std::fs;
use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::Destination;
use crate::destination_test::{NO_KEYS, PREFIX, assert_says, file, large, names, open};
use crate::mock_test::{Bucket, Request, error, listen, ok, response, serve};
use crate::s3::PART_BYTES;

const LONG: Duration = Duration::from_secs(60);

thread_local! {
    static PAUSES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

fn patient(destination: &Destination, patience: Duration) -> Destination {
    destination.patient(patience, Some(|pause| PAUSES.with_borrow_mut(|all| all.push(pause.into()))))
}

/// A bucket behind `front`, which gets each request. If it returns None, the request hangs.
fn behind(
    mut front: impl FnMut(Request, &mut Bucket) -> Option<Vec<u8>> + Send + 'static,
) -> (String, Arc<Mutex<Bucket>>) {
    let (bucket, mut held) = (Arc::new(Mutex::new(Bucket::default())), Vec::new());
    let shared = bucket.clone();
    let url = listen(move |mut stream| {
        let Some(request) = Request::read(&mut stream) else { return };
        let response = front(request, &mut shared.lock().unwrap());
        match response {
            Some(bytes) => drop(stream.write_all(&bytes)),
            None => held.push(stream),
        }
    });
    (url, bucket)
}

fn stored(bucket: &Mutex<Bucket>, name: &str) -> Vec<u8> {
    bucket.lock().unwrap().objects[&format!("{PREFIX}/{name}")].clone()
}

fn is_commit(request: &Request) -> bool {
    request.method == if request.query.contains_key("uploadId") { "POST" } else { "PUT" }
}

#[test]
fn a_cut_listing_is_an_error() {
    let page = |rest: &str| ok(&format!("<ListBucketResult><IsTruncated>true</IsTruncated>{rest}</ListBucketResult>"));
    for rest in ["", "<NextMarker>a</NextMarker>", "<NextContinuationToken></NextContinuationToken>"] {
        let url = serve(move |it| if it.method == "HEAD" { error(&it, 404, "") } else { page(rest) });
        let destination = open(&url, &[]).unwrap();
        assert_says(destination.list("t", "").unwrap_err(), "needs ListObjectsV2");
        assert_says(destination.directories().unwrap_err(), "needs ListObjectsV2");
        assert!(!destination.exists("a").unwrap(), "a lookup needs only the first entry");
    }
    for cycle in [1, 3] {
        let mut pages = 0;
        let url = serve(move |_| {
            pages += 1;
            page(&format!("<NextContinuationToken>{}</NextContinuationToken>", pages % cycle))
        });
        assert_says(open(&url, &[]).unwrap().list("t", "").unwrap_err(), "needs ListObjectsV2");
    }
}

#[test]
fn a_large_put_goes_in_parts() {
    let (url, bucket) = Bucket::start(|it| (it.body.len() as u64 > PART_BYTES).then(|| error(it, 413, "")));
    open(&url, &[]).unwrap().put("a", large().into()).unwrap();
    assert!(stored(&bucket, "a") == large());
}

#[test]
fn patience_outlasts_more_failures_than_the_retries() {
    let faults: [fn(&Request) -> Vec<u8>; 4] = [
        |it| error(it, 503, "SlowDown"),
        |it| error(it, 522, ""),
        |it| error(it, 409, "OperationAborted"),
        |_| Vec::new(),
    ];
    let check = |fault: fn(&Request) -> Vec<u8>, cause| {
        // The first four requests exhaust the plain retries, and the next four would do so too.
        let mut count = 0;
        let url = serve(move |request| {
            count += 1;
            if count <= 8 { fault(&request) } else { ok("a") }
        });
        let plain = open(&url, &[]).unwrap();
        assert_says(plain.get("a", 1).unwrap_err(), cause);
        assert_eq!(patient(&plain, LONG).get("a", 1).unwrap(), "a");
        let pauses = PAUSES.take();
        assert_eq!(pauses.len(), 4, "{pauses:?}");
        assert!(pauses.iter().all(|it| it.contains(cause) && !it.contains("hidden")), "{pauses:?}");
        assert!(pauses[0].ends_with("retrying in 0.2 s, with 60 s left"), "{pauses:?}");
    };
    std::thread::scope(|scope| {
        for (fault, cause) in faults.into_iter().zip(["SlowDown", "522", "OperationAborted", "connection"]) {
            scope.spawn(move || check(fault, cause));
        }
    });
}

#[test]
fn every_request_of_a_patient_operation_survives_a_hang() {
    let mut seen = std::collections::BTreeSet::new();
    let (url, bucket) = behind(move |request, bucket| {
        let is_repeated = !seen.insert(format!("{} {} {:?}", request.method, request.key, request.query));
        is_repeated.then(|| bucket.respond(request))
    });
    let it = open(&url, &[("AWS_UNSIGNED_PAYLOAD", "true")]).unwrap();
    let it = patient(&it.with_stall_limit(Duration::from_millis(700)), LONG);
    it.upload("large", file(&large()).as_file()).unwrap();
    it.upload_new("small", file(b"s").as_file()).unwrap();
    assert!(stored(&bucket, "large") == large() && it.exists("large").unwrap());
    assert_eq!(it.get("small", 1).unwrap(), "s");
    assert_eq!(names(&it, "", "large"), ["small:1"]);
    assert!(PAUSES.take().iter().filter(|it| it.contains("no progress for 700ms")).count() >= 10);
}

#[test]
fn patience_runs_out() {
    let (url, started) = (serve(|it| error(&it, 503, "SlowDown")), Instant::now());
    let it = patient(&open(&url, &[]).unwrap(), Duration::from_secs(3));
    assert_says(it.directories().unwrap_err(), "(SlowDown); gave up after 3s");
    assert!(started.elapsed() >= Duration::from_secs(3));
}

#[test]
fn patience_does_not_wait_for_what_no_wait_repairs() {
    for (status, code) in [(403, "SignatureDoesNotMatch"), (404, "NoSuchBucket"), (404, "NoSuchKey")] {
        let it = patient(&open(&serve(move |it| error(&it, status, code)), &[]).unwrap(), LONG);
        assert!(it.get("a", 1).unwrap_err().to_string().contains(code));
        assert!(it.upload_new("a", file(b"").as_file()).unwrap_err().to_string().contains(code));
    }
    // A label of more than 63 bytes fails in the resolver, without a query.
    let unknown = open(&format!("http://{}.invalid", "a".repeat(70)), &[("NO_PROXY", "*")]).unwrap();
    assert_says(patient(&unknown, LONG).exists("a").unwrap_err(), "lookup");
    let no_role = [("AWS_EC2_METADATA_DISABLED", "false")];
    let no_role = open(&listen(drop), &[NO_KEYS.as_slice(), &no_role].concat()).unwrap();
    assert_says(patient(&no_role, LONG).exists("a").unwrap_err(), "a role's credentials");
    assert_eq!(PAUSES.take(), [""; 0]);
}

#[test]
fn a_refused_connection_is_waited_for_once_the_server_was_reached() {
    // A socket that is bound and does not listen holds the port, and refuses connections.
    let reserved = tokio::net::TcpSocket::new_v4().unwrap();
    reserved.set_reuseaddr(true).unwrap();
    reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = reserved.local_addr().unwrap();
    let serve_once = |address: SocketAddr| {
        let listener = TcpListener::bind(address).unwrap();
        std::thread::spawn(move || {
            let mut stream = listener.accept().unwrap().0;
            Request::read(&mut stream);
            stream.write_all(&ok("a")).unwrap();
        })
    };
    let plain = open(&format!("http://{address}"), &[]).unwrap();
    assert_says(patient(&plain, LONG).get("a", 1).unwrap_err(), "refused");
    assert_eq!(PAUSES.take(), [""; 0]);
    let server = serve_once(address);
    plain.get("a", 1).unwrap();
    server.join().unwrap();
    std::thread::spawn(move || {
        std::thread::sleep(Duration::from_secs(3));
        serve_once(address)
    });
    assert_eq!(patient(&plain, LONG).get("a", 1).unwrap(), "a");
    assert!(PAUSES.take()[0].contains("refused"));
}

#[test]
fn a_download_that_keeps_stalling_resumes_while_it_advances() {
    const CONTENT: &[u8] = b"abcdef";
    let mut held = Vec::new();
    let url = listen(move |mut stream| {
        // A client that has timed out may have closed the connection, even before its request.
        let Some(mut request) = Request::read(&mut stream) else { return };
        let range = request.headers.remove("range");
        let start: usize = range.map_or(0, |it| it["bytes=".len()..][..1].parse().unwrap());
        let status = if start == 0 { 200 } else { 206 };
        let whole = response(status, &format!("content-range: bytes {start}-5/6\r\n"), &CONTENT[start..]);
        let _ = stream.write_all(&whole[..whole.len() - (CONTENT.len() - start - 1)]);
        held.push(stream);
    });
    // The five stalls together are much longer than the patience.
    let it = patient(&open(&url, &[("AWS_TIMEOUT", "300ms")]).unwrap(), Duration::from_millis(250));
    assert_eq!(it.get("a", 6).unwrap(), CONTENT);
    assert!(PAUSES.take().len() >= 5);
}

#[test]
fn a_download_starts_again_if_it_cannot_resume() {
    let with_etag = |bytes: Vec<u8>, etag: &str| String::from_utf8(bytes).unwrap().replace("etag: \"e\"\r\n", etag);
    let rest = response(206, "content-range: bytes 4-5/6\r\n", b"??");
    // The object was replaced; the server has no ranges; the server has no ETags.
    for (etag, ranged) in [
        ("etag: \"e\"\r\n", with_etag(rest.clone(), "etag: \"f\"\r\n")),
        ("etag: \"e\"\r\n", with_etag(ok("??????"), "etag: \"e\"\r\n")),
        ("", with_etag(rest, "")),
    ] {
        let mut first = Some(with_etag(ok("abcdef"), etag).replace("abcdef", "abcd"));
        let url = serve(move |request| match request.headers.get("range") {
            Some(_) => ranged.clone().into(),
            None => first.take().map_or_else(|| ok("new"), String::into_bytes),
        });
        let mut copy = file(b"before ");
        open(&url, &[]).unwrap().download("a", copy.as_file_mut()).unwrap();
        assert_eq!(fs::read_to_string(copy).unwrap(), "before new");
    }
    let url = serve(|_| ok("abcd").strip_suffix(b"cd").unwrap().to_vec());
    assert_says(open(&url, &[]).unwrap().get("a", 4).unwrap_err(), "the connection to");
}

#[test]
fn upload_new_is_repeated_after_a_broken_connection_or_a_conflict() {
    let faults: [fn(&Request) -> Vec<u8>; 2] = [|_| Vec::new(), |it| error(it, 409, "OperationAborted")];
    for fault in faults {
        let mut fault = Some(fault);
        let (url, bucket) = behind(move |request, bucket| {
            Some(
                fault
                    .take_if(|_| is_commit(&request))
                    .map(|it| it(&request))
                    .unwrap_or_else(|| bucket.respond(request)),
            )
        });
        open(&url, &[]).unwrap().upload_new("a", file(b"ours").as_file()).unwrap();
        assert_eq!(stored(&bucket, "a"), b"ours");
    }
}

#[test]
fn the_last_request_of_an_upload_in_parts_keeps_an_object_that_has_just_appeared() {
    let (url, bucket) = behind(|request, bucket| {
        if is_commit(&request) {
            bucket.objects.insert(request.key.clone(), b"theirs".to_vec());
            if request.headers.contains_key("if-none-match") {
                return Some(error(&request, 412, "PreconditionFailed"));
            }
        }
        Some(bucket.respond(request))
    });
    let it = open(&url, &[]).unwrap();
    assert_eq!(it.upload_new("a", file(&large()).as_file()).unwrap_err().kind(), ErrorKind::AlreadyExists);
    assert_eq!(stored(&bucket, "a"), b"theirs");
    it.upload("a", file(&large()).as_file()).unwrap();

    let (url, bucket) = behind(|request, bucket| {
        let is_conditional = request.headers.contains_key("if-none-match");
        Some(if is_conditional { error(&request, 501, "NotImplemented") } else { bucket.respond(request) })
    });
    open(&url, &[]).unwrap().upload_new("a", file(&large()).as_file()).unwrap();
    assert!(stored(&bucket, "a") == large());
}

#[test]
fn a_lost_response_is_a_success_if_the_object_is_ours() {
    for (content, hangs) in [(b"ours".to_vec(), false), (b"ours".to_vec(), true), (large(), false)] {
        let mut lost = std::collections::BTreeSet::new();
        let (url, bucket) = behind(move |request, bucket| {
            let is_lost = is_commit(&request) && lost.insert(request.key.clone());
            let response = bucket.respond(request);
            if is_lost { (!hangs).then(Vec::new) } else { Some(response) }
        });
        let it = open(&url, &[("AWS_TIMEOUT", if hangs { "1s" } else { "" })]).unwrap();
        it.upload_new("new", file(&content).as_file()).unwrap();
        assert!(stored(&bucket, "new") == content);
        assert_eq!(it.upload_new("new", file(&content).as_file()).unwrap_err().kind(), ErrorKind::AlreadyExists);
        if !hangs {
            it.put("put", content.clone().into()).unwrap();
            assert!(stored(&bucket, "put") == content);
        }
    }
}

#[test]
fn a_lost_response_does_not_claim_the_object_of_another_writer() {
    for other in ["OURS", "our", "ours and more"] {
        let (url, bucket) = behind(move |request, bucket| {
            if !is_commit(&request) {
                return Some(bucket.respond(request));
            }
            bucket.objects.entry(request.key).and_modify(Vec::clear).or_insert(other.into());
            Some(Vec::new())
        });
        let result = open(&url, &[]).unwrap().upload_new("a", file(b"ours").as_file());
        assert_eq!(result.unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(stored(&bucket, "a"), other.as_bytes());
    }
}

#[test]
fn a_stall_limit_is_never_above_the_users() {
    let url = behind(|_, _| None).0;
    for (own, expected) in [("", "for 200ms"), ("1m", "for 200ms"), ("100ms", "for 100ms")] {
        let it = open(&url, &[("AWS_TIMEOUT", own)]).unwrap().with_stall_limit(Duration::from_millis(200));
        let error = it.put("a", "a".into()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        assert_says(error, expected);
    }
}
