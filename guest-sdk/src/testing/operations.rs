//! Simulates the fetches, bodies and sleeps of a procedure; see wit/operations.wit.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};

use serde::Deserialize;
use serde_json::{Value, json};

use super::files::{FileOptions, FileStore};
use crate::app_bindings::exports::vnode::host::app::HttpResponse;
use crate::effects::Http;
use crate::memory::at_most;
use crate::web::{Response, multipart};
use crate::{Error, Reply, Result, json, resp};

const CHUNK_BYTES_MAX: usize = 64 << 10;
const WHOLE_BYTES_MAX: usize = 8 << 20;
const BODIES_MAX: usize = 256;

/// Answers the fetches of procedures. The guest reads the response's body line by line.
pub type Endpoint = fn(&Http) -> Result<Response>;

thread_local! {
    /// The operations of the running round.
    pub(super) static BEGUN: RefCell<Vec<Begun>> = const { RefCell::new(Vec::new()) };
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Begun {
    id: u32,
    name: String,
    options: Options,
    of_file: FileOptions,
    data: Vec<u8>,
}

/// The options of all operations.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct Options {
    method: String,
    url: String,
    headers: Vec<(String, String)>,
    status: u16,
    #[serde(alias = "from")]
    body: Option<u32>,
    to: Option<u32>,
    all: bool,
    ms: u64,
    content_type: String,
    id: u32,
}

pub(crate) fn begin(id: u32, name: &str, options: &str, data: &[u8]) {
    let of_file = json::decode(options.as_bytes()).unwrap_or_default();
    let options = json::decode(options.as_bytes()).unwrap_or_default();
    BEGUN.with_borrow_mut(|all| {
        all.push(Begun {
            id,
            name: name.into(),
            options,
            of_file,
            data: data.into(),
        })
    });
}

/// The endpoints and the client that a test simulates.
#[derive(Debug, Default)]
pub(super) struct Outside {
    pub(super) endpoint: Option<Endpoint>,
    pub(super) fetches: Vec<Http>,
    pub(super) files: FileStore,
    pub(super) secrets: BTreeMap<String, Vec<u8>>,
    /// The workflow, the step and the attempt that the running procedure belongs to.
    pub(super) step: Option<(Vec<u8>, u32, u32)>,
    /// The client leaves once it has this many bytes of a streamed response.
    pub(super) client_bytes_max: Option<usize>,
}

/// What one procedure has open.
#[derive(Default)]
pub(super) struct Operations {
    /// Each with the time when it began.
    open: Vec<(Begun, u64)>,
    aborted: Vec<u32>,
    bodies: BTreeMap<u32, Body>,
    /// The remaining parts of the request's form, and the body of the last one.
    form: Option<VecDeque<(Value, Vec<u8>)>>,
    part: u32,
    /// Counts the chunks that have moved, which may let other operations go on.
    moves: u64,
    pub(super) is_route: bool,
    /// The streamed response so far, and the operation that sends it.
    pub(super) response: Option<(u32, HttpResponse)>,
    /// Whether the client has the whole response, or has left.
    pub(super) is_client_done: bool,
    is_client_gone: bool,
}

#[derive(Default)]
struct Body {
    chunks: VecDeque<Vec<u8>>,
    end: Option<Result<()>>,
    needs_client: bool,
}

impl Body {
    fn of(bytes: &[u8], bytes_max: u64, code: &'static str) -> Body {
        if bytes.len() as u64 > bytes_max {
            let why = format!("the body is longer than {bytes_max} bytes");
            return Body {
                end: Some(Err(Error::new(code, why))),
                ..Body::default()
            };
        }
        let mut body = Body {
            end: Some(Ok(())),
            ..Body::default()
        };
        bytes
            .split_inclusive(|byte| *byte == b'\n')
            .for_each(|line| body.push(line));
        body
    }

    fn push(&mut self, bytes: &[u8]) {
        self.chunks
            .extend(bytes.chunks(CHUNK_BYTES_MAX).map(<[u8]>::to_vec));
    }
}

fn aborted() -> Error {
    Error::new("ABORTED", "the operation was aborted, or its body is gone")
}

impl Operations {
    pub(super) fn set_upload(&mut self, bytes: &[u8], bytes_max: u64) {
        self.bodies.insert(0, Body::of(bytes, bytes_max, "TOOBIG"));
    }

