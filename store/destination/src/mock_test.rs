//! A small S3 server on loopback, with the bucket `backups`. It checks no signatures.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

pub(crate) struct Request {
    pub(crate) method: String,
    pub(crate) key: String,
    pub(crate) query: BTreeMap<String, String>,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
}

impl Request {
    pub(crate) fn read(stream: &mut dyn Read) -> Option<Request> {
        let mut stream = BufReader::new(stream);
        let head: Vec<String> = stream.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
        let mut words = head.first()?.split(' ');
        let (method, target) = (words.next()?.to_owned(), words.next()?);
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        // Amazon reads a plus in a path as a space.
        let key = path.trim_start_matches("/backups/").replace('+', " ");
        let key = percent_encoding::percent_decode_str(&key).decode_utf8_lossy().into_owned();
        let headers: BTreeMap<String, String> =
            head.iter().filter_map(|it| it.split_once(": ")).map(|(name, value)| (name.into(), value.into())).collect();
        let mut body = vec![0; headers.get("content-length").map_or(0, |it| it.parse().unwrap())];
        stream.read_exact(&mut body).ok()?;
        Some(Request {
            method,
            key,
            query: form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
            headers,
            body,
        })
    }
}

pub(crate) fn response(status: u16, headers: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head =
        format!("HTTP/1.1 {status} X\r\n{headers}etag: \"e\"\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
    [head.as_bytes(), body].concat()
}

pub(crate) fn ok(body: &str) -> Vec<u8> {
    response(200, "", body.as_bytes())
}

/// Repeats the request's credentials, as Amazon does.
pub(crate) fn error(request: &Request, status: u16, code: &str) -> Vec<u8> {
    let echo = format!("<Message>{:?} {:?}</Message>", request.headers, request.query);
    response(status, "", format!("<Error><Code>{code}</Code>{echo}<Region>eu-west-1</Region></Error>").as_bytes())
}

/// Handles one connection at a time, until the tests end. Returns the URL.
pub(crate) fn listen(handle: impl FnMut(TcpStream) + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || listener.incoming().flatten().for_each(handle));
    url
}

pub(crate) fn serve(mut respond: impl FnMut(Request) -> Vec<u8> + Send + 'static) -> String {
    listen(move |mut stream| {
        if let Some(request) = Request::read(&mut stream) {
            let _ = stream.write_all(&respond(request));
        }
    })
}

#[derive(Default)]
pub(crate) struct Bucket {
    pub(crate) objects: BTreeMap<String, Vec<u8>>,
    /// The parts, by their numbers.
    pub(crate) upload: Option<BTreeMap<u32, Vec<u8>>>,
}

impl Bucket {
    /// `fault` may respond in the bucket's place.
    pub(crate) fn start(fault: fn(&Request) -> Option<Vec<u8>>) -> (String, Arc<Mutex<Bucket>>) {
        let bucket = Arc::new(Mutex::new(Bucket::default()));
        let shared = bucket.clone();
        (serve(move |request| fault(&request).unwrap_or_else(|| shared.lock().unwrap().respond(request))), bucket)
    }

    pub(crate) fn respond(&mut self, request: Request) -> Vec<u8> {
        let has = |name| request.query.contains_key(name);
        match (request.method.as_str(), self.objects.get(&request.key)) {
            ("GET", _) if has("list-type") => return self.list(&request.query),
            ("GET" | "HEAD", Some(object)) => return response(200, "", object),
            ("POST", _) if has("delete") => {
                let keys = str::from_utf8(&request.body).unwrap();
                self.objects.retain(|key, _| !keys.contains(&format!("<Key>{key}</Key>")));
                return ok("<DeleteResult><Deleted><Key>k</Key></Deleted></DeleteResult>");
            }
            ("POST", _) if has("uploads") => self.upload = Some(BTreeMap::new()),
            ("PUT", _) if has("uploadId") => {
                self.upload.as_mut().unwrap().insert(request.query["partNumber"].parse().unwrap(), request.body);
            }
            ("DELETE", _) if has("uploadId") => self.upload = None,
            ("POST", _) if self.upload.is_none() => return error(&request, 404, "NoSuchUpload"),
            ("POST", _) => {
                let parts: Vec<Vec<u8>> = self.upload.take().unwrap().into_values().collect();
                self.objects.insert(request.key, parts.concat());
            }
            ("PUT", _) => drop(self.objects.insert(request.key, request.body)),
            ("DELETE", Some(_)) => drop(self.objects.remove(&request.key)),
            _ => return error(&request, 404, "NoSuchKey"),
        }
        ok("<Result><UploadId>u</UploadId><ETag>e</ETag></Result>")
    }

    fn list(&self, query: &BTreeMap<String, String>) -> Vec<u8> {
        let get = |name| query.get(name).map_or("", String::as_str);
        let (prefix, after) = (get("prefix"), get("start-after").max(get("continuation-token")));
        let names = self.objects.keys().filter_map(|key| key.strip_prefix(prefix));
        let keys = names.map(|name| format!("{prefix}{}", name.split_inclusive('/').next().unwrap_or_default()));
        let keys: BTreeSet<String> = keys.filter(|key| key.as_str() > after).collect();
        let page: Vec<&String> = keys.iter().take(get("max-keys").parse().unwrap_or(1000)).collect();
        let (mut objects, mut rest) = (String::new(), String::new());
        for key in &page {
            if key[prefix.len()..].ends_with('/') {
                rest += &format!("<CommonPrefixes><Prefix>{key}</Prefix></CommonPrefixes>");
            } else {
                let (size, time) = (self.objects[*key].len(), "<LastModified>2026-01-01T00:00:00Z</LastModified>");
                objects += &format!("<Contents><Key>{key}</Key><Size>{size}</Size>{time}</Contents>");
            }
        }
        if page.len() < keys.len() {
            rest += "<IsTruncated>true</IsTruncated>";
            rest += &format!("<NextContinuationToken>{}</NextContinuationToken>", page.last().unwrap());
        }
        ok(&format!("<ListBucketResult>{objects}{rest}</ListBucketResult>"))
    }
}
