//! An HTTP server on loopback, for guests to call.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// A running server. It lives until the test process exits.
pub struct Endpoint {
    /// Its URL, without a path.
    pub url: String,
    requests: Arc<Mutex<Vec<Request>>>,
}

/// A request that has arrived.
#[derive(Clone, Debug)]
pub struct Request {
    /// The path.
    pub path: String,
    /// The header `Idempotency-Key`.
    pub key: String,
    /// The header `traceparent`.
    pub traceparent: String,
    /// The header `Authorization`.
    pub authorization: String,
    /// The body, as text.
    pub body: String,
    /// The body.
    pub bytes: Vec<u8>,
}

impl Endpoint {
    /// Answers each request with the status that `answer` returns, and the body `pong`. `answer`
    /// also gets the number of earlier requests with the same key, and may block.
    pub fn start(answer: impl Fn(&Request, usize) -> u16 + Send + Sync + 'static) -> Endpoint {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let requests = Arc::<Mutex<Vec<Request>>>::default();
        let shared = Arc::new((answer, Arc::clone(&requests)));
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let shared = Arc::clone(&shared);
                std::thread::spawn(move || {
                    let (request, (answer, requests)) = (read(&stream)?, &*shared);
                    let mut requests = requests.lock().expect("no thread panics");
                    let earlier = requests.iter().filter(|one| one.key == request.key).count();
                    requests.push(request.clone());
                    drop(requests);
                    let status = answer(&request, earlier);
                    let headers = "connection: close\r\ncontent-length: 4";
                    stream.write_all(
                        format!("HTTP/1.1 {status} -\r\n{headers}\r\n\r\npong").as_bytes(),
                    )
                });
            }
        });
        Endpoint { url, requests }
    }

    /// The requests so far.
    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().expect("no thread panics").clone()
    }
}

fn read(stream: &TcpStream) -> io::Result<Request> {
    let (mut input, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        if input.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let headers = head.lines().filter_map(|line| line.split_once(": "));
    let headers = BTreeMap::from_iter(headers.map(|(name, value)| (name.to_lowercase(), value)));
    let length = headers
        .get("content-length")
        .and_then(|text| text.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    input.read_exact(&mut body)?;
    let header = |name: &str| headers.get(name).copied().unwrap_or_default().into();
    Ok(Request {
        path: head.split(' ').nth(1).unwrap_or_default().into(),
        key: header("idempotency-key"),
        traceparent: header("traceparent"),
        authorization: header("authorization"),
        body: String::from_utf8_lossy(&body).into_owned(),
        bytes: body,
    })
}