    pub(super) fn add(&mut self, begun: &[Begun], now_ms: u64) {
        self.open
            .extend(begun.iter().map(|one| (one.clone(), now_ms)));
    }

    /// When the first sleep ends.
    pub(super) fn next_due_ms(&self) -> Option<u64> {
        let sleeps = self.open.iter().filter(|(one, _)| one.name == "sleep");
        sleeps
            .map(|(one, at_ms)| at_ms.saturating_add(one.options.ms))
            .min()
    }

    /// A result for each open operation, which is empty if it cannot end now.
    pub(super) fn results(&mut self, outside: &mut Outside, now_ms: u64) -> Vec<Vec<u8>> {
        let (mut open, mut moves) = (std::mem::take(&mut self.open), None);
        let mut results = vec![Vec::new(); open.len()];
        while moves.replace(self.moves) != Some(self.moves) {
            let waiting = open
                .iter_mut()
                .zip(&mut results)
                .filter(|one| one.1.is_empty());
            for ((operation, at_ms), result) in waiting {
                let ended = self.advance(operation, outside, (*at_ms, now_ms));
                if let (Err(_), Some(body)) = (&ended, operation.options.body) {
                    self.bodies.remove(&body);
                }
                *result = ended.transpose().map(resp::encode).unwrap_or_default();
                self.moves += u64::from(!result.is_empty());
            }
        }
        let mut ended = results.iter();
        open.retain(|_| ended.next().is_some_and(Vec::is_empty));
        (self.open, self.aborted) = (open, Vec::new());
        results
    }

    /// Returns `None` if the operation must wait.
    fn advance(
        &mut self,
        operation: &mut Begun,
        outside: &mut Outside,
        (begun_ms, now_ms): (u64, u64),
    ) -> Result<Option<Reply>> {
        let Begun {
            id,
            name,
            options,
            of_file,
            data,
        } = operation;
        if self.aborted.contains(id) {
            return Err(aborted());
        }
        let has_ended = match name.as_str() {
            "fetch" | "file-put"
                if options.body.is_some() && !self.drain(options.body, data)? =>
            {
                false
            }
            "fetch" => return self.fetch(operation, outside).map(Some),
            name if name.starts_with("file-") => {
                let (result, bytes) = outside.files.perform((name, of_file), data, now_ms)?;
                return self.opened(*id, &result, bytes).map(Some);
            }
            "part" => return self.next_part(*id, options).map(Some),
            "read" if options.all => {
                let has_ended = self.drain(options.body, data)?;
                at_most("the size of a whole body", data.len(), WHOLE_BYTES_MAX)?;
                return Ok(has_ended.then(|| data.clone().into()));
            }
            "read" => match self.body(options.body)?.chunks.pop_front() {
                Some(chunk) => return Ok(Some(chunk.into())),
                None => self.drain(options.body, data)?,
            },
            "open" => self.insert(*id, Body::default()).map(|()| true)?,
            "write" if !self.body(options.body)?.chunks.is_empty() => false,
            "write" => {
                self.body(options.body)?.push(data);
                true
            }
            "pipe" => {
                let has_ended = self.drain(options.body, data)?;
                self.body(options.to)?.push(&std::mem::take(data));
                has_ended
            }
            "close" => {
                self.body(options.body)?.end = Some(Ok(()));
                true
            }
            "respond" => self.respond(operation, outside)?,
            "sleep" => {
                return Ok((now_ms - begun_ms >= options.ms).then(|| now_ms.cast_signed().into()));
            }
            "attempt" => {
                let number = outside.step.as_ref().map_or(1, |(.., number)| *number);
                return Ok(Some(i64::from(number).into()));
            }
            "disconnected" => self.is_client_gone,
            "abort" => {
                self.aborted.push(options.id);
                self.bodies.remove(&options.id);
                true
            }
            _ => return Err(format!("the operation {name} is unknown").into()),
        };
        Ok(has_ended.then_some(Reply::Nil))
    }

    fn fetch(&mut self, operation: &Begun, outside: &mut Outside) -> Result<Reply> {
        let Begun { options, data, .. } = operation;
        let option = |name| crate::web::header(&options.headers, name);
        let needs_client = option("vnode-keepalive") != Some("true");
        if self.is_client_gone && needs_client {
            return Err(aborted());
        }
        let has_body = options.body.is_some() || !data.is_empty();
        if has_body && matches!(&*options.method, "GET" | "HEAD") {
            return Err(format!("a {} request cannot have a body", options.method).into());
        }
        let request = Http {
            headers: options.headers.clone(),
            ..Http::new(&options.method, &options.url).body(data)
        };
        let (url, response) = outside.exchange(request)?;
        let bytes_max = option("vnode-response-bytes").and_then(|max| max.parse().ok());
        let mut body = Body::of(&response.body, bytes_max.unwrap_or(u64::MAX), "FETCHTOOBIG");
        if option("vnode-batched").is_some() && !body.chunks.is_empty() {
            body.chunks = super::endpoint::batches(&response);
        }
        self.insert(
            operation.id,
            Body {
                needs_client,
                ..body
            },
        )?;
        let head = json!({"status": response.status, "url": url, "headers": response.headers});
        Ok(head.to_string().into())
    }

    fn next_part(&mut self, id: u32, options: &Options) -> Result<Reply> {
        if self.form.is_none() {
            let mut bytes = Vec::new();
            self.drain(options.body, &mut bytes)?;
            let parts = multipart::parts(&options.content_type, &bytes);
            let parts = parts.ok_or_else(|| Error::invalid("the multipart form is invalid"))?;
            let describe = |part: &multipart::Part<'_>| {
                json!({
                    "name": part.disposition("name").unwrap_or_default(),
                    "filename": part.disposition("filename"),
                    "type": part.header("content-type").unwrap_or("text/plain"),
                })
            };
            self.form = Some(
                parts
                    .iter()
                    .map(|one| (describe(one), one.content.into()))
                    .collect(),
            );
        }
        self.bodies.remove(&std::mem::replace(&mut self.part, id));
        let (head, bytes) = self.form.as_mut().and_then(VecDeque::pop_front).unzip();
        self.opened(id, &head.into(), bytes)
    }

    fn opened(&mut self, id: u32, result: &Value, bytes: Option<Vec<u8>>) -> Result<Reply> {
        if let Some(bytes) = bytes {
            self.insert(id, Body::of(&bytes, u64::MAX, "TOOBIG"))?;
        }
        Ok(result.to_string().into())
    }

    fn respond(&mut self, Begun { id, options, .. }: &Begun, outside: &Outside) -> Result<bool> {
        if !self.is_route || self.response.as_ref().is_some_and(|(first, _)| first != id) {
            return Err("only a route can respond, and only once".into());
        }
        let mut bytes = Vec::new();
        let has_ended = self.drain(options.body, &mut bytes);
        let head = || {
            (
                *id,
                HttpResponse {
                    status: options.status,
                    headers: options.headers.clone(),
                    body: Vec::new(),
                },
            )
        };
        let sent = &mut self.response.get_or_insert_with(head).1.body;
        sent.append(&mut bytes);
        if let Some(max) = outside.client_bytes_max.filter(|max| sent.len() >= *max) {
            sent.truncate(max);
            (self.is_client_gone, self.is_client_done) = (true, true);
            self.bodies.retain(|_, body| !body.needs_client);
            return Err(aborted());
        }
        self.is_client_done = has_ended?;
        Ok(self.is_client_done)
    }

    fn insert(&mut self, id: u32, body: Body) -> Result<()> {
        at_most(
            "the number of open bodies",
            self.bodies.len() + 1,
            BODIES_MAX,
        )?;
        self.bodies.insert(id, body);
        Ok(())
    }

    fn body(&mut self, id: Option<u32>) -> Result<&mut Body> {
        id.and_then(|id| self.bodies.get_mut(&id))
            .ok_or_else(aborted)
    }

    /// Moves a body's chunks to `out`. Returns whether it has ended.
    fn drain(&mut self, id: Option<u32>, out: &mut Vec<u8>) -> Result<bool> {
        let body = self.body(id)?;
        let (chunks, end) = (std::mem::take(&mut body.chunks), body.end.take());
        self.moves += chunks.len() as u64;
        out.extend(chunks.into_iter().flatten());
        self.bodies
            .retain(|one, _| Some(*one) != id || end.is_none());
        Ok(end.transpose()?.is_some())
    }
}
